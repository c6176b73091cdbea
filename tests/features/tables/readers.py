"""Three engines read what a `read_committed` consumer reads, after schema changes, kills and an outage of the store."""

from __future__ import annotations

import io
import random
import re
import subprocess
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from typing import Any

import fastavro
from confluent_kafka import Message
from engines import DuckDB, PyIceberg, Row, Spark, expect_rows, plain
from features.storage.testbed import MIB, Testbed, ottla_json
from harness import programs, stores
from harness.table import eventually, expect
from lake import EPOCH, PATIENCE_SECONDS, TABLE, Topic, avro, envelope

LINE = {"type": "record", "name": "Line", "fields": [{"name": "sku", "type": "string"}, {"name": "n", "type": "int"}]}
COMMON = [
    {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2}},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "weight", "type": ["null", "double"]},
    {"name": "lines", "type": {"type": "array", "items": LINE}},
    {"name": "labels", "type": {"type": "map", "values": "string"}},
]
COUPON = {"name": "coupon", "type": ["null", "string"], "default": None}
VERSIONS = [
    [{"name": "id", "type": "int"}, {"name": "client", "type": "string"}],
    [{"name": "id", "type": "long"}, {"name": "client", "type": "string"}, COUPON],
    [{"name": "id", "type": "long"}, {"name": "customer", "type": "string", "aliases": ["client"]}, COUPON],
]
COLUMNS = ("id", "customer", "coupon", *(it["name"] for it in COMMON))
# The long names share more than the bounds of a file keep.
CUSTOMERS = ["ann", "zoë", "", "x" * 70 + "a", "x" * 70 + "b", "\U0010ffff" * 20]
BAD = [b"not Avro", b"\0\0\0\x7f\x7f", b"\0\0\0\0\x01\xff"]
FILTERS: dict[str, Callable[[Row], bool]] = {
    "id >= 3000 AND id < 3100": lambda it: 3000 <= (it["id"] or 0) < 3100,
    "id < -2147483000": lambda it: (it["id"] or 0) < -2147483000,
    f"customer = '{CUSTOMERS[4]}'": lambda it: it["customer"] == CUSTOMERS[4],
    "customer > 'zz'": lambda it: (it["customer"] or "") > "zz",
    "price < -990.00": lambda it: (it["price"] or 0) < -990,
    "weight < 0.01": lambda it: it["weight"] is not None and it["weight"] < 0.01,
    "coupon IS NOT NULL": lambda it: it["coupon"] is not None,
    "_kafka_error IS NOT NULL": lambda it: it["_kafka_error"] is not None,
    "_kafka_partition = 4 AND _kafka_offset > 10": lambda it: it["_kafka_partition"] == 4 and it["_kafka_offset"] > 10,
}


def without_error_texts(rows: list[Row]) -> list[Row]:
    return [it | {"_kafka_error": it["_kafka_error"] and "bad"} for it in rows]


