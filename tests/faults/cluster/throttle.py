"""What the upgrade scenario checks about the cluster-wide default replication throttle."""

from __future__ import annotations

import subprocess

from harness.brokers import Ottla, ottla_binary
from harness.cluster import Cluster
from harness.measure import run_ottla
from harness.table import eventually, expect

DEFAULT_FROM = 10
"""The first cluster version with a default throttle."""
RATE = 40_000_000
SET = ("broker", "config", "set", f"leader.replication.throttled.rate={RATE}")
PATIENCE = 60.0


def is_refused(at: Ottla) -> None:
    """A broker of this version must refuse the default, and name the command that enables it."""
    command = [str(ottla_binary()), *SET, "--brokers", at.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    expect(f"a default throttle: {done.stderr!r}", (done.returncode, "ottla cluster upgrade" in done.stderr), (1, True))


def times_applied(broker: Ottla) -> int:
    return sum("set the replication throttle" in line and str(RATE) in line for line in broker.log().splitlines())


def await_applied(broker: Ottla, before: int = 0) -> None:
    eventually("the broker applies the default throttle", lambda: times_applied(broker) > before, True, PATIENCE)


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
