"""A broker behind HAProxy, with clients on several loopback addresses."""

from __future__ import annotations

import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from confluent_client import WAIT_SECONDS, value_of
from confluent_kafka.admin import AclBinding
from harness import login as wire_login
from harness.table import expect
from harness.wire import Wire, batch_of
from secured.libraries import VALUES, least_rights, opened, refused
from secured.login import PLAIN, Login
from secured.pairs import KcatPair

from .installation import HAPROXY
from .testbed import Testbed, error_of, raises, wait_for

LOCAL, ALLOWED, DENIED, PROXY, UNTRUSTED = (f"127.0.0.{n}" for n in (1, 2, 3, 10, 20))
"""Real clients cannot choose their address, and come from `LOCAL`."""
PROXIES = "127.0.0.8/29"
USER = "client"
RESOURCE_BROKER, TOPIC_AUTHORIZATION_FAILED = 4, 29
HEADERS = {"v1": "send-proxy", "v2": "send-proxy-v2"}
CLOSED = "ConnectionError|ConnectionResetError|BrokenPipeError"
CONFIG = """
global
  nbthread 1
  maxconn 100

listen kafka
  mode tcp
  timeout connect 1m
  timeout client 5m
  timeout server 5m
  bind fd@{socket}
  server broker {broker} source {source} {header}
"""


class Client(Wire):
    """An authenticated connection from a chosen address, whose first bytes are `prefix`."""

    def __init__(self, bed: Testbed, login: Login, source: str, prefix: bytes = b"") -> None:
        host, port = login.bootstrap.split(":")
        self.socket = socket.create_connection((host, int(port)), WAIT_SECONDS, (source, 0))
        self.correlation = 0
        bed.stack.callback(self.close)
        self.address = "{}:{}".format(*self.socket.getsockname())
        self.socket.sendall(prefix)
        if login.ca:
            self.socket = wire_login.trusting(Path(login.ca)).wrap_socket(self.socket, server_hostname=host)
        self.sign_in(wire_login.Login(Path(login.ca), login.user, bed.home / "password"))

    def write(self) -> int:
        """Returns the error code."""
        return self.produce(USER, 0, batch_of([b"value"], int(time.time() * 1000)))[0]


def start(bed: Testbed, header: str, source: str = PROXY, has_tls: bool = False) -> Login:
    """Starts a broker and HAProxy, and returns the login of a user without rights, through HAProxy."""
    protocol = "SASL_SSL" if has_tls else "SASL_PLAINTEXT"
    # HAProxy inherits this socket, so the broker can advertise its port, and clients need not wait for it.
    with socket.create_server((LOCAL, 0)) as front:
        address = f"{LOCAL}:{front.getsockname()[1]}"
        listener = {"listen": f"{LOCAL}:0", "advertise": address, "protocol": protocol, "proxies": PROXIES}
        broker = bed.start(**{f"kafka_listener_proxied_{key}": value for key, value in listener.items()})
        config, behind = bed.home / "haproxy.cfg", broker.addresses["PROXIED"]
        config.write_text(CONFIG.format(socket=front.fileno(), broker=behind, source=source, header=header))
        haproxy = subprocess.Popen([HAPROXY, "-db", "-f", config], stdin=subprocess.DEVNULL, pass_fds=[front.fileno()])
    bed.stack.enter_context(haproxy)
    bed.stack.callback(haproxy.kill)

    broker.create_topic(USER)
    user = broker.enrol(USER, PLAIN)
    (bed.home / "password").write_text(user.password)
    return Login(address, protocol, user.mechanism, user.ca if has_tls else "", user=USER, password=user.password)


def allow_from(bed: Testbed, host: str) -> None:
    for it in least_rights(USER):
        acl = AclBinding(it.kind, it.name, it.pattern, f"User:{USER}", host, it.operation, "ALLOW")
        value_of(bed.broker.administrator.create_acls([acl]))


def host_acls(bed: Testbed, variant: str) -> None:
    """ACLs and the audit log use the client's address. An ACL for the proxy's address allows nothing."""
    version, _, tls = variant.partition(".")
    login = start(bed, HEADERS[version], has_tls=bool(tls))
    allow_from(bed, ALLOWED)
    allow_from(bed, PROXY)
    allowed, denied = Client(bed, login, ALLOWED), Client(bed, login, DENIED)
    wait_for("a write from the allowed address", lambda: allowed.write() == 0)
    expect("a write from another address", denied.write(), TOPIC_AUTHORIZATION_FAILED)

    def audited(event: str, is_allowed: bool) -> set[str]:
        return {line["address"] for line in bed.broker.audited(login.principal, event) if line["allowed"] == is_allowed}

    wait_for("the denial in the audit log", lambda: audited("access", False))
    expect("audited denials", audited("access", False), {denied.address})
    expect("audited logins", audited("login", True), {allowed.address, denied.address})

    pair = bed.java if tls else KcatPair()
    refused(pair, login, "(?i)(topic|cluster) ?authorization")
    allow_from(bed, LOCAL)
    with opened(pair, login):
        pair.send(VALUES)
        expect("values", pair.receive(1 + len(VALUES)), ["value", *VALUES])


def connection_limit(bed: Testbed, variant: str) -> None:
    login, admin = start(bed, HEADERS[variant]), bed.broker.admin_login()
    admin_login = wire_login.Login(Path(admin.ca), admin.user, bed.broker.certs / "admin.password")
    with Wire(admin.bootstrap, login=admin_login) as wire:
        expect("the limit is set", wire.set_config(RESOURCE_BROKER, "", "max.connections.per.ip", "2"), 0)
    # The proxy has four connections.
    first, *_ = [Client(bed, login, source) for source in (ALLOWED, ALLOWED, DENIED, DENIED)]
    with raises(CLOSED):
        Client(bed, login, ALLOWED)
    bed.wait_for_log("has reached max.connections.per.ip")
    first.close()
    wait_for("room for a connection", lambda: not error_of(lambda: Client(bed, login, ALLOWED)))


def untrusted_header(bed: Testbed, variant: str) -> None:
    login = start(bed, HEADERS[variant], source=UNTRUSTED)
    with raises(CLOSED):
        Client(bed, login, ALLOWED)
    bed.wait_for_log("a PROXY header from an address that is not among the listener's proxies")


def second_header(bed: Testbed) -> None:
    """A client cannot replace the address that the proxy has sent."""
    login = start(bed, HEADERS["v2"])
    with raises(CLOSED):
        Client(bed, login, DENIED, f"PROXY TCP4 {ALLOWED} {LOCAL} 1000 9092\r\n".encode())
    Client(bed, login, DENIED)


def missing_header(bed: Testbed) -> None:
    login = start(bed, header="")
    with raises(CLOSED):
        Client(bed, login, ALLOWED)
    bed.wait_for_log("among the listener's proxies, but sent no PROXY header")


SCENARIOS: dict[Callable[..., None], tuple[str, ...]] = {
    host_acls: ("v1", "v2", "v1.tls", "v2.tls"),
    connection_limit: tuple(HEADERS),
    untrusted_header: tuple(HEADERS),
    second_header: (),
    missing_header: (),
}
