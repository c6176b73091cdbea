"""One or two of three brokers have a full disk. Needs root, for a tmpfs in a private mount namespace."""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Producer
from faults.cluster.alerts import enter_own_mounts
from harness import programs
from harness.cluster import Cluster
from harness.table import expect
from harness.wire import Wire, batch_of

from .fixtures import (
    DEADLINE_SECONDS,
    Checks,
    commit_offsets,
    create_topic,
    delete_records,
    expect_success,
    new_producer,
    ottla,
    read_committed,
    running_cluster,
    send,
    wait_for,
    wait_for_preferred_leaders,
)
from .raw_requests import init_producer_id, now_ms, transaction_coordinator

FULL, HEALTHY = 3, 1
ORDERS, EVENTS, TRANSACTION_STATE = "orders", "events", "__transaction_state"
TOPICS = {ORDERS: 3, EVENTS: 3, TRANSACTION_STATE: 16, "__consumer_offsets": 16}
DISK_MIB = 200
STORAGE_ERROR = 56
# Less than the broker keeps free for itself.
FREE_BYTES = 3 << 20
TRANSACTION_TIMEOUT_MS = 20_000
# Twice the time after which a broker that is back in sync gets its leaderships back.
OBSERVE_SECONDS = 20


def state_partition(transactional_id: str) -> int:
    """The partition of __transaction_state for an id, from Java's String.hashCode."""
    code = 0
    for character in transactional_id:
        code = (code * 31 + ord(character)) & 0xFFFFFFFF
    return min(code, (1 << 32) - code) % TOPICS[TRANSACTION_STATE]


def ids_in_partition(prefix: str, partition: int) -> Iterator[str]:
    names = (f"{prefix}{number}" for number in itertools.count())
    return (name for name in names if state_partition(name) == partition)


def led_by(cluster: Cluster, broker: int, topic: str) -> list[int]:
    return sorted(partition for partition, leader in cluster.view(topic, HEALTHY).leaders().items() if leader == broker)


def leaderships_of_full_broker(cluster: Cluster) -> dict[str, list[int]]:
    return {topic: partitions for topic in TOPICS if (partitions := led_by(cluster, FULL, topic))}


def open_transaction(cluster: Cluster, name: str, timeout_ms: int, partition: int, value: bytes) -> Producer:
    expect(f"coordinator of {name}", transaction_coordinator(cluster.bootstrap, name), FULL)
    producer = new_producer(cluster, {"transactional.id": name, "transaction.timeout.ms": timeout_ms})
    producer.init_transactions(DEADLINE_SECONDS)
    producer.begin_transaction()
    send(producer, ORDERS, [value], partition)
    return producer


def fill_disk(filler: Path) -> None:
    with open(filler, "wb") as file:
        while (space := os.statvfs(filler)).f_bavail * space.f_frsize > FREE_BYTES:
            try:
                os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, 1 << 20)
            except OSError as error:
                # The broker may allocate the rest at the same moment.
                if error.errno != errno.ENOSPC:
                    raise


