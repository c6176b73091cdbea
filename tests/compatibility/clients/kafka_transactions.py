"""Apache Kafka's kafka-transactions, on a broker of its own that does not verify partitions."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial

from harness import brokers
from harness.programs import Tool
from harness.table import Result, attempt, eventually, expect
from harness.wire import LATEST, RETRY_SECONDS, Wire
from kafka_tools import tool
from raw_transactions import RawProducer, last_stable

TRANSACTIONS = "org.apache.kafka.tools.TransactionsCommand"
TOPIC = "hanging"
PLACE = ("--topic", TOPIC, "--partition", "0")


def table(bootstrap: str, columns: str, *arguments: str) -> list[tuple[str, ...]]:
    """These columns of what the tool prints, with the rows sorted."""
    head, *rows = (line.split() for line in tool(bootstrap, TRANSACTIONS, *arguments).splitlines())
    return sorted(tuple(row[head.index(column)] for column in columns.split()) for row in rows)


def hanging() -> None:
    """A batch that comes after its marker hangs. A transaction beside it is as old, but its coordinator knows it."""
    # The tool takes a transaction's age from its records.
    an_hour_ago = int((time.time() - 3600) * 1000)
    with brokers.given_or_own(None, transactions_verify_partitions="false") as bootstrap, Wire(bootstrap) as wire:
        expect("create", wire.create_topic(TOPIC), 0)
        stable, shown = partial(last_stable, wire, TOPIC, 0), partial(table, bootstrap)
        late, slow = RawProducer(wire, "late", TOPIC), RawProducer(wire, "slow", TOPIC)
        late.add_partition()
        late.send("committed", an_hour_ago)
        late.commit()
        eventually("the last stable offset after the marker", stable, 2, RETRY_SECONDS)
        hangs_at = late.send("hanging", an_hour_ago)
        slow.add_partition()
        open_at = slow.send("slow", an_hour_ago)

        listed = shown("TransactionalId TransactionState", "list")
        expect("list", listed, [("late", "CompleteCommit"), ("slow", "Ongoing")])
        described = shown("ProducerId TopicPartitions", "describe", "--transactional-id", "slow")
        expect("describe", described, [(str(slow.id), f"{TOPIC}-0")])
        producers = shown("CurrentTransactionStartOffset ProducerId", "describe-producers", *PLACE)
        expect("describe-producers", producers, [(str(hangs_at), str(late.id)), (str(open_at), str(slow.id))])
        find = partial(shown, "Topic Partition ProducerId StartOffset", "find-hanging", "--broker-id", "1")
        expect("find-hanging", find(), [(TOPIC, "0", str(late.id), str(hangs_at))])
        expect("the last stable offset while it hangs", stable(), hangs_at)

        tool(bootstrap, TRANSACTIONS, "abort", *PLACE, "--start-offset", str(hangs_at))
        expect("the last stable offset after the abort", stable(), open_at)
        expect("find-hanging after the abort", find(), [])
        slow.commit()
        eventually("records that are not stable", lambda: wire.offset(TOPIC, 0, LATEST) - stable(), 0, RETRY_SECONDS)
        read = ["--offset", "earliest", "--isolation-level", "read_committed", "--max-messages", "2"]
        expect("read", tool(bootstrap, Tool.CONSOLE_CONSUMER, *PLACE, *read).split(), ["committed", "slow"])


def results(_bootstrap: str) -> Iterator[Result]:
    yield attempt("find and abort a hanging transaction", hanging)
