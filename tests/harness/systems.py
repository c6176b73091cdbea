"""The systems that benchmarks compare: Ottla's and Apache Kafka's."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import programs
from .brokers import Ottla, free_port
from .cluster import FIRST_PORT, Cluster
from .measure import Result, run_ottla

KEPT_BYTES = 768 << 20
KAFKA_VERSION = "4.4.0"
OTTLA, OLD, KAFKA, KAFKA_FSYNC = "Ottla", "Ottla, old", "Kafka", "Kafka, fsync"
OPTION_OF = {OTTLA: "ottla", KAFKA: "kafka", KAFKA_FSYNC: "kafka-fsync"}
CONFIG_HELP = "Variables named OTTLA_<SECTION>_<KEY> configure the brokers under test. They do not apply to --old."


def parse_with_systems(parser: argparse.ArgumentParser, *offered: str) -> argparse.Namespace:
    """Parse the command line with --old and --systems, and pin Kafka's version. `systems` has the names to run."""
    options = [OPTION_OF[name] for name in offered]
    parser.add_argument("--old", type=Path, metavar="BIN", help="an earlier Ottla, to run as one more system")
    parser.add_argument("--systems", nargs="+", choices=options, default=options, help="these only, and --old; all by default")
    parser.epilog = CONFIG_HELP
    arguments = parser.parse_args()
    if arguments.old:
        arguments.old = arguments.old.resolve()
        if not os.access(arguments.old, os.X_OK):
            parser.error(f"{arguments.old} is no program")
    arguments.systems = [name for name in offered if OPTION_OF[name] in arguments.systems] + ([OLD] if arguments.old else [])
    os.environ.setdefault("KAFKA_VERSION", KAFKA_VERSION)
    return arguments


def add_location_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--port", type=int, default=FIRST_PORT, help="Ottla uses ports from here to 103 above")
    parser.add_argument("--data", type=Path, help="where the data directories are created")


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def use_old_binary(broker: Ottla, binary: Path | None) -> None:
    """Run this binary, if any, without inherited OTTLA_* variables: it would reject keys that were added later."""
    if binary:
        own = {f"OTTLA_{key.upper()}" for key in (*broker.settings, "admin_listen")}
        inherited = [name for name in os.environ if name.startswith("OTTLA_") and name not in own]
        broker.binary = binary
        broker.prefix = ("env", *(f"--unset={name}" for name in inherited), *broker.prefix)


class System(ABC):
    """Three brokers, or one."""

    bootstrap: str
    pids: list[int]

    @abstractmethod
    def __init__(self, home: Path) -> None: ...

    @abstractmethod
    def kill(self, number: int) -> None: ...

    @abstractmethod
    def remove(self) -> None: ...

    def suspicions(self) -> int | None:
        """How often brokers have suspected another so far, if they count that."""
        return None

    def counter(self, name: str) -> float | None:
        """The sum of a metric over the brokers, or None if they lack it."""
        return None

    def bench(self, load: str, *options: str, warmup: float, seconds: float) -> Result:
        command = ["bench", load, "--format", "json", "--quiet", "--warmup", f"{warmup:.0f}s", "--seconds", f"{seconds:.0f}s"]
        command += ["--brokers", self.bootstrap, "--broker-pid", ",".join(map(str, self.pids)), "--timeout", "60", *options]
        return json.loads(run_ottla(*command))


class OttlaCluster(System):
    def __init__(
        self,
        home: Path,
        count: int = 3,
        port: int = FIRST_PORT,
        binary: Path | None = None,
        prefix: tuple[str, ...] = (),
        **config: str,
    ) -> None:
        self.cluster = Cluster(home, count, port, **config)
        for broker in self.cluster.brokers.values():
            broker.prefix = prefix
            use_old_binary(broker, binary)
            broker.configure(cluster_seeds=",".join(self.cluster.seeds().split(",")[:count]))
        self.cluster.start()
        self.bootstrap = self.cluster.bootstrap

    @property
    def pids(self) -> list[int]:
        return [broker.pid for broker in self.cluster.brokers.values()]

    def kill(self, number: int) -> None:
        self.cluster.brokers[number].kill()

    def remove(self) -> None:
        self.cluster.remove()

    def suspicions(self) -> int:
        return sum(int(broker.metric("ottla_cluster_suspicions")) for broker in self.cluster.brokers.values())

    def counter(self, name: str) -> float | None:
        samples = [sample for broker in self.cluster.brokers.values() for sample in broker.samples(name)]
        return sum(samples) if samples else None


class KafkaCluster(System):
    SETTINGS = (
        "log.retention.check.interval.ms=1000",
        "log.segment.delete.delay.ms=1000",
        # Otherwise retention begins after 30 s, and the load fills the page cache meanwhile.
        "log.initial.task.delay.ms=1000",
    )

    def __init__(self, home: Path, count: int = 3, also: tuple[str, ...] = (), port: int | None = None) -> None:
        """Three brokers get min.insync.replicas=2 from benches/kafka. `also` are more settings."""
        self.port = port or free_port()
        settings = [part for setting in self.SETTINGS + also for part in ("--set", setting)]
        state = self.run("up", "-n", str(count), "--heap", "1g", "--data-dir", str(home / "kafka"), *settings)
        self.state = json.loads(state)
        self.bootstrap = ",".join(f"127.0.0.1:{self.port + at}" for at in range(count))

    @property
    def pids(self) -> list[int]:
        return self.state["pids"]

    def run(self, command: str, *options: str) -> str:
        line = [programs.KAFKA, command, "--port", str(self.port), *options]
        done = subprocess.run(line, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise RuntimeError(done.stderr)
        return done.stdout

    def kill(self, number: int) -> None:
        self.run("kill", str(number))

    def remove(self) -> None:
        self.run("down")


@contextmanager
def running(
    name: str, home: Path, arguments: argparse.Namespace, count: int = 3, prefix: tuple[str, ...] = ()
) -> Iterator[System]:
    """Runs OTTLA, OLD or KAFKA, with the command line's --old and --port. `prefix` applies only to Ottla."""
    binary = arguments.old if name == OLD else None
    system = KafkaCluster(home, count) if name == KAFKA else OttlaCluster(home, count, arguments.port, binary, prefix)
    try:
        yield system
    finally:
        system.remove()


class WalFallbacks:
    """Counts, from now on, the flushes that sync their segment because the WAL is full."""

    METRIC = "ottla_wal_fallbacks"

    def __init__(self, system: System) -> None:
        self.system, self.before = system, system.counter(self.METRIC) or 0

    def cell(self) -> str:
        """The count for a table, which is empty for a system without the metric."""
        now = self.system.counter(self.METRIC)
        return "" if now is None else f"{now - self.before:.0f}"


def kept(partitions: int) -> list[str]:
    share = max(4 << 20, KEPT_BYTES // partitions)
    return ["--config", f"retention.bytes={share}", "--config", f"segment.bytes={share // 4}"]
