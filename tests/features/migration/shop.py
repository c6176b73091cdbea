"""The application that is migrated: it produces orders, and the group `billing` consumes them."""

from __future__ import annotations

import time

from confluent_kafka import Consumer, KafkaError, Producer
from harness.table import expect

from .clusters import SECONDS, Clusters

PARTITIONS = 3


class Shop:
    def __init__(self, clusters: Clusters) -> None:
        self.clusters = clusters
        self.produced = 0
        self.consumed: list[int] = []

    def producer(self, cluster: str) -> Producer:
        producer = Producer(self.clusters.login(cluster, "shop") | {"transactional.id": "shop-1"})
        producer.init_transactions(SECONDS)
        return producer

    def produce(self, cluster: str, count: int) -> None:
        """Commits `count` orders after an aborted transaction, so that their offsets differ in a copy."""
        producer = self.producer(cluster)
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce("orders", "-1", partition=partition)
        expect("unsent records", producer.flush(SECONDS), 0)
        producer.abort_transaction(SECONDS)

        producer.begin_transaction()
        for order in range(self.produced, self.produced + count):
            producer.produce("orders", str(order), key=str(order), partition=order % PARTITIONS)
        producer.commit_transaction(SECONDS)
        self.produced += count

    def consume(self, cluster: str, leave: int = 0) -> None:
        """Consumes from the group's offsets until only `leave` orders have never been seen, and commits."""
        settings = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer(self.clusters.login(cluster, "shop") | settings)
        consumer.subscribe(["orders"])
        seen, deadline = set(self.consumed), time.monotonic() + SECONDS
        while len(seen) < self.produced - leave:
            assert time.monotonic() < deadline, f"consumed {len(seen)} of {self.produced} orders from {cluster}"
            if (message := consumer.poll(0.2)) is not None:
                assert not message.error(), message.error()
                self.consumed.append(int(message.value()))
                seen.add(self.consumed[-1])
        consumer.commit(asynchronous=False)
        consumer.close()

    def verify(self) -> None:
        """Checks that every committed order was consumed once, in the order of its partition."""
        for partition in range(PARTITIONS):
            got = [order for order in self.consumed if order % PARTITIONS == partition]
            expect(f"orders of partition {partition}", got, list(range(partition, self.produced, PARTITIONS)))

    def verify_denials(self, cluster: str) -> None:
        """`payments` is denied by an ACL that overrides an allowing one, and `topic-7` has no ACL."""
        for topic in ("payments", "topic-7"):
            errors: list[KafkaError] = []
            producer = Producer(self.clusters.login(cluster, "shop"))
            producer.produce(topic, "denied", on_delivery=lambda error, _, errors=errors: errors.append(error))
            producer.flush(SECONDS)
            expect(f"a write to {topic}", [it and it.code() for it in errors], [KafkaError.TOPIC_AUTHORIZATION_FAILED])