def use_up_preallocated_space(cluster: Cluster, coordinator_partition: int, events_partition: int) -> None:
    """Logs allocate ahead, so write ever smaller records until the broker rejects even the smallest."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    with Wire(cluster.brokers[FULL].bootstrap) as wire:
        for size in (16_000, 1_000, 1):
            name = next(ids_in_partition("x" * size, coordinator_partition))
            while init_producer_id(wire, name) == 0:
                assert time.monotonic() < deadline, "the coordinator still accepts writes on a full disk"
        for size in (16_000, 1_000, 1):
            batch = batch_of([b"x" * size], now_ms())
            while wire.produce(EVENTS, events_partition, batch)[0] == 0:
                assert time.monotonic() < deadline, "the leader still accepts writes on a full disk"


def status(cluster: Cluster) -> tuple[int, list[str]]:
    """The exit code of `cluster status`, and its lines that report a full disk."""
    result = ottla("cluster", "status", "--brokers", cluster.brokers[HEALTHY].bootstrap)
    return result.returncode, [line for line in (result.stdout + result.stderr).splitlines() if "disk full" in line]


def check_status_names_broker(cluster: Cluster) -> None:
    wait_for("the output contains 'disk full'", lambda: bool(status(cluster)[1]))
    code, lines = status(cluster)
    expect("exit code", code, 1)
    # A broker is named by the first column of its row, or in a sentence.
    named = {int(number) for line in lines for number in re.findall(r"(?:^\s*|[Bb]rokers? )(\d+)\b", line)}
    expect(f"brokers named in {lines}", named, {FULL})


def check_leaderships_stay_away(cluster: Cluster) -> None:
    wait_for("leaderships of the full broker", lambda: leaderships_of_full_broker(cluster), {})
    with contextlib.closing(new_producer(cluster)) as producer:
        end = time.monotonic() + OBSERVE_SECONDS
        while time.monotonic() < end:
            for partition in range(TOPICS[EVENTS]):
                send(producer, EVENTS, [b"written while full"], partition)
                expect("leaderships that returned to the full broker", leaderships_of_full_broker(cluster), {})
                time.sleep(0.1)


def small_disk(home: Path, broker: int) -> Path:
    disk = home / f"data-{broker}"
    disk.mkdir()
    programs.loud("mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "tmpfs", str(disk))
    return disk


def two_full_disks(home: Path) -> None:
    """The leader has space, but a batch would reach no majority, and everything else would wait behind it."""
    enter_own_mounts()
    disks = [small_disk(home, broker) for broker in (2, 3)]
    with running_cluster(home, 3) as cluster:
        create_topic(cluster, ORDERS, TOPICS[ORDERS])
        transaction_coordinator(cluster.bootstrap, "any")
        wait_for_preferred_leaders(cluster, ORDERS)
        (partition,) = led_by(cluster, HEALTHY, ORDERS)
        producer = new_producer(cluster, {"transactional.id": "any", "transaction.timeout.ms": 600_000})
        producer.init_transactions(DEADLINE_SECONDS)
        producer.begin_transaction()
        send(producer, ORDERS, [b"committed"], partition)

        for disk in disks:
            fill_disk(disk / "filler")
        with Wire(cluster.brokers[HEALTHY].bootstrap) as wire:
            # Small batches fit into the space that the followers have allocated, until the leader knows of their disks.
            batch = batch_of([b"x"], now_ms())
            wait_for("the error code of Produce", lambda: wire.produce(ORDERS, partition, batch)[0], STORAGE_ERROR)
        producer.commit_transaction(DEADLINE_SECONDS)
        wait_for("the first value", lambda: read_committed(cluster, ORDERS, partition)[:1], [b"committed"])
        delete_records(cluster, ORDERS, 1, partition)


def run(home: Path) -> None:
    enter_own_mounts()
    disk = small_disk(home, FULL)

    with running_cluster(home, 3) as cluster, Checks() as checks:
        for topic in (ORDERS, EVENTS):
            create_topic(cluster, topic, TOPICS[topic])
        commit_offsets(cluster, "readers", ORDERS, {0: 0})
        transaction_coordinator(cluster.bootstrap, "any")
        for topic in TOPICS:
            wait_for_preferred_leaders(cluster, topic)
        before = leaderships_of_full_broker(cluster)
        expect("topics with a leader on the small disk", list(before), list(TOPICS))
        partition = led_by(cluster, HEALTHY, ORDERS)[0]

        committed, abandoned = itertools.islice(ids_in_partition("checkout-", before[TRANSACTION_STATE][0]), 2)
        committing = open_transaction(cluster, committed, 600_000, partition, b"committed")
        abandoning = open_transaction(cluster, abandoned, TRANSACTION_TIMEOUT_MS, partition, b"abandoned")
        abandoning.close()
        send(new_producer(cluster), ORDERS, [b"plain"], partition)

        fill_disk(disk / "filler")
        use_up_preallocated_space(cluster, before[TRANSACTION_STATE][0], before[EVENTS][0])

        with checks.check("commit"):
            committing.commit_transaction(DEADLINE_SECONDS)
        with checks.check("leadership handover and produce"):
            check_leaderships_stay_away(cluster)
        with checks.check("read_committed consumer after the transaction timeout"):
            wait_for("values", lambda: read_committed(cluster, ORDERS, partition), [b"committed", b"plain"])
        with checks.check("txn list"):
            listed = expect_success(ottla("txn", "list", "--brokers", cluster.bootstrap)).split()
            expect("ids that are not listed", {committed, abandoned} - set(listed), set())
        with checks.check("cluster status"):
            check_status_names_broker(cluster)

        (disk / "filler").unlink()
        with checks.check("recovery"):
            wait_for("cluster status", lambda: status(cluster), (0, []))
            for topic, partitions in TOPICS.items():
                cluster.wait_caught_up(FULL, topic, partitions)
            send(new_producer(cluster), EVENTS, [b"written afterwards"], before[EVENTS][0])
            expect("exit code of the broker, which must still run", cluster.brokers[FULL].exit_code(0), None)
