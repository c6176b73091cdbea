"""Tasks of the guides on monitoring and diagnosing a cluster."""

from __future__ import annotations

import re
import shutil

from harness import prometheus
from page import DISK_MEASURED, DOCTOR_REACHED_BROKER, Page, free_base_port, shows, until
from transcript import matches

PROCESS_ID = r"\bprocess \d+"
DISK_FIGURES = (r"\(\S+, .* free\)", r"(?<=^read, no cache ).*", r"\S+ MB/s .*", r"\S+ syncs/s.*")


def monitoring(page: Page) -> None:
    broker = page.broker()
    page.places["127.0.0.1:9644"] = broker.admin
    page.sh("ottla topic create orders --partitions 3; printf 'a\\nb\\nc\\n' | ottla produce orders")
    page.session(repeat="curl")
    page.session("Topics", varying=[r"\S+/s\b"], repeat="topic list")

    (page.home / "bin/prometheus").symlink_to(prometheus.program("prometheus"))
    file = shutil.copytree(prometheus.MONITORING, page.home / "config/monitoring") / "prometheus.yml"
    file.write_text(re.sub(r"targets: .*", f'targets: ["{broker.admin}"]', file.read_text()))
    address = f"127.0.0.1:{free_base_port()}"
    page.background(f"{page.text().strip()} --web.listen-address {address}", "Server is ready")
    shows(page.sh(f"curl -s {address}/api/v1/rules"), "OttlaBrokerDown")
    until("the broker is scraped", lambda: "ottla_" in page.sh(f"curl -s {address}/api/v1/label/__name__/values"))


def diagnostics(page: Page) -> None:
    broker = page.broker(toml="[topics]\nretention_ms = 86400\n", admin_listen=f"127.0.0.1:{free_base_port()}")
    page.on_host_of(broker)
    page.places["/etc/ottla/ottla.toml"] = str(broker.file)
    page.places["ottla support bundle\n"] = page.places["ottla support bundle "] + "\n"
    shows(page.session(varying=[PROCESS_ID]), DOCTOR_REACHED_BROKER)

    page.session("`ottla support bundle`", varying=[r"\d+ bytes", r"\d{8}T\d{6}Z"])
    shows(page.sh("tar -xzOf ottla-support-*.tar.gz"), "^ottla_partitions")
    shows(page.session("`ottla bench disk`", varying=DISK_FIGURES), DISK_MEASURED)


def scaling(page: Page) -> None:
    """The host determines the severity of the two findings, and thereby their order."""
    page.on_host_of(page.broker())
    printed = page.session(varying=[*DISK_FIGURES, r"^\w+ +(open-files|memory) .*"])
    shows(printed, DISK_MEASURED, " memory .* with schemas, otherwise ", " open-files ")


def troubleshooting(page: Page) -> None:
    """The broker is not a systemd service here, so its log file replaces the journal."""
    broker = page.broker(prefix=("env", "KAFKA_NODE_ID=1"))
    page.places["journalctl -u ottla -o cat |"] = f"cat {broker.log_file} |"
    shows(page.session(), r"KAFKA_\* environment variables are ignored")


def console(page: Page) -> None:
    (start,) = page.steps()
    address = page.dev(start.command)[0]
    printed = (page.home / "background.log").read_text()
    assert matches(start.output + "...\n", printed), f"$ {start.command}prints:\n{printed}"

    until("the console lists the demo's topics", lambda: "shop.orders" in page.sh(f"curl -s {address}/topics"))
    shows(page.sh("ottla consume shop.orders --offset end -n 1"), r"^\{")


TASKS = [monitoring, diagnostics, scaling, troubleshooting, console]
