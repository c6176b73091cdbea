"""Times the first write to idle partitions, with raw requests or with a new producer of a client library.

Needs the Python clients: scripts call `programs.enter_python()` before they import this.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from confluent_kafka import Producer
from kafka import KafkaProducer

from .bulk import RETRY_SECONDS, TIMEOUT_SECONDS, BulkLedger
from .routes import Routes
from .wire import Wire


def acknowledged_at(ledger: BulkLedger, bootstrap: str, topic: str, partitions: list[int]) -> list[float]:
    """Write to all partitions concurrently, each at the leader that Metadata names; when each was acknowledged."""

    def attempt(address: str, partition: int) -> float | None:
        try:
            with Wire(address, TIMEOUT_SECONDS) as wire:
                return time.monotonic() if ledger.produce(wire, topic, [partition]) else None
        except OSError:
            return None

    times: dict[int, float] = {}
    attempts: dict[int, Future[float | None]] = {}
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with Routes(bootstrap, TIMEOUT_SECONDS) as routes, ThreadPoolExecutor(max(len(partitions), 1)) as pool:
        while len(times) < len(partitions):
            if time.monotonic() > deadline:
                raise TimeoutError(f"partitions {sorted(set(partitions) - set(times))} of {topic} accept no write")
            if due := [partition for partition in partitions if partition not in times and partition not in attempts]:
                view = routes.view(topic)
                leaders = view.targets()
                for partition in due:
                    if address := view.brokers.get(leaders.get(partition, -1)):
                        attempts[partition] = pool.submit(attempt, address, partition)
            time.sleep(RETRY_SECONDS)
            for partition in [partition for partition, future in attempts.items() if future.done()]:
                if (at := attempts.pop(partition).result()) is not None:
                    times[partition] = at
    return list(times.values())


def with_librdkafka(bootstrap: str, topic: str, partition: int, value: bytes) -> int:
    # Not idempotent, because librdkafka waits half a second before it requests a producer id.
    producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 0, "log_level": 0})
    reports = []
    producer.produce(topic, value, partition=partition, on_delivery=lambda *report: reports.append(report))
    producer.flush(TIMEOUT_SECONDS)
    if not reports or reports[0][0]:
        raise AssertionError(f"librdkafka could not write to {topic}-{partition}: {reports}")
    return reports[0][1].offset()


def with_kafka_python(bootstrap: str, topic: str, partition: int, value: bytes) -> int:
    producer = KafkaProducer(bootstrap_servers=bootstrap.split(","), acks="all")
    try:
        return producer.send(topic, value, partition=partition).get(TIMEOUT_SECONDS).offset
    finally:
        producer.close()


LIBRARIES: dict[str, Callable[[str, str, int, bytes], int]] = {
    "librdkafka": with_librdkafka,
    "kafka-python": with_kafka_python,
}
"""Each writes one record with a new producer, and returns its offset."""


def seconds_with(library: str, ledger: BulkLedger, bootstrap: str, topic: str, partition: int) -> float:
    """The seconds that a new producer needs to connect and write one record."""
    began, value = time.monotonic(), ledger.next_value()
    ledger.note(topic, partition, LIBRARIES[library](bootstrap, topic, partition, value), value)
    return time.monotonic() - began
