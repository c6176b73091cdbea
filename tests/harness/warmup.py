"""Warms a system up with the workload that is about to be measured."""

from __future__ import annotations

import argparse
import math
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from statistics import mean

WINDOW_SECONDS = 5
SPAN_WINDOWS = 3
"""The fewest windows that are averaged, because single ones vary by 15%."""
RISE_MAX = 1.03
JIT_CORES_MAX = 0.1
LIMIT_HIT = "WARM-UP LIMIT HIT"


def add_warm_option(parser: argparse.ArgumentParser) -> None:
    text = "Kafka runs each workload until its throughput stops rising, but at most this long (%(default)s; 0 skips it)"
    parser.add_argument("--warm", type=float, default=300, metavar="SECONDS", help=text)


def warm_up(label: str, pids: list[int], limit: float, window: Callable[[int], float]) -> None:
    """Repeats `window(seconds)`, which returns a rate, until the brokers are warm or `limit` seconds have passed.

    Brokers without a JVM need only one window, which creates and fills their topics.
    """
    if limit <= 0:
        return
    seconds = min(WINDOW_SECONDS, math.ceil(limit))
    if Path(f"/proc/{pids[0]}/comm").read_text().strip() != "java":
        window(seconds)
        return

    rates: list[float] = []
    jit_cores: list[float] = []
    began = time.monotonic()
    while not is_warm(rates, jit_cores) and time.monotonic() - began < limit:
        start, before = time.monotonic(), jit_seconds(pids)
        rates.append(window(seconds))
        compiled = sum(total - before.get(thread, 0) for thread, total in jit_seconds(pids).items())
        jit_cores.append(compiled / (time.monotonic() - start))
        print(f"{label}: warm-up at {rates[-1]:,.0f}/s, JIT {jit_cores[-1]:.2f} cores", file=sys.stderr)

    outcome = "warm" if is_warm(rates, jit_cores) else f"{LIMIT_HIT}, so the results may understate Kafka; stopped"
    print(f"{label}: {outcome} after {time.monotonic() - began:.0f} s", file=sys.stderr)


def is_warm(rates: list[float], jit_cores: list[float]) -> bool:
    """Whether the last quarter of the windows is no faster than the quarter before it, and the JIT is nearly idle.

    Rates alone would not do: noise hides a slow rise, and a workload with a fixed rate has none.
    """
    span = max(SPAN_WINDOWS, len(rates) // 4)
    return (
        len(rates) >= 2 * span
        and 0 < mean(rates[-span:]) <= RISE_MAX * mean(rates[-2 * span : -span])
        and mean(jit_cores[-SPAN_WINDOWS:]) <= JIT_CORES_MAX
    )


def jit_seconds(pids: list[int]) -> dict[Path, float]:
    """Returns the CPU time of each of HotSpot's compiler threads, which can exit at any time."""
    times = {}
    for thread in (thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(FileNotFoundError, ProcessLookupError):
            name, fields = (thread / "stat").read_text().rsplit(")", 1)
            if "Compiler" in name:
                user, system = fields.split()[11:13]
                times[thread] = (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
    return times
