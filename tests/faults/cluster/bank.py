"""A bank: movers transfer money between accounts in transactions, while they and the brokers fail.

One read_committed reader follows all the time, and a new one reads everything at the end. `harness/audit.py` judges.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path

from confluent_kafka import Message, Producer
from harness import audit, check
from harness.audit import Leg, Marks, Outcome
from harness.cluster import Cluster
from harness.fresh import PATIENCE, fetch_marks
from harness.measure import run_ottla
from harness.routes import Routes
from harness.table import eventually, expect, render
from harness.wire import Wire

from .cut import Cut
from .forming import say
from .movers import ACCOUNTS, TIMEOUT, TOPIC, Mover, clients
from .records import CALM_SECONDS, GAP_LIMIT, REPLICAS, SEGMENT_BYTES, All, Kill, Rounds, Settings, StopCont

MOVERS_OF_A_CLIENT = 2
LIMIT = TIMEOUT + 5.0 + GAP_LIMIT
"""How long a transaction may hold readers up: its timeout, a new coordinator's grace, and an outage."""
WAIT_SECONDS = 90.0
PROBE_SECONDS = 0.25
CLOSED = b"closed"
"""The last record of each account, in no transaction: a reader gets it when all transactions before it have ended."""


class Statements(check.Reader):
    """Reads all accounts from their start."""

    def __init__(self, bootstrap: str, isolation: str) -> None:
        super().__init__(bootstrap, TOPIC, ACCOUNTS, isolation)
        self.legs: list[Leg] = []
        self.next = [0] * ACCOUNTS
        self.closed: set[int] = set()

    def position(self, partition: int) -> int:
        return self.next[partition]

    def take(self, message: Message) -> None:
        account = message.partition()
        self.next[account] = message.offset() + 1
        if message.value() == CLOSED:
            self.closed.add(account)
        else:
            transfer, amount, _ = message.value().decode().split(",")
            self.legs.append(Leg(transfer, account, int(amount), message.offset(), time.monotonic()))

    def read_all(self) -> list[Leg]:
        while len(self.closed) < ACCOUNTS:
            self.poll()
        self.close()
        return self.legs


def in_background(work: Callable[..., object], *arguments: object) -> Future:
    """Run on a thread that does not keep a failed run from ending, as that of an executor would."""
    future: Future = Future()

    def run() -> None:
        try:
            future.set_result(work(*arguments))
        except Exception as failure:  # noqa: BLE001 (the future raises it again)
            future.set_exception(failure)

    threading.Thread(target=run, daemon=True).start()
    return future


