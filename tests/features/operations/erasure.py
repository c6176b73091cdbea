"""At most 60 s after a value is removed from a topic, no file in any replica's data directory contains it."""

from __future__ import annotations

import contextlib
import functools
import itertools
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient
from harness.brokers import Ottla
from harness.cluster import Cluster
from harness.table import expect
from harness.wire import EARLIEST, LATEST, Wire, batch_of

from .fixtures import (
    DEADLINE_SECONDS,
    Case,
    client_config,
    create_topic,
    delete_records,
    files_containing,
    new_producer,
    offset,
    read_committed,
    running_cluster,
    send,
    wait_for,
)

BOUND_SECONDS = 60
POLL_SECONDS = 1
KEY = b"customer-7"
OTHER_TOPIC = "other"
# The WAL is reused from its start. These writes put the value too far in for later ones to overwrite it by chance.
PADDING_WRITES = 100
MIB, WAL_FILE_MIB = 1 << 20, 32
# Just small enough for the WAL, where it takes a frame of 32 KiB.
WAL_VALUE_BYTES = 32_000
TRICKLE_SECONDS, WAL_IDLE_SECONDS = 0.1, 1


def compact(cluster: Cluster, producer: Producer, topic: str, value: bytes) -> None:
    send(producer, topic, [None], key=KEY)
    wait_for("the value can be consumed", lambda: value in read_committed(cluster, topic), False)


def exceed_retention(cluster: Cluster, producer: Producer, topic: str, _value: bytes) -> None:
    """By size, because retention by time is checked only every five minutes. A newer record rolls the segment."""

    def write_and_check() -> bool:
        send(producer, topic, [b"newer"])
        return offset(cluster, topic, EARLIEST) > 0

    wait_for("retention has deleted the value", write_and_check)


def delete_all_records(cluster: Cluster, _producer: Producer, topic: str, _value: bytes) -> None:
    delete_records(cluster, topic, offset(cluster, topic, LATEST))


def delete_topic(cluster: Cluster, _producer: Producer, topic: str, _value: bytes) -> None:
    admin = AdminClient(client_config(cluster))
    admin.delete_topics([topic])[topic].result(DEADLINE_SECONDS)


@dataclass(frozen=True)
class Removal:
    """A way to remove a value. `remove` returns as soon as clients can no longer read the value."""

    topic: str
    remove: Callable[[Cluster, Producer, str, bytes], None]
    configs: dict[str, str] = field(default_factory=dict)


REMOVALS = [
    Removal("compaction", compact, {"cleanup_policy": "compact", "max_compaction_lag_ms": "1000"}),
    Removal("retention", exceed_retention, {"segment_ms": "1000", "retention_bytes": "1"}),
    Removal("delete-records", delete_all_records),
    Removal("delete-topic", delete_topic),
]


def holders(cluster: Cluster, value: bytes) -> dict[int, list[str]]:
    """The files that contain the value, by broker."""
    found = {number: files_containing(broker.data_dir, value) for number, broker in cluster.brokers.items()}
    return {number: files for number, files in found.items() if files}


def run(home: Path, brokers: int, removals: list[Removal], activity: str) -> None:
    with running_cluster(home, brokers) as cluster:
        create_topic(cluster, OTHER_TOPIC)
        for removal in removals:
            create_topic(cluster, removal.topic, **removal.configs)
        producer = new_producer(cluster)
        kept = [b"padding"] * PADDING_WRITES
        for padding in kept:
            send(producer, OTHER_TOPIC, [padding])

        # Random, so that compression could not hide a value from the search.
        values = {removal.topic: secrets.token_bytes(32) for removal in removals}
        for topic, value in values.items():
            send(producer, topic, [value], key=KEY)
        for topic, value in values.items():
            wait_for(f"brokers that store {topic}", lambda value=value: sorted(holders(cluster, value)), cluster.ids)

        removed_at = {}
        for removal in removals:
            removal.remove(cluster, producer, removal.topic, values[removal.topic])
            removed_at[removal.topic] = time.monotonic()

        if activity in ("restart", "kill"):
            for broker in cluster.brokers.values():
                (broker.stop if activity == "restart" else broker.kill)()
            cluster.start()

        overdue = {}
        while removed_at:
            if activity == "busy":
                kept.append(b"small write")
                send(producer, OTHER_TOPIC, kept[-1:])
                # Also to the partitions that lost the value, which then never go idle.
                for topic in values.keys() - {"delete-topic"}:
                    send(producer, topic, kept[-1:], key=b"another customer")
            for topic, since in list(removed_at.items()):
                elapsed = time.monotonic() - since
                files = holders(cluster, values[topic])
                if not files:
                    print(f"{topic}: erased within {elapsed:.0f} s")
                    del removed_at[topic]
                elif elapsed > BOUND_SECONDS:
                    overdue[topic] = files
                    del removed_at[topic]
            time.sleep(POLL_SECONDS)
        assert not overdue, f"still on disk after {BOUND_SECONDS} s, by removal and broker: {overdue}"

        # Erasing the WAL must not drop the only durable copy of other records.
        for broker in cluster.brokers.values():
            broker.kill()
        cluster.start()
        cluster.wait_led(OTHER_TOPIC, 1)
        wait_for("records that were not removed", lambda: read_committed(cluster, OTHER_TOPIC), kept)
        expect("files after a crash", [files for value in values.values() if (files := holders(cluster, value))], [])