class Readers:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.rng = testbed, random.Random(testbed.options.seed)
        self.proxy = testbed.stack.enter_context(stores.Proxy(testbed.s3))
        self.cluster = testbed.cluster(0, self.proxy.settings("readers"))
        self.topic = Topic(self.cluster.brokers.values(), "orders")
        self.schemas: dict[int, Any] = {}
        self.count = 0

    def add_schema(self) -> None:
        schema = {"type": "record", "name": "Order", "fields": VERSIONS[len(self.schemas)] + COMMON}
        self.schemas[self.topic.register(schema)] = fastavro.parse_schema(schema)

    def record(self) -> dict[str, Any]:
        rng, customer = self.rng, self.rng.choice(CUSTOMERS)
        self.count += 1
        order = {
            "id": -(1 << 31) if self.count % 997 == 0 else self.count,
            "client": customer,
            "customer": customer,
            "coupon": rng.choice([None, None, "SPRING"]),
            "price": Decimal(rng.randint(-100_000, 100_000)).scaleb(-2),
            "at": EPOCH + timedelta(milliseconds=rng.randint(-(10**12), 10**13)),
            "weight": rng.choice([None, rng.random()]),
            "lines": [{"sku": rng.randbytes(300).hex(), "n": it} for it in range(rng.randint(0, 3))],
            "labels": {f"k{it}": "é" for it in range(rng.randint(0, 2))},
        }
        value = avro(*rng.choice(list(self.schemas.items())), order)
        headers = [("trace", b"\xff"), ("trace", None)][: rng.randint(0, 2)]
        value = rng.choice([*BAD, None]) if rng.random() < 0.02 else value
        return {"key": str(self.count).encode(), "value": value, "headers": headers}

    def write(self, count: int = 150) -> None:
        for is_committed in (True, False, True):
            self.transactional.begin_transaction()
            self.topic.write([self.record() for _ in range(count)], self.transactional)
            self.topic.write([self.record() for _ in range(count)], self.idempotent)
            end = self.transactional.commit_transaction if is_committed else self.transactional.abort_transaction
            end(PATIENCE_SECONDS)

    def to_row(self, message: Message) -> Row:
        row, value = dict.fromkeys(COLUMNS) | envelope(message), message.value()
        if value is None or value in BAD:
            return row | {"_kafka_error": value and "bad"}
        schema_id = int.from_bytes(value[:5])
        order = fastavro.schemaless_reader(io.BytesIO(value[5:]), self.schemas[schema_id])
        order = {"customer" if name == "client" else name: it for name, it in order.items()}
        return row | order | {"_kafka_value": None, "_kafka_schema_id": schema_id}

    def history_in_the_store(self) -> None:
        self.cluster.start()
        sizes = {"segment.bytes": str(MIB), "local.retention.bytes": "1"}
        self.topic.create(3, {"remote.storage.enable": "true"} | sizes)
        self.add_schema()
        self.idempotent = self.topic.producer()
        self.transactional = self.topic.producer(transactional_id="shop", compression_type="lz4")
        self.transactional.init_transactions(PATIENCE_SECONDS)
        self.write(1500)

        def local_starts() -> bool:
            options = ("--bootstrap-server", self.cluster.bootstrap, "--topic", "orders", "--time", "earliest-local")
            lines = subprocess.check_output(programs.quick_kafka_tool(programs.Tool.GET_OFFSETS, *options), text=True)
            return len(re.findall(r"^orders:\d:[1-9]", lines, re.MULTILINE)) == 3

        eventually("whether the oldest records are only in the store", local_starts, True, PATIENCE_SECONDS)
        self.topic.alter(TABLE | {"ottla.table.snapshot.retention.ms": "20000"})

    def kills(self) -> None:
        self.proxy.latency = 0.1
        for number in self.rng.sample(self.cluster.ids, 3):
            self.write()
            # The next files show that a round is under way.
            before = self.testbed.s3.names("readers/tables/orders/data/")
            has_files = lambda before=before: self.testbed.s3.names("readers/tables/orders/data/") != before
            eventually("whether a round has begun", has_files, True, PATIENCE_SECONDS)
            self.cluster.brokers[number].kill()
            self.write()
            self.cluster.start(number)
            self.cluster.wait_caught_up(number, "orders", 3)
            if len(self.schemas) < len(VERSIONS):
                self.add_schema()
        self.proxy.latency = 0.0

    def outage(self) -> None:
        self.proxy.refuse()
        self.topic.ottla("topic", "add-partitions", "orders", "--add", "2")
        for producer in (self.idempotent, self.transactional):
            producer.list_topics("orders", PATIENCE_SECONDS)
        self.write()
        assert self.topic.wait_for(state="failing")["lag_offsets"] > 0
        self.proxy.heal()
        self.write()

    def compare(self, engine: str, read: Callable[[str], list[Row]]) -> None:
        for where, matches in ({"true": lambda _: True} | FILTERS).items():
            wanted = [it for it in self.rows if matches(it)]
            assert wanted, f"no record matches {where}"
            expect_rows(f"{engine} with {where}", without_error_texts(read(where)), wanted)

    def pyiceberg(self) -> None:
        self.rows = self.topic.read(self.to_row)
        bad = sum(it["_kafka_error"] is not None for it in self.rows)
        self.status = self.topic.catch_up(rows=len(self.rows), bad_records=bad, lost_offsets=0)
        # The queries may take longer than a snapshot is kept.
        self.topic.alter({"ottla.table.snapshot.retention.ms": "3600000"})
        engine = PyIceberg(self.testbed.s3)

        def with_null_lists(rows: list[Row]) -> list[Row]:
            """PyIceberg turns a null list of structs into an empty one."""
            return [it if it["_kafka_schema_id"] else it | {"lines": it["lines"] or None} for it in rows]

        self.compare("PyIceberg", lambda where: with_null_lists(engine.read(self.status["location"], where)))
        table = engine.catalog(self.catalog_url()).load_table("ottla.orders")
        rows = with_null_lists(plain(table.scan().to_arrow()))
        expect_rows("PyIceberg's catalog", without_error_texts(rows), self.rows)

    def catalog_url(self) -> str:
        return f"http://{self.cluster.brokers[2].gateway}/iceberg"

    def duckdb(self) -> None:
        engine = DuckDB(self.testbed.s3)
        self.compare("DuckDB", lambda where: engine.read(self.status["location"], where))
        options = f"TYPE iceberg, ENDPOINT '{self.catalog_url()}', AUTHORIZATION_TYPE none, ACCESS_DELEGATION_MODE none"
        engine.connection.execute(f"ATTACH '' AS lake ({options})")
        rows = engine.query("SELECT * FROM lake.ottla.orders")
        expect_rows("DuckDB's catalog", without_error_texts(rows), self.rows)

    def spark(self) -> None:
        s3 = {"s3.endpoint": f"http://127.0.0.1:{self.testbed.s3.port}", "s3.path-style-access": "true"}
        with Spark(self.testbed.home) as engine:
            engine.add_catalog("lake", type="rest", uri=self.catalog_url(), **s3)
            self.compare("Spark", lambda where: engine.query(f"SELECT * FROM lake.ottla.orders WHERE {where}"))

    def listed(self) -> None:
        listed = ottla_json(self.cluster.bootstrap, "table", "list")
        expect("the tables", [(it["name"], it["rows"]) for it in listed], [("orders", len(self.rows))])


def run(testbed: Testbed) -> None:
    it = Readers(testbed)
    testbed.steps(it.history_in_the_store, it.kills, it.outage, it.pyiceberg, it.duckdb, it.spark, it.listed)
