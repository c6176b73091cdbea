"""Reads views with confluent-kafka or kafka-python. `clients.py` describes the protocol."""

from __future__ import annotations

import sys
from contextlib import closing

import confluent_kafka
import kafka


def show(
    partition: int, offset: int, timestamp: int, key: bytes, value: bytes, headers: list[tuple[str, bytes]]
) -> None:
    pairs = ",".join(f"{name}={data.decode()}" for name, data in headers)
    print(partition, offset, timestamp, key.decode(), value.decode(), pairs)


def librdkafka(login: list[str], topic: str, mode: str, group: str, isolation: str, ends: list[int]) -> None:
    config = dict(zip(("bootstrap.servers", "sasl.username", "sasl.password"), login, strict=True))
    config |= {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "log_level": 3, "check.crcs": True}
    config |= {"group.id": group, "group.protocol": "consumer" if mode == "consumer" else "classic"}
    config |= {"isolation.level": isolation, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50}
    places = [confluent_kafka.TopicPartition(topic, partition) for partition in range(len(ends))]
    # A member commits its position when it closes.
    with closing(confluent_kafka.Consumer(config | {"enable.auto.commit": mode != "assign"})) as consumer:
        if mode == "assign":
            consumer.assign(places)
        else:
            consumer.subscribe([topic])
        while any(it.offset < ends[it.partition] for it in consumer.position(places)):
            if (it := consumer.poll(0.05)) is not None:
                if it.error():
                    raise confluent_kafka.KafkaException(it.error())
                show(it.partition(), it.offset(), it.timestamp()[1], it.key(), it.value(), it.headers())


def kafka_python(login: list[str], topic: str, mode: str, group: str, isolation: str, ends: list[int]) -> None:
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=login[0].split(","),
        security_protocol="SASL_PLAINTEXT",
        sasl_mechanism="PLAIN",
        sasl_plain_username=login[1],
        sasl_plain_password=login[2],
        group_id=None if mode == "assign" else group,
        isolation_level=isolation,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        fetch_max_wait_ms=50,
    )
    places = [kafka.TopicPartition(topic, partition) for partition in range(len(ends))]
    with closing(consumer):
        if mode == "assign":
            consumer.assign(places)
        else:
            consumer.subscribe([topic])
        # kafka-python 3.0.12 can lose its assignment if a poll times out while it joins, so the first awaits a record.
        timeout_ms = 3_600_000
        while not consumer.assignment() or any(consumer.position(it) < ends[it.partition] for it in places):
            for records in consumer.poll(timeout_ms).values():
                for it in records:
                    show(it.partition, it.offset, it.timestamp, it.key, it.value, it.headers)
            timeout_ms = 50
        if mode != "assign":
            consumer.commit()


if __name__ == "__main__":
    read = {"librdkafka": librdkafka, "kafka-python": kafka_python}[sys.argv[1]]
    for job in sys.stdin:
        *words, last = job.split()
        read(sys.argv[2:], *words, [int(it) for it in last.split(",")])
        print("done", flush=True)
