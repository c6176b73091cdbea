"""Runs scenarios one after another, each with its own clusters, and prints their results."""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.table import attempt, render

Scenario = tuple[Callable, Callable]
"""One function starts the clusters, given a directory, an exit stack and a port. The other tests them."""


def add_port_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--port", type=int, default=29400, help="the clusters use ports from here to 123 above")


def run_one(name: str, scenario: Scenario, port: int) -> None:
    start, test = scenario
    home = Path(tempfile.mkdtemp(prefix=f"ottla-links-{name}-"))
    print(f"{name}: a failure leaves the logs in {home}", flush=True)
    with ExitStack() as stack:
        clusters = start(home, stack, port)
        test(clusters)
        clusters.check_processes()
    shutil.rmtree(home)


def run_and_exit(scenarios: dict[str, Scenario], port: int) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    results = [attempt(name, partial(run_one, name, scenario, port)) for name, scenario in scenarios.items()]
    rows = [(it.scenario, "ok" if it.ok else "FAILED", f"{it.seconds:.0f}", it.detail) for it in results]
    print(render(("SCENARIO", "RESULT", "SECONDS", "DETAIL"), rows))
    sys.exit(0 if all(it.ok for it in results) else 1)
