"""Tasks of the guides on running a cluster."""

from __future__ import annotations

import re

from harness.brokers import ROOT
from harness.cluster import Cluster
from harness.table import expect
from page import DOCTOR_REACHED_BROKER, Page, shows, until

CLUSTER_ID = "DqX07Ci39LvqCDmrrsejVH"
"""The id that the pages show."""
ZONES = ("zone-a", "zone-b", "zone-c")
CONTROLLER = r"(?<=^Controller  broker )\d"
LEADERS = r"(?<=zone-[abc]) +\d+"
LEADERS_AND_REPLICAS = r"(?<=zone-[abc]) +\d+ +\d+"
STATUS = (CONTROLLER, LEADERS)
REPLICA_ORDER = r"\b\d,\d,\d\b"
WITHOUT_BROKER_2 = r"\b[13] +\d,\d,\d +(1,3|3,1)\b"
"""A partition's leader, replicas and in-sync replicas."""
LEADER_AND_EPOCH = r"(?<=^\d) +\d +\d+(?= +\d,)"
HOST_DISK = (r"(?<=^Balancer     )(balanced|blocked)$", r"(?<=partition\(s\))(\n\nCannot fix:\nGOAL .*(\ndisk-space .*)+)?")
"""The brokers share the host's disk. If that is fairly full, the balancer reports this one goal as blocked."""


def in_rack(zone: str) -> str:
    return f'[broker]\nrack = "{zone}"\n'


def wait_healthy(page: Page) -> None:
    """A broker that is still joining is not listed, so this also counts the brokers."""
    healthy = r"(?s)Health +healthy(.*? up$){3}"
    until("the cluster is healthy", lambda: re.search(healthy, page.sh("ottla cluster status", None), re.MULTILINE))


def replace_names(page: Page, cluster: Cluster) -> None:
    """Replaces the page's broker addresses and cluster id with those of the running cluster."""
    wait_healthy(page)
    addresses = {f"broker-{number}.example.com:9092": f"127.0.0.1:{cluster.port + number}" for number in range(1, 5)}
    page.places = addresses | {CLUSTER_ID: page.json("ottla cluster status", None)["cluster_id"]}


def example_cluster(page: Page) -> Cluster:
    """Three brokers in three racks, with the topics `orders` and `__consumer_offsets`."""
    cluster = page.cluster([in_rack(zone) for zone in ZONES])
    replace_names(page, cluster)
    page.sh("ottla topic create orders --partitions 3; seq 1000 | ottla produce orders --partition 0")
    page.sh("ottla consume orders --group billing --exit-at-end")
    wait_healthy(page)
    return cluster


def deploying(page: Page) -> None:
    written = page.text("toml")
    page.write("written.toml", written)
    page.sh("ottla config check --file-only written.toml")

    hosts = {f"broker-{number}.example.com": "127.0.0.1" for number in (1, 2, 3)}
    page.places = hosts | {"/home/you": str(page.home)}
    page.check(page.steps()[0])

    # The harness sets the ids and the addresses.
    shared = re.sub(r"^(id|listen|advertise|seeds) = .*\n", "", written, flags=re.MULTILINE)
    shared = shared.replace("/etc/ottla/admin.password", f"{page.home}/certs/admin.password")
    tomls = [
        shared.replace("zone-a", zone).replace("/etc/ottla/certs", f"{page.home}/certs/broker-{number}")
        for number, zone in enumerate(ZONES, 1)
    ]
    cluster = page.cluster(tomls)
    page.move_address_to_profile()

    page.check(page.steps()[1])
    replace_names(page, cluster)
    status, create = page.steps()[2:]
    page.check(status, STATUS, repeat=True)
    page.check(create)


