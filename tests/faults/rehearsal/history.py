"""What the clients, the operator and the final readers saw. Times are those of `time.time()`."""

from __future__ import annotations

import zlib
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from faults.history import checker as transactions

ORDERS, TOTALS, JOBS, DEAD_LETTERS = "shop.orders", "shop.totals", "shop.jobs", "shop.dead"
PARTITIONS = {ORDERS: 6, TOTALS: 3, JOBS: 3, DEAD_LETTERS: 1}
INTERNAL_TOPICS = ("__consumer_offsets", "__transaction_state")
BILLING, PIPELINE, WORKERS = "shop.billing", "shop.pipeline", "shop.workers"
TENANT, TENANT_ADMIN = "acme", "ann@acme"
VIEW, PARCELS = "eu-orders", "parcels"
"""The tenant's view of the orders, and its AMQP queue."""
MESSAGE_GROUPS = 5
HEALTHY, FAILS, CRASHES = "healthy", "fails", "crashes"
"""The kinds of job. A job's key ends with its kind."""


class Record(NamedTuple):
    partition: int
    offset: int
    key: str
    crc: int

    @staticmethod
    def of(message) -> Record:
        return Record(message.partition(), message.offset(), message.key().decode(), zlib.crc32(message.value()))


def sequence(key: str) -> int:
    """The position of an order or a job among those sent to its partition."""
    return int(key.split("-")[1])


def region(key: str) -> str:
    """An order's header. The view shows those of `eu`."""
    return "eu" if sequence(key) % 4 == 0 else "us"


def add_order(totals: dict[str, bytes], order: Record) -> str:
    """The pipeline's function. Returns the customer, whose total depends on each order and on their sequence."""
    # Customers stop ordering, so that their totals survive only in compacted segments.
    customer = f"{order.partition}-{sequence(order.key) // 2000}-{sequence(order.key) % 5}"
    total = zlib.crc32(totals.get(customer, b""), order.crc)
    totals[customer] = f"{order.key} {total}".encode().ljust(200)
    return customer


class Delivery(NamedTuple):
    record: Record
    polled_at: float
    accepted_at: float | None
    """When the broker confirmed an accept, if it did."""


class OffsetRead(NamedTuple):
    group: str
    partition: int
    confirmed: int
    """The last commit that was confirmed before the read began."""
    offset: int


class Status(NamedTuple):
    began: float
    ended: float
    exit_code: int
    report: dict


class Usage(NamedTuple):
    at: float
    memory_mb: float
    """Without the cache of tiered records, which fills whenever a broker starts to serve them."""
    descriptors: float
    disk_mb: float
    replicas: float = 0
    """Of the applications' topics."""


@dataclass
class Incident:
    kind: str
    brokers: list[int]
    began: float
    reported: float = 0.0
    """When the status first named it."""
    ended: float = 0.0
    healed: float = 0.0


@dataclass
class Contents:
    """A cluster at rest, as `read_committed` consumers see it."""

    records: dict[str, list[Record]]
    offsets: dict[str, list[int]]
    """The committed offsets in the orders, by group."""
    schema: str
    acls: list[str]
    lag: dict[str, int]
    """The backlog that the CLI reports, by group."""


@dataclass
class Derived:
    """What the view, the table and the AMQP queue of a cluster at rest hold."""

    viewed: list[Record]
    rows: list[Record]
    messages: list[int]


@dataclass
class History:
    sent: Counter[str] = field(default_factory=Counter)
    acknowledged: dict[str, list[Record]] = field(default_factory=lambda: {ORDERS: [], JOBS: []})
    invalid_orders: Counter[str] = field(default_factory=Counter)
    """The number of each response to orders that violate the schema or the ACLs."""
    billed: list[Record] = field(default_factory=list)
    audited: list[Record] = field(default_factory=list)
    audited_live: int = 0
    """How many totals were read before the backup, and so before compaction could remove any."""
    replays: list[tuple[int, list[Record]]] = field(default_factory=list)
    """An old offset in the orders, and what a consumer read from there."""
    deliveries: list[Delivery] = field(default_factory=list)
    processed: set[Record] = field(default_factory=set)
    confirmed: dict[str, list[int]] = field(
        default_factory=lambda: {group: [0] * PARTITIONS[ORDERS] for group in (BILLING, PIPELINE)}
    )
    offset_reads: list[OffsetRead] = field(default_factory=list)
    progress: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """The times at which each activity of the clients succeeded."""
    errors: Counter[str] = field(default_factory=Counter)
    statuses: list[Status] = field(default_factory=list)
    alarms: list[str] = field(default_factory=list)
    """Log lines that none of the faults justifies."""
    incidents: list[Incident] = field(default_factory=list)
    usage: dict[str, list[Usage]] = field(default_factory=lambda: defaultdict(list))
    contents: dict[str, Contents] = field(default_factory=dict)
    derived: dict[str, Derived] = field(default_factory=dict)
    viewed: list[Record] = field(default_factory=list)
    messages_accepted: int = 0
    """The messages are numbered from 0, and each is accepted before the next is sent."""
    messages_received: list[int] = field(default_factory=list)
    transactions: transactions.History | None = None
    started: dict[str, float] = field(default_factory=dict)
    """When each activity began that was added after the upgrade."""
