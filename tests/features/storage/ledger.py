"""Writes large records in transactions, and checks that consumers read exactly the committed ones.

A value is its sequence number and a slice of one random pad, so that a check costs one comparison of memory.
"""

from __future__ import annotations

import itertools
import random
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from harness.archives import PATIENCE_SECONDS
from harness.routes import Routes
from harness.table import expect
from harness.wire import LATEST
from share import consumers

SHIFTS = 65_521
"""The number of different slices. `LedgerReader.java` has the same constant."""
TRANSACTION_RECORDS = 32
ABORT_EVERY = 4
QUICK = {"reconnect.backoff.max.ms": 300, "retry.backoff.max.ms": 300, "log_level": 2}

Entry = tuple[int, int | None]
"""A sequence number and its offset. librdkafka does not learn the offset if a later response implies the success."""


class Ledger:
    """A transactional producer, and what it has committed to each partition."""

    def __init__(self, bootstrap: str, topic: str, partitions: int = 1, record_bytes: int = 16_384) -> None:
        self.topic, self.record_bytes = topic, record_bytes
        self.pad = random.Random(topic).randbytes(record_bytes + SHIFTS)
        self.committed: list[list[Entry]] = [[] for _ in range(partitions)]
        self.sequences, self.transactions = itertools.count(), itertools.count(1)
        self.connect(bootstrap)

    def connect(self, bootstrap: str) -> None:
        """Continues with a new producer."""
        options = {"transactional.id": self.topic, "transaction.timeout.ms": 300_000, "linger.ms": 2}
        self.bootstrap, self.producer = bootstrap, Producer({"bootstrap.servers": bootstrap, **options, **QUICK})
        self.retry(self.producer.init_transactions)
        self.producer.list_topics(self.topic, PATIENCE_SECONDS)

    def disconnect(self) -> None:
        del self.producer

    def value(self, sequence: int) -> bytes:
        shift = sequence % SHIFTS
        return sequence.to_bytes(8, "big") + self.pad[shift : shift + self.record_bytes - 8]

    @staticmethod
    def retry(call: Callable[[float], None]) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            try:
                return call(PATIENCE_SECONDS)
            except KafkaException as error:
                if not error.args[0].retriable() or time.monotonic() > deadline:
                    raise

    def transact(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Writes one transaction, and calls `meanwhile` while its records are in flight."""
        delivered: list[tuple[int, Entry]] = []

        def note(sequence: int, error: KafkaError | None, message: Message) -> None:
            if error is None:
                offset = message.offset()
                delivered.append((message.partition(), (sequence, None if offset is None or offset < 0 else offset)))

        self.producer.begin_transaction()
        try:
            for sequence in itertools.islice(self.sequences, TRANSACTION_RECORDS):
                partition, report = sequence % len(self.committed), partial(note, sequence)
                self.producer.produce(self.topic, self.value(sequence), partition=partition, on_delivery=report)
            meanwhile()
            # An abort would discard the records that are still in the producer.
            expect("unsent records", self.producer.flush(PATIENCE_SECONDS), 0)
            if next(self.transactions) % ABORT_EVERY:
                self.retry(self.producer.commit_transaction)
                expect("acknowledged records of a committed transaction", len(delivered), TRANSACTION_RECORDS)
                for partition, entry in sorted(delivered):
                    self.committed[partition].append(entry)
                return
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
        self.retry(self.producer.abort_transaction)

    def write(self, size: int) -> None:
        """Writes at least `size` bytes, including aborted ones."""
        for _ in range(0, size, TRANSACTION_RECORDS * self.record_bytes):
            self.transact()

    def compare(self, client: str, read: list[list[Entry]]) -> None:
        for partition, (got, wanted) in enumerate(zip(read, self.committed, strict=True)):
            what = f"{self.topic}-{partition}, read by {client}"
            for entry, (sequence, offset) in zip(got, wanted, strict=False):
                expect(f"sequence and offset in {what}", entry, (sequence, entry[1] if offset is None else offset))
            expect(f"records in {what}", len(got), len(wanted))

    def ends(self, bootstrap: str, topic: str) -> list[int]:
        with Routes(bootstrap) as routes:
            return [routes.offset(topic, partition, LATEST) for partition in range(len(self.committed))]

    def check(self, bootstrap: str | None = None, topic: str | None = None) -> None:
        """Reads the topic, or a copy of it, with librdkafka."""
        bootstrap, topic = bootstrap or self.bootstrap, topic or self.topic
        options = {"group.id": "by-assignment", "enable.auto.commit": False, "enable.partition.eof": True}
        options |= {"isolation.level": "read_committed", "auto.offset.reset": "error", "check.crcs": True}
        options |= {"fetch.queue.backoff.ms": 10, "fetch.wait.max.ms": 100}
        read: list[list[Entry]] = [[] for _ in self.committed]
        unfinished = dict(enumerate(self.ends(bootstrap, topic)))
        with closing(Consumer({"bootstrap.servers": bootstrap, **options, **QUICK})) as consumer:
            consumer.assign([TopicPartition(topic, partition, 0) for partition in unfinished])
            while unfinished:
                if (message := consumer.poll(PATIENCE_SECONDS)) is None:
                    raise TimeoutError(f"{topic} stalls after {list(map(len, read))} records, before {unfinished}")
                partition, offset = message.partition(), message.offset()
                if not message.error():
                    value = message.value()
                    sequence = int.from_bytes(value[:8], "big")
                    expect(f"the value at {topic}-{partition}@{offset} is intact", value == self.value(sequence), True)
                    read[partition].append((sequence, offset))
                elif message.error().code() != KafkaError._PARTITION_EOF:
                    raise KafkaException(message.error())
                elif offset >= unfinished.get(partition, 0):
                    unfinished.pop(partition, None)
        self.compare("librdkafka", read)

    def check_with_java(self, home: Path) -> None:
        (pad := home / "pad").write_bytes(self.pad)
        command = [*consumers.java(), str(Path(__file__).with_name("LedgerReader.java")), self.bootstrap, self.topic]
        command += [str(pad), *map(str, self.ends(self.bootstrap, self.topic))]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise AssertionError(f"the Java consumer failed: {done.stderr[-2000:]}")
        read: list[list[Entry]] = [[] for _ in self.committed]
        for line in done.stdout.splitlines():
            if line.startswith("RECORD "):
                partition, sequence, offset = map(int, line.split()[1:])
                read[partition].append((sequence, offset))
        self.compare("Java", read)