def operations(page: Page) -> None:
    cluster = example_cluster(page)
    page.session(varying=STATUS, repeat="status")
    page.session("Balancing", HOST_DISK, repeat="balance")

    first = cluster.brokers[1]
    page.places["/etc/ottla/ottla.toml"] = str(first.file)
    page.session("Configuration")

    # The doctor must see the broker's addresses, or it would probe the default ports.
    page.on_host_of(first)
    listeners = {"admin_listen": first.admin, "registry_listen": first.registry, "gateway_listen": first.gateway}
    environment = " ".join(f"OTTLA_{key.upper()}={value}" for key, value in (first.settings | listeners).items())
    shows(page.sh(f"{environment} {page.text()}"), DOCTOR_REACHED_BROKER)

    approval, refusal, healthy = page.steps("Rolling restart")
    page.check(approval, repeat=True)
    page.check(refusal, code=1, repeat=True)
    cluster.brokers[2].stop()
    cluster.start(2)
    page.check(healthy)

    added = cluster.brokers[4] = cluster.make(4)
    added.configure(broker_rack="zone-c")
    cluster.start(4)
    page.session("Add and remove brokers", [LEADERS_AND_REPLICAS], repeat="status")
    until("broker 4 is gone", lambda: len(page.json("ottla cluster status", None)["brokers"]) == len(ZONES))

    page.sh("ottla topic create events --partitions 1 --replication-factor 1")
    page.sh("ottla partition reassign events --to 3 --watch")
    page.session("Reassign partitions manually", [REPLICA_ORDER])
    wait_healthy(page)
    page.session("Move a leader", [REPLICA_ORDER], repeat="elect-leaders")


def incidents(page: Page) -> None:
    cluster = example_cluster(page)
    second, records = cluster.brokers[2], page.records("orders")

    offline, healthy = page.steps()
    second.kill()
    page.check(offline, [*STATUS, WITHOUT_BROKER_2], code=1, repeat=True)
    second.start()
    page.check(healthy, STATUS)

    # Broker 2 can be the survivor only before it loses its disk.
    cluster.brokers[1].kill()
    cluster.brokers[3].kill()
    page.check(page.steps("Several brokers are down")[0], [LEADERS], code=1, repeat=True)

    second.kill()
    page.places["/var/lib/ottla"] = str(second.data_dir)
    page.session("A majority of brokers is lost", [r"entry \d+ of term \d+"])
    cluster.start()
    wait_healthy(page)

    offline, healthy, in_sync = page.steps("A broker has lost its disk")
    second.kill()
    cluster.wipe(2)
    page.check(offline, STATUS, code=1, repeat=True)
    (second.data_dir / "lost+found").mkdir(parents=True)
    second.start()
    page.check(healthy, STATUS)
    page.check(in_sync, [LEADER_AND_EPOCH, REPLICA_ORDER], repeat=True)
    expect("the records after the rebuild", page.records("orders"), records)

    waiting, preview, accept = page.steps("Partitions wait for a data directory")
    page.sh("ottla topic create scratch --partitions 3 --replication-factor 1")
    page.sh("ottla partition reassign scratch -p 0:1 -p 1:2 -p 2:3 --watch")
    page.sh("echo record | ottla produce scratch --partition 1")
    wait_healthy(page)
    second.kill()
    cluster.wipe(2)
    second.start()
    page.check(waiting, code=1, repeat=True)
    page.check(preview, repeat=True)
    page.check(accept)
    wait_healthy(page)


def disks(page: Page) -> None:
    """systemd does not run here, so this checks the configuration against the unit."""
    unit = (ROOT / "config/packages/ottla@.service").read_text().replace("%i", "disk2")
    shows(unit, "--config /etc/ottla/disk2.toml", "^StateDirectory=ottla-disk2$")
    shows(page.text("toml") + page.text(), '"/var/lib/ottla-disk2"', "ottla@disk2")

    page.places["/etc/ottla/disk2.toml"] = str(page.write("disk2.toml", page.text("toml")))
    page.session()


def racks(page: Page) -> None:
    cluster = page.cluster([page.text("toml").replace("zone-a", zone) for zone in ZONES])
    replace_names(page, cluster)
    page.sh("ottla topic create orders --partitions 3")

    spread, balanced, two_racks = page.steps()
    page.check(spread, STATUS, repeat=True)
    page.check(balanced, HOST_DISK, repeat=True)

    third = cluster.brokers[3]
    third.stop()
    third.file.write_text(in_rack("zone-b"))
    third.start()
    page.check(two_racks, repeat=True)


TASKS = [deploying, operations, incidents, disks, racks]
