"""What the upgrade scenarios check about tiered storage."""

from __future__ import annotations

import subprocess

from harness.archives import FAST, Prefix, wait_owned
from harness.brokers import ottla_binary
from harness.cluster import Cluster
from harness.measure import run_ottla
from harness.stores import Directory

TOPIC = "tiered"
CREATE = ("topic", "create", TOPIC, "--partitions", "1", "--config", "remote.storage.enable=true")
PATIENCE = 60.0


def can_be_enabled(cluster: Cluster) -> None:
    """Give an upgraded cluster a store in a rolling restart. A record must reach it."""
    prefix = Prefix(Directory(cluster.home / "store"), "prefix")
    for broker in cluster.brokers.values():
        broker.configure(**FAST, **prefix.store.settings(prefix.name))
        broker.stop()
        broker.start()
    wait_owned(cluster.bootstrap)
    run_ottla(*CREATE, "--brokers", cluster.bootstrap)
    command = [str(ottla_binary()), "produce", TOPIC, "--brokers", cluster.bootstrap]
    subprocess.run(command, input=b"record", capture_output=True, timeout=PATIENCE, check=True)
    cluster.wait_led(TOPIC, 1)
    prefix.wait_uploaded(cluster.bootstrap, TOPIC)
