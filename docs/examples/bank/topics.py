"""Reads the bank's topics."""
# mypy: disable-error-code="import-not-found"

import os
import sys
from collections.abc import Iterator
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, TopicPartition


def new_consumer() -> Consumer:
    config = {
        "bootstrap.servers": os.environ["OTTLA_BROKERS"],
        "group.id": "example.bank",
        "isolation.level": "read_committed",
        "enable.auto.commit": False,  # Offsets are committed only in transactions.
        "auto.offset.reset": "earliest",
        "enable.partition.eof": True,
    }
    return Consumer(config)


def read_to_end(consumer: Consumer, partitions: list[TopicPartition]) -> Iterator[Message]:
    """Yields records until the consumer has reached the end of every partition."""
    consumer.assign(partitions)
    unfinished: set[int | None] = {it.partition for it in partitions}
    while unfinished:
        if (message := consumer.poll(1.0)) is None:
            continue
        if (error := message.error()) is None:
            yield message
        elif error.code() == KafkaError._PARTITION_EOF:
            unfinished.discard(message.partition())
        elif error.fatal():
            raise KafkaException(error)
        else:
            print(error, file=sys.stderr)


def replay(topic: str) -> Iterator[tuple[str, bytes]]:
    """Yields the key and value of every committed record of a topic."""
    with closing(new_consumer()) as consumer:
        metadata = consumer.list_topics(topic, timeout=60).topics[topic]
        if metadata.error:
            raise KafkaException(metadata.error)
        partitions = [TopicPartition(topic, number, OFFSET_BEGINNING) for number in metadata.partitions]
        for message in read_to_end(consumer, partitions):
            yield (message.key() or b"").decode(), message.value() or b""


def read_balances() -> dict[str, int]:
    """Each account's balance in cents. A later record of an account replaces an earlier one."""
    return {account: int(cents) for account, cents in replay("example.balances")}
