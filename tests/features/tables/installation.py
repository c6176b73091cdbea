"""Installs the query engines. It imports none of them, so any Python can run it."""

from __future__ import annotations

from pathlib import Path

from harness import programs, stores

HERE = Path(__file__).resolve().parent
DUCKDB = "2.0.0"
"""The latest version whose extensions are on PyPI."""
DUCKDB_EXTENSIONS = ("avro", "httpfs", "iceberg")
"""DuckDB checks its own signature on each of them."""
PACKAGES = (
    "pyiceberg==0.12.0",
    "pyarrow==27.0.0",
    "fastavro==1.16.0",
    "grpcio-tools==1.86.1",
    "protobuf==7.37.1",
    f"duckdb=={DUCKDB}",
    *(f"duckdb-extension-{it}=={DUCKDB}" for it in DUCKDB_EXTENSIONS),
)


def spark() -> str:
    return programs.maven_project(HERE / "spark")


def fixture() -> str:
    return programs.maven_project(HERE / "fixture")


def install() -> None:
    programs.venv(*programs.PYTHON_CLIENTS, *PACKAGES)
    stores.SeaweedFS.install()
    spark()
    fixture()
