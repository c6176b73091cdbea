"""What the scenarios share: a topic with a table, and the rows that a consumer's records should become."""

from __future__ import annotations

import io
import json
import struct
import urllib.request
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from typing import Any

import fastavro
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from engines import Row, position
from features.storage.testbed import ottla, ottla_json
from harness.brokers import Ottla
from harness.stores import DIRECT
from harness.table import eventually, expect

PATIENCE_SECONDS = 120.0
TABLE = {"ottla.table.enable": "true", "ottla.table.commit.ms": "5000"}
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
QUIET = {"log_level": 0}


def avro(schema_id: int, schema: Any, value: Any) -> bytes:
    out = io.BytesIO()
    out.write(struct.pack(">bi", 0, schema_id))
    fastavro.schemaless_writer(out, schema, value)
    return out.getvalue()


def envelope(message: Message) -> Row:
    """The row of a record without a schema."""
    return {
        "_kafka_partition": message.partition(),
        "_kafka_offset": message.offset(),
        "_kafka_timestamp": EPOCH + timedelta(milliseconds=message.timestamp()[1]),
        "_kafka_key": message.key(),
        "_kafka_value": message.value(),
        "_kafka_schema_id": None,
        "_kafka_error": None,
        "_kafka_headers": [{"key": key, "value": value} for key, value in message.headers() or []],
    }


class Topic:
    def __init__(self, brokers: Iterable[Ottla], name: str) -> None:
        self.brokers, self.name = list(brokers), name

    @property
    def bootstrap(self) -> str:
        return ",".join(it.bootstrap for it in self.brokers)

    def ottla(self, *arguments: str, codes: tuple[int, ...] = (0,)) -> str:
        return ottla(self.bootstrap, *arguments, codes=codes)

    def create(self, partitions: int, configs: dict[str, str]) -> None:
        options = [f"--config={key}={value}" for key, value in configs.items()]
        self.ottla("topic", "create", self.name, "--partitions", str(partitions), *options)

    def alter(self, configs: dict[str, str]) -> None:
        self.ottla("topic", "alter", self.name, "--yes", *(f"--set={key}={value}" for key, value in configs.items()))

    def register(self, schema: Any, schema_type: str = "AVRO") -> int:
        body = {"schemaType": schema_type, "schema": schema if isinstance(schema, str) else json.dumps(schema)}
        url = f"http://{self.brokers[0].registry}/subjects/{self.name}-value/versions"
        request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
        with DIRECT.open(request, timeout=PATIENCE_SECONDS) as response:
            return json.load(response)["id"]

    def producer(self, **configs: Any) -> Producer:
        named = {key.replace("_", "."): value for key, value in configs.items()}
        return Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True} | QUIET | named)

    def write(self, records: Iterable[dict[str, Any]], producer: Producer | None = None) -> None:
        producer, errors = self.producer() if producer is None else producer, []
        for record in records:
            producer.produce(self.name, **record, on_delivery=lambda error, _: errors.append(error))
        expect("records that were not sent", producer.flush(PATIENCE_SECONDS), 0)
        expect("errors", [it for it in errors if it], [])

    def read(self, to_row: Callable[[Message], Row] = envelope) -> list[Row]:
        """What a `read_committed` consumer gets."""
        settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "isolation.level": "read_committed"} | settings | QUIET)
        left, rows = set(consumer.list_topics(self.name, PATIENCE_SECONDS).topics[self.name].partitions), []
        consumer.assign([TopicPartition(self.name, it, -2) for it in left])
        while left:
            message = consumer.poll(PATIENCE_SECONDS)
            assert message is not None, f"partitions {left} do not end"
            if not message.error():
                rows.append(to_row(message))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                left.discard(message.partition())
        consumer.close()
        return sorted(rows, key=position)

    def status(self) -> dict[str, Any]:
        return ottla_json(self.bootstrap, "table", "describe", self.name, codes=(0, 1, 3))

    def wait_for(self, **wanted: Any) -> dict[str, Any]:
        """Returns the first status that has these values."""
        seen: dict[str, Any] = {}

        def differences() -> dict[str, Any]:
            seen.clear()
            seen.update(self.status())
            wrong = {key: seen.get(key) for key, value in wanted.items() if seen.get(key) != value}
            return wrong and wrong | {"problem": seen.get("problem")}

        eventually(f"the status of {self.name}, which should have {wanted}", differences, {}, PATIENCE_SECONDS)
        return seen

    def catch_up(self, **wanted: Any) -> dict[str, Any]:
        return self.wait_for(state="running", lag_offsets=0, unavailable_partitions=0, **wanted)
