"""Writes with acks=all while brokers restart, and checks what the brokers have stored."""

from __future__ import annotations

import secrets
import time
from pathlib import Path

from harness import check
from harness.load import Load
from harness.login import Login
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import batch_of

from .fixture import DEADLINE_SECONDS, Fixture

TOPIC, PARTITIONS, RECORDS_PER_SECOND = "load", 6, 120
MARKERS = "markers"


def batch_with(value: bytes) -> bytes:
    return batch_of([value], int(time.time() * 1000))


def contains(data_dir: Path, marker: bytes) -> bool:
    """Whether a broker has a record on disk. This does not rely on what any broker reports as in sync."""
    for file in data_dir.rglob("*"):
        try:
            if file.is_file() and marker in file.read_bytes():
                return True
        except FileNotFoundError:
            continue
    return False


class Workload:
    """An idempotent producer that runs until `verify`, and single marker records in a topic of their own."""

    def __init__(self, fixture: Fixture, bootstrap: str, login: Login | None = None, replicas: int = 3) -> None:
        self.bootstrap, self.login = bootstrap, login
        with Routes(bootstrap, login=login) as routes:
            eventually("brokers", lambda: len(routes.view(TOPIC).brokers) >= replicas, True, DEADLINE_SECONDS)
            routes.create_topic(TOPIC, PARTITIONS, min(replicas, 3))
            routes.create_topic(MARKERS, 1, replicas)
        self.load = Load(bootstrap, TOPIC, PARTITIONS, 1, RECORDS_PER_SECOND, login=login).start()
        fixture.cleanup.callback(self.load.abandon)
        self.await_progress()

    def await_progress(self) -> None:
        """Waits for a new acknowledgement in every partition."""
        before = [len(times) for times in self.load.times]

        def stalled() -> list[int]:
            return [partition for partition, times in enumerate(self.load.times) if len(times) == before[partition]]

        eventually("partitions that acknowledge no write", stalled, [], DEADLINE_SECONDS)

    def write_marker(self) -> bytes:
        """Returns the value of a unique record, once it is acknowledged."""
        marker = secrets.token_hex(16).encode()
        self.write(batch_with(marker))
        return marker

    def write_backlog(self, megabytes: int) -> None:
        """Writes records that a new replica has to copy before it gets to the next marker."""
        batch = batch_with(secrets.token_bytes(500_000))
        for _ in range(2 * megabytes):
            self.write(batch)

    def write(self, batch: bytes) -> None:
        def error() -> int | str:
            try:
                with Routes(self.bootstrap, login=self.login) as routes:
                    return routes.to(routes.leader(MARKERS, 0)).produce(MARKERS, 0, batch)[0]
            except OSError as failure:
                return str(failure)

        eventually("the error code of a write with acks=all", error, 0, DEADLINE_SECONDS)

    def verify(self) -> None:
        """Every record must be acknowledged, and be read back once, in order and at its offset."""
        self.await_progress()
        ledger = self.load.finish(DEADLINE_SECONDS)
        expect("producer errors", ledger.fatal + ledger.refused, [])
        verdict = check.judge(ledger, check.scan(self.bootstrap, TOPIC, PARTITIONS, self.login))
        if verdict.broken:
            raise AssertionError(str(verdict))
