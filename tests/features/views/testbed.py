"""The cluster that the scenarios share, and its users."""

from __future__ import annotations

import base64
import functools
import itertools
import json
import re
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from harness.archives import FAST
from harness.brokers import ottla_binary
from harness.cluster import Cluster
from harness.login import Login
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import LATEST, LEADERLESS, Wire, batches

from .sasl import SaslRoutes, cli_flags

PATIENCE_SECONDS = 180.0
EU = "@header.region=eu"
wait_for = functools.partial(eventually, seconds=PATIENCE_SECONDS)


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    region: str

    @staticmethod
    def of(message: Message, region: str) -> Record:
        place = message.partition(), message.offset()
        return Record(*place, message.timestamp()[1], message.key(), message.value(), region)


def in_eu(records: Iterable[Record]) -> list[Record]:
    return sorted(it for it in records if it.region == "eu")


def expect_in(text: str, *parts: str) -> None:
    for part in parts:
        if part not in text:
            raise AssertionError(f"{part!r} is not in {text!r}")


def expect_same[T](what: str, got: list[T], wanted: list[T]) -> None:
    """Shows the first difference."""
    for number, pair in enumerate(itertools.zip_longest(got, wanted)):
        expect(f"{what}, item {number} of {len(got)} ({len(wanted)} wanted)", *pair)


class Writer:
    """A producer that reports where each record was stored. In config names, _ stands for the dot."""

    def __init__(self, user: User, topic: str, **config: object) -> None:
        settings = {key.replace("_", "."): value for key, value in config.items()}
        # Only a flush ends a batch.
        defaults = {"enable.idempotence": True, "linger.ms": 10_000}
        self.producer, self.topic = Producer(user.librdkafka() | defaults | settings), topic
        self.producer.list_topics(topic, PATIENCE_SECONDS)
        self.numbers = itertools.count()

    def write(
        self, regions: Iterable[str], partitions: Iterable[int] = (0,), values: Iterable[bytes | None] = ()
    ) -> list[Record]:
        """Writes a record for each region to each partition. Their timestamps are distinct, and not in order."""
        reports: list[tuple[KafkaError | None, Record]] = []

        def report(region: str, error: KafkaError | None, message: Message) -> None:
            reports.append((error, Record.of(message, region)))

        now, given = int(time.time() * 1000), iter(values)
        for region, partition in itertools.product(regions, partitions):
            number = next(self.numbers)
            self.producer.produce(
                self.topic,
                next(given, f"value-{number}-{'x' * 60}".encode()),
                f"key-{number}".encode(),
                partition,
                on_delivery=functools.partial(report, region),
                timestamp=now - number * 37 % 1009,
                headers={"region": region},
            )
        expect("records that were not sent", self.producer.flush(PATIENCE_SECONDS), 0)
        for error, _ in reports:
            if error:
                raise KafkaException(error)
        return [record for _, record in reports]


