"""Prints the figures of a history."""

from __future__ import annotations

from harness.table import render

from .checker import SLACK, USAGE_SAMPLES_MIN, thirds
from .history import DEAD_LETTERS, JOBS, ORDERS, TOTALS, History
from .status_checks import longest_pause

VERBS = ("produce", "bill", "total", "audit", "work", "view", "send", "receive")


def print_incidents(history: History) -> None:
    def pauses(periods: list[tuple[float, float]]) -> list[float]:
        longest = dict.fromkeys(VERBS, 0.0)
        for name, times in history.progress.items():
            verb, started = name.split()[0], history.started.get(name, 0)
            longest[verb] = max([longest[verb], *(longest_pause(times, *it) for it in periods if it[0] >= started)])
        return list(longest.values())

    rows = []
    for kind in dict.fromkeys(it.kind for it in history.incidents if it.healed):
        incidents = [it for it in history.incidents if it.kind == kind and it.healed]
        reported = max(it.reported and it.reported - it.began for it in incidents)
        healed = max(it.healed - it.ended for it in incidents)
        seconds = (reported, healed, *pauses([(it.began, it.healed) for it in incidents]))
        rows.append((kind, len(incidents), *(f"{it:.1f}" if it else "" for it in seconds)))
    print("\nThe most seconds until the status reported a fault, until all had recovered, and between successes:")
    print(render(("FAULT", "TIMES", "REPORTED", "RECOVERED", *map(str.upper, VERBS)), rows))
    print("\nErrors that reached the applications:", dict(history.errors))


def print_totals(history: History) -> None:
    rows = [
        (name, *(", ".join(f"{it:.0f}" for it in thirds(samples, resource)) for resource in SLACK))
        for name, samples in history.usage.items()
        if len(samples) >= USAGE_SAMPLES_MIN
    ]
    if rows:
        print("\nMedians of each third of the repeated faults:", render(("", *map(str.upper, SLACK)), rows), sep="\n")
    else:
        print("\nThe run was too short to check memory, descriptors and disk use.")

    stored = {topic: len(records) for topic, records in history.contents["final"].records.items()}
    print(f"\n{stored[ORDERS]} orders, billed {len(history.billed)} times; rejected: {dict(history.invalid_orders)}")
    print(f"{sum(len(it) for _, it in history.replays)} old orders read in {len(history.replays)} replays")
    print(f"{len(history.audited)} totals read, {stored[TOTALS]} left after compaction")
    print(f"{stored[JOBS]} jobs, {len(history.deliveries)} deliveries, {stored[DEAD_LETTERS]} dead letters")
    print(f"{len(history.offset_reads)} committed offsets read, {len(history.statuses)} statuses")
    final, transactions = history.derived["final"], history.transactions.transactions
    print(f"{len(final.rows)} rows, and {len(final.viewed)} orders in the view")
    print(f"{history.messages_accepted} AMQP messages, {len(history.messages_received)} deliveries")
    print(f"{len(transactions)} transactions of the history's workers")
