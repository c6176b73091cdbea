"""Installs the AMQP clients. It imports none of them, so any Python can run it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from harness import programs

HERE = Path(__file__).resolve().parent
PYTHON_PACKAGES = ("python-qpid-proton==0.40.0",)
"""pip compiles it, which requires a C compiler."""


def java(*options: str) -> list[str]:
    """The command of a JVM with Qpid JMS."""
    logging = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
    return ["java", *options, logging, "-cp", programs.maven_project(HERE / "java")]


def go(program: str) -> list[str]:
    return [str(programs.go_programs(HERE / "go") / program)]


PEERS: dict[str, Callable[[], list[str]]] = {
    "jms": lambda: [*java("-Xmx256m", *programs.QUICK_JVM), "Peer"],
    "rhea": lambda: programs.node_program(HERE / "node", "peer.mjs"),
    "go": lambda: go("peer"),
}
"""The commands of the clients in other languages. `peers.py` describes the protocol."""


def install() -> None:
    programs.venv(*programs.PYTHON_CLIENTS, *PYTHON_PACKAGES)
    for command in PEERS.values():
        command()
