"""Producers and consumers that reconnect to any broker, while each broker is killed and then restarted in turn."""

from __future__ import annotations

import itertools
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from features.amqp.proton_client import ACCEPTED, UNAUTHORIZED, Connection, Ended
from harness.table import expect
from proton import Message

from .testbed import Testbed, wait_for

QUEUE = "orders"
GROUPS_PER_PRODUCER = 4
PIPELINE, PREFETCH, BACKLOG_MAX = 20, 50, 500
PROGRESS = 300
"""The messages that each producer must get through after every step."""
RECONNECT_SECONDS = 0.1

Id = tuple[str, int]
"""A message's group, and its number within the group."""


class Workload:
    """One producer and one consumer for each broker. They use another one while theirs is away."""

    def __init__(self, addresses: dict[int, str]) -> None:
        self.addresses = addresses
        self.changed = threading.Condition()
        self.accepted: dict[int, set[Id]] = {it: set() for it in addresses}
        self.undelivered: set[Id] = set()
        """Accepted, but not delivered yet."""
        self.unwritten: set[Id] = set()
        """Rejected at the only attempt."""
        self.deliveries: Counter[Id] = Counter()
        """In the order of the first deliveries."""
        self.errors: Counter[str] = Counter()
        self.places: dict[str, int] = {}
        """The broker to which each client is attached."""
        self.away: int | None = None
        self.stop_sending, self.stop = threading.Event(), threading.Event()
        self.clients: list[Future[None]] = []

    def reconnecting(self, name: str, home: int, work: Callable[[Connection, Callable[[], bool]], bool]) -> None:
        """Repeats `work` until it returns true. It calls its second argument, once attached, to ask whether to stay."""
        for broker in itertools.cycle(sorted(self.addresses, key=lambda it: (it - home) % len(self.addresses))):

            def stays(broker: int = broker) -> bool:
                self.places[name] = broker
                return not self.stop.is_set() and home in (broker, self.away)

            try:
                if home in (broker, self.away):
                    with Connection(self.addresses[broker]) as connection:
                        if work(connection, stays):
                            return
            except ConnectionError as error:
                assert not (isinstance(error, Ended) and error.name == UNAUTHORIZED), error
                with self.changed:
                    self.errors[str(error)] += 1
            finally:
                self.places.pop(name, None)
            if self.stop.wait(RECONNECT_SECONDS):
                return

    def produce(self, home: int) -> None:
        ids = ((f"{home}-{group}", number) for number in itertools.count() for group in range(GROUPS_PER_PRODUCER))
        unsettled: deque[Id] = deque()

        def work(connection: Connection, stays: Callable[[], bool]) -> bool:
            sender, repeated = connection.sender(QUEUE), set(unsettled)
            while stays():
                if not unsettled:
                    if self.stop_sending.is_set():
                        return True
                    with self.changed:
                        has_room = self.changed.wait_for(lambda: len(self.undelivered) < BACKLOG_MAX, RECONNECT_SECONDS)
                    if not has_room:
                        connection.poll(lambda: False, sender.link)
                        continue
                    unsettled.extend(itertools.islice(ids, PIPELINE))
                messages = [Message(f"{group} {number}", durable=True, group_id=group) for group, number in unsettled]
                for delivery in [sender.start(it) for it in messages]:
                    outcome = sender.outcome(delivery)
                    sent = unsettled.popleft()
                    with self.changed:
                        if outcome == ACCEPTED:
                            self.accepted[home].add(sent)
                            self.undelivered |= set() if sent in self.deliveries else {sent}
                        else:
                            self.errors[str(outcome)] += 1
                            self.unwritten |= {sent} - repeated
            return False

        self.reconnecting(f"producer {home}", home, work)

    def consume(self, home: int) -> None:
        def work(connection: Connection, stays: Callable[[], bool]) -> bool:
            receiver = connection.receiver(QUEUE, prefetch=PREFETCH)
            while stays():
                if receiver.poll():
                    delivery, message = receiver.next()
                    group, number = message.body.split()
                    expect("the group id", message.group_id, group)
                    # Noted before the outcome, which lets another consumer have the group.
                    with self.changed:
                        self.deliveries[group, int(number)] += 1
                        self.undelivered.discard((group, int(number)))
                        self.changed.notify_all()
                    receiver.accept(delivery)
            return False

        self.reconnecting(f"consumer {home}", home, work)

    def wait(self, what: str, get: Callable[[], object], wanted: object) -> None:
        def checked() -> object:
            for client in self.clients:
                if client.done():
                    client.result()
            with self.changed:
                return get()

        wait_for(what, checked, wanted)

    def wait_progress(self, step: str) -> None:
        """Waits until every producer has had more messages accepted, and all so far have been delivered."""
        goals = {home: len(it) + PROGRESS for home, it in self.accepted.items()}
        self.wait(f"{step}, stuck producers", lambda: [it for it in goals if len(self.accepted[it]) < goals[it]], [])
        with self.changed:
            due = set(self.undelivered)
        self.wait(f"{step}, accepted but not delivered", lambda: sorted(due & self.undelivered), [])
        print(f"{step}: {len(self.deliveries)} delivered", flush=True)

    def wait_at_home(self) -> None:
        """Each fault must hit a producer and a consumer."""
        self.away = None
        wanted = {f"{role} {it}": it for role in ("producer", "consumer") for it in self.addresses}
        self.wait("the clients' brokers", lambda: dict(self.places), wanted)

    def check(self) -> None:
        accepted = set().union(*self.accepted.values())
        expect("accepted but not delivered", sorted(accepted - self.deliveries.keys()), [])
        expect("rejected but delivered", sorted(self.unwritten & self.deliveries.keys()), [])
        firsts = defaultdict(list)
        for group, number in self.deliveries:
            firsts[group].append(number)
        expect("the groups", len(firsts), GROUPS_PER_PRODUCER * len(self.addresses))
        late = [(group, a, b) for group, numbers in firsts.items() for a, b in itertools.pairwise(numbers) if a > b]
        expect("first deliveries that are out of order", late, [])
        print(f"{len(accepted)} accepted, {self.deliveries.total() - len(self.deliveries)} delivered again")


def run(testbed: Testbed) -> None:
    testbed.start_cluster()
    load = Workload(testbed.addresses)
    with ThreadPoolExecutor(2 * len(testbed.brokers)) as pool:
        try:
            producers = [pool.submit(load.produce, it) for it in testbed.brokers]
            load.clients = producers + [pool.submit(load.consume, it) for it in testbed.brokers]
            for fault, (number, broker) in itertools.product(("kill", "stop"), testbed.brokers.items()):
                load.wait_at_home()
                load.wait_progress(f"before the {fault} of broker {number}")
                load.away = number
                getattr(broker, fault)()
                load.wait_progress(f"after the {fault} of broker {number}")
                broker.start()
                testbed.wait_healthy()
            load.wait_at_home()
            load.wait_progress("at the end")
            load.stop_sending.set()
            load.wait("running producers", lambda: sum(not it.done() for it in producers), 0)
            load.wait("accepted but not delivered", lambda: sorted(load.undelivered), [])
            wait_for("unfinished records", lambda: testbed.unfinished(QUEUE), 0)
        finally:
            load.stop.set()
            with load.changed:
                print(*(f"{count} times: {error}" for error, count in load.errors.most_common()), sep="\n", flush=True)
    for client in load.clients:
        client.result()
    load.check()
    expect("dead letters", testbed.values(f"{QUEUE}.dead"), [])
