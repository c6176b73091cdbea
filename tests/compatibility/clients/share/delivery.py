"""Share groups as Kafka defines them: acknowledgements, locks, and many workers on one partition."""

from __future__ import annotations

import threading
from collections import Counter

from harness.table import expect
from remote import Refused

from .consumers import ACCEPT, CLIENTS, CONFLUENT, FRANZ, JAVA, PATIENCE_SECONDS, REJECT, RELEASE, Consumer, Delivery
from .testbed import DEAD_LETTER_HEADER, NO_RETRY, Queue, concurrently, headers_of, wait_for

CODECS = {JAVA: "zstd", FRANZ: "lz4", CONFLUENT: "gzip"}
RENEWAL_ATTEMPTS = 3


def accept_release_reject(queue: Queue, client: str) -> None:
    """Each record of one compressed batch has its own outcome, and a poison record stops at the delivery limit."""
    plan = [[ACCEPT], [RELEASE, ACCEPT], [REJECT], [ACCEPT], [RELEASE] * 3, [RELEASE, REJECT]]
    values = [f"job-{offset}-{'x' * 200}" for offset in range(len(plan))]
    queue.create({"share.delivery.count.limit": 3}, dead_letters=True)
    queue.send(values, compression_type=CODECS[client])

    wanted = [(offset, n + 1, values[offset]) for offset, outcomes in enumerate(plan) for n in range(len(outcomes))]
    received = queue.join(client).receive(len(wanted), lambda it: plan[it.offset][it.count - 1])
    expect("deliveries", sorted((it.offset, it.count, it.value) for it in received), wanted)

    letters = queue.dead_letters(3)
    counts = {offset: headers_of(it)[DEAD_LETTER_HEADER + "delivery.count"] for offset, it in letters.items()}
    expect("delivery counts of the dead letters", counts, {2: "1", 4: "3", 5: "2"})
    queue.wait_for(start_offset=len(plan), lag=0, in_flight=0)


def latest_means_the_join(queue: Queue, client: str) -> None:
    queue.create({"share.auto.offset.reset": "latest"})
    queue.send(["before"])
    consumer = queue.join(client)

    def has_joined() -> bool:
        expect("records from before the join", consumer.poll(), [])
        return queue.group in queue.ottla("queue", "list").split() and queue.shows(members=1)

    wait_for("the member has joined", has_joined, True)
    queue.wait_for(start_offset=1, lag=0)
    queue.send(["after"])
    expect("deliveries", consumer.receive(1), [Delivery(0, 1, 1, "after")])


def expired_lock(queue: Queue, client: str) -> None:
    """The client reports that its acknowledgement came too late, and the record stays in the queue."""
    queue.create({"share.record.lock.duration.ms": 1000} | NO_RETRY)
    queue.send(["slow"])
    consumer = queue.join(client)
    consumer.take()
    queue.wait_for(in_flight=0, delayed=1)
    try:
        consumer.acknowledge(ACCEPT)
    except Refused as error:
        expect(f"{error} is INVALID_RECORD_STATE", "invalidrecordstate" in str(error).replace("_", "").lower(), True)
    else:
        raise AssertionError("an expired record was acknowledged")
    queue.wait_for(start_offset=0, lag=1)


def renewed_lock(queue: Queue, client: str) -> None:
    """A renewed lock outlasts a lock of the same duration that another group acquired later."""
    # A stalled machine or a leader change also ends a lock. A renewal without effect fails every attempt.
    for attempt in range(RENEWAL_ATTEMPTS):
        try:
            return outlast_other_lock(Queue(queue.testbed, f"{queue.topic}.{attempt}", queue.stack), client)
        except Refused as error:
            print(f"{queue.topic}: the lock was lost: {error}", flush=True)
    raise AssertionError(f"the lock was lost in all {RENEWAL_ATTEMPTS} attempts")


