"""Compacted topics: writes and reads keyed records, has them cleaned, and says what must stay.

Needs confluent-kafka: scripts call `programs.enter_python()` before they import this.
"""

from __future__ import annotations

import itertools
import json
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)

from .brokers import Ottla
from .measure import run_ottla
from .routes import Routes
from .table import expect
from .wire import compact as compact_string

WAIT_SECONDS = 60.0
PASSES, WRITTEN = "ottla_compaction_passes", "ottla_compaction_written_bytes"
DESCRIBE_COMPACTION = 20002
Update = tuple[bytes, bytes | None]


class Record(NamedTuple):
    offset: int
    key: bytes
    value: bytes | None


def write(bootstrap: str, topic: str, updates: Iterable[Update]) -> None:
    """Write each once and in order, as fast as it goes."""
    errors: list[KafkaError] = []
    options = {"enable.idempotence": True, "batch.size": 65536, "linger.ms": 20, "log_level": 0}
    reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
    producer = Producer({"bootstrap.servers": bootstrap, **options, **reports})
    producer.list_topics(topic, WAIT_SECONDS)
    for key, value in updates:
        while True:
            try:
                producer.produce(topic, value, key)
                break
            except BufferError:
                producer.poll(0.01)
    expect(f"records left for {topic}, and errors", (producer.flush(WAIT_SECONDS), errors), (0, []))


def read(bootstrap: str, topic: str, partition: int = 0, start: int = 0) -> list[Record]:
    """A partition's committed records, from the offset `start` to its end."""
    options = {"group.id": "by-assignment", "enable.auto.commit": False, "enable.partition.eof": True}
    quick = {"fetch.wait.max.ms": 20, "log_level": 0}
    with closing(Consumer({"bootstrap.servers": bootstrap, "check.crcs": True, **options, **quick})) as consumer:
        consumer.assign([TopicPartition(topic, partition, start)])
        records = []
        while (message := consumer.poll(WAIT_SECONDS)) is not None:
            if not message.error():
                records.append(Record(message.offset(), message.key(), message.value()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                return records
            else:
                raise KafkaException(message.error())
    raise TimeoutError(f"{topic}-{partition} does not end after {len(records)} records")


def newest(records: Iterable[Record]) -> list[Record]:
    """What a cleaning leaves, tombstones included."""
    return sorted({record.key: record for record in records}.values())


def expect_each(what: str, got: Iterable[object], wanted: Iterable[object]) -> None:
    """Fail at the first record that differs."""
    for number, pair in enumerate(itertools.zip_longest(got, wanted)):
        expect(f"{what}, record {number}", *pair)


def compact(bootstrap: str, topic: str, *options: str) -> None:
    run_ottla("topic", "compact", topic, "--brokers", bootstrap, *options)


def describe(bootstrap: str, topic: str) -> dict:
    return json.loads(run_ottla("topic", "describe", topic, "--format", "json", "--brokers", bootstrap))["topics"][0]


def status(bootstrap: str, topic: str) -> dict:
    """What the leader says of the first partition's compaction. Cheap enough to ask during a measurement."""
    with Routes(bootstrap) as routes:
        leader = routes.to(routes.leader(topic, 0))
        response = leader.request(DESCRIBE_COMPACTION, 0, compact_string(topic) + b"\0", tagged=True)
    response.take("ih")
    response.compact()
    if response.uvarint() <= 1:
        return {}
    _, size, cleaned, dirty, end = response.take("iqqqq")
    return {"size_bytes": size, "cleaned_bytes": cleaned, "dirty_bytes": dirty, "cleaned_end": end}


def directory(broker: Ottla, topic: str) -> Path:
    """Where a broker keeps the first partition."""
    return broker.data_dir / "topics" / describe(broker.bootstrap, topic)["id"] / "0"


def disk_bytes(home: Path) -> int:
    """The size of the files below a directory, without holes or room reserved for appends. They may go meanwhile."""
    total = 0
    for file in home.rglob("*.*"):
        with suppress(FileNotFoundError):
            stat = file.stat()
            total += min(stat.st_size, stat.st_blocks * 512)
    return total
