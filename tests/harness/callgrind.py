"""Counts the user-space instructions and allocations of running servers. Callgrind needs no hardware counters."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from . import programs
from .systems import System

ATTEMPTS = 5
SETTLE_SECONDS = 3
ALLOCATORS = ("malloc", "calloc", "realloc", "mallocx", "rallocx", "posix_memalign")
JEMALLOC_PREFIX = "_rjem_"
CLOSURES = r"(::\{\{closure}}|::\{closure#\d+})*"
"""Follows the name of an async function, in Rust's legacy and v0 symbols."""


def prefix(home: Path) -> tuple[str, ...]:
    """Returns the command prefix that runs a server under callgrind."""
    files = (f"--callgrind-out-file={home}/callgrind.%p", f"--vgdb-prefix={home}/vgdb")
    # Valgrind runs one thread at a time. Without fair scheduling, a busy thread starves the heartbeats.
    options = ("--tool=callgrind", "--quiet", "--compress-strings=no", "--fair-sched=yes")
    source, wrapper = Path(__file__).with_name("hide_auxv.c"), home.resolve() / "hide_auxv"
    programs.loud("cc", "-std=gnu23", "-O2", "-o", str(wrapper), str(source))
    return (str(wrapper), programs.apt("valgrind", "valgrind"), *options, *files)


def slow_clock(home: Path, slowdown: int) -> tuple[str, ...]:
    """Returns the command prefix that slows a server's clock down, as callgrind does its code."""
    source, library = Path(__file__).with_name("slow_clock.c"), home.resolve() / "slow_clock.so"
    options = ("-std=gnu23", "-O2", "-shared", "-fPIC", f"-DSLOWDOWN={slowdown}")
    programs.loud("cc", *options, "-o", str(library), str(source), "-ldl")
    return ("env", f"LD_PRELOAD={library}")


class Profile:
    """The counts in one dump: in total, and by function."""

    def __init__(self, dump: Path) -> None:
        self.instructions = 0
        self.inclusive: Counter[str] = Counter()
        self.calls: Counter[str] = Counter()
        function = callee = ""
        for line in dump.read_text(errors="replace").splitlines():
            key, _, value = line.partition("=")
            if key == "fn":
                function = value
            elif key == "cfn":
                callee = value
            elif key == "calls":
                self.calls[callee] += int(value.split()[0])
            elif line.startswith("totals:"):
                self.instructions = int(line.split()[1])
            elif cost := re.fullmatch(r"[-+*\d]+ (\d+)", line):
                self.inclusive[function] += int(cost[1])


@dataclass(frozen=True)
class Cost:
    """What a load costs one server, beyond being idle for equally long."""

    idle: Profile
    busy: Profile
    duration_ratio: float

    def net(self, count: Callable[[Profile], int]) -> float:
        return count(self.busy) - self.duration_ratio * count(self.idle)

    def instructions(self) -> float:
        return self.net(lambda it: it.instructions)

    def allocations(self, symbol_prefix: str = JEMALLOC_PREFIX) -> float:
        """Returns 0 for a binary without symbols."""
        return self.net(lambda it: sum(it.calls[symbol_prefix + name] for name in ALLOCATORS))

    def inclusive(self, functions: str) -> float:
        """Returns the instructions in and below the matching functions, which must not call each other."""
        pattern = rf"({functions}){CLOSURES}$"
        return self.net(lambda it: sum(count for name, count in it.inclusive.items() if re.search(pattern, name)))


def dump(system: System, home: Path, phase: str) -> list[tuple[float, Path]]:
    """Writes and resets each server's counts. Returns when, and to which file."""
    dumps = []
    for number, pid in enumerate(system.pids, 1):
        taken_at = time.monotonic()
        command = ["vgdb", f"--vgdb-prefix={home}/vgdb", f"--pid={pid}", "dump"]
        subprocess.run(command, capture_output=True, check=True, timeout=60)
        (file,) = home.glob(f"callgrind.{pid}.*")
        dumps.append((taken_at, file.replace(home / f"{phase}-{number}.callgrind")))
    return dumps


def measure[T](
    system: System, home: Path, idle_seconds: float, load: Callable[[], T], slowdown: int = 1
) -> tuple[T, list[Cost]]:
    """Runs a load on servers that have been warmed up. Returns its result, and its cost for each server."""
    # The warm-up's deferred work, such as commit notices, must not count as idle cost.
    time.sleep(SETTLE_SECONDS * slowdown)
    suspicions = system.suspicions()
    warmup = dump(system, home, "warmup")
    time.sleep(idle_seconds * slowdown)
    idle = dump(system, home, "idle")
    result = load()
    busy = dump(system, home, "busy")
    if system.suspicions() != suspicions:
        raise RuntimeError("a broker was suspected of having failed, so the counts may include elections")

    return result, [
        Cost(Profile(idle_file), Profile(busy_file), (end - middle) / (middle - start))
        for (start, _), (middle, idle_file), (end, busy_file) in zip(warmup, idle, busy, strict=True)
    ]


def keep_dumps(home: Path, destination: Path) -> None:
    """Copies the dumps of the latest measurement."""
    destination.mkdir(parents=True, exist_ok=True)
    for file in (*home.glob("idle-*.callgrind"), *home.glob("busy-*.callgrind")):
        shutil.copy(file, destination)


def with_retries[T](attempt: Callable[[], T]) -> T:
    # Callgrind stalls a broker while it translates code that runs for the first time, which can move leadership.
    for _ in range(ATTEMPTS - 1):
        try:
            return attempt()
        except RuntimeError as error:
            print(f"retrying: {str(error).strip()}", file=sys.stderr)
    return attempt()
