"""Share consumers of confluent-kafka, driven by the calls that `consumers.py` lists. It cannot renew locks."""

from __future__ import annotations

import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

PRINTING = threading.Lock()


class Consumer:
    def __init__(self, name: str) -> None:
        self.name = name
        self.thread = ThreadPoolExecutor(1)
        self.held = []

    def respond(self, call: str, *words: str) -> None:
        try:
            response = ["ok", *(getattr(self, call)(*words) or ())]
        except Exception as error:  # noqa: BLE001 - the caller decides which errors are expected
            response = ["error", repr(error).replace("\n", " ")]
        with PRINTING:
            print(self.name, *response, flush=True)

    def join(self, group: str, topic: str, max_records: str) -> None:
        config = {"bootstrap.servers": sys.argv[2], "client.id": self.name, "group.id": group, "log_level": 2}
        config |= {"share.acknowledgement.mode": "explicit", "max.poll.records": max_records}
        self.consumer = ShareConsumer(config)
        self.consumer.subscribe([topic])

    def poll(self) -> list[str]:
        self.held = list(self.consumer.poll(0.2))
        for message in self.held:
            if message.error():
                raise KafkaException(message.error())
        return [f"{it.partition()}:{it.offset()}:{it.delivery_count()}:{it.value().decode()}" for it in self.held]

    def acknowledge(self, *outcomes: str) -> None:
        for message, outcome in zip(self.held, outcomes, strict=True):
            self.consumer.acknowledge(message, AcknowledgeType[outcome.upper()])
        for error in self.consumer.commit_sync().values():
            if error:
                raise KafkaException(error)

    def close(self) -> None:
        self.consumer.close()


def main() -> None:
    consumers: dict[str, Consumer] = {}
    for line in sys.stdin:
        name, *words = line.split()
        consumer = consumers.get(name) or consumers.setdefault(name, Consumer(name))
        consumer.thread.submit(consumer.respond, *words)
    # A normal exit would wait for calls that are blocked.
    os._exit(0)


if __name__ == "__main__":
    main()
