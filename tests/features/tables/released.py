"""A broker continues the tables that a release has written (see `tests/golden/make --tables`)."""

from __future__ import annotations

import json
import shutil
from functools import partial
from pathlib import Path
from typing import Any

import fastavro
import pyarrow.parquet as pq
from engines import Row, position
from features.storage.testbed import Testbed, ottla
from harness.programs import TESTS
from harness.table import expect
from lake import Topic, avro

WORKING_DIRECTORY = "file:///proc/self/cwd/"
"""The start of the golden tables' paths, which therefore follow the broker's working directory."""
DELETED = 2
"""The status of a manifest's entry whose file is no longer in the table."""
FIELDS = [
    {"name": "item", "type": "string"},
    {"name": "count", "type": "long"},
    {"name": "note", "type": "string", "default": ""},
]


class Released:
    def __init__(self, testbed: Testbed) -> None:
        self.home = testbed.home
        self.broker = testbed.broker("released", {"storage_url": f"{WORKING_DIRECTORY}store/prefix"})
        self.broker.prefix = ("env", "-C", str(self.home))

    def start(self) -> None:
        shutil.copytree(TESTS / "golden" / "data-level-17", self.broker.data_dir)
        shutil.copytree(TESTS / "golden" / "store-level-17", self.home / "store" / "prefix")
        self.broker.start()
        # A copy of a data directory does not own the store.
        ottla(self.broker.bootstrap, "cluster", "restore", "--take-over")

    def path(self, url: str) -> Path:
        return self.home / url.removeprefix(WORKING_DIRECTORY)

    def entries(self, url: str) -> list[Any]:
        with self.path(url).open("rb") as file:
            return list(fastavro.reader(file))

    def rows(self, location: str) -> list[Row]:
        """Reads the files itself, because a query engine would look for them in its own working directory."""
        versions = [json.loads(it.read_text()) for it in self.path(location).glob("metadata/v*.metadata.json")]
        metadata = max(versions, key=lambda it: it["last-sequence-number"])
        (snapshot,) = (it for it in metadata["snapshots"] if it["snapshot-id"] == metadata["current-snapshot-id"])
        entries = [it for one in self.entries(snapshot["manifest-list"]) for it in self.entries(one["manifest_path"])]
        files = [self.path(it["data_file"]["file_path"]) for it in entries if it["status"] != DELETED]
        return sorted((row for file in files for row in pq.ParquetFile(file).read().to_pylist()), key=position)

    def sales(self, stage: str) -> None:
        """A new column shows that the stored origins of the others are understood."""
        topic = Topic([self.broker], f"{stage}-sales")
        topic.catch_up(rows=3, bad_records=1, lost_offsets=0)
        schema = {"type": "record", "name": "Sale", "fields": FIELDS}
        topic.write([{"value": avro(topic.register(schema), schema, {"item": "pad", "count": 3, "note": "new"})}])
        rows = self.rows(topic.catch_up(rows=4, bad_records=1, lost_offsets=0)["location"])
        expect(
            "the rows",
            [(it["_kafka_offset"], it["item"], it["count"], it.get("note")) for it in rows],
            [(0, "pen", 1, None), (1, "ink", 2, None), (2, None, None, None), (3, "pad", 3, "new")],
        )
        expect("the bad record", rows[2]["_kafka_value"], b"not Avro")

    def stock(self, stage: str) -> None:
        topic = Topic([self.broker], f"{stage}-stock")
        topic.catch_up(rows=2, has_latest_values=True)
        topic.write([{"key": "ink", "value": "4"}, {"key": "pad", "value": "5"}])
        rows = self.rows(topic.catch_up(rows=3)["location"])
        latest = [(it["_kafka_key"], it["_kafka_value"]) for it in rows]
        expect("the rows", latest, [(b"pen", b"3"), (b"ink", b"4"), (b"pad", b"5")])


def run(testbed: Testbed) -> None:
    released = Released(testbed)
    if testbed.step("start", released.start):
        for stage in ("checkpoint", "log"):
            testbed.step(f"{stage}-sales", partial(released.sales, stage))
            testbed.step(f"{stage}-stock", partial(released.stock, stage))
