"""Three Kafka brokers behind a delaying proxy, with many topics and groups, as the source of a link."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from . import many
from .bulk import TIMEOUT_SECONDS, BulkLedger
from .poor_links import distance
from .routes import Routes
from .systems import KafkaCluster
from .table import eventually
from .wire import NotCoordinator

BROKERS = (1, 2, 3)
PARTITIONS = 10
OFFLINE = "offline"
TOPICS_PER_REQUEST = 20
PLAINTEXT, DISTANT, DELAY, CONTROLLER = 0, 10, 20, 100
"""A listener's port is the sum of the first port, one of these, and the broker's id."""


class DistantKafka:
    """Each group reads all partitions of one topic. `remote` is the delayed address, and this object uses another."""

    def __init__(self, kafka: KafkaCluster, remote: str, topics: int, groups: int) -> None:
        self.kafka, self.remote, self.ledger = kafka, remote, BulkLedger()
        self.admin = AdminClient({"bootstrap.servers": kafka.bootstrap, "log_level": 0})
        self.topics = [f"topic-{it}" for it in range(topics)]
        self.groups = {name: [f"group-{it}" for it in range(at, groups, topics)] for at, name in enumerate(self.topics)}
        self.positions = dict.fromkeys(self.topics, 0)
        """The offset that the groups of each topic have committed."""
        for at in range(0, topics, TOPICS_PER_REQUEST):
            self.create([NewTopic(it, PARTITIONS, len(BROKERS)) for it in self.topics[at : at + TOPICS_PER_REQUEST]])
        self.advance(self.topics)

    def create(self, topics: list[NewTopic]) -> None:
        for future in self.admin.create_topics(topics, request_timeout=TIMEOUT_SECONDS).values():
            future.result()
        for topic in topics:
            many.wait_served(self.kafka.bootstrap, topic.topic, topic.num_partitions)

    def add_fragile_topic(self) -> None:
        """Creates the topic that `take_offline` affects."""
        self.create([NewTopic(OFFLINE, 1, replica_assignment=[[BROKERS[-1]]], config={"min.insync.replicas": "1"})])
        self.ledger.write(self.kafka.bootstrap, OFFLINE, [0])

    def take_offline(self) -> None:
        """A graceful stop, so that the other topics and the groups need not wait for Kafka's failure detection."""
        self.kafka.run("stop", str(BROKERS[-1]))
        with Routes(self.kafka.bootstrap) as routes:
            eventually("leaders of the offline topic", lambda: routes.view(OFFLINE).leaders(), {}, TIMEOUT_SECONDS)

    def advance(self, topics: list[str]) -> None:
        """Writes a record to each partition of these topics, and commits it in their groups."""
        for topic in topics:
            self.ledger.write(self.kafka.bootstrap, topic, range(PARTITIONS))
            self.positions[topic] += 1
        left = {group: topic for topic in topics for group in self.groups[topic]}
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while left:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{len(left)} groups cannot commit")
            futures = {}
            for group, topic in left.items():
                offsets = [TopicPartition(topic, it, self.positions[topic]) for it in range(PARTITIONS)]
                futures |= self.admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)])
            for group, future in futures.items():
                with suppress(KafkaException):
                    if not any(it.error for it in future.result().topic_partitions):
                        del left[group]

    def synced(self, bootstrap: str, topics: Iterable[str]) -> dict[str, int]:
        """For each topic that has groups, the lowest of their offsets in another cluster, or -1."""

        def lowest(group: str, topic: str) -> int:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while time.monotonic() < deadline:
                with suppress(NotCoordinator):
                    return min(routes.to(routes.coordinator(group)[1]).committed(group, topic, PARTITIONS))
            raise TimeoutError(f"{group} has no coordinator")

        with Routes(bootstrap, TIMEOUT_SECONDS) as routes:
            return {it: min(lowest(group, it) for group in self.groups[it]) for it in topics if self.groups[it]}


@contextmanager
def running(home: Path, port: int, round_trip_seconds: float, topics: int, groups: int) -> Iterator[DistantKafka]:
    """Uses ports from `port` to 103 above."""

    def address(listener: int, broker: int) -> str:
        return f"127.0.0.1:{port + listener + broker}"

    settings = ["listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,DISTANT:PLAINTEXT"]
    # Kafka's default, which the benchmarks of throughput lower.
    settings.append("log.retention.check.interval.ms=300000")
    for it in BROKERS:
        near, controller = f"PLAINTEXT://{address(PLAINTEXT, it)}", f"CONTROLLER://{address(CONTROLLER, it)}"
        settings.append(f"{it}:listeners={near},DISTANT://{address(DISTANT, it)},{controller}")
        settings.append(f"{it}:advertised.listeners={near},DISTANT://{address(DELAY, it)}")
    ways = {it: (port + DELAY + it, port + DISTANT + it) for it in BROKERS}
    with distance(ways, round_trip_seconds), ExitStack() as stack:
        kafka = KafkaCluster(home, len(BROKERS), tuple(settings), port + PLAINTEXT + 1)
        stack.callback(kafka.remove)
        yield DistantKafka(kafka, ",".join(address(DELAY, it) for it in BROKERS), topics, groups)
