"""What the upgrade scenario checks about the cluster-wide default replication throttle."""

from __future__ import annotations

from harness.brokers import Ottla
from harness.cluster import Cluster
from harness.measure import run_ottla
from harness.table import eventually

RATE = 40_000_000
SET = ("broker", "config", "set", f"leader.replication.throttled.rate={RATE}")
PATIENCE = 60.0


def await_applied(broker: Ottla) -> None:
    def is_applied() -> bool:
        return any("set the replication throttle" in line and str(RATE) in line for line in broker.log().splitlines())

    eventually("the broker applies the default throttle", is_applied, True, PATIENCE)


def can_be_set(cluster: Cluster) -> None:
    run_ottla(*SET, "--brokers", cluster.bootstrap)
    for broker in cluster.brokers.values():
        await_applied(broker)


def reaches_a_new_broker(cluster: Cluster) -> None:
    can_be_set(cluster)
    newcomer = cluster.make(max(cluster.ids) + 1)
    try:
        newcomer.start()
        await_applied(newcomer)
    finally:
        newcomer.remove()
