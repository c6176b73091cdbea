"""Transactional clients that poll and send, and record what they observe."""

from __future__ import annotations

import random
import re
import time
from collections import Counter

from faults.cluster.movers import Mover, Refused
from faults.cluster.records import clock
from harness import programs

from .checker import UNACKED, Poll, Record, Transaction

TOPIC, PARTITIONS = "history", 6
Errors = Counter[tuple[str, str, str]]
"""How often each client's call failed with each error."""


def clients() -> dict[str, list[str]]:
    """The clients' programs. `java` uses transactions V2, and the others use V1."""
    java = ["java", "-Xmx256m", *programs.QUICK_JVM, "-cp"]
    return {
        "java": [*java, programs.java_client("4.4.0"), "ottla.ClientTest"],
        "java-3.9": [*java, programs.java_client("3.9.2"), "ottla.ClientTest"],
        "librdkafka": [programs.python(), str(programs.TESTS / "compatibility/clients/confluent_client.py")],
    }


def error_code(message: str) -> str:
    """librdkafka's error code, or the class of Java's innermost exception."""
    if found := re.search(r"KafkaError\{(FATAL,)?code=(\w+)", message):
        return found[2] + (" (fatal)" if found[1] else "")
    return (re.findall(r"(?:^|\.)(\w+Exception)\b", message) or [message[:60]])[-1]


class Worker(Mover):
    """Has the crashes, pauses and zombies of the bank's movers, with other transactions."""

    # Two of the mishaps hold back the last stable offset, and polls should mostly be near the end of the log.
    between_mishaps = 60

    def __init__(self, client: str, number: int, program: list[str], bootstrap: str, draw: random.Random) -> None:
        super().__init__(f"{client}-{number}", program, bootstrap, draw)
        self.client = client
        self.errors: Errors = Counter()
        self.messages: list[str] = []
        self.must_resume = True

    def address(self) -> str:
        return self.bootstrap

    def call(self, *words: object) -> list[str] | None:
        """The result of a call, or None if it failed. After a call that hangs, all fail until `replace`."""
        if self.actor is None:
            return None
        try:
            return self.actor.call(*words)
        except Refused as refusal:
            self.note_error(str(words[0]), str(refusal))
        except TimeoutError:
            # librdkafka can block forever in send_offsets_to_transaction: see docs/guides/transactions.md.
            self.note_error(str(words[0]), "the call hangs")
            self.remove()
            self.actor = None
        return None

    def note_error(self, call: str, message: str) -> None:
        self.errors[self.client, call, error_code(message)] += 1
        self.messages.append(f"{clock()} {self.name} {call}: {message}")

    def accepts(self, *call: object) -> bool:
        return self.call(*call) is not None

    def start_producer(self) -> None:
        super().start_producer()
        self.must_resume = True

    def abort(self) -> None:
        super().abort()
        self.must_resume = True

    @staticmethod
    def sending(_transaction: Transaction, _half: int) -> tuple[str, ...]:
        """A zombie only tries to commit. The bank tests its sends."""
        return ("commit",)

    def half_way(self) -> Transaction | None:
        transaction = Transaction(f"{self.name}/{len(self.transfers)}", self.name)
        if self.must_resume:
            if (offsets := self.call("resume", TOPIC, PARTITIONS, self.name)) is None:
                self.replace()
                return None
            transaction.resumed_from, self.must_resume = [int(it) for it in offsets], False

        self.transfers.append(transaction)
        if not self.accepts("begin"):
            self.replace()
            return None
        return transaction if self.send(transaction, 0) else None

    def send(self, transaction: Transaction, half: int) -> bool:
        """Runs half of a transaction, and aborts it on an error.

        The first half always sends, so that the log shows the outcome of an indeterminate commit.
        """
        steps = self.draw.choices([self.poll, self.produce], k=self.draw.randint(0, 2))
        steps.insert(self.draw.randint(0, len(steps)), self.poll if half else self.produce)
        if all(step(transaction) for step in steps) and (half == 0 or self.accepts("offsets")):
            return True
        self.abort()
        return False

    def produce(self, transaction: Transaction) -> bool:
        first = len(transaction.sends)
        records = [
            Record(self.draw.randrange(PARTITIONS), UNACKED, f"{transaction.name}/{first + at}")
            for at in range(self.draw.randint(1, 3))
        ]
        transaction.sends += records
        if (offsets := self.call("send", TOPIC, *(f"{it.partition}:{it.value}" for it in records))) is None:
            return False
        transaction.sends[first:] = [it._replace(offset=int(at)) for it, at in zip(records, offsets, strict=True)]
        return True

    def poll(self, transaction: Transaction) -> bool:
        if (words := self.call("poll")) is None:
            return False
        fields = (word.split(":") for word in words)
        records = [Record(int(partition), int(offset), value) for partition, offset, value in fields]
        transaction.polls.append(Poll(time.monotonic(), records))
        return True
