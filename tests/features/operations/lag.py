"""Consumer lag metrics cover every partition exactly once, including those with no replica on the coordinator."""

from __future__ import annotations

import re
import urllib.request
from collections import defaultdict
from pathlib import Path

from harness.cluster import Cluster
from harness.routes import Routes

from .fixtures import commit_offsets, create_topic, delete_records, new_producer, running_cluster, send, wait_for

TOPIC, PARTITIONS = "clicks", 8
SAMPLE = re.compile(r"^ottla_group_(?P<name>\w+)\{(?P<labels>.*)\} (?P<value>\S+)$", re.MULTILINE)


def group_metrics(cluster: Cluster, group: str) -> dict[str, float]:
    """A group's metrics for the topic, aggregated over all brokers as an alert would."""
    samples = defaultdict(list)
    for broker in cluster.brokers.values():
        with urllib.request.urlopen(f"http://{broker.admin}/metrics", timeout=30) as response:
            for sample in SAMPLE.finditer(response.read().decode()):
                if {f'group="{group}"', f'topic="{TOPIC}"'} <= set(sample["labels"].split(",")):
                    samples[sample["name"]].append(float(sample["value"]))
    totals = {name: sum(samples[name]) for name in ("lag_records", "committed_partitions", "committed_records")}
    return totals | {"lag_max_records": max(samples["lag_max_records"], default=0)}


def one_group_per_coordinator(cluster: Cluster) -> dict[int, str]:
    with Routes(cluster.bootstrap) as routes:
        return {routes.coordinator(group)[0]: group for group in (f"group-{number}" for number in range(32))}


def run(home: Path) -> None:
    with running_cluster(home, 4) as cluster:
        create_topic(cluster, TOPIC, PARTITIONS)
        replicas = [partition.replicas for partition in cluster.view(TOPIC).parts.values()]
        for number in cluster.ids:
            assert any(number not in brokers for brokers in replicas), f"broker {number} has every partition"
        wait_for("group coordinators", lambda: sorted(one_group_per_coordinator(cluster)), cluster.ids)
        groups = one_group_per_coordinator(cluster).values()

        committed = {partition: partition + 1 for partition in range(PARTITIONS)}
        # Powers of two, so that a wrong sum shows which partitions are missing or counted twice.
        lags = {partition: 2**partition for partition in range(PARTITIONS)}

        def expect_metrics(when: str) -> None:
            expected = {
                "lag_records": sum(lags.values()),
                "committed_partitions": PARTITIONS,
                "committed_records": sum(committed.values()),
                "lag_max_records": max(lags.values()),
            }
            for group in groups:
                wait_for(f"metrics of {group} {when}", lambda group=group: group_metrics(cluster, group), expected)

        producer = new_producer(cluster, {"linger.ms": 5})
        for partition, lag in lags.items():
            send(producer, TOPIC, [b"click"] * (committed[partition] + lag), partition)
        for group in groups:
            commit_offsets(cluster, group, TOPIC, committed)
        expect_metrics("after the commit")

        for partition, lag in lags.items():
            send(producer, TOPIC, [b"click"] * 2 * lag, partition)
            lags[partition] = 3 * lag
        expect_metrics("after more writes")

        # Deleted records cannot be consumed any more, so they are not lag.
        for partition in lags:
            delete_records(cluster, TOPIC, committed[partition] + 2**partition, partition)
            lags[partition] -= 2**partition
        expect_metrics("after DeleteRecords")
