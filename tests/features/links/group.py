"""A consumer group that remembers every record that it gets, on either cluster."""

from __future__ import annotations

import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress

from confluent_kafka import Consumer, KafkaException

from .clusters import POLL_SECONDS, SECONDS, Endpoint

SETTINGS = {
    "enable.auto.commit": False,
    "auto.offset.reset": "earliest",
    # The only member keeps its partitions through a failover, so that no rebalance excuses a repeated record.
    "session.timeout.ms": 2000 * SECONDS,
}


def commit(consumer: Consumer) -> None:
    deadline = time.monotonic() + SECONDS
    while True:
        with suppress(KafkaException):
            if not any(it.error for it in consumer.commit(asynchronous=False)):
                return
        assert time.monotonic() < deadline, "the group cannot commit"
        time.sleep(POLL_SECONDS)


class Group:
    def __init__(self, name: str, topic: str) -> None:
        self.name, self.topic = name, topic
        self.records: list[tuple[int, int, bytes]] = []
        """The partition, offset and value of each."""
        self.stopping = threading.Event()
        self.member: Future | None = None

    def start(self, cluster: Endpoint) -> None:
        self.stopping.clear()
        pool = ThreadPoolExecutor(1)
        self.member = pool.submit(self.consume, cluster)
        pool.shutdown(wait=False)

    def consume(self, cluster: Endpoint) -> None:
        with closing(Consumer(cluster.librdkafka() | SETTINGS | {"group.id": self.name})) as consumer:
            consumer.subscribe([self.topic])
            while not self.stopping.is_set():
                if messages := consumer.consume(500, POLL_SECONDS):
                    for it in messages:
                        assert not it.error(), it.error()
                        self.records.append((it.partition(), it.offset(), it.value()))
                    commit(consumer)

    def count(self) -> int:
        """Raises the member's error, if it has failed."""
        if self.member and self.member.done():
            self.member.result()
        return len(self.records)

    def stop(self) -> None:
        self.stopping.set()
        if self.member:
            self.member.result()
