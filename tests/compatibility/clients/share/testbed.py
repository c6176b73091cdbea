"""The cluster and client processes that the scenarios share, and the topic and share group of one scenario."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from actors import Actors
from confluent_kafka import Consumer as PlainConsumer
from confluent_kafka import KafkaException, Message, Producer, TopicPartition
from harness.brokers import ottla_binary
from harness.cluster import Cluster
from harness.routes import Routes
from harness.table import expect
from harness.wire import LATEST

from .consumers import PATIENCE_SECONDS, Consumer

DEFAULTS = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": 60_000}
"""With the longest lock, no lock expires unless a scenario asks for it."""
NO_RETRY = {"share.retry.backoff.ms": 300_000}
"""A released or expired record stays delayed until the scenario is over."""
DEAD_LETTER_HEADER = "__dlq.errors."


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def wait_for(what: str, get: Callable[[], object], wanted: object) -> None:
    """Like `eventually`, but polls less often, because most checks start a process."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while (got := get()) != wanted and time.monotonic() < deadline:
        time.sleep(0.25)
    expect(what, got, wanted)


def concurrently[T](run: Callable[[Consumer], T], consumers: list[Consumer]) -> list[T]:
    with ThreadPoolExecutor(len(consumers)) as pool:
        return list(pool.map(run, consumers))


def headers_of(message: Message) -> dict[str, str]:
    return {name: value.decode() for name, value in message.headers() or ()}


