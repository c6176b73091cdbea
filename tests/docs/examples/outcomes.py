"""What each example must leave behind, computed from its input and read from its topics, files and tables."""

from __future__ import annotations

import csv
import json
import re
import subprocess
import time
from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, TopicPartition
from harness.brokers import ottla_binary
from harness.table import expect
from installation import EXAMPLES

PATIENCE_SECONDS = 120.0


@dataclass
class Evidence:
    """The cluster that an example used, and the directory of its files."""

    bootstrap: str
    files: Path

    def records(self, topic: str, isolation: str = "read_committed") -> list[Message]:
        config = {"bootstrap.servers": self.bootstrap, "group.id": "unused", "enable.auto.commit": False}
        config |= {"isolation.level": isolation, "enable.partition.eof": True, "fetch.wait.max.ms": 10, "log_level": 2}
        with closing(Consumer(config)) as consumer:
            unfinished = set(consumer.list_topics(topic, PATIENCE_SECONDS).topics[topic].partitions)
            consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in unfinished])
            found, deadline = [], time.monotonic() + PATIENCE_SECONDS
            while unfinished and time.monotonic() < deadline:
                if (message := consumer.poll(0.1)) is None:
                    continue
                if message.error() is None:
                    found.append(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
        expect(f"partitions of {topic} that were not read to the end", unfinished, set())
        return found

    def values(self, topic: str, isolation: str = "read_committed") -> list[Any]:
        return [json.loads(it.value()) for it in self.records(topic, isolation)]

    def ottla(self, *arguments: str) -> Any:
        command = [ottla_binary(), *arguments, "--brokers", self.bootstrap, "--format", "json", "--timeout", "60"]
        return json.loads(subprocess.check_output(command))


def json_lines(path: Path) -> list[Any]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def csv_rows(path: Path) -> list[dict[str, Any]]:
    with open(path, newline="", encoding="utf-8") as file:
        return [row | {"cents": int(row["cents"])} for row in csv.DictReader(file)]


def by_id(rows: list[Any]) -> list[Any]:
    return sorted(rows, key=lambda it: it["id"])


def shop(evidence: Evidence) -> str:
    orders = json_lines(EXAMPLES / "shop/orders.jsonl")
    expect("shipments", by_id(json_lines(evidence.files / "shipments.jsonl")), orders)

    # A failover may write a dead letter twice.
    refused = {it["id"] for it in orders if it["country"] == "NO"}
    letters = evidence.records("example.orders.dead")
    expect("dead letters", {json.loads(it.value())["id"] for it in letters}, refused)
    records = evidence.records("example.orders")
    redriven = [it for it in records if "ottla-redrive-group" in dict(it.headers() or [])]
    expect("redriven orders", {it.key().decode() for it in redriven}, refused)
    expect("orders in the topic", len(records) - len(redriven), len(orders))

    partitions = evidence.ottla("queue", "describe", "example.shipping")["partitions"]
    expect("unfinished and lost records", [(it["lag"], it["lost"]) for it in partitions], [(0, 0)] * 3)
    return f"{len(orders)} orders shipped once, {len(refused)} of them after a redrive"


def logs(evidence: Evidence) -> str:
    raw = evidence.records("example.logs.raw")
    for sample in (EXAMPLES / "logs/samples").iterdir():
        shipped = [it.value().decode() for it in raw if it.key().decode() == sample.stem]
        expect(f"raw lines of {sample.stem}", shipped, sample.read_text().splitlines())

    # Delivery is at least once, so identical records count as one.
    unparsed = {it.value() for it in evidence.records("example.logs.unparsed")}
    expect("unparsed lines", unparsed, {b"    at saveOrder (/srv/orders/db.js:42:11)"})
    feed = [json.loads(value) for value in dict.fromkeys(it.value() for it in evidence.records("example.logs"))]
    sources = [(f"{it.partition()}-{it.offset()}", it.key().decode()) for it in raw if it.value() not in unparsed]
    expect("sources of the feed", sorted((it["id"], it["host"]) for it in feed), sorted(sources))

    for host in {it["host"] for it in feed}:
        times = [it["time"] for it in feed if it["host"] == host]
        expect(f"order of the events of {host}", times, sorted(times))
    expect("minutes in UTC", {it["time"][:16] for it in feed}, {"2026-03-14T09:30"})
    expect("levels", Counter(it["level"] for it in feed), {"info": 20, "warning": 4, "error": 4, "debug": 1})
    errors = sorted((it["time"][17:23], it["service"], it["message"]) for it in feed if it["level"] == "error")
    wanted = [
        ("11.250", "postgres", "could not extend file: No space left on device"),
        ("12.100", "orders", "cannot save order 1042"),
        ("13.000", "nginx", "POST /checkout 502"),
        ("14.250", "cron", "the nightly export failed"),
    ]
    expect("errors", errors, wanted)
    return f"{len(raw)} lines became {len(feed)} events and {len(unparsed)} unparsed line"


def bank(evidence: Evidence) -> str:
    balances: Counter[str] = Counter()
    ledger = []
    for payment in json_lines(EXAMPLES / "bank/payments.jsonl"):
        is_covered = "from" not in payment or balances[payment["from"]] >= payment["cents"]
        ledger.append(payment | {"outcome": "booked" if is_covered else "declined"})
        if is_covered:
            balances[payment["to"]] += payment["cents"]
            balances[payment.get("from", "cash")] -= payment["cents"]
    del balances["cash"]

    expect("the ledger", evidence.values("example.ledger"), ledger)
    attempts = Counter(it["id"] for it in evidence.values("example.ledger", "read_uncommitted"))
    expect("the crash left an aborted record of pay-12", attempts["pay-12"] > 1, True)
    stored = [(it.key().decode(), int(it.value())) for it in evidence.records("example.balances")]
    expect("the compacted topic", sorted(stored), sorted(balances.items()))
    return f"{len(ledger)} payments once each; {len(stored)} balances after compaction"


def rides(evidence: Evidence) -> str:
    requests = evidence.records("example.rides")
    expect("ride requests", len(requests), 134)
    demand = Counter((it.key().decode(), it.timestamp()[1] // 60_000) for it in requests)
    still_open = max(minute for _, minute in demand)
    wanted = [
        (district, minute, count, min(max(50 * count + 250, 500), 1500))
        for (district, minute), count in demand.items()
        if minute != still_open
    ]

    prices = []
    for record in evidence.records("example.prices"):
        price = json.loads(record.value())
        minute = int(datetime.strptime(price["minute"], "%Y-%m-%dT%H:%M:%S%z").timestamp()) // 60
        prices.append((record.key().decode(), minute, price["requests"], price["cents"]))
    expect("prices that are missing", set(wanted) - set(prices), set())
    expect("prices", sorted(prices), sorted(wanted))
    return f"{len(requests)} requests gave {len(prices)} prices, once each"


def parcels(evidence: Evidence) -> str:
    def by_parcel(lines: list[str]) -> list[str]:
        """Keeps the order of each parcel's scans."""
        return sorted(lines, key=lambda it: it.partition(",")[0])

    scans = by_parcel((EXAMPLES / "parcels/scans.csv").read_text().splitlines())
    expect("the history", by_parcel((evidence.files / "history.csv").read_text().splitlines()), scans)

    # A send that is repeated after a failover has the same id.
    records = evidence.records("example.parcels")
    unique = {dict(it.headers())["message-id"]: it for it in records}.values()
    stored = [b",".join((it.key(), dict(it.headers())["depot"], it.value())).decode() for it in unique]
    expect("the topic", by_parcel(stored), scans)
    return f"{len(records)} records gave {len(scans)} scans, once each and in order"


def read_tables(data: Path, *tables: str) -> list[Any]:
    """Starts the example's PostgreSQL server again, and returns the rows of each table."""
    server = EXAMPLES / "sales/temporary-postgres"
    expect("the example left its server running", (data / "postmaster.pid").exists(), False)
    url = subprocess.check_output([server, "start", data], text=True).strip()
    try:
        queries = [f"SELECT json_agg(it ORDER BY id) FROM ottla_example.{table} it" for table in tables]
        return [json.loads(subprocess.check_output(["psql", url, "-XAtc", query])) for query in queries]
    finally:
        subprocess.run([server, "stop", data], check=True)


def sales(evidence: Evidence) -> str:
    data = EXAMPLES / "sales/data"
    sold = [
        {"id": "wholesale-1", "item": "crate of tea", "cents": 24000},
        {"id": "wholesale-2", "item": "sack of coffee", "cents": 41000},
        {"id": "wholesale-3", "item": "box of filters", "cents": 5200, "currency": "CHF"},
        {"id": "wholesale-4", "item": "crate of cocoa", "cents": 33000, "currency": "USD"},
    ]
    for day in (1, 2):
        sold += json_lines(data / f"web-{day}.jsonl") + csv_rows(data / f"store-{day}.csv")
    sold = by_id(sold)

    expect("the webhook's sales", by_id(json_lines(evidence.files / "webhook.jsonl")), sold)
    without_currency = [{name: it[name] for name in ("id", "item", "cents")} for it in sold]
    expect("the CSV file", by_id(csv_rows(evidence.files / "sales.csv")), without_currency)
    table, outbox = read_tables(evidence.files / "postgres", "sales", "outbox")
    expect("the table", table, [{"currency": "EUR"} | it for it in sold])
    expect("sent rows of the outbox", [it["sent"] for it in outbox], [True] * 4)

    totals = re.findall(r"([A-Z]{3}) +│ +(\d+) │ +(\d+)", (evidence.files / "totals.txt").read_text())
    cents = {name: [it["cents"] for it in table if it["currency"] == name] for name in {it["currency"] for it in table}}
    expect("the totals from SQL", totals, [(name, str(len(it)), str(sum(it))) for name, it in sorted(cents.items())])

    versions = evidence.ottla("schema", "list", "example.sales-value")["versions"]
    expect("versions in the registry", len(versions), 2)
    written = {(it.key().decode(), int.from_bytes(it.value()[:5], "big")) for it in evidence.records("example.sales")}
    expect("schema ids in the topic", written, {(it["id"], versions["currency" in it]["id"]) for it in sold})
    return f"{len(sold)} sales in two versions reached each target once"
