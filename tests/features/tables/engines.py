"""The query engines. Each returns rows as `plain` does, so that they can be compared."""

from __future__ import annotations

import importlib
import math
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any, Self

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
from features.tables import installation
from harness import programs
from harness.stores import SeaweedFS
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table import StaticTable

Row = dict[str, Any]
OPENED = ("java.lang", "java.lang.invoke", "java.net", "java.nio", "java.util", "sun.nio.ch", "sun.util.calendar")
DUMMY_AWS = {
    "AWS_ACCESS_KEY_ID": SeaweedFS.ACCESS_KEY,
    "AWS_SECRET_ACCESS_KEY": SeaweedFS.SECRET_KEY,
    "AWS_REGION": SeaweedFS.REGION,
    "AWS_EC2_METADATA_DISABLED": "true",
}
os.environ |= DUMMY_AWS


def comparable(value: Any, kind: pa.DataType) -> Any:
    if value is None:
        return None
    if pa.types.is_map(kind):
        return {key: comparable(it, kind.item_type) for key, it in value}
    if pa.types.is_struct(kind):
        return {it.name: comparable(value[it.name], it.type) for it in kind}
    if isinstance(value, list):
        return [comparable(it, kind.value_type) for it in value]
    return "NaN" if isinstance(value, float) and math.isnan(value) else value


def position(row: Row) -> tuple[int, int]:
    return row["_kafka_partition"], row["_kafka_offset"]


def plain(table: pa.Table) -> list[Row]:
    """Rows in the order of their offsets, with maps as dictionaries, and a NaN that equals itself."""
    return sorted((comparable(it, pa.struct(table.schema)) for it in table.to_pylist()), key=position)


def expect_rows(what: str, got: list[Row], wanted: list[Row]) -> None:
    ours, theirs = ([position(it) for it in rows] for rows in (got, wanted))
    differing = sorted(set(ours) ^ set(theirs))[:5]
    assert ours == theirs, f"{what} has {len(ours)} rows in place of {len(theirs)}; they differ at {differing}"
    for row, record in zip(got, wanted, strict=True):
        assert row == record, f"{what} has {row} in place of {record}"


class PyIceberg:
    def __init__(self, s3: SeaweedFS) -> None:
        self.properties = {"s3.endpoint": f"http://127.0.0.1:{s3.port}", "s3.region": s3.REGION}

    def table(self, location: str) -> StaticTable:
        return StaticTable.from_metadata(location, self.properties)

    def read(self, location: str, where: str = "true") -> list[Row]:
        return plain(self.table(location).scan(where).to_arrow())

    def catalog(self, url: str, **properties: Any) -> RestCatalog:
        return RestCatalog("lake", uri=url, **self.properties, **properties)


class PyArrow(PyIceberg):
    """Reads the local files itself, because PyIceberg turns a null list of structs into an empty one."""

    def read(self, location: str, where: str = "true") -> list[Row]:
        files = [it.file.file_path.removeprefix("file://") for it in self.table(location).scan(where).plan_files()]
        return plain(pa.concat_tables(map(pq.read_table, files)))


class DuckDB:
    def __init__(self, s3: SeaweedFS) -> None:
        self.connection = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 2})
        for name in installation.DUCKDB_EXTENSIONS:
            package = Path(importlib.import_module(f"duckdb_extension_{name}").__path__[0])
            self.connection.load_extension(str(next(package.rglob("*.duckdb_extension"))))
        self.connection.execute(
            f"CREATE SECRET (TYPE s3, KEY_ID '{s3.ACCESS_KEY}', SECRET '{s3.SECRET_KEY}', REGION '{s3.REGION}', "
            f"ENDPOINT '127.0.0.1:{s3.port}', URL_STYLE path, USE_SSL false)"
        )

    def query(self, sql: str) -> list[Row]:
        return plain(self.connection.sql(sql).to_arrow_table())

    def read(self, location: str, where: str = "true") -> list[Row]:
        return self.query(f"SELECT * FROM iceberg_scan('{location}') WHERE {where}")


class Spark:
    """Runs inside a `with`."""

    def __init__(self, home: Path, is_quick: bool = True) -> None:
        self.home = Path(tempfile.mkdtemp(dir=home, prefix="spark-"))
        settings = {
            "ui.enabled": "false",
            "driver.host": "127.0.0.1",
            "driver.bindAddress": "127.0.0.1",
            "local.dir": str(self.home),
            "sql.shuffle.partitions": "2",
            "sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
            # The default needs Hive, even to load a table by its location.
            "sql.catalog.default_iceberg": "org.apache.iceberg.spark.SparkCatalog",
            "sql.catalog.default_iceberg.type": "hadoop",
            "sql.catalog.default_iceberg.warehouse": str(self.home),
            "sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
        }
        command = ["java", "-Xmx2g", *(programs.QUICK_JVM if is_quick else ())]
        # Iceberg's Arrow reader needs Netty to use sun.misc.Unsafe, which Netty does only if it is allowed explicitly.
        command += ["--sun-misc-unsafe-memory-access=allow", "--enable-native-access=ALL-UNNAMED"]
        command += [f"--add-opens=java.base/{it}=ALL-UNNAMED" for it in OPENED]
        command += [f"-Dspark.{key}={value}" for key, value in settings.items()]
        with open(self.home / "log", "w") as log:
            self.process = subprocess.Popen(
                [*command, "-cp", installation.spark(), "Engine"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                cwd=self.home,
                env=os.environ | {"SPARK_LOCAL_IP": "127.0.0.1"},
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def run(self, *words: str) -> None:
        print(*words, sep="\t", file=self.process.stdin, flush=True)
        reply = self.process.stdout.readline().strip()
        assert reply == "ok", f"Spark failed on {words}: {reply}"

    def add_catalog(self, name: str, **properties: str) -> None:
        self.run("sql", f"SET spark.sql.catalog.{name}=org.apache.iceberg.spark.SparkCatalog")
        for key, value in ({"cache-enabled": "false"} | properties).items():
            self.run("sql", f"SET `spark.sql.catalog.{name}.{key}`=`{value}`")

    def query(self, sql: str) -> list[Row]:
        self.run("save", sql, str(self.home / "result"))
        return plain(pq.read_table(self.home / "result"))

    def read(self, location: str, where: str = "true") -> list[Row]:
        self.run("load", location, "loaded")
        return self.query(f"SELECT * FROM loaded WHERE {where}")