def outlast_other_lock(queue: Queue, client: str) -> None:
    configs = {"share.record.lock.duration.ms": 5000} | NO_RETRY
    queue.create(configs)
    control = queue.other_group("control", configs)
    queue.send(["slow"])
    consumer, idle = queue.join(client), control.join(FRANZ)
    consumer.take()

    def renew_and(check: bool) -> bool:
        consumer.call("renew")
        return check

    wait_for("the other group has the record", lambda: renew_and(bool(idle.poll())), True)
    wait_for("the other group's lock has expired", lambda: renew_and(control.shows(delayed=1)), True)
    consumer.acknowledge(ACCEPT)
    queue.wait_for(start_offset=1, delayed=0)


def departed_worker(queue: Queue, client: str) -> None:
    """Closing or killing a worker releases its records without the back-off that an expired lock would cause."""
    queue.create(NO_RETRY)
    queue.send(["job"])
    closed = queue.join(client)
    expect("the first delivery", closed.take(), [Delivery(0, 0, 1, "job")])
    closed.close()

    process = queue.testbed.start_client(FRANZ, queue.stack)
    expect("the second delivery", queue.join(FRANZ, process=process).take(), [Delivery(0, 0, 2, "job")])
    process.kill()
    expect("the third delivery", queue.join(client).receive(1), [Delivery(0, 0, 3, "job")])


def six_workers_on_one_partition(queue: Queue) -> None:
    """All workers hold records at the same time, and each record is delivered exactly once."""
    total = 600
    queue.create()
    queue.send(map(str, range(total)), batch_num_messages=10)
    consumers = [queue.join(client, max_records=10) for client in CLIENTS * 2]
    all_hold_records = threading.Barrier(len(consumers), timeout=PATIENCE_SECONDS)
    received: list[Delivery] = []

    def process(delivery: Delivery) -> str:
        received.append(delivery)
        return ACCEPT

    def work(consumer: Consumer) -> None:
        first = consumer.take()
        all_hold_records.wait()
        consumer.acknowledge(*map(process, first))
        consumer.work(lambda: len(received) >= total, process)

    concurrently(work, consumers)
    wanted = Counter(Delivery(0, offset, 1, str(offset)) for offset in range(total))
    expect("unexpected and missing deliveries", (Counter(received) - wanted, wanted - Counter(received)), ({}, {}))
    queue.wait_for(start_offset=total, members=len(consumers))


def each_client_receives(queue: Queue, configs: dict[str, object], values: list[str]) -> None:
    """A group of each client receives these values and then has no lag."""
    groups = [queue.other_group(client, configs) for client in CLIENTS]
    consumers = [group.join(client) for group, client in zip(groups, CLIENTS, strict=True)]
    for group, consumer in zip(groups, consumers, strict=True):
        expect(f"the records of {group.group}", [it.value for it in consumer.receive(len(values))], values)
        group.wait_for(lag=0)


def read_committed(queue: Queue) -> None:
    queue.create()
    producer = queue.testbed.producer(transactional_id=queue.topic)
    producer.init_transactions(PATIENCE_SECONDS)
    for value in ("first", "aborted", "second"):
        producer.begin_transaction()
        producer.produce(queue.topic, value)
        producer.flush(PATIENCE_SECONDS)
        (producer.abort_transaction if value == "aborted" else producer.commit_transaction)(PATIENCE_SECONDS)
    queue.send(["last"])
    each_client_receives(queue, {"share.isolation.level": "read_committed"}, ["first", "second", "last"])


def compacted_topic(queue: Queue) -> None:
    """Compaction removes a whole batch, and the first, middle and last records of another."""
    queue.testbed.create_topic(queue.topic, cleanup_policy="compact")
    for number, keys in enumerate(("ab", "cdefg", "abceg")):
        queue.send({"key": key, "value": f"{key}{number}"} for key in keys)
    queue.ottla("topic", "compact", queue.topic)
    each_client_receives(queue, {}, ["d1", "f1", "a2", "b2", "c2", "e2", "g2"])


SCENARIOS = {
    renewed_lock: (JAVA, FRANZ),
    six_workers_on_one_partition: (),
    accept_release_reject: CLIENTS,
    latest_means_the_join: CLIENTS,
    expired_lock: CLIENTS,
    # When franz-go closes, it releases its records explicitly, which does cause a back-off.
    departed_worker: (JAVA, CONFLUENT),
    read_committed: (),
    compacted_topic: (),
}
