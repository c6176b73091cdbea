"""A librdkafka producer with a fixed rate. Scripts call `programs.enter_python()` before they import this."""

from __future__ import annotations

import os
import time
from collections.abc import Callable

from confluent_kafka import KafkaError, Message, Producer

RECORD_BYTES = 1000
TIMEOUT_SECONDS = 120


class PacedProducer:
    """Sends `rate` records per second with acks=all. In config names, _ stands for the dot."""

    def __init__(self, bootstrap: str, topic: str, rate: int, keyed: bool = True, **config: int) -> None:
        settings = {key.replace("_", "."): value for key, value in config.items()}
        self.producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", "log_level": 0, **settings})
        self.producer.list_topics(topic, TIMEOUT_SECONDS)
        self.topic, self.rate, self.keyed = topic, rate, keyed

    def run_for(self, seconds: float) -> list[float]:
        deadline = time.monotonic() + seconds
        return self.run_until(lambda: time.monotonic() >= deadline)

    def run_until(self, finished: Callable[[], bool]) -> list[float]:
        """Returns the milliseconds from sending each record until its acknowledgment."""
        latencies: list[float] = []

        def delivered(error: KafkaError | None, message: Message) -> None:
            if error:
                raise RuntimeError(f"a record was not delivered: {error}")
            latencies.append(1000 * message.latency())

        value, began, sent = os.urandom(RECORD_BYTES), time.monotonic(), 0
        while not finished():
            for _ in range(sent, int((time.monotonic() - began) * self.rate) + 1):
                try:
                    self.producer.produce(self.topic, value, os.urandom(8) if self.keyed else None, callback=delivered)
                except BufferError:
                    # The broker does not keep up, which the latencies and their number will show.
                    break
                sent += 1
            # A shorter timeout is rounded down to zero, and the loop would spin.
            self.producer.poll(0.001)
        if pending := self.producer.flush(TIMEOUT_SECONDS):
            raise TimeoutError(f"{pending} records are unacknowledged after {TIMEOUT_SECONDS} s")
        return latencies
