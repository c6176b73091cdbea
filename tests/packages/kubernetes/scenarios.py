"""Starts a real Kubernetes with the packaged chart and image, and runs a script of operator's steps on its node."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

from harness import programs, releases
from harness.brokers import ROOT
from made import Made, run

from .node import HERE, Node

RELEASE = releases.COMMITS[-1]


def start(made: Made, home: Path, after: ExitStack) -> Node:
    node = Node(home, after)
    node.import_package(made.one("*-image-*.tar.gz"))
    return node


def the_released_chart_is_upgraded_scaled_and_drained(made: Made, home: Path, after: ExitStack) -> None:
    old = made.make("released", releases.binary(RELEASE), "--only", "image", "--version", "0.0.1")
    run("git", "-C", ROOT, "archive", "--output", home / "old.tgz", "--prefix=ottla/", f"{RELEASE}:config/packages/chart")
    python, node = programs.python(), start(made, home, after)
    node.import_package(next(old.glob("*-image-*.tar.gz")))
    node.run(python, HERE / "upgrade.py", made.binary, made.one("*-chart.tgz"), home / "old.tgz")


def one_command_installs_a_secured_cluster(made: Made, home: Path, after: ExitStack) -> None:
    python, node = programs.python(), start(made, home, after)
    node.run(python, HERE / "install.py", made.binary, made.one("*-chart.tgz"))
