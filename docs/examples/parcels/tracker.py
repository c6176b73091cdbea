"""Reads the scans with a Kafka consumer, and writes each one once to the file that the only argument names."""
# mypy: disable-error-code="import-not-found"

import os
import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaException

CONFIG = {
    "bootstrap.servers": os.environ["OTTLA_BROKERS"],
    "group.id": "example.tracker",
    "auto.offset.reset": "earliest",
    # The file and the set of ids start empty, so each run reads the topic from its start.
    "enable.auto.commit": False,
    "isolation.level": "read_committed",
}


def main() -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    seen: set[bytes] = set()

    with Consumer(CONFIG) as consumer, open(sys.argv[1], "w", buffering=1, encoding="utf-8") as history:
        consumer.subscribe(["example.parcels"])
        while not stopping.is_set():
            record = consumer.poll(0.2)
            if record is None:
                continue
            if error := record.error():
                if error.fatal():
                    raise KafkaException(error)
                print(error, file=sys.stderr)
                continue

            # After a failover, the JMS client repeats an unconfirmed send with the same JMSMessageID.
            headers = dict(record.headers())
            if headers["message-id"] in seen:
                continue
            seen.add(headers["message-id"])

            parcel, depot, status = record.key().decode(), headers["depot"].decode(), record.value().decode()
            history.write(f"{parcel},{depot},{status}\n")
            print(f"{parcel}  {status:9}  {depot}")


if __name__ == "__main__":
    main()
