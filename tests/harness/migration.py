"""Brokers that migrate an older cluster. Until they have, they open no Kafka listener and never report ready."""

from __future__ import annotations

import re
import threading
import tomllib
from pathlib import Path

from .brokers import BrokerFailed, Ottla
from .table import eventually, expect

VERSION = 17
"""The lowest cluster version at which a broker serves."""
BLOCKED = f"cannot migrate to cluster version {VERSION}"
MIGRATING = f"migrating to cluster version {VERSION}"
MIGRATED = f"migrated to cluster version {VERSION}"
FLAG = "--migrate-accept"
PATIENCE_SECONDS = 90.0
IN_USE = 1000
"""Added to a data directory's format while its broker runs, and after a crash."""


def accept(broker: Ottla, *effects: str) -> None:
    """Accepts these effects of a migration from the next start on. With none, the broker gets no flag."""
    broker.prefix = ("sh", "-c", f'exec "$@" {FLAG} {",".join(effects)}', "sh") if effects else ()


def directory_version(broker: Ottla) -> int:
    """The cluster version that a release must support to open the broker's data directory."""
    return tomllib.loads((broker.data_dir / "identity.toml").read_text())["format_version"] % IN_USE


class Start:
    """One start of a broker, which may wait indefinitely."""

    def __init__(self, broker: Ottla, binary: Path | None = None, accepted: tuple[str, ...] = ()) -> None:
        """Without a `binary`, this starts the one under test."""
        broker.binary = binary
        accept(broker, *accepted)
        self.broker, self.log_start = broker, len(broker.log())
        self.is_ready = False
        self.failure: BrokerFailed | None = None
        previous = broker.process
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()
        eventually("the process has started", lambda: broker.process is not previous, True, PATIENCE_SECONDS)

    def run(self) -> None:
        try:
            self.broker.start(patience=10 * PATIENCE_SECONDS)
            self.is_ready = True
        except BrokerFailed as failure:
            self.failure = failure

    def lines(self, text: str) -> list[str]:
        """The log lines of this start that contain `text`."""
        return [line for line in self.broker.log()[self.log_start :].splitlines() if text in line]

    def wait_ready(self) -> None:
        self.thread.join(PATIENCE_SECONDS)
        assert self.is_ready, self.failure or f"the broker is not ready:\n{self.broker.log()[-3000:]}"

    def wait_blocked(self, *words: str, brokers: tuple[int, ...] = ()) -> None:
        """Waits for a warning that the migration is blocked, with these words and the ids of these brokers."""

        def is_expected(line: str) -> bool:
            reason = line.partition(BLOCKED)[2]
            return "WARN" in line and all(it in reason for it in words) and set(brokers) <= named_brokers(reason)

        def is_decided() -> bool:
            return not self.thread.is_alive() or any(map(is_expected, self.lines(BLOCKED)))

        wanted = f"a warning with {words} and the brokers {brokers}"
        try:
            eventually(wanted, is_decided, True, PATIENCE_SECONDS)
        except AssertionError as error:
            raise AssertionError(f"{error}; the broker has logged {self.lines(BLOCKED)}") from None
        self.expect_waiting()

    def expect_waiting(self) -> None:
        assert not self.failure, f"the broker has exited instead of waiting: {self.failure}"
        assert not self.is_ready, f"the broker serves instead of waiting:\n{self.broker.log()[-3000:]}"
        expect("reports of a migration", self.lines(MIGRATED), [])

    def stop(self) -> None:
        self.broker.stop()
        self.thread.join()

    def kill(self) -> None:
        self.broker.kill()
        self.thread.join()


def named_brokers(text: str) -> set[int]:
    """The ids in phrases such as `broker 3` and `brokers 1 and 2`."""
    lists = re.findall(r"\bbrokers?\W+(\d+(?:(?:,? and |, ?)\d+)*)", text, re.IGNORECASE)
    return {int(number) for found in lists for number in re.findall(r"\d+", found)}
