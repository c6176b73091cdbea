"""Writes and reads records with librdkafka, which shares no code with the link or with `ottla link verify`."""

from __future__ import annotations

import time
from contextlib import closing
from typing import NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from harness.table import expect

from .clusters import PARTITIONS, SECONDS, Endpoint


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: tuple[int, int]
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes]] | None


def read(cluster: Endpoint, *topics: str, isolation: str = "read_committed") -> dict[str, list[Record]]:
    """Reads the topics until each partition reports its end."""
    settings = {
        "group.id": "reader",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "check.crcs": True,
        "fetch.wait.max.ms": 50,
        "isolation.level": isolation,
    }
    records: dict[str, list[Record]] = {topic: [] for topic in topics}
    unfinished = {(topic, partition) for topic in topics for partition in range(len(cluster.offsets(topic)))}
    deadline = time.monotonic() + SECONDS
    with closing(Consumer(cluster.librdkafka() | settings)) as consumer:
        consumer.assign([TopicPartition(*it, OFFSET_BEGINNING) for it in unfinished])
        while unfinished:
            assert time.monotonic() < deadline, f"no end of {sorted(unfinished)} at {cluster.secured}"
            for it in consumer.consume(10_000, 0.1):
                if it.error():
                    assert it.error().code() == KafkaError._PARTITION_EOF, it.error()
                    unfinished.discard((it.topic(), it.partition()))
                else:
                    record = Record(it.partition(), it.offset(), it.timestamp(), it.key(), it.value(), it.headers())
                    records[it.topic()].append(record)
    return {topic: sorted(found, key=lambda it: it.partition) for topic, found in records.items()}


def values(cluster: Endpoint, topic: str) -> list[str]:
    return [it.value.decode() for it in read(cluster, topic)[topic]]


def write_one(cluster: Endpoint, topic: str, user: str = "shop", partition: int = 0) -> int | str:
    """Returns the record's offset, or the name of the error."""
    results: list[int | str] = []
    producer = Producer(cluster.librdkafka(user))
    producer.produce(
        topic,
        "single",
        key="single",
        partition=partition,
        on_delivery=lambda error, message: results.append(error.name() if error else message.offset()),
    )
    expect("unsent records", producer.flush(SECONDS), 0)
    return results[0]


def begin_transaction(cluster: Endpoint, topic: str, lines: list[str]) -> Producer:
    """Spreads the lines over all partitions, and leaves the transaction open."""
    producer = Producer(cluster.librdkafka() | {"transactional.id": topic, "transaction.timeout.ms": 600_000})
    producer.init_transactions(SECONDS)
    producer.begin_transaction()
    for number, line in enumerate(lines):
        producer.produce(topic, line, partition=number % PARTITIONS)
    expect("unsent records", producer.flush(SECONDS), 0)
    return producer


def write(cluster: Endpoint, topic: str, lines: list[str]) -> None:
    """Uses a transaction, whose markers would shift the offsets in a copy that is not exact."""
    begin_transaction(cluster, topic, lines).commit_transaction(SECONDS)


def expect_same(what: str, got: list, wanted: list) -> None:
    """Names the first difference."""
    for index, (left, right) in enumerate(zip(got, wanted, strict=False)):
        assert left == right, f"{what}, item {index}: got {left}, wanted {right}"
    expect(f"the number of {what}", len(got), len(wanted))
