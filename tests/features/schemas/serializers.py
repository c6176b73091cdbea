"""Real serializers write all three formats while the controller's leader is killed, and read each other's records.

Each client's program reads one JSON request per line, and uses a new registry client for it, so nothing is cached.
Every request has `call`, `urls`, `topic` and the members of `shop.schema`.

    write   Registers the schema with its reference, and serializes `orders`. With `in_header`, the schema's GUID goes
            into a header. Returns `records`, each with `value` and `header` in base64.
    read    Deserializes `records` for a reader that has the subject's latest schema. Returns `orders`.

A failure returns `error`. The records in between go through topics with payload validation.
"""

from __future__ import annotations

import itertools
import json
import subprocess
import sys
import threading
from base64 import b64decode, b64encode
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import dependencies
import shop
from confluent_kafka import KafkaError, KafkaException
from harness.table import expect
from rest import PATIENCE_SECONDS
from testbed import Testbed, concurrently

HEADER = "__value_schema_id"
ORDERS_PER_WRITE = 5


@dataclass(frozen=True)
class Client:
    name: str
    command: Callable[[], list[str]]
    knows_headers: bool = True
    knows_message_indexes: bool = True
    """Without them, a client's Protobuf records have no valid framing, and it can read only a file's first message."""

    def topic(self, kind: str) -> str:
        return f"{self.name}.{kind.lower()}"

    def frames(self, kind: str) -> bool:
        return self.knows_message_indexes or kind != shop.PROTOBUF


CLIENTS = [
    Client("confluent-kafka", lambda: [sys.executable, str(dependencies.HERE / "confluent_serializers.py")]),
    Client("franz-go", dependencies.go),
    Client("confluent-js", lambda: dependencies.node("confluent.mjs")),
    Client("kafkajs", lambda: dependencies.node("kafkajs.mjs"), knows_headers=False, knows_message_indexes=False),
    Client("java", dependencies.java, knows_headers=False),
]


@dataclass(frozen=True)
class Written:
    version: int
    in_header: bool
    order: dict[str, Any]


class ClientError(Exception):
    """A client library raised an error."""


class Program:
    """The process of one client, and what it has written to each of its topics."""

    def __init__(self, client: Client, testbed: Testbed, urls: list[str], stack: ExitStack) -> None:
        self.client, self.testbed, self.urls = client, testbed, urls
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
        self.process = stack.enter_context(subprocess.Popen(["nice", *client.command()], **pipes))
        stack.callback(self.process.kill)
        self.written: dict[str, list[Written]] = defaultdict(list)

    def call(self, call: str, topic: str, kind: str, version: int, **members: object) -> dict[str, Any]:
        request = {"call": call, "urls": self.urls, "topic": topic, **shop.schema(kind, version), **members}
        watchdog = threading.Timer(PATIENCE_SECONDS, self.process.kill)
        watchdog.start()
        try:
            print(json.dumps(request), file=self.process.stdin, flush=True)
            response = json.loads(self.process.stdout.readline() or '{"error": "the program has ended or hung"}')
        finally:
            watchdog.cancel()
        if "error" in response:
            raise ClientError(f"{self.client.name} cannot {call} version {version} of {topic}: {response['error']}")
        return response

    def serialize(self, kind: str, version: int, in_header: bool = False) -> list[dict[str, Any]]:
        """Returns the records for `Testbed.produce`."""
        topic, first = self.client.topic(kind), len(self.written[kind]) + 1
        orders = [shop.order(number, version, self.client.name) for number in range(first, first + ORDERS_PER_WRITE)]
        records = self.call("write", topic, kind, version, orders=orders, in_header=in_header)["records"]
        expect(f"records of {topic} with a header", [bool(it["header"]) for it in records], [in_header] * len(orders))
        self.written[kind] += [Written(version, in_header, order) for order in orders]
        headers = [{HEADER: b64decode(it["header"])} if in_header else {} for it in records]
        return [{"topic": topic, "value": b64decode(it["value"]), "headers": to} for it, to in zip(records, headers)]

    def write(self, version: int) -> None:
        ways = [False, True] if self.client.knows_headers and version > 1 else [False]
        self.testbed.produce([it for kind in shop.TYPES for way in ways for it in self.serialize(kind, version, way)])

    def evolve(self) -> None:
        self.write(2)
        for kind in shop.TYPES:
            try:
                self.serialize(kind, shop.INCOMPATIBLE)
            except ClientError as error:
                if "incompatible" not in str(error):
                    raise
            else:
                raise AssertionError(f"{self.client.name} has registered an incompatible {kind} schema")

    def can_read(self, writer: Client, kind: str, written: Written) -> bool:
        if writer == self.client:
            return True
        has_index = self.client.frames(kind) or written.version == 1
        return writer.frames(kind) and has_index and (self.client.knows_headers or not written.in_header)

    def read(self, writer: Program, kind: str, stored: list[dict[str, Any]]) -> int:
        pairs = zip(stored, writer.written[kind], strict=True)
        pairs = [(record, written) for record, written in pairs if self.can_read(writer.client, kind, written)]
        topic = writer.client.topic(kind)
        orders = self.call("read", topic, kind, 2, records=[record for record, _ in pairs])["orders"] if pairs else []
        for order, (_, written) in zip(orders, pairs, strict=True):
            expect(f"{self.client.name} reading {topic}", order, shop.as_read(kind, written.order))
        return len(orders)


