"""The clients under test: how each is installed, what it runs, and how its members join groups."""

from __future__ import annotations

import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import cleaned
import connect_worker
import kafka_groups
import kafka_tools
import kafka_transactions
import kcat_client
import scenarios
from confluent_client import Confluent
from groups import CONSUMER, Program, Way
from harness import programs
from harness.table import Result, parse
from kafka_python_client import KafkaPython
from remote import ANSWER_SECONDS, Remote
from transactions import Setup

CLIENT_SECONDS = 300.0


@dataclass(frozen=True)
class Client:
    name: str
    install: Callable[[], str]
    """Installs the client, and returns its version."""
    results: Callable[[str], Iterator[Result]]
    program: Callable[[str], Program] | None = None
    """Its program for group members, on a broker."""
    ways: tuple[Way, ...] = ()
    command: Callable[[], list[str]] | None = None
    """Its program, without arguments."""
    reader: Callable[[str], AbstractContextManager[cleaned.Read]] | None = None
    """How it reads cleaned topics, on a broker."""
    transactions: tuple[Setup, ...] = ()

    def transacting(self, *setups: Setup) -> Client:
        """The same client, whose program also runs transactions; see `actors.py`."""
        return replace(self, transactions=setups)


def output_results(*command: str) -> Iterator[Result]:
    """The results that a client program prints. A program that fails is one more."""
    with tempfile.TemporaryFile("w+") as errors:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True)
        deadline = time.monotonic() + CLIENT_SECONDS
        with process:
            for line in process.stdout:
                result = parse(line)
                if result:
                    yield result
                if time.monotonic() > deadline:
                    process.kill()
            code = process.wait()
        errors.seek(0)
        said = errors.read()
    sys.stderr.write(said)
    if code != 0:
        yield Result("the program's end", False, f"exit code {code}: {said[-300:]}".replace("\n", " | "))


def members(command: Callable[[], list[str]], quits_on: signal.Signals | None = None) -> Callable[[str], Program]:
    """A client's program that its arguments make a group member; see `groups.py`."""

    def program(bootstrap: str) -> Program:
        def line(group: str, topic: str, assignor: str, instance: str) -> list[str]:
            return [*command(), "member", bootstrap, group, topic, assignor, instance]

        return Program(line, quits_on)

    return program


def python_client(package: str, kind: type[scenarios.Client], ways: tuple[Way, ...]) -> Client:
    def command() -> list[str]:
        return list(kind.program)

    def install() -> str:
        ask = f"import importlib.metadata; print(importlib.metadata.version({package!r}))"
        return subprocess.run([programs.python(), "-c", ask], capture_output=True, text=True, check=True).stdout.strip()

    def run(bootstrap: str) -> Iterator[Result]:
        return output_results(*command(), bootstrap)

    return Client(package, install, run, members(command, kind.quits_on), ways, command, partial(cleaned.reader, kind))


def java_client(name: str, version: str, ways: tuple[Way, ...]) -> Client:
    def command() -> list[str]:
        options = ["-Xmx512m", *programs.QUICK_JVM]
        return ["java", *options, "-cp", programs.java_client(version), "ottla.ClientTest"]

    def install() -> str:
        jars = programs.java_client(version).split(":")
        return next(Path(jar).stem.removeprefix("kafka-clients-") for jar in jars if "/kafka-clients-" in jar)

    def to_end(bootstrap: str, topic: str, start: int, _count: int) -> list[str]:
        line = [*command(), "read", bootstrap, topic, str(start)]
        return subprocess.check_output(line, text=True, timeout=ANSWER_SECONDS).splitlines()

    def reader(bootstrap: str) -> AbstractContextManager[cleaned.Read]:
        return nullcontext(partial(to_end, bootstrap))

    member = members(command)
    return Client(name, install, lambda bootstrap: output_results(*command(), bootstrap), member, ways, command, reader)


