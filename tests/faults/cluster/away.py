"""Many partitions, of which few are written to, and a broker that is down for a minute."""

from __future__ import annotations

import time
from pathlib import Path

from harness import check
from harness.cluster import Cluster
from harness.load import Load
from harness.routes import Routes
from harness.table import render

from .records import TOPIC, Settings

AWAY, AWAY_SECONDS, CALM_SECONDS = 2, 60.0, 10.0
WRITTEN_PART = 10
"""One partition in so many is written to."""
TOPICS_MAX_PARTITIONS = 500
"""The most partitions of a topic that is not written to."""
NOT_HEARD = "a broker is unreachable broker="
"""Includes the field name, because a starting broker logs the same message with `address=`."""


def peak_mb(cluster: Cluster, number: int) -> int:
    """The peak memory of a broker's process."""
    lines = Path(f"/proc/{cluster.brokers[number].process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) // 1024


def not_heard(cluster: Cluster, number: int) -> int:
    """How often a broker has logged that it does not hear another."""
    log = cluster.brokers[number].log_file
    return log.read_text(errors="replace").count(NOT_HEARD) if log else 0


def make(cluster: Cluster, partitions: int) -> dict[str, int]:
    """Topics of three replicas with so many partitions in all, first the one that is written to."""
    topics, rest = {TOPIC: max(partitions // WRITTEN_PART, 1)}, partitions - max(partitions // WRITTEN_PART, 1)
    while rest:
        topics[f"rests-{len(topics)}"] = min(rest, TOPICS_MAX_PARTITIONS)
        rest -= min(rest, TOPICS_MAX_PARTITIONS)
    for topic, count in topics.items():
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(topic, count, 3)
        cluster.wait_led(topic, count, seconds=120)
    return topics


def run(home: Path, port: int, settings: Settings) -> bool:
    """One partition in ten is written to; a broker is down for a minute, and the others do not suspect each other."""
    cluster = Cluster(home, port=port)
    try:
        cluster.start()
        topics = make(cluster, settings.partitions)
        load = Load(cluster.bootstrap, TOPIC, topics[TOPIC], 1, settings.a_second).start()
        tail = check.Tail(cluster.bootstrap, TOPIC, topics[TOPIC])
        load.wait_acked(topics[TOPIC], 60)
        time.sleep(CALM_SECONDS)
        peaks = {number: peak_mb(cluster, number) for number in cluster.ids}
        cluster.brokers[AWAY].kill()
        time.sleep(AWAY_SECONDS)
        cluster.brokers[AWAY].start()
        took = max(cluster.wait_caught_up(AWAY, topic, count) for topic, count in topics.items())
        time.sleep(CALM_SECONDS)
        rows = [(number, peaks[number], peak_mb(cluster, number), not_heard(cluster, number)) for number in cluster.ids]
        ledger, ends = load.finish(120), check.ends(cluster.bootstrap, TOPIC, topics[TOPIC])
        verdict = check.judge(ledger, check.scan(cluster.bootstrap, TOPIC, topics[TOPIC]), tail.finish(ends))
        print(f"{verdict}\nbroker {AWAY} had all of {sum(topics.values())} partitions again after {took:.1f} s\n")
        print(render(("broker", "peak MB before", "peak MB", "others not heard"), rows))
        # Each of the others has logged the killed one.
        false = sum(count for _, _, _, count in rows) - len(cluster.others(AWAY))
        return not verdict.broken and not ledger.refused and false == 0
    finally:
        cluster.remove()
