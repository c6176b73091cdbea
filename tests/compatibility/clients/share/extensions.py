"""What Ottla adds for unchanged clients: back-off, complete dead letters, order by key, scheduling and expiry."""

from __future__ import annotations

import threading
from collections import Counter

from harness.table import expect

from .consumers import ACCEPT, CLIENTS, CONFLUENT, FRANZ, JAVA, REJECT, RELEASE, Delivery
from .testbed import DEAD_LETTER_HEADER, Queue, concurrently, headers_of, now_ms, wait_for

HOUR_MS = 3_600_000
CLOCK_TOLERANCE_MS = 5
"""The broker and the test both round their clocks to milliseconds."""


def retry_backoff(queue: Queue, client: str) -> None:
    """The delay doubles with each delivery. Only lower bounds are checked, because the machine may be busy."""
    delays = [300, 600, 1200]
    queue.create({"share.retry.backoff.ms": delays[0]})
    queue.send(["failing"])
    consumer = queue.join(client)
    consumer.take()
    for count, delay in enumerate(delays, 2):
        released = now_ms()
        consumer.acknowledge(RELEASE)
        expect("the retry", consumer.take(), [Delivery(0, 0, count, "failing")])
        waited = now_ms() - released
        expect(f"{waited} ms cover a back-off of {delay} ms", waited >= delay - CLOCK_TOLERANCE_MS, True)
    consumer.acknowledge(ACCEPT)
    queue.wait_for(lag=0)


def dead_letters_and_redrive(queue: Queue) -> None:
    queue.create(dead_letters=True)
    other = queue.other_group("other")
    timestamp, own = now_ms() - HOUR_MS, {"trace": "abc", "ottla-deliver-at": "1"}
    queue.send(["good", {"key": "k", "value": "bad", "headers": own, "timestamp": timestamp}])
    consumer = queue.join(JAVA)
    consumer.receive(2, lambda it: ACCEPT if it.value == "good" else REJECT)

    letter = queue.dead_letters(1)[1]
    expect("the dead letter", (letter.key(), letter.value(), letter.timestamp()[1]), (b"k", b"bad", timestamp))
    headers = headers_of(letter)
    expect("it gives a reason", bool(headers.pop(DEAD_LETTER_HEADER + "message")), True)
    source = {"topic": queue.topic, "partition": "0", "offset": "1", "group": queue.group, "delivery.count": "1"}
    expect("its headers", headers, own | {DEAD_LETTER_HEADER + name: value for name, value in source.items()})

    for _ in range(2):
        queue.ottla("queue", "redrive", queue.group)
    queue.send(["last"])
    expect("after two redrives", consumer.receive(2), [Delivery(0, 2, 1, "bad"), Delivery(0, 3, 1, "last")])
    copy = queue.testbed.read(queue.topic)[2]
    headers = headers_of(copy)
    expect("it names its topic", bool(headers.pop("ottla-redrive-topic-id")), True)
    expect("it names its letter", str(headers.pop("ottla-redrive-letter")).endswith(":0:0"), True)
    expect("the copy", (copy.key(), headers), (b"k", {"trace": "abc", "ottla-redrive-group": queue.group}))
    expect("it has a new timestamp", copy.timestamp()[1] >= timestamp + HOUR_MS, True)
    expect("the offsets of another group", [it.offset for it in other.join(CONFLUENT).receive(3)], [0, 1, 3])


def blocked_dead_letter(queue: Queue) -> None:
    """A rejected record waits for its deleted dead-letter topic, and does not hold up later records."""
    queue.create(dead_letters=True)
    queue.ottla("topic", "delete", queue.dead_letter_topic)
    cluster, topic = queue.testbed.cluster, queue.dead_letter_topic
    wait_for("brokers that list the topic", lambda: [it for it in cluster.ids if cluster.view(topic, it).parts], [])
    queue.send(["bad"])
    consumer = queue.join(FRANZ)
    consumer.receive(1, lambda _: REJECT)
    queue.wait_for_metrics(dead_letters_blocked=1, pending_dead_letters=1, dead_lettered_records=0)
    (partition,) = queue.describe()["partitions"]
    expect(f"{partition['problem']!r} names the topic", topic in partition["problem"], True)
    queue.send(["good"])
    expect("the next delivery", consumer.receive(1), [Delivery(0, 1, 1, "good")])
    queue.wait_for(start_offset=0, pending_dead_letters=1)

    queue.create_dead_letter_topic()
    expect("the dead letter", queue.dead_letters(1)[0].value(), b"bad")
    queue.wait_for_metrics(dead_letters_blocked=0, pending_dead_letters=0, dead_lettered_records=1)
    queue.wait_for(start_offset=2)


