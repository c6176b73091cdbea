"""The applications: librdkafka clients on threads, which write what they see to the history."""

from __future__ import annotations

import json
import logging
import random
import struct
import threading
import time
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing

from confluent_kafka import (
    OFFSET_BEGINNING,
    AcknowledgeType,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from faults.cluster.bank import in_background
from harness.wire import uvarint

from .history import (
    BILLING,
    CRASHES,
    FAILS,
    HEALTHY,
    JOBS,
    ORDERS,
    PARTITIONS,
    PIPELINE,
    TOTALS,
    WORKERS,
    Delivery,
    History,
    OffsetRead,
    Record,
    add_order,
    region,
)
from .sites import PATIENCE_SECONDS, RACKS, Site, wait_for

SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "items", "type": "bytes"}]})
SCHEMA_ID, ORDER_BYTES = 1, 1000
ORDER_PREFIX = struct.pack(">bi", 0, SCHEMA_ID) + uvarint(2 * ORDER_BYTES)
TICK_SECONDS = 0.2
PER_TICK = {ORDERS: 4, JOBS: 1}
"""Records for each partition."""
POISON_EVERY, POISONS = 1501, (FAILS, CRASHES)
ACTIVITIES = [
    *(f"produce {topic}-{partition}" for topic in PER_TICK for partition in range(PARTITIONS[topic])),
    *(f"{verb} {ORDERS}-{partition}" for verb in ("bill", "total") for partition in range(PARTITIONS[ORDERS])),
    *(f"audit {TOTALS}-{partition}" for partition in range(PARTITIONS[TOTALS])),
    *(f"work {JOBS}-{partition}" for partition in range(PARTITIONS[JOBS])),
]
READER = {"group.id": "shop.reader", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True}
Application = Callable[[], None]


def partitions(topic: str, *offset: int) -> list[TopicPartition]:
    return [TopicPartition(topic, partition, *offset) for partition in range(PARTITIONS[topic])]


def read_topic(config: dict, topic: str, count: int = 0) -> Iterator[Message]:
    """`count` is the number of partitions, if `PARTITIONS` lacks the topic."""
    with closing(Consumer(config | READER | {"enable.partition.eof": True})) as consumer:
        unfinished = set(range(count or PARTITIONS[topic]))
        consumer.assign([TopicPartition(topic, it, OFFSET_BEGINNING) for it in unfinished])
        while unfinished:
            message = consumer.poll(PATIENCE_SECONDS)
            if message is None:
                raise TimeoutError(f"partitions {unfinished} of {topic} deliver nothing")
            if not message.error():
                yield message
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            else:
                raise KafkaException(message.error())


