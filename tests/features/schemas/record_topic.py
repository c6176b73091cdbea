"""A validated topic through which the record oracles pass payloads to `ottla consume` and `ottla produce`."""

from __future__ import annotations

import struct
import subprocess
from typing import Self

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from harness.brokers import ottla_binary
from harness.table import expect
from rest import PATIENCE_SECONDS
from testbed import Testbed

RECORDS_PER_SCHEMA = 20


class RecordTopic:
    """Its payloads are those of the latest schema, without the prefix that names it."""

    def __init__(self, testbed: Testbed, schema_type: str) -> None:
        self.bootstrap, self.schema_type, self.name = testbed.bootstrap, schema_type, f"records-{schema_type.lower()}"
        self.prefix, self.subject = b"", f"{self.name}-value"
        testbed.create_topic(self.name, ottla_value_schema_payload_validation="true")
        self.registry = testbed.registry(testbed.controller())
        self.registry.ok("PUT", f"/config/{self.subject}", {"compatibility": "NONE"})
        client = {"bootstrap.servers": self.bootstrap, "log_level": 2}
        self.producer = Producer(client | {"linger.ms": 0, "max.in.flight": 1})
        self.consumer = Consumer(client | {"group.id": "unused", "enable.auto.commit": False})
        self.consumer.assign([TopicPartition(self.name, 0, 0)])
        self.offset = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.consumer.close()
        self.registry.connection.close()

    def register(self, text: str) -> None:
        body = {"schemaType": self.schema_type, "schema": text}
        schema_id = self.registry.ok("POST", f"/subjects/{self.subject}/versions", body)["id"]
        self.prefix = struct.pack(">bi", 0, schema_id) + (b"\0" if self.schema_type == "PROTOBUF" else b"")

    def accepts(self, payloads: list[bytes]) -> bool:
        """Returns whether the broker stores all the payloads."""
        errors = []
        for payload in payloads:
            self.producer.produce(self.name, self.prefix + payload, on_delivery=lambda error, _: errors.append(error))
        expect("records that were not sent", self.producer.flush(PATIENCE_SECONDS), 0)
        expect("errors", [it for it in errors if it and it.code() != KafkaError.INVALID_RECORD], [])
        self.read(sum(it is None for it in errors))
        return not any(errors)

    def decode(self, payloads: list[bytes], *options: str) -> tuple[list[str], str]:
        """Returns the lines that `ottla consume` prints for the payloads, and its warnings."""
        start = self.offset
        assert self.accepts(payloads), "the broker refuses a valid record"
        done = self.run("consume", "--offset", str(start), "--num", str(len(payloads)), *options)
        return done.stdout.split("\n")[:-1], done.stderr

    def encode(self, lines: list[str]) -> list[bytes]:
        """Returns the payloads that `ottla produce` writes."""
        self.run("produce", "--schema", self.subject, stdin="".join(f"{it}\n" for it in lines))
        return self.read(len(lines))

    def read(self, count: int) -> list[bytes]:
        values = [it.value() for it in self.consumer.consume(count, PATIENCE_SECONDS)]
        expect("prefixes", [it[: len(self.prefix)] for it in values], [self.prefix] * count)
        self.offset += count
        return [it.removeprefix(self.prefix) for it in values]

    def run(self, verb: str, *options: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = [ottla_binary(), verb, self.name, "--brokers", self.bootstrap, "--timeout", "60", *options]
        done = subprocess.run(
            command, input=stdin, capture_output=True, encoding="utf-8", timeout=PATIENCE_SECONDS, check=False
        )
        assert done.returncode == 0, f"ottla {verb} fails: {done.stderr}{stdin}"
        return done
