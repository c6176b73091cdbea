"""Describes the brokers of a stage of CI, by their threads and logs, when the stage fails or hangs.

Scripts kill their brokers and delete the logs before they exit, so descriptions are saved earlier, in the directory
that .ci/stages.sh names in STAGE_EVIDENCE. Without that variable, nothing is saved. As a program:

  evidence.py capture PID REASON [BEGIN END]   saves the brokers of the harness, and those that descend from PID
  evidence.py report                           prints what still runs, and what was saved
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import signal
import subprocess
import sys
import textwrap
import time
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

DIRECTORY = Path(os.environ["STAGE_EVIDENCE"]) if "STAGE_EVIDENCE" in os.environ else None
PROC = Path("/proc")
REPORT_LINES, LOG_LINES, THREAD_LINES, PROCESS_LINES, STACK_FRAMES = 300, 20, 40, 20, 6
LINE_CHARACTERS, TAIL_BYTES = 400, 1 << 16
TIMEOUT_SECONDS = 60
# The start and the end of what `cargo test` and tests/simulation/run print about a failed test.
FAILED_TEST = re.compile(r"^(?:---- .* stdout ----|-- tests/simulation/run .*)$", re.MULTILINE)
FAILED_TEST_END = re.compile(rf"{FAILED_TEST.pattern}|^failures:$", re.MULTILINE)

Period = tuple[float, float]


class Task(NamedTuple):
    """A process or a thread."""

    name: str
    state: str
    parent: int
    cpu_seconds: float


def read(path: Path) -> str:
    """Returns nothing for a file that has vanished or is not readable."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def tail(path: Path) -> list[str]:
    # Reading a pipe would take the lines from its reader.
    with contextlib.suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - TAIL_BYTES))
                return [line.decode(errors="replace") for line in file.read().splitlines()[-LOG_LINES:]]
    return []


def timestamp(seconds: float) -> str:
    """The format of the brokers' logs."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))


def both_ends(lines: list[str]) -> list[str]:
    if len(lines) <= 2 * LOG_LINES:
        return lines
    return [*lines[:LOG_LINES], f"({len(lines) - 2 * LOG_LINES} lines omitted)", *lines[-LOG_LINES:]]


def lines_during(log: Path, period: Period) -> list[str]:
    """Keeps the first and the last lines, which show how a pause began and ended."""
    first, last = timestamp(period[0] - 1), timestamp(period[1] + 1)
    lines = [line for line in read(log).splitlines() if first <= line[: len(first)] <= last]
    return [f"(from {first} to {last})", *both_ends(lines)]


def printable(line: str) -> str:
    return "".join(it if it.isprintable() else repr(it)[1:-1] for it in line[:LINE_CHARACTERS])


def read_task(directory: Path) -> Task | None:
    head, _, rest = read(directory / "stat").rpartition(") ")
    if not (fields := rest.split()):
        return None
    ticks = int(fields[11]) + int(fields[12])
    return Task(head.partition("(")[2], fields[0], int(fields[1]), ticks / os.sysconf("SC_CLK_TCK"))


def threads(pid: int) -> list[Path]:
    try:
        return list((PROC / f"{pid}/task").iterdir())
    except OSError:
        return []


def arguments(pid: int) -> list[str]:
    return read(PROC / f"{pid}/cmdline").split("\0")


def variable(pid: int, name: str) -> str:
    entries = (entry.partition("=") for entry in read(PROC / f"{pid}/environ").split("\0"))
    return next((value for key, _, value in entries if key == name), "")


def process_tree(root: int) -> dict[int, Task]:
    tasks = {int(path.name): task for path in PROC.glob("[0-9]*") if (task := read_task(path))}
    tree = [root] if root in tasks else []
    for parent in tree:
        tree.extend(pid for pid, task in tasks.items() if task.parent == parent)
    return {pid: tasks[pid] for pid in tree}


def describe_threads(pid: int) -> list[str]:
    """Groups the threads by state and kernel stack. Sleeping threads come last."""
    groups = defaultdict(list)
    for directory in threads(pid):
        if task := read_task(directory):
            frames = [line.split()[-1].partition("+")[0] for line in read(directory / "stack").splitlines()]
            place = " < ".join(frames[:STACK_FRAMES]) or read(directory / "wchan")
            groups[task.state, place].append(f"{task.name}={task.cpu_seconds:.2f}s")

    lines = []
    for state, place in sorted(groups, key=lambda key: (key[0] == "S", key)):
        names = " ".join(sorted(groups[state, place]))
        lines += [f"{state} {place}", *(f"    {it}" for it in textwrap.wrap(names, 110, break_on_hyphens=False))]
    if len(lines) > THREAD_LINES:
        lines[THREAD_LINES:] = ["(more threads omitted)"]
    return lines


def block(heading: str, states: list[str], log: list[str]) -> str:
    lines = [f"-- {heading}", *(f"  {it}" for it in states), *(f"  | {it}" for it in log)]
    return "".join(f"{printable(line)}\n" for line in lines) + "\n"


def describe_broker(pid: int, log: Path, when: str, period: Period | None = None) -> str:
    """`pid` is 0 for a broker that has exited."""
    heading = f"{timestamp(time.time())}, {when}: {f'broker process {pid}' if pid else 'exited broker'}, {log}"
    # A log that was deleted is still open.
    source = log if log.exists() else PROC / f"{pid}/fd/2"
    return block(heading, describe_threads(pid), lines_during(source, period) if period else tail(source))


def is_broker(pid: int) -> bool:
    """A killed broker has no command line, but remains while one of its threads is stuck in the kernel."""
    words = arguments(pid)
    return "serve" in words or (words == [""] and len(threads(pid)) > 1)


def find_log(pid: int) -> Path:
    """`ottla dev` reads its brokers' logs from pipes, and writes them next to their data directories."""
    if "--end-with" in arguments(pid):
        data = Path(variable(pid, "OTTLA_BROKER_DATA_DIR"))
        return data.parent / "logs" / f"{data.name}.log"
    return Path(os.path.realpath(PROC / f"{pid}/fd/2"))


