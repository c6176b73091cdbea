"""Installs the clients of this suite. It imports none of them, so any Python can run it."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path

from harness import programs

HERE = Path(__file__).resolve().parent
PYTHON_PACKAGES = ("confluent-kafka[avro,json,protobuf]", "protobuf==7.37.1")


def java() -> list[str]:
    options = ["-Xmx256m", *programs.QUICK_JVM, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    return ["java", *options, "-cp", programs.java_client("4.4.0"), str(HERE / "ViewReader.java")]


READERS: dict[str, Callable[[], list[str]]] = {
    "java": java,
    "librdkafka": lambda: [sys.executable, str(HERE / "python_readers.py"), "librdkafka"],
    "franz-go": lambda: [str(programs.go_clients() / "view")],
    "kafka-python": lambda: [sys.executable, str(HERE / "python_readers.py"), "kafka-python"],
}
"""The command of each client's reader. `clients.py` describes the protocol."""


def install() -> None:
    programs.venv(*programs.PYTHON_CLIENTS, *PYTHON_PACKAGES)
    for command in READERS.values():
        command()