@contextlib.contextmanager
def repeating(step: Callable[[], None], interval: float = 0) -> Iterator[None]:
    """Repeat a step in another thread. If it fails, its error is raised at the end."""
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(interval):
            step()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        future.result()


@contextlib.contextmanager
def trickle(broker: Ottla) -> Iterator[list[bytes]]:
    """Write ten records a second, because an idle WAL is erased at once. Yields the acknowledged values."""
    with Wire(broker.bootstrap) as wire:
        expect("CreateTopics", wire.create_topic(OTHER_TOPIC), 0)
    producer, acked, sent_at = new_producer(broker), [b"first"], []
    send(producer, OTHER_TOPIC, acked)

    def report(error: KafkaError | None, message: Message) -> None:
        expect("produce error", error, None)
        acked.append(message.value())

    def write() -> None:
        producer.produce(OTHER_TOPIC, b"%d" % len(sent_at), on_delivery=report)
        sent_at.append(time.monotonic())
        producer.poll(0)

    with repeating(write, TRICKLE_SECONDS):
        yield acked
    pause = max(later - earlier for earlier, later in itertools.pairwise(sent_at))
    print(f"{len(acked)} small records acknowledged, sent at most {pause:.2f} s apart")
    assert pause < WAL_IDLE_SECONDS, "the test paused for so long that the WAL may have been idle"


def fill_wal(broker: Ottla, topic: str) -> tuple[bytes, int]:
    """Write to a new topic until every MiB of both WAL files contains a marker. Returns it and the end offset."""
    marker = secrets.token_bytes(32)
    batch = batch_of([marker * (WAL_VALUE_BYTES // len(marker))], int(time.time() * 1000))

    def marked_mib(file: Path) -> int:
        with open(file, "rb") as opened:
            return sum(marker in opened.read(MIB) for _ in range(WAL_FILE_MIB))

    def write_and_count() -> list[int]:
        for _ in range(8 * MIB // WAL_VALUE_BYTES):
            expect("produce error", wire.produce(topic, 0, batch)[0], 0)
        return [marked_mib(file) for file in broker.wal_files()]

    with Wire(broker.bootstrap) as wire:
        expect("CreateTopics", wire.create_topic(topic), 0)
        wait_for("marked MiB in each WAL file", write_and_count, [WAL_FILE_MIB] * 2, 2 * DEADLINE_SECONDS)
        return marker, wire.offset(topic, 0, LATEST)


def full_wal(home: Path) -> None:
    """After a burst, new frames are too few to overwrite the old ones."""
    with running_cluster(home, 1) as cluster, trickle(cluster.brokers[1]):
        marker, end = fill_wal(cluster.brokers[1], "burst")
        delete_records(cluster, "burst", end)
        removed_at = time.monotonic()
        wait_for("files with removed values", lambda: holders(cluster, marker), {}, BOUND_SECONDS)
        print(f"erased within {time.monotonic() - removed_at:.0f} s")


def case(brokers: int, removals: list[Removal], activity: str) -> Case:
    return functools.partial(run, brokers=brokers, removals=removals, activity=activity)


ACTIVITIES = ("idle", "busy", "restart", "kill")
# On a single broker each removal runs alone, so that it cannot rely on the cleanup that another one triggers.
CASES = {
    **{f"erasure/{each.topic}-{activity}": case(1, [each], activity) for each in REMOVALS for activity in ACTIVITIES},
    **{f"erasure/cluster-{activity}": case(3, REMOVALS, activity) for activity in ACTIVITIES},
    "erasure/full-wal": full_wal,
}
