"""The bank's movers: real clients, each in a process of its own, that are killed, stopped and fenced on their way."""

from __future__ import annotations

import contextlib
import itertools
import random
import signal
import sys
import threading
import time
from collections import Counter

from harness import programs
from harness.audit import Outcome, Transfer

sys.path.append(str(programs.TESTS / "compatibility/clients"))

from actors import Actor, Actors
from remote import Refused

TOPIC, ACCOUNTS = "accounts", 16
TIMEOUT = 5.0
"""The transactions' timeout: some faults of brokers outlast it."""
PAUSE = 0.1
"""The longest pause between two transfers. Half of them have none, and meet the markers of the last one."""
FILLER = "x" * 2000
"""Makes segments roll in a long run, so that readers need the aborted index of older ones."""


def clients() -> dict[str, list[str]]:
    """The movers' programs. librdkafka speaks transactions V1, franz-go V2."""
    return {
        "librdkafka": [programs.python(), str(programs.TESTS / "compatibility/clients" / "confluent_client.py")],
        "franz-go": [str(programs.go_clients() / "franz")],
    }


class Mover:
    """Drives one producer after the other, and notes what they are told."""

    between_mishaps = 25
    init_seconds = 60.0

    def __init__(self, name: str, program: list[str], bootstrap: str, draw: random.Random) -> None:
        self.name, self.program, self.bootstrap, self.draw = name, program, bootstrap, draw
        self.transactional_id = name
        self.transfers: list[Transfer] = []
        self.commits = 0
        self.mishaps: Counter[str] = Counter()
        self.refusals: Counter[str] = Counter()
        self.actor: Actor | None = None

    def run(self, stopping: threading.Event) -> None:
        """Move money until told to stop, and until each mishap has happened."""
        kinds = [self.crash_half_way, self.crash_in_commit, self.leave, self.stand_still, self.become_zombie]
        try:
            self.replace()
            for mishap in itertools.cycle(self.draw.sample(kinds, len(kinds))):
                for _ in range(1 if stopping.is_set() else self.between_mishaps):
                    self.move()
                    time.sleep(max(0.0, self.draw.uniform(-PAUSE, PAUSE)))
                if stopping.is_set() and len(self.mishaps) == len(kinds):
                    return
                while not (transfer := self.half_way()):
                    time.sleep(PAUSE)
                mishap(transfer)
                self.mishaps[mishap.__name__] += 1
        finally:
            self.remove()

    def remove(self) -> None:
        """kill -9 of the present producer."""
        if self.actor:
            self.actor.actors.kill()

    def accepts(self, *call: object) -> bool:
        try:
            self.actor.call(*call)
        except Refused as refusal:
            self.refusals[f"{call[0]}: {str(refusal)[:110]}"] += 1
            return False
        return True

    def address(self) -> str:
        """The programs take one address. If that broker is away, the next try may draw another."""
        return self.draw.choice(self.bootstrap.split(","))

    def start_producer(self) -> None:
        """Start a process that takes the transactional id over."""
        deadline = time.monotonic() + self.init_seconds
        while time.monotonic() < deadline:
            self.actor = Actor(Actors(self.program, self.address()))
            if self.accepts("init", self.transactional_id, int(TIMEOUT * 1000)):
                return
            self.remove()
            time.sleep(PAUSE)
        raise TimeoutError(f"{self.name} gets no producer id: {dict(self.refusals)}")

    def replace(self) -> None:
        self.remove()
        self.start_producer()

    @staticmethod
    def sending(transfer: Transfer, leg: int) -> tuple[str, ...]:
        account, amount = list(transfer.amounts.items())[leg]
        return "send", TOPIC, f"{account}:{transfer.name},{amount},{FILLER}"

    def half_way(self) -> Transfer | None:
        """Begin a transfer, and return it when its first leg is acknowledged."""
        (source, target), amount = self.draw.sample(range(ACCOUNTS), 2), self.draw.randrange(1, 1_000_000)
        transfer = Transfer(f"{self.name}/{len(self.transfers)}", {source: -amount, target: amount})
        self.transfers.append(transfer)
        if not self.accepts("begin"):
            self.replace()
            return None
        return transfer if self.send(transfer, 0) else None

    def send(self, transfer: Transfer, leg: int) -> bool:
        """Whether the leg is acknowledged. If not, the transfer is given up."""
        if not (is_acked := self.accepts(*self.sending(transfer, leg))):
            self.abort()
        return is_acked

    def abort(self) -> None:
        if not self.accepts("abort"):
            self.replace()

    def commit(self, transfer: Transfer) -> None:
        transfer.outcome, transfer.asked_at = Outcome.UNKNOWN, time.monotonic()
        if self.accepts("commit"):
            transfer.outcome, transfer.acked_at = Outcome.COMMITTED, time.monotonic()
            self.commits += 1
        else:
            self.replace()

    def move(self) -> None:
        """An ordinary transfer. Every fifth is aborted."""
        if (transfer := self.half_way()) and self.send(transfer, 1):
            self.abort() if self.draw.random() < 0.2 else self.commit(transfer)

    def crash_half_way(self, _: Transfer) -> None:
        self.replace()

    def crash_in_commit(self, transfer: Transfer) -> None:
        if self.send(transfer, 1):
            transfer.outcome, transfer.asked_at = Outcome.UNKNOWN, time.monotonic()
            self.actor.start("commit")
            time.sleep(self.draw.uniform(0, 0.002))
            self.replace()

    def leave(self, transfer: Transfer) -> None:
        """The id is never used again, so only the timeout can end its transaction."""
        self.transactional_id = transfer.name
        self.replace()

    def stand_still(self, transfer: Transfer) -> None:
        """SIGSTOP for about the timeout: the second leg and the commit race with the coordinator's abort."""
        self.actor.actors.process.send_signal(signal.SIGSTOP)
        time.sleep(TIMEOUT + self.draw.uniform(-0.1, 0.1))
        self.actor.actors.process.send_signal(signal.SIGCONT)
        if self.send(transfer, 1):
            self.commit(transfer)

    def become_zombie(self, transfer: Transfer) -> None:
        """The producer goes on while its successor is half way through a transfer, which it must not end or join."""
        zombie = self.actor
        try:
            self.start_producer()
            transfer.outcome = Outcome.FENCED
            following = self.half_way()
            with contextlib.suppress(Refused, TimeoutError):
                zombie.call(*self.draw.choice([("commit",), self.sending(transfer, 0), self.sending(transfer, 1)]))
                transfer.acked_at = time.monotonic()
        finally:
            zombie.actors.kill()
        if following and self.send(following, 1):
            self.commit(following)