class User:
    def __init__(self, testbed: Testbed, name: str, tenant: str = "") -> None:
        self.testbed, self.bootstrap, self.tenant = testbed, testbed.cluster.bootstrap, tenant
        self.login = Login(Path(), f"{name}@{tenant}" if tenant else name, testbed.password_file)

    def command(self, *arguments: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        line = [str(ottla_binary()), *arguments, *cli_flags(self.bootstrap, self.login)]
        done = subprocess.run(line, input="", capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
        if code not in (None, done.returncode):
            raise AssertionError(
                f"ottla {' '.join(arguments)} ended with {done.returncode}: {done.stderr}{done.stdout}"
            )
        return done

    def ottla(self, *arguments: str) -> str:
        return self.command(*arguments).stdout

    def refusal(self, *arguments: str, code: int = 1) -> str:
        done = self.command(*arguments, code=code)
        return done.stderr + done.stdout

    def add_user(self, name: str) -> User:
        self.ottla("user", "create", name, "--new-password-file", str(self.login.password_file))
        return User(self.testbed, name, self.tenant)

    def views(self) -> dict[str, dict[str, Any]]:
        return {it["name"]: it for it in json.loads(self.ottla("view", "list", "--format", "json"))["views"]}

    def share(self, source: str, reader: User, view: str, condition: str = EU) -> None:
        """Offers a view, which the reader accepts."""
        self.ottla("view", "create", view, "--from", source, "--filter", condition, "--to-tenant", reader.tenant)
        reader.ottla("view", "accept", view, "--from-tenant", self.tenant)

    def librdkafka(self) -> dict[str, object]:
        config = {"bootstrap.servers": self.bootstrap, "security.protocol": "SASL_PLAINTEXT", "log_level": 2}
        return config | {
            "sasl.mechanism": "PLAIN",
            "sasl.username": self.login.user,
            "sasl.password": self.login.password,
        }

    def routes(self) -> Routes:
        return SaslRoutes(self.bootstrap, PATIENCE_SECONDS, self.login)

    def create_topic(self, topic: str, partitions: int = 1, **configs: str) -> None:
        with self.routes() as routes:
            routes.create_topic(topic, partitions, **configs)

    def end(self, topic: str, partition: int = 0) -> int:
        with self.routes() as routes:
            return routes.offset(topic, partition, LATEST)

    def at_leader(self, topic: str, ask: Callable[[Wire], tuple]) -> tuple:
        """Sends a request to the leader of partition 0. The result starts with the error code."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        with self.routes() as routes:
            while True:
                result = ask(routes.to(routes.leader(topic, 0, anew=True)))
                if result[0] not in LEADERLESS or time.monotonic() > deadline:
                    return result

    def repeat_batch(self, topic: str, offset: int, records: int) -> None:
        """Appends copies of the batch at an offset, which must not be idempotent, until they have this many records."""
        batch = next(batches(self.at_leader(topic, lambda wire: wire.fetch(topic, 0, offset))[2]))
        expect("the region of the batch", b"region\x04eu" in batch.raw, False)
        with self.routes() as routes:
            copy = bytes(8) + batch.raw[8:]
            while records > 0:
                code, _ = routes.to(routes.leader(topic, 0, anew=True)).produce(topic, 0, copy)
                expect(f"Produce fails with {code}", code in (0, *LEADERLESS), True)
                records -= 0 if code else batch.records

    def consumer(self, **config: object) -> Consumer:
        defaults = {"group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 50, "check.crcs": True}
        return Consumer(self.librdkafka() | defaults | {key.replace("_", "."): it for key, it in config.items()})

    def read(self, topic: str, start: int = 0) -> list[Record]:
        """Reads partition 0 to its end."""
        end = self.end(topic)
        with closing(self.consumer()) as consumer:
            consumer.assign([TopicPartition(topic, 0, start)])
            return read_to(consumer, topic, end)

    def registry(self, path: str, body: object = None, method: str | None = None) -> tuple[int, str]:
        secret = base64.b64encode(f"{self.login.user}:{self.login.password}".encode()).decode()
        headers = {"Authorization": f"Basic {secret}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.testbed.registry_url + path, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_SECONDS) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()


def read_to(consumer: Consumer, topic: str, end: int) -> list[Record]:
    """Polls until the position in partition 0 is `end`."""
    records, deadline = [], time.monotonic() + PATIENCE_SECONDS
    while (position := consumer.position([TopicPartition(topic, 0)])[0].offset) < end:
        if time.monotonic() > deadline:
            raise TimeoutError(f"the consumer of {topic} is stuck at {position} of {end}")
        if (message := consumer.poll(0.05)) is not None:
            if message.error():
                raise KafkaException(message.error())
            records.append(Record.of(message, dict(message.headers())["region"].decode()))
    return records


class Testbed:
    """Three brokers with a directory as their object store. All users have the same password."""

    def __init__(self, home: Path, port: int, stack: ExitStack) -> None:
        self.password_file, self.store = home / "password", home / "store"
        Login.drawn(Path(), "admin", self.password_file)
        self.store.mkdir()
        self.cluster = Cluster(
            home,
            port=port,
            kafka_protocol="SASL_PLAINTEXT",
            security_admin_password=f"file:{self.password_file}",
            admin_token=f"file:{self.password_file}",
            storage_url=f"file://{self.store}",
            groups_initial_rebalance_delay_ms="0",
            # Scans keep the cores busy, which must not cause elections.
            cluster_failure_timeout_ms="3000",
            **FAST,
        )
        self.cluster.fix_http_ports()
        stack.callback(self.cluster.remove)
        self.cluster.start()
        self.registry_url = f"http://{self.cluster.brokers[1].registry}"
        self.operator = User(self, "admin")
        self.numbers, self.lock, self.made = itertools.count(1), threading.Lock(), {}
        with self.operator.routes() as routes:
            wait_for("brokers", lambda: len(routes.cluster()[2]), 3)

    def tenant(self, name: str, *limits: str) -> User:
        """Creates a tenant, and returns its admin."""
        name = f"{name}-{next(self.numbers)}"
        self.operator.ottla(
            "tenant", "create", name, "--admin", "ann", "--new-password-file", str(self.password_file), *limits
        )
        return User(self, "ann", name)

    def once[T](self, make: Callable[[Testbed], T]) -> T:
        """Returns a fixture that several scenarios share."""
        with self.lock:
            if make not in self.made:
                self.made[make] = make(self)
            return self.made[make]

    def metric(self, name: str, label: str) -> float:
        """The sum over the brokers of the series whose labels match a pattern."""
        total = 0.0
        for broker in self.cluster.brokers.values():
            headers = {"Authorization": f"Bearer {self.operator.login.password}"}
            request = urllib.request.Request(f"http://{broker.admin}/metrics", headers=headers)
            with urllib.request.urlopen(request, timeout=PATIENCE_SECONDS) as response:
                text = response.read().decode()
            total += sum(map(float, re.findall(rf"^{name}(?:_total)?{{.*{label}.*}} (\S+)$", text, re.MULTILINE)))
        return total

    def stop(self) -> None:
        for broker in self.cluster.brokers.values():
            broker.stop()
            expect("panics and errors in a broker's log", re.findall(r".*(?:panicked| ERROR ).*", broker.log()), [])
