"""Accounts for every record, offset, job, row and message of a history. Each check yields violations as a rule and an example."""

from __future__ import annotations

import zlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from statistics import median

from faults.history import checker as transactions
from harness.audit import Outcome

from . import status_checks
from .history import (
    DEAD_LETTERS,
    HEALTHY,
    JOBS,
    MESSAGE_GROUPS,
    ORDERS,
    TOTALS,
    History,
    Record,
    Usage,
    add_order,
    region,
    sequence,
)

Violations = Iterator[tuple[str, object]]
GROWTH = 1.15
SLACK = {"memory_mb": 15, "descriptors": 15, "disk_mb": 15}
PER_REPLICA = {"memory_mb": 1.5, "descriptors": 3, "disk_mb": 4}
"""What a broker may use for each busy replica that the balancer has added to it."""
USAGE_SAMPLES_MIN = 18
"""Shorter runs end before local retention and the caches have reached their sizes."""


def each(rule: str, examples: Iterable[object]) -> Violations:
    return ((rule, example) for example in examples)


def latest(records: list[Record]) -> set[Record]:
    """What compaction must keep."""
    return set({it.key: it for it in records}.values())


def differences(actual: list[Record], expected: list[Record]) -> Counter[Record]:
    """The records that are missing, unexpected or repeated."""
    return (Counter(actual) - Counter(expected)) + (Counter(expected) - Counter(actual))


def check_records(history: History) -> Violations:
    for topic, acknowledged in history.acknowledged.items():
        stored = history.contents["final"].records[topic]
        if len(acknowledged) != history.sent[topic]:
            yield "unacknowledged", f"{topic}: {len(acknowledged)} of {history.sent[topic]}"
        yield from each("lost-record", set(acknowledged) - set(stored))
        yield from each("unexpected-record", set(stored) - set(acknowledged))
        yield from each(
            "duplicate-record", (key for key, count in Counter(it.key for it in stored).items() if count > 1)
        )
        yield from each("misplaced-record", (it for it in stored if it.offset != sequence(it.key)))
    responses = history.invalid_orders
    if responses["accepted"] or not (responses["INVALID_RECORD"] and responses["TOPIC_AUTHORIZATION_FAILED"]):
        yield "invalid-order-not-rejected", responses


def check_groups(history: History) -> Violations:
    final = history.contents["final"]
    orders, billed = set(final.records[ORDERS]), set(history.billed)
    yield from each("skipped-by-group", orders - billed)
    yield from each("read-but-not-stored", billed - orders)
    for start, records in history.replays:
        yield from each(
            "wrong-replay", (it for at, it in enumerate(records, start) if it.offset != at or it not in orders)
        )
    yield from each("lost-commit", (it for it in history.offset_reads if it.offset < it.confirmed))
    for name, contents in history.contents.items():
        ends = list({it.partition: it.offset + 1 for it in contents.records[ORDERS]}.values())
        for group, offsets in contents.offsets.items():
            if contents is final and offsets != ends:
                yield "wrong-final-offsets", f"{group}: {offsets}, not {ends}"
            if contents.lag[group] != sum(ends) - sum(offsets):
                yield "wrong-lag", f"{name}, {group}: {contents.lag[group]} between {offsets} and {ends}"


def check_pipeline(history: History) -> Violations:
    final = history.contents["final"].records
    totals: dict[str, bytes] = {}
    sources = {}
    for order in final[ORDERS]:
        customer = add_order(totals, order)
        sources[customer, zlib.crc32(totals[customer])] = order.offset
    expected = {(customer, zlib.crc32(total)) for customer, total in totals.items()}
    yield from each("wrong-total", expected ^ {(it.key, it.crc) for it in latest(final[TOTALS])})

    live = {(it.key, it.crc) for it in history.audited[: history.audited_live]} & sources.keys()
    reached = dict(sorted((total[0], sources[total]) for total in live))
    yield from each("skipped-total", (it for it in sources.keys() - live if sources[it] < reached.get(it[0], 0)))
    if len(final[TOTALS]) >= len(final[ORDERS]) or not history.replays:
        yield "not-exercised", "nothing was compacted, or nothing was replayed"

    for records in (history.audited, *(it.records[TOTALS] for it in history.contents.values())):
        last: dict[str, int] = {}
        for record in records:
            if (source := sources.get((record.key, record.crc))) is None:
                yield "uncommitted-total", record
            elif source <= last.get(record.key, -1):
                yield "repeated-total", record
            else:
                last[record.key] = source


