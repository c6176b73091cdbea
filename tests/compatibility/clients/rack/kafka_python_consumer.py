"""Prints the committed values of a topic's first partition, read with a rack: BOOTSTRAP TOPIC RACK."""

import sys

from kafka import KafkaConsumer, TopicPartition

bootstrap, topic, rack = sys.argv[1:]
consumer = KafkaConsumer(
    bootstrap_servers=bootstrap,
    client_rack=rack,
    isolation_level="read_committed",
    auto_offset_reset="none",
    # One batch for each fetch, because only later fetches have a last fetched epoch.
    max_partition_fetch_bytes=1,
    # The client stays with an unreachable follower for up to this long.
    metadata_max_age_ms=5000,
)
partition = TopicPartition(topic, 0)
consumer.assign([partition])
consumer.seek(partition, 0)
for message in consumer:
    print(message.value.decode(), flush=True)
