"""Copies the sales to one target. Each target has its own consumer group, so none waits for another."""
# mypy: disable-error-code="import-not-found"

import argparse
import os
import signal
import sys
import threading
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from targets import TARGETS

TOPIC = "example.sales"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("target", choices=TARGETS)
    parser.add_argument("location", help="the target's URL or path")
    parser.add_argument("--schema", type=Path, help="the reader's schema (default: the schema of each record)")
    options = parser.parse_args()

    stopping = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())

    # The deserializer fetches each record's schema by its id, and converts the record to the reader's schema.
    registry = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"], "retries.wait.ms": 200})
    deserialize = AvroDeserializer(registry, options.schema.read_text() if options.schema else None)
    context = SerializationContext(TOPIC, MessageField.VALUE)
    config = {
        "bootstrap.servers": os.environ["OTTLA_BROKERS"],
        "group.id": f"example.sales-to-{options.target}",
        "group.protocol": "consumer",
        "auto.offset.reset": "earliest",
        # Commit in the background, but only the offsets of sales that the target has stored.
        "enable.auto.offset.store": False,
    }
    with TARGETS[options.target](options.location) as write, closing(Consumer(config)) as consumer:
        consumer.subscribe([TOPIC])
        while not stopping.is_set():
            if (message := consumer.poll(0.2)) is None:
                continue
            if message.error():
                print(message.error(), file=sys.stderr)
                continue

            sale = deserialize(message.value(), context)
            if isinstance(sale, dict):  # A tombstone has no sale.
                write(sale)
                sys.stdout.write(f"{sale['id']:11} -> {options.target}\n")
            consumer.store_offsets(message)


if __name__ == "__main__":
    main()