def create_topic(testbed: Testbed, client: Client, kind: str) -> None:
    config = "ottla_value_schema_payload_validation" if client.frames(kind) else "confluent_value_schema_validation"
    testbed.create_topic(client.topic(kind), **{config: "true"})


def stored_records(testbed: Testbed, topics: list[str]) -> dict[str, list[dict[str, Any]]]:
    stored = defaultdict(list)
    for message in testbed.consume(*topics):
        header = dict(message.headers() or ()).get(HEADER)
        record = {"value": b64encode(message.value()).decode(), "header": header and b64encode(header).decode()}
        stored[message.topic()].append(record)
    return stored


def check_validation(testbed: Testbed, topic: str, record: dict[str, Any]) -> None:
    """A truncated record must be rejected, or it would prove nothing that the clients' records were accepted."""
    try:
        testbed.produce([{"topic": topic, "value": b64decode(record["value"])[:-1]}])
    except KafkaException as error:
        expect(f"the error for a truncated record in {topic}", error.args[0].code(), KafkaError.INVALID_RECORD)
    else:
        raise AssertionError(f"{topic} accepts a truncated record")


def serializers(testbed: Testbed) -> str:
    clients = [it for it in CLIENTS if it.name in (testbed.options.client or [it.name])]
    topics = [(client, kind) for client in clients for kind in shop.TYPES]
    victim = testbed.controller()
    # The clients try the URLs in this order, so they have to fail over.
    urls = [f"http://{testbed.brokers[it].registry}" for it in (victim, *testbed.cluster.others(victim))]
    with ExitStack() as stack:
        programs = [Program(client, testbed, urls, stack) for client in clients]
        # protoc is not thread-safe, so its results are cached here.
        for version in (1, 2, shop.INCOMPATIBLE):
            shop.schema(shop.PROTOBUF, version)
        concurrently(lambda it: create_topic(testbed, *it), topics)
        concurrently(lambda it: it.write(1), programs)

        testbed.brokers[victim].kill()
        concurrently(Program.evolve, programs)
        stored = stored_records(testbed, [client.topic(kind) for client, kind in topics])
        failures: list[str] = []

        def read_all(reader: Program) -> int:
            count = 0
            for writer, kind in itertools.product(programs, shop.TYPES):
                try:
                    count += reader.read(writer, kind, stored[writer.client.topic(kind)])
                except (ClientError, AssertionError) as error:
                    failures.append(str(error))
            return count

        read = sum(concurrently(read_all, programs))
        assert not failures, "\n".join(failures)

    validated = [client.topic(kind) for client, kind in topics if client.frames(kind)]
    concurrently(lambda topic: check_validation(testbed, topic, stored[topic][0]), validated)
    testbed.heal()
    with testbed.registry(victim) as registry:
        for topic in stored:
            versions = registry.ok("GET", f"/subjects/{topic}-value/versions")
            expect(f"the versions of {topic} at the restarted broker", versions, [1, 2])
    return f"{len(clients)} clients wrote {sum(map(len, stored.values()))} records and read {read}"
