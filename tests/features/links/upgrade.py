"""Upgrades Kafka one broker at a time under load, as its documentation says, while the link runs."""

from __future__ import annotations

import subprocess

from features.migration.clusters import select_kafka
from harness import programs
from harness.table import expect

from . import kafka_brokers
from .clusters import SECONDS, Clusters
from .group import Group
from .load import TOPICS, Load
from .mirror import compare, start_load, wait_for_writes
from .move import ROUND_SECONDS

FEATURES = "org.apache.kafka.tools.FeatureCommand"
PROTOCOL = "inter.broker.protocol.version"
WITHOUT_TOPIC_IDS: dict[str, object] = {PROTOCOL: "2.7"}
"""Topics get their ids when the protocol is raised. The link must not take them for new topics."""


def topic_id(clusters: Clusters) -> str:
    """Reads the id from the files of the first broker."""
    file = f"{clusters.kafka.state['data'][0]}/orders-0/partition.metadata"
    return clusters.sh(f"grep -s topic_id {file}", None)


def roll(clusters: Clusters, load: Load, settings: dict[str, object] | None = None) -> None:
    for broker in clusters.kafka_ids:
        kafka_brokers.restart(clusters, broker, settings)
        wait_for_writes(clusters, load)
        clusters.wait_mirroring(*TOPICS)


def raise_version(clusters: Clusters, load: Load, release: str) -> None:
    if clusters.kind.has_zookeeper:
        expect("a topic's id before the upgrade", topic_id(clusters), "")
        roll(clusters, load, {PROTOCOL: release})
        clusters.until("the topic has an id", lambda: bool(topic_id(clusters)))
    else:
        options = ("--bootstrap-server", clusters.source.plaintext, "upgrade", "--release-version", release)
        subprocess.run(programs.kafka_tool(FEATURES, *options), check=True, timeout=SECONDS)
    kafka_brokers.elect_preferred(clusters, *TOPICS)
    wait_for_writes(clusters, load)
    clusters.wait_mirroring(*TOPICS)


def run(clusters: Clusters, version: str) -> None:
    load, group = start_load(clusters, ROUND_SECONDS), Group("billing", "orders")
    clusters.stack.callback(group.stop)
    group.start(clusters.source)
    clusters.create_link()
    clusters.wait_mirroring(*TOPICS)

    select_kafka(version)
    roll(clusters, load)
    clusters.passed(f"the mirrors follow each broker's upgrade from {clusters.kind.version} to {version}")
    release = version.rpartition(".")[0]
    raise_version(clusters, load, release)
    clusters.passed(f"the mirrors follow when the cluster's version is raised to {release}")

    group.stop()
    load.stop()
    committed = clusters.source.committed(group.name, group.topic)
    assert min(committed) > 0, committed
    clusters.until("the synced offsets", lambda: clusters.target.committed(group.name, group.topic), committed)
    expect("verify", clusters.verify(), dict.fromkeys(TOPICS, "equal"))
    clusters.promote()
    same = compare(clusters, load, TOPICS)
    clusters.passed(f"after the promotion, librdkafka reads the same {same} in both clusters")
