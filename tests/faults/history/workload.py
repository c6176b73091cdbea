"""Runs the workers on one cluster during a schedule of faults, and checks their history."""

from __future__ import annotations

import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable

from confluent_kafka import Message, Producer
from faults.cluster.bank import CLOSED, in_background
from faults.cluster.records import REPLICAS, clock
from harness.audit import Outcome
from harness.check import Reader
from harness.login import Login
from harness.routes import Routes
from harness.table import eventually, expect, render

from .checker import History, Record, check
from .clusters import Proxied
from .schedule import WAIT_SECONDS, Fault, Step
from .workers import PARTITIONS, TOPIC, Errors, Worker, clients

WORKERS_PER_CLIENT = 2
COMMITS_BETWEEN_FAULTS = 60
COMMITS_MIN = 5
"""Each worker must commit this many transactions that have both polled and sent records."""
EXAMPLES = 5


class FullRead(Reader):
    """Reads each partition up to its closing record."""

    def __init__(self, bootstrap: str, isolation: str, login: Login | None) -> None:
        super().__init__(bootstrap, TOPIC, PARTITIONS, isolation, login)
        self.records: list[Record] = []
        self.open_partitions = set(range(PARTITIONS))

    def position(self, partition: int) -> int:
        return next((it.offset + 1 for it in reversed(self.records) if it.partition == partition), 0)

    def take(self, message: Message) -> None:
        if message.value() == CLOSED:
            self.open_partitions.discard(message.partition())
        else:
            self.records.append(Record(message.partition(), message.offset(), message.value().decode()))

    def read_all(self) -> list[Record]:
        def unfinished() -> set[int]:
            self.poll()
            return self.open_partitions

        eventually("lso-stuck: partitions that are not read to their end", unfinished, set(), WAIT_SECONDS)
        self.close()
        return self.records


def read_history(workers: list[Worker], bootstrap: str, login: Login | None = None) -> History:
    """Closes the topic, once the workers have stopped, and reads it."""
    config = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0}
    producer = Producer(config | (login.librdkafka() if login else {}))
    for partition in range(PARTITIONS):
        producer.produce(TOPIC, CLOSED, partition=partition)
    expect("unacknowledged closing records", producer.flush(WAIT_SECONDS), 0)

    # A read_committed consumer reaches the closing records only after every transaction has ended.
    visible = FullRead(bootstrap, "read_committed", login).read_all()
    stored = FullRead(bootstrap, "read_uncommitted", login).read_all()
    return History([it for worker in workers for it in worker.transfers], stored, visible)


class Workload:
    def __init__(self, cluster: Proxied, seed: int) -> None:
        self.cluster = cluster
        self.workers = [
            Worker(client, number, program, cluster.bootstrap, random.Random(f"{seed} {client} {number}"))
            for client, program in clients().items()
            for number in range(WORKERS_PER_CLIENT)
        ]
        self.stopping = threading.Event()
        self.injected: list[Step] = []

    def errors(self) -> Errors:
        return sum((worker.errors for worker in self.workers), Counter())

    def commits(self) -> int:
        return sum(worker.commits for worker in self.workers)

    def run(self, steps: Iterable[Step]) -> bool:
        try:
            return self.report(self.record(steps))
        finally:
            self.stopping.set()
            for part in (*self.workers, self.cluster):
                part.remove()
            self.save("errors", sorted(line for worker in self.workers for line in worker.messages))
            self.save("transactions", (it for worker in self.workers for it in worker.transfers))

    def save(self, name: str, lines: Iterable[object]) -> None:
        with open(self.cluster.home / name, "w") as file:
            file.writelines(f"{line}\n" for line in lines)

    def record(self, steps: Iterable[Step]) -> History:
        self.cluster.start()
        with Routes(self.cluster.bootstrap, WAIT_SECONDS) as routes:
            routes.create_topic(TOPIC, PARTITIONS, REPLICAS, retention_ms="-1")
        self.running = [in_background(worker.run, self.stopping) for worker in self.workers]
        self.wait_for("every worker commits", lambda: all(worker.commits for worker in self.workers))

        for step in steps:
            fault, began = Fault(self.cluster, step), time.monotonic()
            print(f"{clock()} {step.kind}: broker {fault.victim}, held for {step.seconds:.0f} s", end="", flush=True)
            fault.inject()
            self.injected.append(step)
            print(f"; healthy after {time.monotonic() - began:.1f} s, {self.commits()} commits so far", flush=True)
            wanted = self.commits() + COMMITS_BETWEEN_FAULTS
            self.wait_for("the workers commit again", lambda wanted=wanted: self.commits() >= wanted)

        self.stopping.set()
        for running in self.running:
            running.result(WAIT_SECONDS)
        history = read_history(self.workers, self.cluster.bootstrap)
        self.save("visible", history.visible)
        self.save("stored", history.stored)
        return history

    def wait_for(self, what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            for running in self.running:
                if running.done():
                    running.result()
            return condition()

        eventually(f"availability-gap: {what}", holds, True, WAIT_SECONDS)

    def report(self, history: History) -> bool:
        found, rows = check(history), []
        for worker in self.workers:
            outcomes = Counter(it.outcome for it in worker.transfers)
            polled = sum(len(poll.records) for it in worker.transfers for poll in it.polls)
            rows.append((worker.name, *(outcomes[outcome] for outcome in Outcome), polled))
            if sum(it.outcome is Outcome.COMMITTED and any(it.polled()) for it in worker.transfers) < COMMITS_MIN:
                found.setdefault("not-exercised", []).append(f"{worker.name} committed too few transactions")
        if len(history.stored) == len(history.visible):
            found.setdefault("not-exercised", []).append("no record was aborted")

        print("\n" + render(("worker", *(outcome.value for outcome in Outcome), "polled records"), rows))
        print(f"\n{len(history.stored)} records are stored, and {len(history.visible)} of them are visible")
        for name, examples in found.items():
            print(f"{name}: {len(examples)} times", *examples[:EXAMPLES], sep="\n  ")
        return not found