class Testbed:
    """Three brokers, and one process for each client. The stack ends them all."""

    def __init__(self, home: Path, port: int, clients: dict[str, list[str]], stack: ExitStack) -> None:
        self.home, self.clients = home, clients
        self.cluster = Cluster(home, port=port, queues_lock_duration_min_ms="1000", queues_waiting_records="50000")
        self.bootstrap = self.cluster.bootstrap
        stack.callback(self.cluster.remove)
        self.cluster.fix_http_ports()
        self.cluster.start()
        # The clients must not starve the brokers, because a failover would drop the locks that scenarios hold.
        os.nice(10)
        self.processes = {client: self.start_client(client, stack) for client in clients}

    def start_client(self, client: str, stack: ExitStack) -> Actors:
        process = Actors(self.clients[client], self.bootstrap, "share")
        stack.callback(process.kill)
        return process

    def command(self, *words: object) -> list[str]:
        return ["env", f"OTTLA_BROKERS={self.bootstrap}", str(ottla_binary()), *map(str, words)]

    def ottla(self, *words: object, fails: bool = False) -> str:
        """Runs an `ottla` command, and returns its output, or its error message if it must fail."""
        options = {"capture_output": True, "text": True, "stdin": subprocess.DEVNULL, "timeout": PATIENCE_SECONDS}
        done = subprocess.run(self.command(*words), check=False, **options)
        if (done.returncode != 0) != fails:
            raise AssertionError(f"ottla {words} exited with {done.returncode}: {done.stderr}{done.stdout}")
        if fails:
            return done.stderr
        sys.stderr.write(done.stderr)
        return done.stdout

    def http(self, broker: int, path: str, form: bytes | None = None) -> str:
        url = f"http://{self.cluster.brokers[broker].admin}{path}"
        with urllib.request.urlopen(url, form, PATIENCE_SECONDS) as response:
            return response.read().decode()

    def create_topic(self, topic: str, partitions: int = 1, **configs: str) -> None:
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            routes.create_topic(topic, partitions, **configs)
        self.wait_for_preferred_leaders(topic, partitions)

    def wait_for_preferred_leaders(self, topic: str, partitions: int) -> None:
        self.cluster.wait_led(topic, partitions)

        def misplaced() -> int:
            return sum(part.leader != part.replicas[0] for part in self.cluster.view(topic).parts.values())

        # A later transfer to the preferred leader would interrupt the scenario.
        wait_for("partitions without their preferred leader", misplaced, 0)

    def producer(self, **config: object) -> Producer:
        """A producer that sends a batch only when it is flushed."""
        defaults = {"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "linger.ms": 5000, "log_level": 2}
        return Producer(defaults | {name.replace("_", "."): value for name, value in config.items()})

    def read(self, topic: str) -> list[Message]:
        """All records of a topic's first partition, as a plain consumer sees them."""
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            end = routes.offset(topic, 0, LATEST)
        config = {"bootstrap.servers": self.bootstrap, "group.id": "unused", "enable.auto.commit": False}
        with closing(PlainConsumer(config)) as consumer:
            consumer.assign([TopicPartition(topic, 0, 0)])
            messages = consumer.consume(end, PATIENCE_SECONDS)
        expect(f"errors reading {topic}", [it.error() for it in messages if it.error()], [])
        return messages

    def stop(self) -> None:
        for broker in self.cluster.brokers.values():
            broker.stop()
            expect("panics and errors in a broker's log", re.findall(r".*(?:panicked| ERROR ).*", broker.log()), [])


class Queue:
    """A scenario's topic and share group. The stack closes its consumers."""

    def __init__(self, testbed: Testbed, topic: str, stack: ExitStack, group: str | None = None) -> None:
        self.testbed, self.topic, self.stack = testbed, topic, stack
        self.group = group or f"{topic}.workers"
        self.dead_letter_topic = f"{topic}.dead"
        self.ottla = testbed.ottla

    def create(self, configs: dict[str, object] | None = None, partitions: int = 1, dead_letters: bool = False) -> None:
        """Creates the topic and configures the group."""
        self.testbed.create_topic(self.topic, partitions)
        if dead_letters:
            self.create_dead_letter_topic()
        target = {"errors.deadletterqueue.topic.name": self.dead_letter_topic} if dead_letters else {}
        self.configure(target | (configs or {}))

    def create_with_command(self, partitions: int, *options: str) -> None:
        """Creates the queue with the defaults of `ottla queue create`."""
        self.ottla("queue", "create", self.group, "--topic", self.topic, "--partitions", partitions, *options)
        self.testbed.wait_for_preferred_leaders(self.topic, partitions)

    def create_dead_letter_topic(self) -> None:
        self.testbed.create_topic(self.dead_letter_topic, errors_deadletterqueue_group_enable="true")

    def configure(self, configs: dict[str, object]) -> None:
        settings = [f"--set={name}={value}" for name, value in (DEFAULTS | configs).items()]
        self.ottla("queue", "config", self.group, *settings)

    def other_group(self, name: str, configs: dict[str, object] | None = None) -> Queue:
        """Another share group on the same topic."""
        other = Queue(self.testbed, self.topic, self.stack, f"{self.topic}.{name}")
        other.configure(configs or {})
        return other

    def send(self, records: Iterable[str | dict[str, Any]], **config: object) -> None:
        """Produces values, or records given as arguments of `Producer.produce`."""
        producer, errors = self.testbed.producer(**config), []
        # Without metadata, the producer would send the first records in a batch of their own.
        producer.list_topics(self.topic, PATIENCE_SECONDS)
        for record in records:
            fields = {"value": record} if isinstance(record, str) else record
            producer.produce(self.topic, on_delivery=lambda error, _: errors.append(error), **fields)
        expect("records that were not sent", producer.flush(PATIENCE_SECONDS), 0)
        for error in filter(None, errors):
            raise KafkaException(error)

    def join(
        self, client: str, max_records: int = 100, process: Actors | None = None, prefetch: bool = False
    ) -> Consumer:
        consumer = Consumer(process or self.testbed.processes[client], self.group, self.topic, max_records, prefetch)
        self.stack.callback(consumer.close)
        return consumer

    def describe(self) -> dict[str, Any]:
        return json.loads(self.ottla("queue", "describe", self.group, "--format", "json"))

    def fields(self, names: Iterable[str]) -> dict[str, object]:
        """Fields of `ottla queue describe`, for the group or else for its first partition."""
        described = self.describe()
        fields = next(iter(described["partitions"]), {}) | described
        return {name: fields.get(name) for name in names}

    def total(self, field: str) -> int:
        """The sum of a field of `ottla queue describe` over all partitions."""
        return sum(partition[field] for partition in self.describe()["partitions"])

    def shows(self, **wanted: object) -> bool:
        return self.fields(wanted) == wanted

    def wait_for(self, **wanted: object) -> None:
        wait_for(f"the state of {self.group}", lambda: self.fields(wanted), wanted)

    def dead_letters(self, count: int) -> dict[int, Message]:
        """Waits for this many dead letters, and returns them by source offset."""
        self.wait_for(dead_letters=count)
        letters = self.testbed.read(self.dead_letter_topic)
        # Dead letters are written at least once.
        by_offset = {int(headers_of(letter)[DEAD_LETTER_HEADER + "offset"]): letter for letter in letters}
        expect("dead letters in the topic", len(by_offset), count)
        return by_offset

    def metrics(self) -> Counter[str]:
        """The group's metrics without their prefix, summed over all brokers."""
        sums: Counter[str] = Counter()
        for broker in self.testbed.cluster.ids:
            text = self.testbed.http(broker, "/metrics")
            for name, labels, value in re.findall(r"^ottla_queue_(\w+)\{(.*)\} (\S+)$", text, re.MULTILINE):
                if set(labels.split(",")) == {f'group="{self.group}"', f'topic="{self.topic}"'}:
                    sums[name] += float(value)
        return sums

    def wait_for_metrics(self, **wanted: int) -> None:
        def shown() -> dict[str, object]:
            metrics = self.metrics()
            return {name: metrics.get(name) for name in wanted}

        wait_for(f"the metrics of {self.group}", shown, wanted)