def saved(pattern: str) -> list[str]:
    """Returns the newest file first."""
    files = sorted(DIRECTORY.glob(pattern), key=lambda path: path.stat().st_mtime_ns, reverse=True)
    return [text for file in files if (text := read(file))]


def find_brokers(tree: dict[int, Task]) -> tuple[dict[int, Path], list[Path]]:
    """Returns the log of each running broker, and the logs of those that have exited but were not removed."""
    running = {pid: find_log(pid) for pid in tree if is_broker(pid)}
    exited = []
    for pid, log in (entry.split(" ", 1) for entry in saved("started-*")):
        if is_broker(int(pid)):
            running[int(pid)] = Path(log)
        elif Path(log).exists():
            exited.append(Path(log))
    return dict(sorted(running.items())), exited


def save(name: str, text: str) -> None:
    # A test must not fail because of its evidence.
    with contextlib.suppress(OSError):
        (DIRECTORY / name).write_text(text)


def file_name(kind: str, log: Path) -> str:
    return f"{kind}-{hashlib.sha256(bytes(log)).hexdigest()}"


def note_start(pid: int, log: Path) -> None:
    if DIRECTORY:
        save(file_name("started", log), f"{pid} {log}")


def note_removal(pid: int, log: Path) -> None:
    """Saves a broker's last state, because most verdicts come after the cleanup."""
    if DIRECTORY and read(DIRECTORY / file_name("started", log)):
        error = sys.exception()
        if error and pid:
            note_failure()
        save(file_name("started", log), "")
        if not hasattr(error, "has_evidence"):
            save(file_name("aborted" if error else "removed", log), describe_broker(pid, log, "before its removal"))


def note_failure(reason: str = "", period: Period | None = None) -> None:
    """Saves every broker, once per exception. With a period of `time.monotonic`, saves the log lines of that period."""
    error = sys.exception()
    if not DIRECTORY or hasattr(error, "has_evidence"):
        return
    if error:
        error.has_evidence = True
    times = [str(moment + time.time() - time.monotonic()) for moment in period or ()]
    # In a process of its own, which has a timeout: reading the command line of a stuck process can block.
    command = [sys.executable, "-I", __file__, "capture", str(os.getpid()), reason or type(error).__name__, *times]
    with contextlib.suppress(OSError):
        subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=False)


def watch_cleanups() -> None:
    """Notes a failure when a script sends a signal while it handles an exception, however it started its brokers."""

    def hook(event: str, _arguments: tuple[object, ...]) -> None:
        if event in ("os.kill", "os.killpg") and isinstance(sys.exception(), Exception):
            note_failure()

    if DIRECTORY:
        sys.addaudithook(hook)


def capture(root: int, reason: str, period: Period | None) -> None:
    running, exited = find_brokers(process_tree(root))
    brokers = [*running.items(), *((0, log) for log in exited[:3])]
    if blocks := [describe_broker(pid, log, f"at a failure ({reason})", period) for pid, log in brokers]:
        save(f"failure-{os.getpid()}", "".join(blocks))


def describe_process(pid: int, task: Task) -> str:
    seeds = variable(pid, "OTTLA_SIM_SEEDS")
    command = " ".join([f"OTTLA_SIM_SEEDS={seeds}" if seeds else "", *arguments(pid)]).strip()
    return f"{task.state} {pid} {task.cpu_seconds:.2f}s {command}"


def describe_failed_test(output: str) -> str:
    """Repeats the first failed test's output, which has its panic and the logs of its brokers."""
    if not (start := FAILED_TEST.search(output)):
        return ""
    end = FAILED_TEST_END.search(output, start.end())
    lines = [line for line in output[start.end() : end and end.start()].splitlines() if line]
    return block(f"the first failed test: {start[0].strip('- ')}", [], both_ends(lines))


def report() -> None:
    tree = process_tree(int(read(DIRECTORY / "pid") or 0))
    running, exited = find_brokers(tree)
    # The first failure is the likely cause of the others.
    failures = saved("failure-*")
    texts = [describe_broker(pid, log, "now") for pid, log in running.items()]
    texts += failures[-1:] + failures[:-1] + saved("aborted-*")
    texts += [describe_broker(0, log, "now") for log in exited] + saved("removed-*")
    if tree:
        processes = [describe_process(pid, task) for pid, task in tree.items()][-PROCESS_LINES:]
        texts.insert(0, block("the stage's processes", processes, tail(DIRECTORY / "output")))

    blocks, lines = "".join(texts).split("\n\n")[:-1], 0
    while blocks and (lines := lines + blocks[0].count("\n") + 1) <= REPORT_LINES:
        print(blocks.pop(0))
    if blocks:
        print(f"-- {len(blocks)} more descriptions of brokers are omitted")
    # Last, because CI may keep only the end of the report.
    if failed_test := describe_failed_test(read(DIRECTORY / "output")):
        print(failed_test, end="")
    elif not tree and (output := tail(DIRECTORY / "output")):
        print(block("the end of the stage's output", [], output).rstrip("\n"))


if __name__ == "__main__":
    signal.alarm(TIMEOUT_SECONDS)
    match sys.argv[1:]:
        case ["capture", pid, reason, *period]:
            capture(int(pid), reason, tuple(map(float, period)) or None)
        case ["report"]:
            report()
        case _:
            sys.exit(__doc__)
