"""confluent-kafka (librdkafka) in transactions: see `actors.py`."""

from __future__ import annotations

import logging
import os
import sys
import threading
from functools import partial

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

CLASSIC = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
ANSWERING = threading.Lock()
SILENT = logging.getLogger("librdkafka")
"""The scenarios cause errors on purpose, and get them as answers."""
SILENT.disabled = True


def next_record(consumer: Consumer) -> Message:
    message = consumer.poll()
    if message.error():
        raise KafkaException(message.error())
    return message


class Actor:
    """Each method is a call."""

    def __init__(self, bootstrap: str, name: str) -> None:
        self.common = {
            "bootstrap.servers": bootstrap,
            "client.id": name,
            "logger": SILENT,
            # After librdkafka 2.16.1 has bootstrapped again, its next TxnOffsetCommit is never sent.
            "metadata.recovery.strategy": "none",
            **dict(line.split("=", 1) for line in os.environ.get("CLIENT_SETTINGS", "").splitlines()),
        }
        self.consuming = {**self.common, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        self.producer: Producer | None = None
        self.consumer: Consumer | None = None
        self.taken: dict[int, TopicPartition] = {}
        self.aborted = False

    def init(self, transactional_id: str, timeout_ms: str, topic: str = "", way: str = "") -> None:
        options = {"transactional.id": transactional_id, "transaction.timeout.ms": timeout_ms}
        self.producer = Producer(self.common | options)
        self.producer.init_transactions()
        if topic:
            static = {**CLASSIC, "session.timeout.ms": 60_000, "group.instance.id": transactional_id}
            ways = {"classic": CLASSIC, "static": static, "consumer": {"group.protocol": "consumer"}}
            self.consumer = Consumer({**self.consuming, "group.id": topic, **ways[way]})
            self.consumer.subscribe([topic])

    def begin(self) -> None:
        self.producer.begin_transaction()

    def send(self, topic: str, *records: str) -> list[int]:
        errors: list[KafkaError | None] = [None] * len(records)
        offsets = [-1] * len(records)

        def delivered(at: int, error: KafkaError | None, message: Message) -> None:
            errors[at], offsets[at] = error, message.offset()

        for at, record in enumerate(records):
            partition, value = record.split(":")
            self.producer.produce(topic, value, None, int(partition), partial(delivered, at))
        self.producer.flush()
        if any(errors):
            raise KafkaException(*filter(None, errors))
        return offsets

    def resume(self, topic: str, partitions: str, group: str) -> list[int]:
        if self.consumer is None:
            options = {"group.id": group, "auto.offset.reset": "error", "fetch.wait.max.ms": 50}
            self.consumer = Consumer(self.consuming | options)
        committed = self.consumer.committed([TopicPartition(topic, at) for at in range(int(partitions))])
        if errors := [it.error for it in committed if it.error]:
            raise KafkaException(*errors)
        offsets = [max(it.offset, 0) for it in committed]
        self.consumer.assign([TopicPartition(topic, at, offset) for at, offset in enumerate(offsets)])
        self.taken = {}
        return offsets

    def poll(self) -> list[str]:
        messages = self.consumer.consume(500, 0.02)
        if errors := [it.error() for it in messages if it.error()]:
            raise KafkaException(*errors)
        self.note_taken(messages)
        return [f"{it.partition()}:{it.offset()}:{it.value().decode()}" for it in messages]

    def note_taken(self, messages: list[Message]) -> None:
        self.taken |= {it.partition(): TopicPartition(it.topic(), it.partition(), it.offset() + 1) for it in messages}

    def take(self, count: str) -> list[str]:
        if self.aborted:
            for place in self.consumer.committed(list(self.taken.values())):
                self.consumer.seek(place)
            self.taken, self.aborted = {}, False
        messages = [next_record(self.consumer) for _ in range(int(count))]
        self.note_taken(messages)
        return [message.value().decode() for message in messages]

    def send_offsets(self) -> None:
        if self.taken:
            group = self.consumer.consumer_group_metadata()
            self.producer.send_offsets_to_transaction(list(self.taken.values()), group)

    def offsets(self) -> None:
        self.send_offsets()
        self.taken = {}

    def commit(self) -> None:
        self.send_offsets()
        self.producer.commit_transaction()
        self.taken = {}

    def abort(self) -> None:
        self.producer.abort_transaction()
        self.aborted = True

    def close(self) -> None:
        if self.consumer is not None:
            self.consumer.close()
        self.producer = self.consumer = None

    def read(self, topic: str, partition: str, offset: str, isolation: str, last: str) -> list[str]:
        options = {"group.id": "by-assignment", "isolation.level": isolation, "max.partition.fetch.bytes": 200_000}
        consumer, got = Consumer({**self.consuming, **options, "check.crcs": True}), []
        consumer.assign([TopicPartition(topic, int(partition), int(offset))])
        while (message := next_record(consumer)).value().decode() != last:
            got.append(f"{message.offset()}:{message.value().decode()}")
        consumer.close()
        return got


def answer(actor: Actor, name: str, call: str, *words: str) -> None:
    try:
        said = ["ok", *(getattr(actor, call)(*words) or ())]
    except Exception as error:  # noqa: BLE001 - the scenario judges every error
        said = ["error", *f"{error!r} {error.__cause__ or ''}".split()]
    with ANSWERING:
        print(name, *said, flush=True)


def main(bootstrap: str) -> None:
    actors: dict[str, Actor] = {}
    for line in sys.stdin:
        name, *words = line.split()
        threading.Thread(target=answer, args=(actors.setdefault(name, Actor(bootstrap, name)), name, *words)).start()
    # Calls may still wait for a broker that is gone.
    os._exit(0)
