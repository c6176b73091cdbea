"""A table in Iceberg's Java REST catalog, while Spark rewrites its files and expires its snapshots."""

from __future__ import annotations

import itertools
import subprocess
from concurrent.futures import ThreadPoolExecutor

import installation
from engines import DuckDB, PyIceberg, Spark, expect_rows, plain
from features.storage.testbed import Testbed, expect_in
from harness import programs
from harness.brokers import free_port
from harness.stores import Directory
from harness.table import expect
from lake import TABLE, Topic, avro, envelope

TOKEN = "dummy-token"
MAINTENANCE = (
    "rewrite_data_files(table => 'ottla.events', options => map('rewrite-all', 'true'))",
    "rewrite_manifests('ottla.events')",
    "expire_snapshots(table => 'ottla.events', older_than => TIMESTAMP '2100-01-01 00:00:00')",
)
ID, NAME = {"name": "id", "type": "long"}, {"name": "name", "type": "string", "default": ""}


class External:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.port, self.secret = testbed, free_port(), testbed.home / "secret"
        self.url, self.ids = f"http://127.0.0.1:{self.port}", itertools.count()
        self.settings = Directory(testbed.home / "store").settings("prefix") | {"tables_catalog_url": self.url}
        self.broker = testbed.broker("single", self.settings)
        self.topic = Topic([self.broker], "events")

    def start_catalog(self) -> None:
        command = ["java", *programs.QUICK_JVM, "-cp", installation.fixture(), "Fixture", str(self.port)]
        with open(self.testbed.home / "fixture.log", "a") as log:
            self.fixture = subprocess.Popen([*command, self.testbed.home], stdout=subprocess.PIPE, stderr=log, text=True)
        self.testbed.stack.callback(self.fixture.kill)
        expect("the fixture's first line", self.fixture.stdout.readline(), "ready\n")

    def use_schema(self, *fields: dict) -> None:
        self.schema = {"type": "record", "name": "Event", "fields": list(fields)}
        self.schema_id = self.topic.register(self.schema)

    def write(self) -> None:
        values = (avro(self.schema_id, self.schema, {"id": next(self.ids), "name": "n"}) for _ in range(50))
        self.topic.write({"value": it} for it in values)

    def wrong_token(self) -> None:
        self.start_catalog()
        self.secret.write_text("wrong")
        self.broker.configure(tables_catalog_token=f"file:{self.secret}")
        self.broker.start()
        self.topic.create(2, TABLE | {"ottla.table.snapshot.retention.ms": "60000"})
        self.use_schema(ID)
        self.write()
        expect_in(self.topic.wait_for(state="failing")["problem"], "401")
        self.secret.write_text(TOKEN)
        self.topic.catch_up(rows=50)

    def oauth(self) -> None:
        self.broker.stop()
        self.secret.write_text("ottla:dummy-secret")
        self.broker.configure(tables_catalog_token="", tables_catalog_credential=f"file:{self.secret}")
        self.broker.start()
        self.write()
        self.topic.catch_up(rows=100)

    def other_engine(self) -> None:
        self.spark = self.testbed.stack.enter_context(Spark(self.testbed.home))
        self.spark.add_catalog("lake", type="rest", uri=self.url, token=TOKEN)

        def maintain() -> None:
            for _ in range(3):
                for procedure in MAINTENANCE:
                    self.spark.run("sql", f"CALL lake.system.{procedure}")

        with ThreadPoolExecutor(1) as pool:
            maintained = pool.submit(maintain)
            for turn in itertools.takewhile(lambda it: it < 3 or not maintained.done(), itertools.count()):
                if turn == 1:
                    self.use_schema(ID, NAME)
                self.write()
                self.topic.catch_up()
            maintained.result()

    def catalog_outage(self) -> None:
        self.fixture.kill()
        self.fixture.wait()
        self.write()
        expect_in(self.topic.wait_for(state="failing")["problem"], "cannot reach the catalog")
        self.start_catalog()

    def same_rows(self) -> None:
        def to_row(message: object) -> dict:
            value = message.value()
            typed = {"name": "n" if value.endswith(b"\x02n") and value[4] == self.schema_id else None}
            return envelope(message) | typed | {"_kafka_value": None, "_kafka_schema_id": value[4]}

        rows = self.topic.read(to_row)
        status = self.topic.catch_up(rows=len(rows), has_external_catalog=True)
        catalog = PyIceberg(self.testbed.s3).catalog(self.url, token=TOKEN)
        results = {
            "Spark": self.spark.query("SELECT * FROM lake.ottla.events"),
            "PyIceberg": plain(catalog.load_table("ottla.events").scan().to_arrow()),
            "DuckDB": DuckDB(self.testbed.s3).read(status["metadata_location"]),
        }
        for engine, got in results.items():
            expect(f"the ids in {engine}", sorted(it.pop("id") for it in got), list(range(len(rows))))
            expect_rows(engine, got, rows)

    def rolled_back(self) -> None:
        table = PyIceberg(self.testbed.s3).catalog(self.url, token=TOKEN).load_table("ottla.events")
        self.write()
        self.topic.catch_up()
        self.spark.run("sql", f"CALL lake.system.rollback_to_snapshot('ottla.events', {table.current_snapshot().snapshot_id})")
        expect_in(self.topic.wait_for(state="changed")["problem"], "rolled back")
        self.topic.ottla("table", "rebuild", "events", "--apply", "--yes")
        self.same_rows()

    def dropped(self) -> None:
        self.topic.ottla("table", "drop", "events", "--apply", "--yes")
        expect("tables", PyIceberg(self.testbed.s3).catalog(self.url, token=TOKEN).list_tables("ottla"), [])


def run(testbed: Testbed) -> None:
    it = External(testbed)
    testbed.steps(it.wrong_token, it.oauth, it.other_engine, it.catalog_outage, it.same_rows, it.rolled_back, it.dropped)
