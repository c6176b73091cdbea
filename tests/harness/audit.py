"""Judges a bank: what movers were told about their transfers, against what read_committed readers saw.

An account is a partition. A transfer is a transaction of two records, its legs, whose amounts add up to 0.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum
from itertools import pairwise


class Outcome(Enum):
    COMMITTED = "committed"
    UNKNOWN = "commit not confirmed"
    ABORTED = "commit not asked for"
    FENCED = "fenced"


@dataclass
class Transfer:
    """What a mover knows of a transfer."""

    name: str
    amounts: dict[int, int]
    """By account."""
    outcome: Outcome = Outcome.ABORTED
    asked_at: float = math.inf
    """When its commit was asked for."""
    acked_at: float = math.inf
    """When that was acknowledged; if it is fenced, when any call of the zombie was."""


@dataclass(frozen=True)
class Leg:
    """A record that a reader got."""

    transfer: str
    account: int
    amount: int
    offset: int
    seen_at: float = field(default=0.0, compare=False)


@dataclass(frozen=True)
class Marks:
    """What the leader of an account told at one time."""

    at: float
    high_watermark: int
    last_stable: int


def by_transfer(legs: list[Leg]) -> defaultdict[str, list[Leg]]:
    found = defaultdict(list)
    for leg in legs:
        found[leg.transfer].append(leg)
    return found


def judge_outcome(outcome: Outcome, is_acked: bool, is_visible: bool, is_hidden: bool) -> list[str]:
    """The invariants that a transaction violates, given whether any of its records is visible, and any is hidden."""
    violated = {
        "torn-txn": is_visible and is_hidden,
        "lost-txn": outcome is Outcome.COMMITTED and is_hidden and not is_visible,
        "aborted-read": outcome is Outcome.ABORTED and is_visible,
        "zombie-producer-not-fenced": outcome is Outcome.FENCED and (is_visible or is_acked),
    }
    return [name for name, found in violated.items() if found]


def judge_at_rest(transfers: list[Transfer], legs: list[Leg]) -> Iterator[str]:
    """What is wrong with all that a reader gets when no transaction is open any more."""
    read = by_transfer(legs)
    for transfer in transfers:
        own = read.pop(transfer.name, [])
        got, sent = {(leg.account, leg.amount) for leg in own}, set(transfer.amounts.items())
        faults = {"phantom": not got <= sent, "duplicate": len(got) < len(own)}
        names = [name for name, found in faults.items() if found]
        names += judge_outcome(transfer.outcome, transfer.acked_at < math.inf, bool(got), got < sent)
        yield from (f"{name}: {transfer} is read as {own}" for name in names)
    yield from (f"phantom: no mover sent {own}" for own in read.values())
    if change := sum(leg.amount for leg in legs):
        yield f"sum-changed: by {change}"


def judge_live(transfers: list[Transfer], live: list[Leg], at_rest: list[Leg], limit: float) -> Iterator[str]:
    """What is wrong with what a reader saw while the movers ran, and with when it saw it."""
    if (differing := set(live) ^ set(at_rest)) or len(live) != len(at_rest):
        yield f"readers-differ: {len(live)} legs while running, {len(at_rest)} at rest; {list(differing)[:4]}"
    read = by_transfer(live)
    for transfer in transfers:
        if not (times := [leg.seen_at for leg in read[transfer.name]]):
            continue
        if min(times) < transfer.asked_at:
            yield f"early-read: {transfer} is read at {min(times)}"
        if max(times) - min(times) > limit:
            yield f"one-sided: {transfer} for {max(times) - min(times):.1f} s"
        elif max(times) - transfer.acked_at > limit:
            yield f"late-commit: {transfer} is read at {max(times)}"


def longest_unstable(told: list[Marks]) -> float:
    """The longest time for which a record was seen below the high watermark, and not below the last stable offset."""
    longest, oldest = 0.0, 0
    for at, marks in enumerate(told):
        while oldest < at and told[oldest].high_watermark <= marks.last_stable:
            oldest += 1
        longest = max(longest, marks.at - told[oldest].at)
    return longest


def judge_marks(account: int, told: list[Marks], limit: float) -> Iterator[str]:
    """What is wrong with an account's last stable offsets, which were asked for one after the other."""
    if (seconds := longest_unstable(told)) > limit:
        yield f"last-stable-stuck: account {account} for {seconds:.1f} s"
    for before, after in pairwise(told):
        if not before.last_stable <= after.last_stable <= after.high_watermark:
            yield f"last-stable-wrong: account {account} tells {after} after {before}"
