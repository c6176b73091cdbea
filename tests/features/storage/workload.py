"""A steady load on a tiered topic, a compacted topic and a group's offsets. Each record follows from its offset."""

from __future__ import annotations

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from harness import compacted
from harness.archives import PATIENCE_SECONDS
from harness.cluster import Cluster
from harness.compacted import Record
from harness.routes import Routes
from harness.table import eventually, expect
from ledger import QUICK
from testbed import Testbed, back_up, committed, ottla_json

EVENTS, TABLE, GROUP = "events", "table", "readers"
PARTITIONS, KEYS, ROUND_RECORDS, ROUND_SECONDS = 3, 50, 5, 0.1
COORDINATOR_ERRORS = (
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
    KafkaError.REQUEST_TIMED_OUT,
    KafkaError._TIMED_OUT,
    KafkaError._TRANSPORT,
    KafkaError._WAIT_COORD,
)


def record(topic: str, partition: int, offset: int) -> Record:
    return Record(offset, f"key-{offset % KEYS}".encode(), random.Random(f"{topic} {partition} {offset}").randbytes(500))


class Workload:
    def __init__(self, testbed: Testbed, cluster: Cluster) -> None:
        self.cluster, self.bootstrap = cluster, cluster.bootstrap
        self.end = 0
        """The offset up to which every partition has acknowledged its records, and the group has committed."""
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            tiering = {"remote_storage_enable": "true", "local_retention_ms": "2000", "segment_ms": "5000"}
            routes.create_topic(EVENTS, PARTITIONS, **tiering)
            routes.create_topic(TABLE, PARTITIONS, cleanup_policy="compact")
        self.stopping = threading.Event()
        self.writer = testbed.stack.enter_context(ThreadPoolExecutor(1)).submit(self.write)
        testbed.stack.callback(self.stopping.set)
        self.advance()

    def write(self) -> None:
        errors: list[KafkaError] = []
        client = {"bootstrap.servers": self.bootstrap, **QUICK}
        reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
        producer = Producer({"enable.idempotence": True, **client, **reports})
        with closing(Consumer({"group.id": GROUP, **client})) as consumer:
            while not self.stopping.wait(ROUND_SECONDS):
                end = self.end + ROUND_RECORDS
                for topic in (EVENTS, TABLE):
                    for partition in range(PARTITIONS):
                        for offset in range(self.end, end):
                            _, key, value = record(topic, partition, offset)
                            producer.produce(topic, value, key, partition)
                expect("unsent records, and errors", (producer.flush(PATIENCE_SECONDS), errors), (0, []))
                self.commit(consumer, end)
                self.end = end

    @staticmethod
    def commit(consumer: Consumer, offset: int) -> None:
        def errors() -> list[KafkaError]:
            offsets = [TopicPartition(EVENTS, partition, offset) for partition in range(PARTITIONS)]
            try:
                return [it.error for it in consumer.commit(offsets=offsets, asynchronous=False) if it.error]
            except KafkaException as error:
                if error.args[0].code() not in COORDINATOR_ERRORS:
                    raise
                return [error.args[0]]

        eventually("errors of a commit", errors, [], PATIENCE_SECONDS)

    def advance(self) -> None:
        """Waits until each key has been written again."""
        goal = self.end + KEYS
        eventually("the load continues", lambda: self.end >= goal or self.writer.done(), True, PATIENCE_SECONDS)
        if self.writer.done():
            self.writer.result()

    def rejoin(self, number: int) -> None:
        """Starts a broker, and waits until it is in sync."""
        self.cluster.start(number)
        for topic in (EVENTS, TABLE):
            self.cluster.wait_caught_up(number, topic, PARTITIONS)
        self.advance()

    def check(self, bootstrap: str, end: int) -> None:
        """A restored cluster must have everything below `end`. While the load runs, it may have more."""
        limit = end if self.writer.done() else self.end + ROUND_RECORDS
        for partition, offset in enumerate(committed(bootstrap, GROUP, EVENTS, PARTITIONS)):
            expect(f"the group's offset {offset} is from {end} to {limit}", end <= offset <= limit, True)
            for topic in (EVENTS, TABLE):
                name, got = f"{topic}-{partition}", compacted.read(bootstrap, topic, partition)
                reached = got[-1].offset + 1 if got else 0
                expect(f"the end {reached} of {name} is from {end} to {limit}", end <= reached <= limit, True)
                # Compaction may have removed any record but the last of each key.
                required = range(reached - KEYS if topic == TABLE else 0, reached)
                offsets = sorted({it.offset for it in got}.union(required))
                compacted.expect_each(name, got, [record(topic, partition, it) for it in offsets])

    def lose_all_disks(self) -> None:
        self.stopping.set()
        self.writer.result()
        back_up(self.bootstrap)
        for broker in self.cluster.brokers.values():
            broker.hit()
        for number, broker in self.cluster.brokers.items():
            broker.kill()
            self.cluster.wipe(number)

    def restore(self) -> None:
        self.cluster.start()
        report = ottla_json(self.bootstrap, "cluster", "restore", "--take-over")
        expect("the restored cluster owns the prefix", report["is_owner"], True)
        self.check(self.bootstrap, self.end)
        ottla_json(self.bootstrap, "cluster", "verify", "--deep")