class Clients:
    def __init__(self, site: Site, history: History, seed: int) -> None:
        self.site, self.history, self.draw = site, history, random.Random(seed)
        self.sequences: Counter[tuple[str, int]] = Counter()
        self.producing, self.consuming = threading.Event(), threading.Event()
        self.threads: dict[threading.Event, list[Future]] = {}
        self.producers = [self.produce, self.produce_invalid]
        self.consumers = [self.bill, self.bill, self.replay, self.total, self.audit, self.work, self.work]
        self.activities = list(ACTIVITIES)

    def start(self) -> None:
        self.spawn(self.producing, *self.producers)
        self.spawn(self.consuming, *self.consumers)

    def add(self, producers: list[Application], consumers: list[Application], activities: list[str]) -> None:
        """Starts more applications beside those that run."""
        self.history.started |= dict.fromkeys(activities, time.time())
        self.producers += producers
        self.consumers += consumers
        self.activities += activities
        self.spawn(self.producing, *producers)
        self.spawn(self.consuming, *consumers)

    def spawn(self, running: threading.Event, *applications: Application) -> None:
        def supervise(application: Application) -> None:
            while running.is_set():
                try:
                    application()
                except KafkaException as error:
                    self.failed(application.__name__, error.args[0])
                    time.sleep(TICK_SECONDS)

        running.set()
        self.threads.setdefault(running, []).extend(in_background(supervise, it) for it in applications)

    def stop(self, running: threading.Event) -> None:
        running.clear()
        for thread in self.threads.pop(running):
            thread.result(PATIENCE_SECONDS)

    def wait_progress(self, verb: str = "") -> None:
        since = time.time()

        def stalled() -> list[str]:
            self.site.check_processes()
            for threads in self.threads.values():
                for thread in filter(Future.done, threads):
                    thread.result()
            wanted = (it for it in self.activities if it.startswith(verb))
            return [it for it in wanted if self.history.progress[it][-1:] < [since]]

        wait_for("the clients", stalled)

    def config(self, name: str, user: str = "shop") -> dict:
        timeouts = {"socket.timeout.ms": 10_000, "reconnect.backoff.max.ms": 2000}
        return self.site.client_config(user) | timeouts | {"client.id": name, "logger": logging.getLogger(name)}

    def succeeded(self, verb: str, topic: str, partition: int) -> None:
        self.history.progress[f"{verb} {topic}-{partition}"].append(time.time())

    def failed(self, name: str, error: KafkaError) -> None:
        logging.getLogger(name).error("%s", error)
        self.history.errors[f"{name}: {error.name()}"] += 1

    def lifetime(self) -> Iterator[None]:
        """Applications restart every few minutes, and so depend on what the cluster has stored."""
        end = time.monotonic() + self.draw.uniform(60, 240)
        while self.consuming.is_set() and time.monotonic() < end:
            yield

    def records(self, name: str, messages: list[Message]) -> list[Record]:
        for message in messages:
            if message.error():
                is_reset = message.error().code() == KafkaError._AUTO_OFFSET_RESET
                assert not is_reset, f"{name} has lost its position: {message.error()}"
                self.failed(name, message.error())
        return [Record.of(message) for message in messages if not message.error()]

    def produce(self) -> None:
        def delivered(error: KafkaError | None, message: Message) -> None:
            assert not error, f"{message.topic()} has rejected {message.key()}: {error}"
            self.history.acknowledged[message.topic()].append(Record.of(message))
            self.succeeded("produce", message.topic(), message.partition())

        producer = Producer(self.config("produce") | {"enable.idempotence": True, "message.timeout.ms": 0})
        while self.producing.is_set():
            for topic, count in PER_TICK.items():
                for partition in list(range(PARTITIONS[topic])) * count:
                    key = f"{partition}-{self.sequences[topic, partition]}"
                    if topic == JOBS:
                        turn, rest = divmod(self.history.sent[JOBS], POISON_EVERY)
                        key += f"-{HEALTHY if rest else POISONS[turn % len(POISONS)]}"
                    value = ORDER_PREFIX + self.draw.randbytes(ORDER_BYTES)
                    headers = {"region": region(key)}
                    producer.produce(topic, value, key, partition, on_delivery=delivered, headers=headers)
                    self.sequences[topic, partition] += 1
                    self.history.sent[topic] += 1
            end = time.monotonic() + TICK_SECONDS
            while (left := end - time.monotonic()) > 0.001:
                producer.poll(left)
        producer.flush(PATIENCE_SECONDS)

    def produce_invalid(self) -> None:
        """Sends a truncated order, and a valid one as a user who may only read."""

        def delivered(error: KafkaError | None, _message: Message) -> None:
            self.history.invalid_orders[error.name() if error else "accepted"] += 1

        values = {"shop": ORDER_PREFIX, "link": ORDER_PREFIX + bytes(ORDER_BYTES)}
        producers = {user: Producer(self.config("invalid", user) | {"message.timeout.ms": 10_000}) for user in values}
        while self.producing.is_set():
            for user, producer in producers.items():
                partition = self.draw.randrange(PARTITIONS[ORDERS])
                producer.produce(ORDERS, values[user], f"{partition}-0-invalid", partition, on_delivery=delivered)
                producer.flush(PATIENCE_SECONDS)
            time.sleep(1)

    def read_offsets(self, group: str, consumer: Consumer) -> None:
        confirmed = list(self.history.confirmed[group])
        for it in consumer.committed(partitions(ORDERS), PATIENCE_SECONDS):
            if not it.error:
                read = OffsetRead(group, it.partition, confirmed[it.partition], max(it.offset, 0))
                self.history.offset_reads.append(read)

    def confirm(self, verb: str, group: str, offsets: list[TopicPartition]) -> None:
        for it in offsets:
            if not it.error:
                self.history.confirmed[group][it.partition] = it.offset
                self.succeeded(verb, ORDERS, it.partition)

    def bill(self) -> None:
        """A member of a consumer group, which reads from its own rack."""
        rack = self.draw.choice(sorted(set(RACKS.values())))
        group = {"group.id": BILLING, "group.protocol": "consumer", "client.rack": rack}
        with closing(Consumer(self.config("bill") | READER | group | {"auto.offset.reset": "earliest"})) as consumer:
            consumer.subscribe([ORDERS])
            for _ in self.lifetime():
                orders = self.records("bill", consumer.consume(5000, 0.5))
                self.history.billed += orders
                self.read_offsets(BILLING, consumer)
                # This protocol accepts a commit for a partition that was revoked during the poll.
                owned = {it.partition for it in consumer.assignment()}
                if offsets := [it for it in positions(orders) if it.partition in owned]:
                    self.confirm("bill", BILLING, consumer.commit(offsets=offsets, asynchronous=False))

    def replay(self) -> None:
        """Reads some old orders, most of which are only in the object store."""
        fetch = {"max.partition.fetch.bytes": 100_000, "queued.min.messages": 100}
        with closing(Consumer(self.config("replay") | READER | fetch)) as consumer:
            while self.consuming.is_set():
                partition = self.draw.randrange(PARTITIONS[ORDERS])
                start = self.draw.randint(0, self.history.confirmed[BILLING][partition])
                consumer.assign([TopicPartition(ORDERS, partition, start)])
                if orders := self.records("replay", consumer.consume(300, 10)):
                    self.history.replays.append((start, orders))
                consumer.unassign()
                time.sleep(3)

    def total(self) -> None:
        """The exactly-once pipeline. Its only state is the compacted topic, and it ends with an open transaction."""
        config = self.config("total")
        producer = Producer(config | {"transactional.id": PIPELINE, "transaction.timeout.ms": 30_000})
        producer.init_transactions(PATIENCE_SECONDS)
        totals = {it.key().decode(): it.value() for it in read_topic(config, TOTALS)}

        def write(customer: str, value: bytes) -> None:
            producer.produce(TOTALS, value, customer, zlib.crc32(customer.encode()) % PARTITIONS[TOTALS])

        def write_uncommitted() -> None:
            producer.begin_transaction()
            write(self.draw.choice([*totals, "nobody"]), b"never committed")
            producer.flush(PATIENCE_SECONDS)

        group = {"group.id": PIPELINE, "auto.offset.reset": "earliest", "session.timeout.ms": 10_000}
        with closing(Consumer(config | READER | group)) as consumer:
            revoked = threading.Event()
            consumer.subscribe([ORDERS], on_revoke=lambda *_: revoked.set())
            ends: dict[int, int] = {}
            for _ in self.lifetime():
                self.read_offsets(PIPELINE, consumer)
                orders = self.records("total", consumer.consume(5000, 0.5))
                if revoked.is_set():
                    return
                if not orders:
                    continue
                for order in orders:
                    assert order.offset >= ends.get(order.partition, 0), f"total has read {order} twice"
                    ends[order.partition] = order.offset + 1
                producer.begin_transaction()
                for order in orders:
                    customer = add_order(totals, order)
                    write(customer, totals[customer])
                producer.send_offsets_to_transaction(positions(orders), consumer.consumer_group_metadata())
                producer.commit_transaction()
                self.confirm("total", PIPELINE, positions(orders))
                if self.draw.random() < 0.05:
                    write_uncommitted()
                    producer.abort_transaction()
            write_uncommitted()

    def audit(self) -> None:
        """Follows the pipeline's output."""
        ends = {it.partition: it.offset + 1 for it in self.history.audited}
        with closing(Consumer(self.config("audit") | READER)) as consumer:
            consumer.assign([TopicPartition(TOTALS, at, ends.get(at, 0)) for at in range(PARTITIONS[TOTALS])])
            while self.consuming.is_set():
                totals = self.records("audit", consumer.consume(5000, 0.5))
                self.history.audited += totals
                for partition in {it.partition for it in totals}:
                    self.succeeded("audit", TOTALS, partition)

    def work(self) -> None:
        """A queue worker. One kind of poison job fails, and the other ends the worker with all that it holds."""
        group = {"group.id": WORKERS, "share.acknowledgement.mode": "explicit", "max.poll.records": 50}
        with ShareConsumer(self.config("work") | group) as consumer:
            consumer.subscribe([JOBS])
            while self.consuming.is_set():
                polled_at = time.time()
                messages = list(consumer.poll(0.5))
                jobs = self.records("work", messages)
                confirmed = set()
                try:
                    if len(jobs) < len(messages) or any(job.key.endswith(CRASHES) for job in jobs):
                        return
                    for job, message in zip(jobs, messages, strict=True):
                        is_done = job.key.endswith(HEALTHY)
                        consumer.acknowledge(message, AcknowledgeType.ACCEPT if is_done else AcknowledgeType.RELEASE)
                        if is_done:
                            self.history.processed.add(job)
                    for it, error in consumer.commit_sync().items() if jobs else ():
                        if error:
                            self.failed("work", error.args[0])
                        else:
                            confirmed.add(it.partition)
                            self.succeeded("work", JOBS, it.partition)
                finally:
                    for job in jobs:
                        is_accepted = job.partition in confirmed and job.key.endswith(HEALTHY)
                        self.history.deliveries.append(Delivery(job, polled_at, time.time() if is_accepted else None))


def positions(orders: list[Record]) -> list[TopicPartition]:
    ends = {order.partition: order.offset + 1 for order in orders}
    return [TopicPartition(ORDERS, partition, offset) for partition, offset in ends.items()]
