"""Producers that write to every kind of topic, and remember what was acknowledged."""

from __future__ import annotations

import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from harness.table import expect
from harness.wire import CODECS

from .clusters import PARTITIONS, SECONDS, Endpoint

PLAIN = tuple(f"plain-{codec}" for codec in CODECS)
TRANSACTIONAL = ("orders", "payments")
COMPACTED = ("compacted", "compacted-transactional")
TOPICS = (*PLAIN, "trimmed", "append-time", *TRANSACTIONAL, *COMPACTED)
ROUND_SECONDS, RECORDS_PER_ROUND, KEYS = 0.2, 24, 60


class Load:
    def __init__(self, cluster: Endpoint, round_seconds: float = ROUND_SECONDS) -> None:
        self.round_seconds = round_seconds
        self.settings = cluster.librdkafka() | {"enable.idempotence": True}
        self.acknowledged: dict[str, list[bytes]] = defaultdict(list)
        """The values in each uncompacted topic that a `read_committed` consumer must get."""
        self.errors: list[KafkaError] = []
        self.rounds = {"plain": 0, "first": 0, "second": 0}
        self.stopping = threading.Event()
        pool = ThreadPoolExecutor(len(self.rounds))
        self.writers = [pool.submit(self.write_plain), *(pool.submit(self.transact, it) for it in ("first", "second"))]
        pool.shutdown(wait=False)

    def send_round(self, producer: Producer, topic: str, writer: str, **options: object) -> list[bytes]:
        first, sent = self.rounds[writer] * RECORDS_PER_ROUND, []
        for number in range(first, first + RECORDS_PER_ROUND):
            is_tombstone = topic in COMPACTED and number % 7 == 0
            value = None if is_tombstone else f"{writer} {number} {'compressible ' * 8}".encode()
            # Keys that never repeat survive compaction, in batches that have lost their other records.
            key = f"once-{number}" if number % 50 == 0 else f"key-{number % KEYS}"
            producer.produce(topic, value, key, number % PARTITIONS, headers={"number": str(number)}, **options)
            sent.append(value)
        return sent

    def on_delivery(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        elif message.topic() not in (*COMPACTED, "trimmed"):
            self.acknowledged[message.topic()].append(message.value())

    def write_plain(self) -> None:
        producers = {f"plain-{codec}": Producer(self.settings | {"compression.type": codec}) for codec in CODECS}
        producers |= dict.fromkeys(("trimmed", "append-time", "compacted"), producers["plain-lz4"])
        while not self.stopping.wait(self.round_seconds):
            for topic, producer in producers.items():
                self.send_round(producer, topic, "plain", on_delivery=self.on_delivery)
            expect("unsent records", sum(producer.flush(2 * SECONDS) for producer in producers.values()), 0)
            expect("delivery errors", self.errors, [])
            self.rounds["plain"] += 1

    def transact(self, writer: str) -> None:
        """Aborts every third transaction. The transactions of the two writers overlap."""
        producer = Producer(self.settings | {"transactional.id": writer, "transaction.timeout.ms": 600_000})
        producer.init_transactions(SECONDS)
        while not self.stopping.is_set():
            producer.begin_transaction()
            try:
                self.send_round(producer, "compacted-transactional", writer)
                sent = {topic: self.send_round(producer, topic, writer) for topic in TRANSACTIONAL}
                expect("unsent records", producer.flush(2 * SECONDS), 0)
                self.stopping.wait(self.round_seconds)
                if self.rounds[writer] % 3 == 1:
                    producer.abort_transaction(2 * SECONDS)
                else:
                    producer.commit_transaction(2 * SECONDS)
                    for topic, committed in sent.items():
                        self.acknowledged[topic].extend(committed)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                producer.abort_transaction(2 * SECONDS)
            self.rounds[writer] += 1

    def rounds_since(self, earlier: dict[str, int]) -> int:
        """The progress of the slowest writer. Raises the error of one that has failed."""
        for writer in self.writers:
            if writer.done():
                writer.result()
        return min(self.rounds[writer] - count for writer, count in earlier.items())

    def stop(self) -> None:
        self.stopping.set()
        for writer in self.writers:
            writer.result()