def check_jobs(history: History) -> Violations:
    final = history.contents["final"].records
    healthy = {it for it in final[JOBS] if it.key.endswith(HEALTHY)}
    poison = {(it.key, it.crc) for it in set(final[JOBS]) - healthy}
    dead = {(it.key, it.crc) for it in final[DEAD_LETTERS]}
    yield from each("lost-job", healthy - history.processed)
    yield from each("read-but-not-stored", {it.record for it in history.deliveries} - set(final[JOBS]))
    yield from each("lost-dead-letter", poison - dead)
    yield from each("healthy-job-dead-lettered", dead - poison)
    # A failover may write a dead letter again.
    letters = Counter(it.key for it in final[DEAD_LETTERS])
    yield from each("repeated-dead-letter", (key for key, count in letters.items() if count > 3))

    accepted: dict[Record, float] = {}
    for delivery in history.deliveries:
        earlier = accepted.get(delivery.record)
        if earlier and (delivery.accepted_at or delivery.polled_at > earlier):
            yield "job-delivered-after-accept", delivery
        elif delivery.accepted_at:
            accepted[delivery.record] = delivery.accepted_at


def check_copies(history: History) -> Violations:
    primary = history.contents["primary"]
    for name in ("standby", "restored"):
        copy = history.contents[name]
        for topic, records in primary.records.items():
            kept = latest if topic == TOTALS else set
            yield from each(f"{name}-differs", ((topic, it) for it in kept(records) ^ kept(copy.records[topic])))
        # A link copies only the start offsets of a queue, so its backlog may be longer.
        for part in ("offsets", "schema", "acls", *(["lag"] if name == "restored" else [])):
            if getattr(copy, part) != getattr(primary, part):
                yield f"{name}-differs", f"{part}: {getattr(copy, part)}, not {getattr(primary, part)}"


def check_view(history: History) -> Violations:
    def matching(name: str) -> list[Record]:
        return [it for it in history.contents[name].records[ORDERS] if region(it.key) == "eu"]

    for name, derived in history.derived.items():
        yield from each("wrong-view", ((name, it) for it in differences(derived.viewed, matching(name))))
    # The consumer need not have reached the end.
    ends = {it.partition: it.offset for it in history.viewed}
    passed = [it for it in matching("final") if it.offset <= ends.get(it.partition, -1)]
    yield from each("wrong-view", (("consumer", it) for it in differences(history.viewed, passed)))


def check_table(history: History) -> Violations:
    for name, derived in history.derived.items():
        orders = history.contents[name].records[ORDERS]
        yield from each("wrong-row", ((name, it) for it in differences(derived.rows, orders)))


def check_messages(history: History) -> Violations:
    accepted, stored = set(range(history.messages_accepted)), history.derived["final"].messages
    yield from each("lost-message", accepted - set(stored))
    yield from each("undelivered-message", set(stored) - set(history.messages_received))
    # Only the last message can be stored without having been accepted.
    yield from each("unexpected-message", {*stored, *history.messages_received} - accepted - {len(accepted)})
    if history.derived["restored"].messages != history.derived["primary"].messages:
        yield "restored-differs", "the AMQP messages"

    last: dict[int, int] = {}
    for number in dict.fromkeys(history.messages_received):
        if number < last.get(number % MESSAGE_GROUPS, -1):
            yield "message-out-of-order", number
        last[number % MESSAGE_GROUPS] = number


def check_transactions(history: History) -> Violations:
    recorded = history.transactions
    for rule, examples in transactions.check(recorded).items():
        yield from each(rule, examples)
    committed = {it.client for it in recorded.transactions if it.outcome is Outcome.COMMITTED and any(it.polled())}
    if committed != {it.client for it in recorded.transactions}:
        yield "not-exercised", "a transactional worker has committed no poll"


def thirds(samples: list[Usage], resource: str) -> list[float]:
    values, count = [getattr(it, resource) for it in samples], len(samples)
    return [median(values[count * third // 3 : count * (third + 1) // 3]) for third in range(3)]


def check_usage(history: History) -> Violations:
    for name, samples in history.usage.items():
        for resource, slack in SLACK.items() if len(samples) >= USAGE_SAMPLES_MIN else ():
            first, second, last = thirds(samples, resource)
            before, *later = thirds(samples, "replicas")
            allowed = [PER_REPLICA[resource] * max(0, it - before) for it in later]
            second, last = second - allowed[0], last - allowed[1]
            # Growth that has not slowed to half its pace.
            if last > first * GROWTH + slack and last - second > (second - first) / 2:
                yield "keeps-growing", f"{name}, {resource}: {first:.0f}, {second:.0f}, {last:.0f}"


def check(history: History) -> dict[str, list[object]]:
    found = defaultdict(list)
    for part in (
        check_records,
        check_groups,
        check_pipeline,
        check_jobs,
        check_copies,
        check_view,
        check_table,
        check_messages,
        check_transactions,
        check_usage,
        status_checks.check,
    ):
        for rule, example in part(history):
            found[rule].append(example)
    return found