class KeyOrder:
    """Checks that the records of each key are processed in order. Values are KEY-NUMBER."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.accepted: Counter[str] = Counter()

    def process(self, delivery: Delivery) -> str:
        """Releases some records once, so that their successors would overtake them if they were in flight."""
        key, number = delivery.value.split("-")
        with self.lock:
            expect(f"the next record of key {key}", int(number), self.accepted[key])
            if delivery.offset % 3 == 0 and delivery.count == 1:
                return RELEASE
            self.accepted[key] += 1
            return ACCEPT

    def total(self) -> int:
        with self.lock:
            return self.accepted.total()


def order_by_key(queue: Queue) -> None:
    """Three clients share one partition. A stuck key holds up only itself, for more records than there are locks."""
    keys, per_key = 30, 8
    queue.create({"share.ordering": "key", "share.partition.max.record.locks": 100, "share.retry.backoff.ms": 20})
    queue.send({"key": "stuck", "value": f"stuck-{number}"} for number in range(per_key))
    holder = queue.join(FRANZ)
    expect("the first delivery", holder.take(), [Delivery(0, 0, 1, "stuck-0")])
    records = ({"key": str(key), "value": f"{key}-{number}"} for key in range(keys) for number in range(per_key))
    queue.send(records, compression_type="lz4")

    order, consumers = KeyOrder(), [queue.join(client) for client in CLIENTS]
    concurrently(lambda it: it.work(lambda: order.total() == keys * per_key, order.process), consumers)
    queue.wait_for(start_offset=0, in_flight=1, lag=per_key)

    order.accepted["stuck"] = 1
    holder.acknowledge(ACCEPT)
    holder.close()
    concurrently(lambda it: it.work(lambda: order.total() == (keys + 1) * per_key, order.process), consumers)
    queue.wait_for(lag=0)


def full_look_ahead(queue: Queue) -> None:
    """The metric reports that one key has more waiting records than the leader tracks."""
    queue.create({"share.ordering": "key"})
    queue.send(({"key": "stuck", "value": "x"} for _ in range(30_000)), queue_buffering_max_messages=0)
    queue.send([{"key": "other", "value": "hidden"}])
    holder = queue.join(FRANZ)
    expect("the first delivery", holder.take(), [Delivery(0, 0, 1, "x")])
    idle = queue.join(FRANZ)

    def is_full() -> float:
        expect("records for a second worker", idle.poll(), [])
        return queue.metrics()["look_ahead_full"]

    wait_for("the look-ahead is full", is_full, 1)


def schedule_and_expiry(queue: Queue, client: str) -> None:
    """The records share a batch, so the client must deliver only the offsets that it has acquired."""
    queue.create({"share.schedule.enable": "true", "share.record.ttl.ms": 2 * HOUR_MS}, dead_letters=True)
    consumer = queue.join(client)
    queue.send(["joined"])
    consumer.receive(1)

    now = now_ms()
    due = now + 2000
    records = {
        "soon": {"headers": {"ottla-deliver-at": str(due)}},
        "later": {"headers": {"ottla-deliver-at": str(now + HOUR_MS)}},
        "expired": {"headers": {"ottla-expires-at": str(now - 1)}},
        "unexpired": {"headers": {"ottla-expires-at": str(now + HOUR_MS)}},
        "malformed": {"headers": {"ottla-deliver-at": "tomorrow"}},
        "too-far": {"headers": {"ottla-deliver-at": str(now + 400 * 24 * HOUR_MS)}},
        "too-old": {"timestamp": now - 3 * HOUR_MS},
        "plain": {},
    }
    queue.send({"value": value, **fields} for value, fields in records.items())

    def process(delivery: Delivery) -> str:
        is_early = delivery.value == "soon" and now_ms() < due - CLOCK_TOLERANCE_MS
        expect("a scheduled record came early", is_early, False)
        return ACCEPT

    expect("deliveries", sorted(it.value for it in consumer.receive(3, process)), ["plain", "soon", "unexpired"])
    dead = {letter.value().decode() for letter in queue.dead_letters(4).values()}
    expect("dead letters", dead, {"expired", "malformed", "too-far", "too-old"})
    queue.wait_for(delayed=1, waiting=0, in_flight=0, lag=1)
    expect("records that a plain consumer sees", len(queue.testbed.read(queue.topic)), 1 + len(records))


SCENARIOS = {
    order_by_key: (),
    full_look_ahead: (),
    retry_backoff: CLIENTS,
    schedule_and_expiry: CLIENTS,
    dead_letters_and_redrive: (),
    blocked_dead_letter: (),
}
