"""Prints the committed values of a topic's first partition, read with a rack: BOOTSTRAP TOPIC RACK."""

import sys

from confluent_kafka import Consumer, KafkaException, TopicPartition

bootstrap, topic, rack = sys.argv[1:]
consumer = Consumer(
    {
        "bootstrap.servers": bootstrap,
        "client.rack": rack,
        "isolation.level": "read_committed",
        "auto.offset.reset": "error",
        "group.id": "unused",
        "enable.auto.commit": False,
        "log_level": 2,
    }
)
consumer.assign([TopicPartition(topic, 0, 0)])
while True:
    if (message := consumer.poll(1)) is not None:
        if message.error():
            raise KafkaException(message.error())
        print(message.value().decode(), flush=True)
