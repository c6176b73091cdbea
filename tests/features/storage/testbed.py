"""What the scenarios share: their brokers, their results, and the `ottla` commands."""

from __future__ import annotations

import argparse
import json
import re
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness import compacted
from harness.archives import FAST, PATIENCE_SECONDS
from harness.brokers import Ottla, ottla_binary
from harness.cluster import Cluster
from harness.routes import Routes
from harness.stores import SeaweedFS
from harness.table import Result, attempt, eventually, expect

MIB = 1 << 20
SETTINGS = FAST | {"groups_initial_rebalance_delay_ms": "0"}


class Testbed:
    """One scenario's surroundings. The stack ends its processes."""

    def __init__(self, name: str, home: Path, s3: SeaweedFS, stack: ExitStack, options: argparse.Namespace) -> None:
        self.name, self.home, self.s3, self.stack, self.options = name, home, s3, stack, options
        self.results: list[Result] = []
        home.mkdir()

    def step(self, name: str, action: Callable[[], None]) -> bool:
        """Runs a step, and returns whether it passed."""
        result = attempt(f"{self.name}.{name}", action)
        print(f"{result.scenario}: {'ok' if result.ok else 'FAILED'} after {result.seconds:.1f} s", flush=True)
        self.results.append(result)
        return result.ok

    def steps(self, *actions: Callable[[], None]) -> None:
        """Runs steps that depend on each other, until one fails."""
        for action in actions:
            if not self.step(action.__name__.replace("_", "-"), action):
                return

    def broker(self, name: str, settings: dict[str, str]) -> Ottla:
        """A cluster of one broker, not started."""
        broker = Ottla(self.home / f"data-{name}", **(SETTINGS | settings))
        broker.log_file = self.home / f"log-{name}"
        self.stack.callback(broker.remove)
        return broker

    def cluster(self, above: int, settings: dict[str, str]) -> Cluster:
        """Three brokers, not started, whose ports are `above` those of the run."""
        cluster = Cluster(self.home, port=self.options.port + above, **(SETTINGS | settings))
        self.stack.callback(cluster.remove)
        return cluster

    def has_no_panics(self) -> None:
        for log in self.home.glob("log-*"):
            expect(f"panics in {log.name}", re.findall(r".*panicked.*", log.read_text(errors="replace")), [])


def run_command(bootstrap: str, arguments: tuple[str, ...], codes: tuple[int, ...]) -> subprocess.CompletedProcess[str]:
    command = [str(ottla_binary()), *arguments, "--brokers", bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE_SECONDS, check=False)
    if done.returncode not in codes:
        raise AssertionError(f"ottla {' '.join(arguments)} ended with {done.returncode}: {done.stderr}{done.stdout}")
    return done


def ottla(bootstrap: str, *arguments: str, codes: tuple[int, ...] = (0,)) -> str:
    """Runs a command that must end with one of `codes`, and returns its standard output."""
    return run_command(bootstrap, arguments, codes).stdout


def failure(bootstrap: str, *arguments: str, code: int = 1) -> str:
    """Runs a command that must fail, and returns all its output."""
    done = run_command(bootstrap, arguments, (code,))
    return done.stderr + done.stdout


def expect_in(text: str, *parts: str) -> None:
    for part in parts:
        if part not in text:
            raise AssertionError(f"{part!r} is not in {text!r}")


def ottla_json(bootstrap: str, *arguments: str, codes: tuple[int, ...] = (0,)) -> dict:
    return json.loads(ottla(bootstrap, *arguments, "--format", "json", codes=codes) or "{}")


def storage_status(bootstrap: str) -> dict:
    """The report of `ottla cluster storage`, whether or not the store is up to date."""
    return ottla_json(bootstrap, "cluster", "storage", codes=(0, 1))


def wait_reported(bootstrap: str, problem: str) -> None:
    def other_problems() -> object:
        status = storage_status(bootstrap)
        return None if problem in str(status) else status.get("problems", [])

    eventually(f"what `ottla cluster storage` reports instead of {problem!r}", other_problems, None, PATIENCE_SECONDS)


def back_up(bootstrap: str) -> str:
    """Backs up the cluster, and returns the restore point as a value for `--backup`."""
    return f"@{ottla_json(bootstrap, 'cluster', 'backup')['restore_point_ms']}"


def erase(bootstrap: str, *options: str) -> int:
    """Returns the number of objects that were erased, or would be."""
    return ottla_json(bootstrap, "cluster", "erase", "--yes", *options)["objects"]


def committed(bootstrap: str, group: str, topic: str, partitions: int = 1) -> list[int]:
    with Routes(bootstrap, PATIENCE_SECONDS) as routes:
        return routes.to(routes.coordinator(group)[1]).committed(group, topic, partitions)


def create_tiered(
    bootstrap: str, topic: str, partitions: int = 1, local_bytes: int = MIB, segment_bytes: int = MIB
) -> None:
    """Creates a tiered topic with a replica on each broker."""
    sizes = {"local_retention_bytes": str(local_bytes), "segment_bytes": str(segment_bytes)}
    with Routes(bootstrap, PATIENCE_SECONDS) as routes:
        routes.create_topic(topic, partitions, len(routes.bootstrap), remote_storage_enable="true", **sizes)


def local_bytes(broker: Ottla, directory: str) -> int:
    """The size of a broker's files of the topic that has this directory in the store."""
    return compacted.disk_bytes(broker.data_dir / "topics" / Path(directory).name)
