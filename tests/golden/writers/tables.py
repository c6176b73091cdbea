"""Iceberg tables. `tests/features/tables/released.py` checks the result."""

from __future__ import annotations

import json

from .commands import KEPT, Commands

TABLE = "--config ottla.table.enable=true --config ottla.table.commit.ms=5000"
FIELDS = [{"name": "item", "type": "string"}, {"name": "count", "type": "long"}]


def write_tables(operator: Commands, stage: str) -> None:
    """Leaves a table with typed columns and a bad record, and a table of latest values."""
    sales, stock = f"{stage}-sales", f"{stage}-stock"
    schema = {"type": "record", "name": "Sale", "fields": FIELDS}
    operator(f"schema register {sales}-value --type avro", json.dumps(schema))
    operator(f"topic create {sales} {KEPT} {TABLE} --config remote.storage.enable=true")
    operator(f"produce {sales} --schema {sales}-value", '{"item":"pen","count":1}\n{"item":"ink","count":2}\n')
    operator(f"produce {sales} --yes", "not Avro\n")
    operator(f"topic create {stock} --partitions 1 {TABLE} --config cleanup.policy=compact")
    operator(f"produce {stock} --key-separator :", "pen:1\nink:2\npen:3\n")
    for topic, rows in ((sales, 3), (stock, 2)):
        operator.wait_for(f"table describe {topic} --format json", f'"rows": {rows},')
