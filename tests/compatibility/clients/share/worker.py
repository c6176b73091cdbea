import os
import sys

from confluent_kafka import AcknowledgeType, ShareConsumer


def process(path):
    if path is None:
        return AcknowledgeType.REJECT
    try:
        print(path.decode(), os.path.getsize(path), flush=True)
        return AcknowledgeType.ACCEPT
    except OSError:
        return AcknowledgeType.RELEASE


config = {
    "bootstrap.servers": sys.argv[1],
    "group.id": sys.argv[2],
    "share.acknowledgement.mode": "explicit",
    "max.poll.records": 10,
}
with ShareConsumer(config) as consumer:
    consumer.subscribe([sys.argv[3]])
    while True:
        for message in consumer.poll(1.0):
            if message.error():
                print(message.error(), file=sys.stderr)
            else:
                consumer.acknowledge(message, process(message.value()))
        for error in consumer.commit_sync().values():
            if error:
                print("not acknowledged:", error, file=sys.stderr)
