"""Reads raw log lines, and writes them to one feed in one format. Delivery is at least once."""
# mypy: disable-error-code="import-not-found"

import json
import os
import signal
import sys
import threading
from contextlib import closing
from datetime import UTC

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from formats import PARSE_ERRORS, PARSERS


def normalize(message: Message) -> dict[str, str]:
    log_format = dict(message.headers() or []).get("format")
    parse = PARSERS[log_format.decode() if isinstance(log_format, bytes) else ""]
    entry = parse((message.value() or b"").decode(errors="replace"))
    return {
        "time": entry.time.astimezone(UTC).isoformat(timespec="milliseconds"),
        "host": (message.key() or b"unknown").decode(),
        "service": entry.service,
        "level": entry.level,
        "message": entry.message,
        # A line that is processed twice gets the same id, so readers can drop the duplicate.
        "id": f"{message.partition()}-{message.offset()}",
    }


def check_delivery(error: KafkaError | None, _: Message) -> None:
    """Makes `flush` raise, so that the offset of a line is never committed without its output."""
    if error:
        raise KafkaException(error)


def forward(producer: Producer, message: Message) -> None:
    try:
        event = normalize(message)
    except PARSE_ERRORS as error:
        headers = {**dict(message.headers() or []), "error": repr(error)}
        producer.produce("example.logs.unparsed", message.value(), message.key(), headers=headers)
        print(f"cannot parse a line: {error}")
    else:
        producer.produce("example.logs", json.dumps(event), message.key())
        print(f"{event['time'][11:23]}  {event['host']:5}  {event['level']:7}  {event['message']}")


def main() -> None:
    stopping = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())

    cluster = {"bootstrap.servers": os.environ["OTTLA_BROKERS"]}
    producer = Producer({**cluster, "enable.idempotence": True, "on_delivery": check_delivery})
    config = {
        **cluster,
        "group.id": "example.normalizer",
        "group.protocol": "consumer",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
    }
    with closing(Consumer(config)) as consumer:
        consumer.subscribe(["example.logs.raw"])
        while not stopping.is_set():
            messages = consumer.consume(500, timeout=0.2)
            for message in messages:
                if message.error():
                    print(message.error(), file=sys.stderr)
                else:
                    forward(producer, message)

            if messages:
                producer.flush()
                # If this commit fails, the next one covers its offsets.
                consumer.commit(asynchronous=True)


if __name__ == "__main__":
    main()
