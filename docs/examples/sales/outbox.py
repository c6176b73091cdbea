"""Publishes the unsent rows of a PostgreSQL table, and exits. Usage: outbox.py SCHEMA_FILE"""
# mypy: disable-error-code="import-not-found"

import os
import sys
from pathlib import Path

import psycopg
from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from psycopg.rows import dict_row

TOPIC = "example.sales"


def check_delivery(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


def main(schema_file: str) -> None:
    registry = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"], "retries.wait.ms": 200})
    # Schemas are registered by a deliberate step, not by whichever producer starts first.
    serialize = AvroSerializer(registry, Path(schema_file).read_text(), conf={"auto.register.schemas": False})
    context = SerializationContext(TOPIC, MessageField.VALUE)
    producer = Producer(
        {
            "bootstrap.servers": os.environ["OTTLA_BROKERS"],
            "enable.idempotence": True,
            "partitioner": "murmur2_random",  # Hash keys as the gateway, the CLI and the Java client do.
            "on_delivery": check_delivery,
        }
    )

    # The update commits at the end of the block, after the brokers have acknowledged every row.
    # If anything fails before that, the rows stay unsent.
    with psycopg.connect(os.environ["DATABASE_URL"], row_factory=dict_row) as database:
        query = "UPDATE ottla_example.outbox SET sent = true WHERE NOT sent RETURNING id, item, cents, currency"
        for sale in database.execute(query):
            producer.produce(TOPIC, serialize(sale, context), sale["id"])
        producer.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
