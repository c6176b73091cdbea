"""Cleaned topics, which every client must read to their end.

Each has gaps at its start, before its end, and at the start, middle and end of batches of every codec.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial

import scenarios
from confluent_kafka import Producer
from harness import compacted
from harness.compacted import WAIT_SECONDS, Record, Update
from harness.table import Result, attempt, eventually, expect
from harness.wire import CODECS, EARLIEST, Wire
from scenarios import BASE_TIME, LINGER_MS, Sent

Read = Callable[[str, int, int], list[str]]
"""From topic, offset and count to a `line` for each record. A client that can tell the end reads on to there."""
LONG_GAP, BATCH = 3000, 40
CONTROL = 0x20
VALUE = b"shrinks" * 10


def line(offset: int, record: Sent) -> str:
    headers = ",".join(f"{key}={value.decode()}" for key, value in record.headers)
    value = "NULL" if record.value is None else record.value.decode()
    return f"{offset} {record.timestamp} {record.key.decode()} {value} {headers}"


@contextmanager
def reader(connect: Callable[[str], scenarios.Client], bootstrap: str) -> Iterator[Read]:
    with closing(connect(bootstrap)) as client:
        yield lambda topic, start, count: [line(*found) for found in client.records(topic, 0, start, count)]


def superseded(count: int) -> list[Update]:
    return [(b"hot", VALUE)] * count


def mixed(name: str) -> list[Update]:
    """A batch of which every third record stays, but neither the first nor the last. One of those is a tombstone."""
    updates = [(f"{name}-{n}".encode() if n % 3 == 1 else b"hot", VALUE + b"%d" % n) for n in range(BATCH)]
    updates[10] = updates[4][0], None
    return updates


class Topic:
    """A topic of one partition, and what must be in it."""

    def __init__(self, bootstrap: str, **configs: str) -> None:
        self.bootstrap, self.name = bootstrap, f"cleaned-{time.time_ns():x}"
        self.sent: dict[int, Sent] = {}
        with Wire(bootstrap) as wire:
            expect("create", wire.create_topic(self.name, cleanup_policy="compact", **configs), 0)
        self.plain = self.producer({"enable.idempotence": True})
        self.transactional = self.producer({"transactional.id": self.name, "compression.type": "lz4"})
        self.transactional.init_transactions(WAIT_SECONDS)
        self.records = self.send(self.plain, superseded(LONG_GAP))
        for codec in CODECS:
            self.records += self.send(self.producer({"compression.type": codec}), mixed(codec))
        self.commit(mixed("committed"))
        self.abort(mixed("committed"))
        self.commit(superseded(BATCH))
        self.commit(superseded(LONG_GAP))

    def producer(self, options: dict[str, object]) -> Producer:
        producer = Producer({"bootstrap.servers": self.bootstrap, "linger.ms": LINGER_MS, "log_level": 0, **options})
        producer.list_topics(self.name, WAIT_SECONDS)
        return producer

    def send(self, producer: Producer, updates: list[Update]) -> list[Record]:
        numbered = enumerate(updates, len(self.sent))
        records = [Sent(key, value, (("n", b"%d" % n),), BASE_TIME + n) for n, (key, value) in numbered]
        reports = []
        for record in records:
            more = {"headers": list(record.headers), "timestamp": record.timestamp}
            producer.produce(self.name, record.value, record.key, 0, lambda _, report: reports.append(report), **more)
        producer.flush(WAIT_SECONDS)
        expect("errors of the producer", {report.error() for report in reports}, {None})
        self.sent.update(zip((report.offset() for report in reports), records, strict=True))
        return [Record(report.offset(), report.key(), report.value()) for report in reports]

    def commit(self, updates: list[Update]) -> None:
        self.transactional.begin_transaction()
        self.records += self.send(self.transactional, updates)
        self.transactional.commit_transaction(WAIT_SECONDS)

    def abort(self, updates: list[Update]) -> None:
        self.transactional.begin_transaction()
        self.send(self.transactional, updates)
        self.transactional.abort_transaction(WAIT_SECONDS)

    def clean(self, tombstones: bool, markers: int) -> None:
        """Clean until only the newest records and so many markers are stored."""
        self.records = [record for record in compacted.newest(self.records) if tombstones or record.value is not None]

        def left() -> tuple[int, int, set[str]]:
            compacted.compact(self.bootstrap, self.name)
            stored = list(wire.stored(self.name, 0))
            data = [batch for batch in stored if not batch.attributes & CONTROL]
            return sum(batch.records for batch in data), len(stored) - len(data), {batch.codec for batch in data}

        with Wire(self.bootstrap) as wire:
            eventually("records, markers and codecs", left, (len(self.records), markers, set(CODECS)), WAIT_SECONDS)
            expect("log start", wire.offset(self.name, 0, EARLIEST), 0)

    def check(self, read: Read, start: int) -> None:
        wanted = [line(record.offset, self.sent[record.offset]) for record in self.records if record.offset >= start]
        compacted.expect_each(f"{self.name} from {start}", read(self.name, start, len(wanted)), wanted)


Cases = dict[str, tuple[Topic, int]]
"""By scenario: a topic, and the offset from which it is read."""


def prepare(bootstrap: str) -> Cases:
    kept, expired, continued = Topic(bootstrap), Topic(bootstrap, delete_retention_ms="0"), Topic(bootstrap)
    kept.clean(tombstones=True, markers=4)
    expired.abort(superseded(LONG_GAP))
    # The markers of the two transactions that have records left, and the one at the end.
    expired.clean(tombstones=False, markers=3)
    continued.abort(superseded(LONG_GAP))
    continued.clean(tombstones=True, markers=5)
    last_gap = max(continued.sent) - LONG_GAP // 2
    continued.records += continued.send(continued.plain, superseded(2))
    return {
        "tombstones and markers": (kept, 0),
        "from a gap in a batch": (kept, LONG_GAP + BATCH + 5),
        "expired, a gap at the end": (expired, 0),
        "on into new records": (continued, 0),
        "from the last gap": (continued, last_gap),
    }


def results(read: Read, cases: Cases) -> Iterator[Result]:
    for name, (topic, start) in cases.items():
        yield attempt(f"cleaned: {name}", partial(topic.check, read, start))
