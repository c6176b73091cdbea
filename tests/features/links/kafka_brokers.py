"""Stops and starts single brokers of the source, and waits until the others have noticed."""

from __future__ import annotations

import struct
from pathlib import Path

from harness.routes import Part, Routes

from .clusters import SECONDS, Clusters, properties

ELECT_LEADERS, PREFERRED, ALL_PARTITIONS = 43, 0, -1


def partitions(clusters: Clusters, *topics: str) -> list[Part]:
    with Routes(clusters.source.plaintext, SECONDS) as routes:
        return [part for topic in topics for _, part in sorted(routes.view(topic).parts.items())]


def wait_gone(clusters: Clusters, broker: int) -> None:
    """ZooKeeper refuses a restarted broker while it has the session of the killed one."""

    def is_listed() -> bool:
        with Routes(clusters.source.plaintext, SECONDS) as routes:
            return broker in routes.view("__consumer_offsets").brokers

    clusters.until(f"Kafka lists broker {broker}", is_listed, False)


def wait_in_sync(clusters: Clusters) -> None:
    client = clusters.source.admin()

    def incomplete() -> list[str]:
        topics = client.list_topics(timeout=SECONDS).topics.values()
        return [it.topic for it in topics if any(set(p.isrs) != set(p.replicas) for p in it.partitions.values())]

    clusters.until("Kafka's topics with replicas out of sync", incomplete, [])


def restart(clusters: Clusters, broker: int, settings: dict[str, object] | None = None) -> None:
    """Restarts a broker gracefully, with the version that is selected now."""
    clusters.kafka.run("stop", str(broker))
    wait_gone(clusters, broker)
    with Path(clusters.kafka.state["logs"][broker - 1]).with_suffix(".properties").open("a") as file:
        file.write(properties(settings or {}))
    clusters.kafka.start()
    wait_in_sync(clusters)


def elect_preferred(clusters: Clusters, *topics: str) -> None:
    """Moves leaders between running brokers, so that no connection of the link breaks."""

    def misplaced() -> int:
        with Routes(clusters.source.plaintext, SECONDS) as routes:
            view = routes.view(topics[0])
            if controller := view.brokers.get(view.controller):
                routes.to(controller).request(ELECT_LEADERS, 1, struct.pack(">bii", PREFERRED, ALL_PARTITIONS, 60_000))
        return sum(it.leader != it.replicas[0] for it in partitions(clusters, *topics))

    clusters.until("partitions without their preferred leader", misplaced, 0)
