"""`relay.py BOOTSTRAP NAME...` copies the topic `in` to each topic NAME, and commits in the group NAME.

A name is the client library and how it consumes: `assign`, or the group protocol. The producers are idempotent. Each
acknowledged value is printed after the name. A failed commit is repeated, and any other error ends that relay.
"""

from __future__ import annotations

import logging
import os
import sys
import threading

import confluent_kafka
import kafka

PARTITIONS = 3
LOG = logging.getLogger("relay")


def report(name: str, value: bytes) -> None:
    os.write(sys.stdout.fileno(), f"{name} {value.decode()}\n".encode())


def librdkafka(bootstrap: str, name: str) -> None:
    common = {"bootstrap.servers": bootstrap, "client.id": name}
    group = {"group.id": name, "group.protocol": "consumer" if name.endswith("-consumer") else "classic"}
    producer = confluent_kafka.Producer(common | {"enable.idempotence": True})
    consumer = confluent_kafka.Consumer(common | group | {"enable.auto.commit": False, "auto.offset.reset": "earliest"})
    if name.endswith("-assign"):
        consumer.assign([confluent_kafka.TopicPartition("in", it) for it in range(PARTITIONS)])
    else:
        consumer.subscribe(["in"])

    def on_delivery(error: confluent_kafka.KafkaError | None, message: confluent_kafka.Message) -> None:
        assert not error, error
        report(name, message.value())

    must_commit = False
    while True:
        for message in consumer.consume(500, 0.5):
            assert not message.error(), message.error()
            producer.produce(name, message.value(), partition=message.partition(), on_delivery=on_delivery)
            producer.flush()
            must_commit = True
        try:
            if must_commit:
                must_commit = any(it.error for it in consumer.commit(asynchronous=False))
        except confluent_kafka.KafkaException as error:
            LOG.warning("commit failed: %s", error)


def kafka_python(bootstrap: str, name: str) -> None:
    common = {"bootstrap_servers": bootstrap.split(","), "client_id": name}
    producer = kafka.KafkaProducer(**common, enable_idempotence=True)
    consumer = kafka.KafkaConsumer(**common, group_id=name, enable_auto_commit=False, auto_offset_reset="earliest")
    if name.endswith("-assign"):
        consumer.assign([kafka.TopicPartition("in", it) for it in range(PARTITIONS)])
    else:
        consumer.subscribe(["in"])

    must_commit = False
    while True:
        for records in consumer.poll(500).values():
            for record in records:
                producer.send(name, record.value, partition=record.partition).get()
                report(name, record.value)
                must_commit = True
        try:
            if must_commit:
                consumer.commit()
                must_commit = False
        except kafka.errors.KafkaError as error:
            LOG.warning("commit failed: %s", error)


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(threadName)s %(name)s %(message)s")
    bootstrap, *names = sys.argv[1:]
    for name in names:
        relay = librdkafka if name.startswith("librdkafka") else kafka_python
        threading.Thread(target=relay, args=(bootstrap, name), name=name, daemon=True).start()
    sys.stdin.read()


if __name__ == "__main__":
    main()