def remote_client(
    name: str,
    command: Callable[[], list[str]],
    ways: tuple[Way, ...],
    sends_nothing: bool = True,
    lacks: tuple[str, ...] = (),
) -> Client:
    """A client whose program is driven call by call; see `remote.py`."""

    def install() -> str:
        asked = subprocess.run([*command(), "version"], capture_output=True, text=True, check=True)
        return asked.stdout.strip()

    def connect(bootstrap: str) -> Remote:
        return Remote(bootstrap, command(), ways[0].assignor, sends_nothing, lacks)

    def run(bootstrap: str) -> Iterator[Result]:
        with closing(connect(bootstrap)) as remote:
            yield from scenarios.results(remote, name)

    return Client(name, install, run, members(command), ways, command, partial(cleaned.reader, connect))


def install_tools() -> str:
    programs.kafka_tools()
    command = programs.kafka_tool(programs.Tool.TOPICS, "--version")
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()[0]


def install_connect() -> str:
    jars = programs.connect().split(":")
    return next(Path(jar).stem.removeprefix("connect-runtime-") for jar in jars if "/connect-runtime-" in jar)


RANGE, COOPERATIVE = Way("range"), Way("cooperative-sticky")
KCAT_WAYS = (Way("range", handover="never"),)
"""When kcat is told to end, it drops the record that it has in hand, and commits it as read."""
LIBRDKAFKA_WAYS = (RANGE, Way("cooperative-sticky", handover="again"))
"""librdkafka 1.9.2 gives up all its partitions when a commit comes in the middle of a cooperative rebalance."""
ROUND_ROBIN = Way("roundrobin", static=())
KILLED = ("kill", "kill")
PLATFORMATIC_WAYS = (
    Way("roundrobin", static=KILLED, handover="again"),
    Way("cooperative-sticky", static=KILLED),
    Way("consumer", "consumer", static=()),
)
"""@platformatic/kafka 2.12.1 leaves its group when it is closed, static or not, and joins again amid a commit."""
FRANZ_WAYS = (RANGE, COOPERATIVE, Way("consumer", "consumer", static=()))
"""franz-go 1.22.2 leaves groups of the consumer protocol without its instance id: Kafka refuses, and keeps the name."""
V1, V2, ONLY_V1_OFFERED = Setup(speaks=1), Setup(speaks=2), Setup(speaks=1, offered=1)
CLIENTS = (
    Client(
        "kcat",
        lambda: programs.kcat() and kcat_client.version(),
        kcat_client.results,
        lambda bootstrap: Program(kcat_client.member(bootstrap), signal.SIGTERM, commits_each=False),
        KCAT_WAYS,
        reader=lambda bootstrap: nullcontext(partial(kcat_client.to_end, bootstrap)),
    ),
    python_client("confluent-kafka", Confluent, (RANGE, COOPERATIVE, CONSUMER)).transacting(V1),
    remote_client("librdkafka", lambda: [programs.librdkafka_old()], LIBRDKAFKA_WAYS, lacks=("delete records",)),
    python_client("kafka-python", KafkaPython, (RANGE, COOPERATIVE)),
    java_client("java", "4.4.0", (RANGE, COOPERATIVE, CONSUMER)).transacting(V2, ONLY_V1_OFFERED),
    java_client("java-3.9", "3.9.2", (RANGE, COOPERATIVE)).transacting(V1),
    remote_client("franz-go", lambda: [str(programs.go_clients() / "franz")], FRANZ_WAYS).transacting(V2),
    remote_client("sarama", lambda: [str(programs.go_clients() / "sarama")], (RANGE, Way("sticky"))),
    remote_client("kafkajs", lambda: programs.node_client("kafkajs.mjs"), (ROUND_ROBIN,), sends_nothing=False),
    remote_client("platformatic", lambda: programs.node_client("platformatic.mjs"), PLATFORMATIC_WAYS),
    Client("kafka-tools", install_tools, kafka_tools.results),
    Client("kafka-groups", install_tools, kafka_groups.results),
    Client("kafka-transactions", install_tools, kafka_transactions.results),
    Client("connect", install_connect, connect_worker.results),
)
