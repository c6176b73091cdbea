"""The three targets. Each is idempotent: a sale that is written twice is stored once."""
# mypy: disable-error-code="import-not-found"

import csv
import json
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.request import Request, urlopen

import psycopg

Sale = dict[str, Any]
Write = Callable[[Sale], None]


@contextmanager
def to_http(url: str) -> Iterator[Write]:
    def write(sale: Sale) -> None:
        headers = {"Content-Type": "application/json", "Idempotency-Key": sale["id"]}
        body = json.dumps(sale, ensure_ascii=False).encode()
        urlopen(Request(url, body, headers), timeout=30).close()

    yield write


@contextmanager
def to_csv(path: str) -> Iterator[Write]:
    with open(path, "a+", newline="", encoding="utf-8") as file:
        file.seek(0)
        written = {row["id"] for row in csv.DictReader(file)}
        writer = csv.DictWriter(file, ["id", "item", "cents"], lineterminator="\n")
        if file.tell() == 0:
            writer.writeheader()

        def write(sale: Sale) -> None:
            if sale["id"] not in written:
                writer.writerow(sale)
                file.flush()
                os.fsync(file.fileno())
                written.add(sale["id"])

        yield write


@contextmanager
def to_postgres(url: str) -> Iterator[Write]:
    insert = """INSERT INTO ottla_example.sales (id, item, cents, currency)
                VALUES (%(id)s, %(item)s, %(cents)s, %(currency)s) ON CONFLICT (id) DO NOTHING"""
    with psycopg.connect(url, autocommit=True) as database:

        def write(sale: Sale) -> None:
            database.execute(insert, sale)

        yield write


TARGETS = {"http": to_http, "csv": to_csv, "postgres": to_postgres}
