"""Finds the anomalies of Jepsen's Kafka workload in a history of transactions that poll and send.

Every value is sent once, so a record identifies its transaction. A finding is an id of docs/internals/invariants.md and
an example. The checks take linear time, apart from a binary search for each gap between polled offsets.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import NamedTuple

from harness.audit import Outcome, judge_outcome

UNACKED = -1
Findings = Iterator[tuple[str, str]]


class Record(NamedTuple):
    partition: int
    offset: int
    value: str


class Poll(NamedTuple):
    returned_at: float
    records: list[Record]


@dataclass
class Transaction:
    """What a client observed of one transaction."""

    name: str
    client: str
    """Each client has its own consumer group, and commits the offsets of its polls in its transactions."""
    resumed_from: list[int] = field(default_factory=list)
    """The group's committed offset of each partition, if the consumer sought to them before this transaction."""
    sends: list[Record] = field(default_factory=list)
    polls: list[Poll] = field(default_factory=list)
    outcome: Outcome = Outcome.ABORTED
    asked_at: float = math.inf
    """When the commit was requested."""
    acked_at: float = math.inf

    def polled(self) -> Iterator[Record]:
        return (record for poll in self.polls for record in poll.records)


@dataclass
class History:
    transactions: list[Transaction]
    """In the order in which each client began them."""
    stored: list[Record]
    """A full read_uncommitted read, after all transactions have ended."""
    visible: list[Record]
    """The same with read_committed."""


class Checker:
    def __init__(self, history: History) -> None:
        self.history, self.transactions = history, history.transactions
        self.writers = {(sent.partition, sent.value): it for it in self.transactions for sent in it.sends}
        self.stored = {(record.partition, record.offset): record for record in history.stored}
        self.visible = set(history.visible)
        self.polled = {record for it in self.transactions for record in it.polled()}
        self.read = {*history.stored, *self.visible, *self.polled}
        self.took_effect = self.writers_of(self.visible)

    def writer(self, record: Record) -> Transaction | None:
        return self.writers.get((record.partition, record.value))

    def writers_of(self, records: set[Record]) -> set[str]:
        return {writer.name for record in records if (writer := self.writer(record))}

    def acked(self) -> Iterator[tuple[Transaction, Record]]:
        return ((it, sent) for it in self.transactions for sent in it.sends if sent.offset != UNACKED)

    def check_offsets(self) -> Findings:
        """All observations agree on one value for each offset, and on one offset for each value."""
        values, offsets = defaultdict(set), defaultdict(set)
        for partition, offset, value in self.read.union(sent for _, sent in self.acked()):
            values[partition, offset].add(value)
            offsets[partition, value].add(offset)

        for (partition, offset), found in values.items():
            if len(found) > 1:
                yield "inconsistent-offset", f"offset {offset} of partition {partition} holds {sorted(found)}"
        for (partition, value), found in offsets.items():
            if len(found) > 1:
                yield "duplicate", f"{value} is at offsets {sorted(found)} of partition {partition}"
            if (partition, value) not in self.writers:
                yield "phantom", f"no client sent {value} to partition {partition}"

    def check_sends(self) -> Findings:
        """Acknowledged records are in the log in the order of their sends, even those of aborted transactions."""
        ends = {record.partition: record.offset for record in self.history.stored}
        previous: dict[tuple[str, int], int] = {}
        for transaction, sent in self.acked():
            if self.stored.get((sent.partition, sent.offset)) != sent:
                yield "lost-write" if sent.offset <= ends.get(sent.partition, -1) else "unseen", str(sent)

            key = transaction.client, sent.partition
            if sent.offset <= previous.get(key, -1):
                yield "nonmonotonic-send", f"{sent} was sent after offset {previous[key]}"
            previous[key] = sent.offset

    def check_outcomes(self) -> Findings:
        # A record that is missing from the log is a lost write, and says nothing about its transaction's markers.
        hidden = self.writers_of(set(self.history.stored) - self.visible)
        polled = self.writers_of(self.polled)
        for it in self.transactions:
            is_visible = it.name in self.took_effect
            names = judge_outcome(it.outcome, it.acked_at < math.inf, is_visible, it.name in hidden)
            if it.name in polled and not is_visible:
                names += judge_outcome(it.outcome, False, True, False)
                names += ["successor-disagreement"] if it.outcome is Outcome.UNKNOWN else []
            yield from ((name, f"{it.name} ({it.outcome.value}) sent {it.sends}") for name in names)

    def check_polls(self) -> Findings:
        """A consumer receives every visible record in order, within and across transactions, until it seeks."""
        visible = defaultdict(list)
        for record in self.history.visible:
            visible[record.partition].append(record.offset)

        positions: defaultdict[str, dict[int, int]] = defaultdict(dict)
        for it in self.transactions:
            position = positions[it.client]
            position.update(enumerate(it.resumed_from))
            for record in it.polled():
                start, offsets = position.get(record.partition, 0), visible[record.partition]
                if record.offset < start:
                    yield "nonmonotonic-poll", f"{it.name} polled {record} at position {start}"
                elif record.offset > start and bisect_left(offsets, start) < bisect_left(offsets, record.offset):
                    yield "poll-skip", f"{it.name} polled {record} at position {start}"
                position[record.partition] = record.offset + 1

    def check_group_offsets(self) -> Findings:
        """A consumer resumes after the polls of exactly those transactions that committed."""
        committed: defaultdict[str, dict[int, int]] = defaultdict(dict)
        for it in self.transactions:
            offsets = committed[it.client]
            expected = [offsets.get(partition, 0) for partition in range(len(it.resumed_from))]
            if it.resumed_from != expected:
                yield "tx-offset-atomicity", f"{it.name} resumed from {it.resumed_from} instead of {expected}"
                offsets.update(enumerate(it.resumed_from))
            if it.outcome is Outcome.COMMITTED or it.name in self.took_effect:
                offsets.update((record.partition, record.offset + 1) for record in it.polled())

    def check_dependencies(self) -> Findings:
        """Only write-read dependencies count: Kafka interleaves the writes of transactions, so it allows G0."""
        early = []
        sources = defaultdict(set)
        for it in self.transactions:
            for returned_at, records in it.polls:
                for record in records:
                    writer = self.writer(record)
                    # Reading a transaction whose commit was never requested is an aborted read.
                    if writer is None or writer.asked_at == math.inf:
                        continue
                    if writer is not it:
                        sources[it.name].add(writer.name)
                    if returned_at < writer.asked_at:
                        early.append((writer.name, it.name, record))

        cycle = []
        try:
            TopologicalSorter(sources).prepare()
        except CycleError as error:
            cycle = error.args[1]
            yield "write-read-cycle", " is read by ".join(cycle)

        # Every cycle contains such a read, which is not reported twice.
        reported = set(pairwise(cycle))
        for writer, reader, record in early:
            if (writer, reader) not in reported:
                yield "precommitted-read", f"{reader} polled {record} before {writer} requested its commit"


def check(history: History) -> dict[str, list[str]]:
    """The examples of each violated invariant. At most one cycle is reported."""
    checker, found = Checker(history), defaultdict(list)
    for part in (
        checker.check_offsets,
        checker.check_sends,
        checker.check_outcomes,
        checker.check_polls,
        checker.check_group_offsets,
        checker.check_dependencies,
    ):
        for name, example in part():
            found[name].append(example)
    return dict(found)
