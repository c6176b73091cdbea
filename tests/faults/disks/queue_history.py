"""What the workers of a share group observed, and the checks of it against the log and the dead letters.

All times are from the wall clock, which the brokers share. A broker handled a request at some time between its sending
and the receipt of its response, so the checks only compare times that hold wherever in that interval it was.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from harness.queues import ACCEPT, INVALID_RECORD_STATE, RELEASE, Record

DELIVER_AT, EXPIRES_AT = "ottla-deliver-at", "ottla-expires-at"
BACKOFF_MS, BACKOFF_MAX_MS = 400, 3000
ROUNDING_SECONDS = 0.002
"""Brokers store due times in whole milliseconds."""
PROMPT_SECONDS = 0.5
"""Far less than a lock's duration."""

Position = tuple[int, int]
"""A partition and an offset."""
Violation = tuple[str, str]
"""The name of an invariant, and the evidence against it."""


@dataclass
class Delivery:
    """One delivery of a record to a worker, and the worker's acknowledgement."""

    partition: int
    record: Record = field(repr=False)
    count: int
    requested: float
    received: float
    ack_type: int | None = None
    ack_sent: float = 0.0
    ack_code: int | None = None
    """None if there was no response."""
    ack_returned: float = 0.0

    def is_confirmed(self, ack_type: int) -> bool:
        return self.ack_type == ack_type and self.ack_code == 0

    @property
    def may_be_accepted(self) -> bool:
        """Whether an accept was confirmed or has an unknown outcome."""
        return self.ack_type == ACCEPT and self.ack_code != INVALID_RECORD_STATE

    @property
    def is_prompt(self) -> bool:
        return self.ack_returned - self.requested < PROMPT_SECONDS

    def precedes(self, other: Delivery) -> bool:
        """Whether `other` was acquired after this delivery's confirmed acknowledgement, or during its lock.

        As in Kafka, acknowledging an offset below the start offset succeeds. A late acknowledgement may therefore be
        confirmed although its lock had expired and another worker had finished the record.
        """
        return other.requested > (self.received if self.is_prompt else self.ack_returned)


class History:
    """One group's deliveries, with the topic's records and the group's dead letters at the end of the run."""

    def __init__(self, deliveries: list[Delivery], log: dict[Position, Record], letters: list[Record]) -> None:
        self.log = log
        self.deliveries: dict[Position, list[Delivery]] = defaultdict(list)
        for delivery in deliveries:
            self.deliveries[delivery.partition, delivery.record.offset].append(delivery)
        self.letters = {
            (int(letter.headers["__dlq.errors.partition"]), int(letter.headers["__dlq.errors.offset"])): letter
            for letter in letters
        }

    def violations(self, is_ordered: bool) -> Iterator[Violation]:
        yield from self.altered()
        for position in self.log:
            yield from self.unfinished(position)
            yield from self.delivered_after_accept(position)
            yield from self.outside_schedule(position)
        if is_ordered:
            yield from self.overtaken()

    def altered(self) -> Iterator[Violation]:
        for position, deliveries in self.deliveries.items():
            if any(delivery.record != self.log.get(position) for delivery in deliveries):
                yield "delivery differs from the log", f"{position}: {deliveries}"
        for position, letter in self.letters.items():
            own_headers = {name: value for name, value in letter.headers.items() if not name.startswith("__dlq.")}
            if Record(position[1], letter.key, letter.value, own_headers) != self.log.get(position):
                yield "dead letter differs from the log", f"{position}: {letter}"

    def unfinished(self, position: Position) -> Iterator[Violation]:
        deliveries = self.deliveries[position]
        if position in self.letters or any(delivery.is_confirmed(ACCEPT) for delivery in deliveries):
            return
        # An accept with an unknown outcome can only have finished the record if no delivery followed it.
        last_requested = max((delivery.requested for delivery in deliveries), default=0.0)
        if not any(delivery.may_be_accepted and delivery.received >= last_requested for delivery in deliveries):
            yield "neither accepted nor dead-lettered", f"{position} {self.log[position]}: {deliveries}"

    def delivered_after_accept(self, position: Position) -> Iterator[Violation]:
        deliveries = self.deliveries[position]
        for accepted in (delivery for delivery in deliveries if delivery.is_confirmed(ACCEPT)):
            if any(accepted.precedes(other) for other in deliveries):
                yield "delivered after a confirmed accept", f"{position}: {deliveries}"
            if accepted.is_prompt and position in self.letters:
                yield "dead-lettered after a confirmed accept", f"{position}: {deliveries}"

    def outside_schedule(self, position: Position) -> Iterator[Violation]:
        deliveries, headers = self.deliveries[position], self.log[position].headers
        deliver_at, expires_at = int(headers.get(DELIVER_AT, 0)) / 1000, float(headers.get(EXPIRES_AT, "inf")) / 1000
        if any(delivery.received + ROUNDING_SECONDS < deliver_at for delivery in deliveries):
            yield "delivered before its scheduled time", f"{position} {headers}: {deliveries}"
        if any(delivery.requested > expires_at for delivery in deliveries):
            yield "delivered after it expired", f"{position} {headers}: {deliveries}"
        for released in (delivery for delivery in deliveries if delivery.is_confirmed(RELEASE)):
            due = released.ack_sent + min(BACKOFF_MS << released.count - 1, BACKOFF_MAX_MS) / 1000
            if any(released.precedes(other) and other.received + ROUNDING_SECONDS < due for other in deliveries):
                yield "delivered during its back-off", f"{position}: {deliveries}"

    def overtaken(self) -> Iterator[Violation]:
        # For each key, the latest time at which one of the records so far was certainly unfinished, and that record.
        held: dict[tuple[int, bytes], tuple[float, Position]] = {}
        for position, record in sorted(self.log.items()):
            if not record.key:
                continue
            deliveries, key = self.deliveries[position], (position[0], record.key)
            until, earlier = held.get(key, (0.0, position))
            if any(delivery.received < until for delivery in deliveries):
                yield "key overtaken", f"{position}: {deliveries} overtook {earlier}: {self.deliveries[earlier]}"
            held[key] = max((until, earlier), (self.unfinished_until(position), position))

    def unfinished_until(self, position: Position) -> float:
        deliveries = self.deliveries[position]
        times = [delivery.requested for delivery in deliveries]
        if position not in self.letters:
            times.append(min((delivery.ack_sent for delivery in deliveries if delivery.may_be_accepted), default=0.0))
        return max(times, default=0.0)

    def counts(self) -> dict[str, int]:
        """Count the cases that the checks are about. A run in which one is 0 has not tested it."""
        deliveries = [delivery for listed in self.deliveries.values() for delivery in listed]
        return {
            "records": len(self.log),
            "deliveries": len(deliveries),
            "confirmed accepts": sum(delivery.is_confirmed(ACCEPT) for delivery in deliveries),
            "confirmed releases": sum(delivery.is_confirmed(RELEASE) for delivery in deliveries),
            "unacknowledged": sum(delivery.ack_type is None for delivery in deliveries),
            "failed acknowledgements": sum(bool(one.ack_type) and one.ack_code != 0 for one in deliveries),
            "scheduled": sum(DELIVER_AT in delivery.record.headers for delivery in deliveries),
            "dead letters": len(self.letters),
        }
