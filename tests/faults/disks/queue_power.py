"""Share groups whose workers fail, hang and die, on brokers that are killed, stopped, cut off and lose power.

Two groups, one of them ordered by key, consume one topic. `queue_history` has the checks.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from confluent_kafka import KafkaError, Message, Producer
from context import Context
from faults.disks.machines import Machines
from harness import queues
from harness.proxy import Links
from harness.queues import ACCEPT, REJECT, RELEASE, RENEW, Member, Refused, Session
from harness.routes import Routes
from harness.table import eventually, expect, render
from harness.wire import KAFKA_STORAGE_ERROR, LATEST, LEADERLESS, Wire
from queue_history import BACKOFF_MAX_MS, BACKOFF_MS, DELIVER_AT, EXPIRES_AT, Delivery, History, Position

TOPIC, DEAD_LETTERS, PARTITIONS = "jobs", "jobs.dead", 3
ORDERED, UNORDERED = GROUPS = "ordered", "unordered"
WORKERS, KEYS, RECORDS_PER_SECOND = 20, 300, 150
LOCK_SECONDS, HEARTBEAT_SECONDS, SESSION_SECONDS = 2, 1, 6
SOCKET_SECONDS, RECOVERY_SECONDS, DRAIN_SECONDS = 5.0, 120.0, 300.0
GOOD, FLAKY, POISON, INVALID, SCHEDULED, EXPIRED = b"good", b"flaky", b"poison", b"invalid", b"scheduled", b"expired"
KIND_WEIGHTS = {GOOD: 85, FLAKY: 7, POISON: 1, INVALID: 1, SCHEDULED: 5, EXPIRED: 1}
HANGS, DIES, RENEWS, WORKS = "hangs", "dies", "renews", "works"
BEHAVIOUR_WEIGHTS = {WORKS: 97, HANGS: 1, DIES: 1, RENEWS: 1}
SHARE_SESSION_NOT_FOUND = 122
PARTITION_RETRIABLE = (*LEADERLESS, KAFKA_STORAGE_ERROR, queues.REQUEST_TIMED_OUT)
BROKER_CONFIG = {
    "queues_lock_duration_min_ms": "1000",
    "queues_session_timeout_min_ms": str(SESSION_SECONDS * 1000),
    "queues_heartbeat_interval_min_ms": str(HEARTBEAT_SECONDS * 1000),
}
GROUP_CONFIG = {
    "share.auto.offset.reset": "earliest",
    "share.record.lock.duration.ms": str(LOCK_SECONDS * 1000),
    "share.session.timeout.ms": str(SESSION_SECONDS * 1000),
    "share.heartbeat.interval.ms": str(HEARTBEAT_SECONDS * 1000),
    "share.retry.backoff.ms": str(BACKOFF_MS),
    "share.retry.backoff.max.ms": str(BACKOFF_MAX_MS),
    "share.schedule.enable": "true",
    "errors.deadletterqueue.topic.name": DEAD_LETTERS,
}


class Worker:
    """One worker. When it dies, it drops its connections without a goodbye and restarts as a new member."""

    def __init__(self, bootstrap: str, group: str, topic_id: bytes, draw: random.Random) -> None:
        self.group, self.topic_id, self.draw = group, topic_id, draw
        self.routes = Routes(bootstrap, SOCKET_SECONDS)
        self.member = Member(group, TOPIC)
        self.sessions: dict[str, Session] = {}
        self.deliveries: list[Delivery] = []
        self.accepted: Counter[int] = Counter()
        """The number of confirmed accepts by partition."""
        self.behaviours: Counter[str] = Counter()

    def run(self, done: threading.Event) -> None:
        refresh_at = 0.0
        while not done.is_set():
            try:
                if time.monotonic() > refresh_at:
                    self.heartbeat()
                    self.follow_leaders()
                    refresh_at = time.monotonic() + HEARTBEAT_SECONDS
                if not self.sessions:
                    done.wait(0.1)
                for address in list(self.sessions):
                    if address in self.sessions and not self.poll(address):
                        refresh_at = 0.0
                        done.wait(0.05)
            except OSError:
                self.disconnect()
                refresh_at = 0.0
                done.wait(0.1)
        self.disconnect()

    def heartbeat(self) -> None:
        """Send a heartbeat. Without a coordinator, the worker continues with the assignment that it has."""
        try:
            self.member.heartbeat(self.routes.to(self.routes.coordinator(self.group)[1]))
        except Refused as refusal:
            if refusal.code in (queues.UNKNOWN_MEMBER_ID, queues.FENCED_MEMBER_EPOCH):
                self.member.epoch = 0
            elif refusal.code not in queues.COORDINATOR_RETRIABLE:
                raise
        except OSError:
            self.reset_routes()
        except ValueError as error:
            if "FindCoordinator" not in str(error):
                raise

    def follow_leaders(self) -> None:
        """Keep one session with each leader of an assigned partition."""
        view = self.routes.view(TOPIC)
        wanted: dict[str, tuple[int, ...]] = {}
        for partition, leader in sorted(view.targets().items()):
            if partition in self.member.partitions and leader in view.brokers:
                wanted[view.brokers[leader]] = (*wanted.get(view.brokers[leader], ()), partition)
        for address, session in list(self.sessions.items()):
            if session.partitions != wanted.get(address):
                self.sessions.pop(address).wire.close()
        for address in wanted.keys() - self.sessions.keys():
            self.sessions[address] = Session(Wire(address, SOCKET_SECONDS), self.member, self.topic_id, wanted[address])

    def disconnect(self) -> None:
        while self.sessions:
            self.sessions.popitem()[1].wire.close()
        self.reset_routes()

    def reset_routes(self) -> None:
        """Drop connections on which a late response may still arrive, and try another broker first."""
        for address in list(self.routes.wires):
            self.routes.drop(address)
        self.draw.shuffle(self.routes.bootstrap)

    def poll(self, address: str) -> bool:
        """Fetch and process records once. Returns False if the worker must look up the leaders again."""
        session, requested = self.sessions[address], time.time()
        try:
            acquired = session.fetch(self.draw.randint(1, 10))
            received = time.time()
            held = [Delivery(one.partition, one.record, one.delivery_count, requested, received) for one in acquired]
            self.deliveries += held
            if unexpected := set(session.errors.values()) - set(PARTITION_RETRIABLE):
                raise AssertionError(f"ShareFetch returned the partition errors {unexpected}")
            return (not held or self.process(session, held)) and not session.errors
        except Refused as refusal:
            # The broker may notice that an earlier connection has closed after this one has opened its session.
            if refusal.code != SHARE_SESSION_NOT_FOUND:
                raise
            self.sessions.pop(address).wire.close()
            return False

    def process(self, session: Session, held: list[Delivery]) -> bool:
        """Process and acknowledge the records. Returns False if the worker dies instead."""
        (behaviour,) = self.draw.choices(list(BEHAVIOUR_WEIGHTS), list(BEHAVIOUR_WEIGHTS.values()))
        self.behaviours[behaviour] += 1
        by_partition = {at: [one for one in held if one.partition == at] for at in {one.partition for one in held}}
        if behaviour == DIES:
            self.disconnect()
            self.member = Member(self.group, TOPIC)
            return False
        if behaviour == HANGS:
            time.sleep(LOCK_SECONDS * self.draw.uniform(0.9, 2.0))
        for _ in range(3 if behaviour == RENEWS else 0):
            time.sleep(LOCK_SECONDS / 2)
            for partition, deliveries in by_partition.items():
                session.acknowledge(partition, {one.record.offset: RENEW for one in deliveries})
        time.sleep(self.draw.uniform(0, 0.02))
        for partition, deliveries in by_partition.items():
            self.acknowledge(session, partition, deliveries)
        return True

    def acknowledge(self, session: Session, partition: int, deliveries: list[Delivery]) -> None:
        for delivery in deliveries:
            delivery.ack_type, delivery.ack_sent = self.outcome(delivery), time.time()
        code = session.acknowledge(partition, {one.record.offset: one.ack_type for one in deliveries})
        for delivery in deliveries:
            delivery.ack_code, delivery.ack_returned = code, time.time()
        if code not in (0, queues.INVALID_RECORD_STATE, *PARTITION_RETRIABLE):
            raise AssertionError(f"ShareAcknowledge returned error {code} for {deliveries}")
        self.accepted[partition] += sum(delivery.is_confirmed(ACCEPT) for delivery in deliveries)

    def outcome(self, delivery: Delivery) -> int:
        kind = delivery.record.value.split()[0]
        if kind == POISON or (kind == FLAKY and self.draw.random() < 0.5):
            return RELEASE
        return REJECT if kind == INVALID else ACCEPT


def produce(bootstrap: str, draw: random.Random, done: threading.Event) -> dict[Position, bytes]:
    """Produce records of every kind until `done` is set, and return the acknowledged values."""
    config = {"enable.idempotence": True, "linger.ms": 20, "message.timeout.ms": 0, "reconnect.backoff.max.ms": 500}
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 0, **config})
    acknowledged: dict[Position, bytes] = {}
    errors: list[KafkaError] = []

    def on_delivery(error: KafkaError | None, message: Message) -> None:
        if error:
            errors.append(error)
        # A retry that the broker recognizes as a duplicate may be acknowledged without its offset.
        elif message.offset() is not None:
            acknowledged[message.partition(), message.offset()] = message.value()

    for number in itertools.count():
        if done.wait(1 / RECORDS_PER_SECOND):
            break
        (kind,) = draw.choices(list(KIND_WEIGHTS), list(KIND_WEIGHTS.values()))
        now_ms = int(time.time() * 1000)
        headers = {
            SCHEDULED: {DELIVER_AT: str(now_ms + draw.randint(100, 4000))},
            EXPIRED: {EXPIRES_AT: str(now_ms - 1000)},
        }.get(kind, {})
        key = None if draw.random() < 0.05 else b"key %d" % draw.randrange(KEYS)
        producer.produce(TOPIC, b"%s %d" % (kind, number), key, headers=headers, on_delivery=on_delivery)
        producer.poll(0)
    expect("records that were never acknowledged", producer.flush(RECOVERY_SECONDS), 0)
    expect("produce errors", errors, [])
    return acknowledged


class Faults:
    """Each fault returns once the brokers are running and connected again."""

    def __init__(self, context: Context, draw: random.Random) -> None:
        self.draw = draw
        self.cluster = cluster = Machines(context.home, context.after, **BROKER_CONFIG)
        ports = {number: (cluster.port + 200 + number, cluster.port + 100 + number) for number in cluster.ids}
        self.links = Links(ports)
        context.after.callback(self.links.remove)
        proxies = {number: f"127.0.0.1:{proxy}" for number, (proxy, _) in ports.items()}
        for number, broker in cluster.brokers.items():
            broker.configure(cluster_advertise=proxies[number], cluster_seeds=",".join(proxies.values()))

    def every_kind(self) -> list[Callable[[int], None]]:
        faults = [self.kill, self.pause, self.restart, self.cut_off, self.cut_power, self.cut_all_power]
        return self.draw.sample(faults, len(faults))

    def kill(self, victim: int) -> None:
        self.cluster.brokers[victim].kill()
        time.sleep(self.draw.choice((0.0, 2.0)))
        self.cluster.start(victim)

    def pause(self, victim: int) -> None:
        self.cluster.brokers[victim].pause()
        time.sleep(3.0)
        self.cluster.brokers[victim].resume()

    def restart(self, victim: int) -> None:
        self.cluster.brokers[victim].stop()
        self.cluster.start(victim)

    def cut_off(self, victim: int) -> None:
        """Cut the broker off from its peers, in one direction or both. Workers still reach it."""
        outgoing = [(victim, other) for other in self.cluster.others(victim)]
        incoming = [(other, victim) for other in self.cluster.others(victim)]
        self.links.know({number: broker.pid for number, broker in self.cluster.brokers.items()})
        self.links.cut_off(self.draw.choice((outgoing + incoming, outgoing + incoming, outgoing, incoming)))
        time.sleep(self.draw.uniform(2.0, 4.0))
        self.links.cut_off([])

    def cut_power(self, victim: int) -> None:
        self.cluster.cut(victim)
        self.cluster.start(victim)

    def cut_all_power(self, _victim: int) -> None:
        self.cluster.cut(*self.cluster.ids)
        self.cluster.start()


class Run:
    def __init__(self, context: Context, draw: random.Random) -> None:
        self.draw = draw
        self.faults = Faults(context, draw)
        self.cluster = self.faults.cluster
        self.cluster.start()
        with Routes(self.cluster.bootstrap) as routes:
            routes.create_topic(TOPIC, PARTITIONS, segment_bytes=str(1 << 20), retention_ms="-1")
            routes.create_topic(DEAD_LETTERS, PARTITIONS, errors_deadletterqueue_group_enable="true")
            queues.configure_group(routes, ORDERED, GROUP_CONFIG | {"share.ordering": "key"})
            queues.configure_group(routes, UNORDERED, GROUP_CONFIG)
            topic_id = queues.topic_id(routes.any(), TOPIC)
        groups = [GROUPS[number % len(GROUPS)] for number in range(WORKERS)]
        self.workers = [Worker(self.cluster.bootstrap, group, topic_id, self.fork()) for group in groups]
        self.tasks: list[Future] = []

    def fork(self) -> random.Random:
        return random.Random(self.draw.random())

    def raise_failures(self) -> None:
        for task in self.tasks:
            if task.done():
                task.result()

    def accepted(self) -> dict[tuple[str, int], int]:
        self.raise_failures()
        return {
            (group, partition): sum(worker.accepted[partition] for worker in self.workers if worker.group == group)
            for group, partition in itertools.product(GROUPS, range(PARTITIONS))
        }

    def wait_recovered(self) -> None:
        """Wait until all replicas are in sync and both groups make progress on every partition."""
        for number in self.cluster.ids:
            self.cluster.wait_caught_up(number, TOPIC, PARTITIONS)
        before = self.accepted()

        def stalled() -> list[tuple[str, int]]:
            return [queue for queue, count in self.accepted().items() if count < before[queue] + 20]

        eventually("groups and partitions without progress", stalled, [], RECOVERY_SECONDS)

    def cause_faults(self, seconds: float) -> Counter[str]:
        """Cause every kind of fault at least once, each on the leader of a partition."""
        caused: Counter[str] = Counter()
        self.wait_recovered()
        began = time.monotonic()
        while not caused or time.monotonic() < began + seconds:
            is_first_pass = not caused
            for fault in self.faults.every_kind():
                if not is_first_pass and time.monotonic() > began + seconds:
                    break
                victim = self.draw.choice(list(self.cluster.view(TOPIC).leaders().values()) or self.cluster.ids)
                print(f"{time.strftime('%H:%M:%S', time.gmtime())} {fault.__name__}, broker {victim}", flush=True)
                fault(victim)
                caused[fault.__name__] += 1
                self.wait_recovered()
        return caused

    def wait_drained(self, routes: Routes) -> None:
        finished = {partition: (routes.offset(TOPIC, partition, LATEST), 0) for partition in range(PARTITIONS)}

        def progress() -> list[dict[int, tuple[int, int]]]:
            self.raise_failures()
            return [queues.progress(routes, group) for group in GROUPS]

        eventually("start offsets and lag", progress, [finished] * len(GROUPS), DRAIN_SECONDS)

    def check(self, routes: Routes, produced: dict[Position, bytes]) -> None:
        partitions = range(PARTITIONS)
        log = {(at, one.offset): one for at in partitions for one in queues.read_partition(routes, TOPIC, at)}
        letters = [letter for at in partitions for letter in queues.read_partition(routes, DEAD_LETTERS, at)]
        lost = [position for position, value in produced.items() if position not in log or log[position].value != value]
        expect("acknowledged records that are not in the log", lost, [])

        broken: Counter[str] = Counter()
        counts = {}
        for group in GROUPS:
            deliveries = [one for worker in self.workers if worker.group == group for one in worker.deliveries]
            history = History(deliveries, log, [one for one in letters if one.headers["__dlq.errors.group"] == group])
            counts[group] = history.counts()
            for invariant, evidence in history.violations(is_ordered=group == ORDERED):
                broken[invariant] += 1
                if broken[invariant] <= 3:
                    print(f"{group}: {invariant}: {evidence}")
        print(render(("group", *counts[ORDERED]), [(group, *counts[group].values()) for group in GROUPS]))
        behaviours = sum((worker.behaviours for worker in self.workers), Counter())
        print(f"workers: {dict(behaviours)}")

        expect("violations", dict(broken), {})
        missing = [name for name in counts[ORDERED] if not any(counts[group][name] for group in GROUPS)]
        expect("cases that never occurred", missing + [name for name in BEHAVIOUR_WEIGHTS if not behaviours[name]], [])

    def print_warnings(self) -> None:
        """The logs are deleted with the test's directory."""
        for number, broker in self.cluster.brokers.items():
            for line in [line for line in broker.log().splitlines() if " INFO " not in line][-15:]:
                print(f"broker {number}: {line}")


def every_record_is_finished(context: Context) -> None:
    """No record is lost, delivered after a confirmed accept, delivered early, or overtaken within its key."""
    run = Run(context, context.draw)
    produced_all, finished_all = threading.Event(), threading.Event()
    try:
        with ThreadPoolExecutor(WORKERS + 1) as pool, contextlib.ExitStack() as on_exit:
            on_exit.callback(finished_all.set)
            on_exit.callback(produced_all.set)
            producer = pool.submit(produce, run.cluster.bootstrap, run.fork(), produced_all)
            run.tasks = [producer, *(pool.submit(worker.run, finished_all) for worker in run.workers)]
            print(f"faults: {dict(run.cause_faults(context.queue_seconds))}", flush=True)
            produced_all.set()
            produced = producer.result()
            with Routes(run.cluster.bootstrap) as routes:
                run.wait_drained(routes)
        run.raise_failures()
        with Routes(run.cluster.bootstrap) as routes:
            run.check(routes, produced)
        panicked = [number for number, broker in run.cluster.brokers.items() if "panicked at" in broker.log()]
        expect("brokers that panicked", panicked, [])
    except Exception:
        run.print_warnings()
        raise