class Bank:
    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        self.cluster, self.draw = cluster, settings.draw
        self.movers = [
            Mover(f"{client}-{number}", program, cluster.bootstrap, random.Random(self.draw.random()))
            for client, program in clients().items()
            for number in range(MOVERS_OF_A_CLIENT)
        ]
        self.stopping = threading.Event()
        self.marks: list[list[Marks]] = [[] for _ in range(ACCOUNTS)]

    def open(self) -> None:
        self.cluster.start()
        with Routes(self.cluster.bootstrap) as routes:
            routes.create_topic(TOPIC, ACCOUNTS, REPLICAS, segment_bytes=str(SEGMENT_BYTES), retention_ms="-1")
        self.live = self.read("read_committed")
        self.probing = in_background(self.probe)
        self.moving = [in_background(mover.run, self.stopping) for mover in self.movers]
        self.calm()

    def read(self, isolation: str) -> Future[list[Leg]]:
        return in_background(Statements(self.cluster.bootstrap, isolation).read_all)

    def probe(self) -> None:
        """Ask each broker in turn for the last stable offsets of the accounts that it leads."""
        while not self.live.done():
            for broker in self.cluster.brokers.values():
                with contextlib.suppress(OSError), Wire(broker.bootstrap, PATIENCE) as wire:
                    for account, (code, end, stable) in fetch_marks(wire, TOPIC, [0] * ACCOUNTS).items():
                        if code == 0:
                            self.marks[account].append(Marks(time.monotonic(), end, stable))
            time.sleep(PROBE_SECONDS)

    def listed(self, *options: str) -> list[dict]:
        where = ("--brokers", self.cluster.bootstrap, "--timeout", str(WAIT_SECONDS))
        (found,) = json.loads(run_ottla("txn", "list", *options, "--format", "json", *where)).values()
        return found

    def calm(self) -> None:
        """Wait until the cluster is whole, and most movers have committed again: some stand still on purpose."""
        began, before = time.monotonic(), {mover: mover.commits for mover in self.movers}
        for number in self.cluster.ids:
            self.cluster.wait_caught_up(number, TOPIC, ACCOUNTS)

        def most_commit() -> bool:
            for ended in filter(Future.done, (self.live, self.probing, *self.moving)):
                ended.result()
            return sum(mover.commits > commits for mover, commits in before.items()) > len(self.movers) / 2

        eventually("most movers commit", most_commit, True, WAIT_SECONDS)
        expect("hanging transactions", self.listed("--hanging"), [])
        time.sleep(max(0.0, began + self.draw.uniform(0.5, 1.5) * CALM_SECONDS - time.monotonic()))

    def suffer(self, faults: list[Rounds], seconds: float) -> None:
        """Cause each fault once, and then any of them until the time is over."""
        until = time.monotonic() + seconds
        for number in itertools.count():
            if number >= len(faults) and time.monotonic() > until:
                return
            fault = faults[number] if number < len(faults) else self.draw.choice(faults)
            victim = fault.victim(number, self.cluster.view(TOPIC).leaders())
            what = fault.strike(victim)
            say(f"round {number + 1}, broker {victim}: {what}; {sum(it.commits for it in self.movers)} commits so far")
            self.calm()

    def close(self) -> None:
        """Stop the movers, and wait until no transaction is open."""
        self.stopping.set()
        for moving in self.moving:
            moving.result(WAIT_SECONDS)
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
        for account in range(ACCOUNTS):
            producer.produce(TOPIC, CLOSED, partition=account)
        expect("accounts left to close", producer.flush(WAIT_SECONDS), 0)

        def unstable() -> dict[int, Marks]:
            return {at: told[-1] for at, told in enumerate(self.marks) if told[-1].last_stable < told[-1].high_watermark}

        eventually("last-stable-stuck", lambda: None if self.live.done() else unstable(), None, WAIT_SECONDS)
        self.probing.result(WAIT_SECONDS)
        eventually("open transactions", lambda: self.listed("--state", "Ongoing,PrepareCommit,PrepareAbort"), [], LIMIT)
        expect("hanging transactions", self.listed("--hanging"), [])

    def judge(self) -> bool:
        readers = (self.live, self.read("read_committed"), self.read("read_uncommitted"))
        live, at_rest, stored = (reader.result(WAIT_SECONDS) for reader in readers)
        transfers = [transfer for mover in self.movers for transfer in mover.transfers]
        wrong = [*audit.judge_at_rest(transfers, at_rest), *audit.judge_live(transfers, live, at_rest, LIMIT)]
        for account, told in enumerate(self.marks):
            wrong += audit.judge_marks(account, told, LIMIT)
        if len(stored) <= len(at_rest) or not all(self.marks) or not all(mover.commits for mover in self.movers):
            wrong.append("not-shown: no leg was aborted, an account was never probed, or a mover never committed")
        self.report_movers()
        one_sided = max((legs[-1].seen_at - legs[0].seen_at for legs in audit.by_transfer(live).values()), default=0)
        unstable = max(map(audit.longest_unstable, self.marks))
        print(f"\n{len(transfers)} transfers; {len(at_rest)} legs read, {len(stored) - len(at_rest)} aborted ones hidden")
        print(f"longest on one side only: {one_sided:.1f} s; longest not stable: {unstable:.1f} s; limit {LIMIT:.0f} s")
        print(f"wrong: {dict(Counter(line.split(':')[0] for line in wrong)) or 'nothing'}", *wrong[:20], sep="\n  ")
        return not wrong

    def report_movers(self) -> None:
        rows = []
        for mover in self.movers:
            outcomes = Counter(transfer.outcome for transfer in mover.transfers)
            rows.append((mover.name, *(outcomes[outcome] for outcome in Outcome), mover.mishaps.total()))
        print("\n" + render(("mover", *(outcome.value for outcome in Outcome), "mishaps"), rows))
        for refusal, times in sum((mover.refusals for mover in self.movers), Counter()).most_common(10):
            print(f"refused {times} times: {refusal}")


def run(home: Path, port: int, settings: Settings) -> bool:
    """Transactions V1 and V2 move money between 16 accounts under kill -9, SIGSTOP and cuts (--bank-seconds)."""
    cluster = Cluster(home, port=port)
    bank = Bank(cluster, settings)
    faults = [kind(cluster, settings) for kind in (Kill, StopCont, Cut, All)]
    try:
        bank.open()
        bank.suffer(faults, settings.bank_seconds)
        bank.close()
        return bank.judge()
    finally:
        for part in (*bank.movers, *faults, cluster):
            part.remove()
