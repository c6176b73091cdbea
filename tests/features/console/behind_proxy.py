"""The step that uses a secured cluster's console through nginx, under a path prefix."""

from __future__ import annotations

import grp
import os
import pwd
import socket
from urllib.parse import urlsplit

from dev_cluster import PATIENCE, Dev
from harness import programs
from harness.brokers import free_port
from harness.table import eventually, expect
from playwright.sync_api import expect as see
from visitor import Visitor

PREFIX = "/tools/kafka"
CONFIG = """
user {owner};
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; scgi_temp_path temp; uwsgi_temp_path temp;
    server {{
        listen 127.0.0.1:{port};
        location / {{ return 404; }}
        location {prefix}/ {{
            proxy_pass {console}/;
            proxy_set_header Host $http_host;
            proxy_set_header X-Forwarded-Prefix {prefix};
        }}
    }}
}}
"""


def start_nginx(dev: Dev) -> str:
    """Returns the console's URL. nginx stops with the cluster."""
    # Debian's package would also start a service on port 80.
    program = programs.conda("nginx=1.31.1") / "sbin/nginx"
    port, config = free_port(), dev.home / "nginx.conf"
    # As root, nginx defaults to a group that not every distribution has.
    owner = f"{pwd.getpwuid(os.getuid()).pw_name} {grp.getgrgid(os.getgid()).gr_name}"
    config.write_text(CONFIG.format(owner=owner, port=port, prefix=PREFIX, console=dev.console))
    dev.spawn([str(program), "-e", "stderr", "-p", str(dev.home), "-c", str(config)])

    def is_listening() -> bool:
        with socket.socket() as connection:
            return connection.connect_ex(("127.0.0.1", port)) == 0

    eventually("nginx is listening", is_listening, True, PATIENCE)
    return f"http://127.0.0.1:{port}{PREFIX}"


def the_console_works_under_a_path_prefix(visitor: Visitor, dev: Dev) -> None:
    assert dev.login is not None
    url = start_nginx(dev)
    for topic, scripts in (("proxied", True), ("proxied-plain", False)):
        # Any request outside of `url` fails the step.
        with visitor.another(url, scripts) as user:
            user.open("/topics")
            user.press("Sign in", {"User": "admin", "Password": dev.login.password})
            expect("the page after signing in", urlsplit(user.page.url).path, f"{PREFIX}/topics")
            expect("the cookie's path", [it["path"] for it in user.context.cookies()], [PREFIX])

            user.press("Create", {"Name": topic, "Partitions": "1"}, user.unfold("Create topic"))
            user.follow("Produce")
            user.press("Produce", {"Value": '<a href="/x">'})
            user.press("Show", {"Contains": "href"})
            expect("the values", [row[4] for row in user.rows("Messages")], ['<a href="/x">'])
            if scripts:
                user.open("/messages", topic=topic, tail="on")
                dev.ottla("produce", topic, typed="a live record\n")
                user.sees("a live record")

            user.press("Delete", {"Type the topic name": topic}, user.ask("Delete topic"))
            see(user.main.get_by_role("status")).to_contain_text(f"Topic {topic} was deleted.")
            user.press("Sign out admin")
            expect("the cookies after signing out", user.context.cookies(), [])
