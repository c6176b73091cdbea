"""What measurements share: results of the load generator, and the kernel's figures about a process."""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .brokers import Broker, ottla_binary

Result = dict
SYNCED_BLOCK_BYTES, BLOCKS_PER_FILE, FILES_KEPT = 4 << 20, 16, 4


def run_ottla(*arguments: str) -> str:
    """What `ottla ARGUMENTS` prints; raises with the end of its stderr if it fails."""
    command = [str(ottla_binary()), *arguments]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr[-2000:]}")
    return done.stdout


def bench(broker: Broker, load: str, *options: str, warmup: float, seconds: float) -> Result:
    """One run of `ottla bench`, as its JSON."""
    command = ["bench", *load.split(), "--format", "json", "--quiet"]
    command += ["--warmup", f"{warmup:.0f}s", "--seconds", f"{seconds:.0f}s", *options]
    if load != "echo":
        command += ["--brokers", broker.bootstrap, "--broker-pid", str(broker.pid), "--timeout", "60"]
    return json.loads(run_ottla(*command))


def synced_mb_per_s(directory: Path, writers: int, warmup: float, seconds: float) -> float:
    """Return the mean MB/s of concurrent writers that each append large blocks and sync after every block.

    Old files are deleted, as by retention, so that the writers reuse page cache like a broker does.
    """
    block = os.urandom(SYNCED_BLOCK_BYTES)
    os.sync()
    begin = time.monotonic() + warmup

    def write(_writer: int) -> float:
        synced_at = [time.monotonic()]
        with tempfile.TemporaryDirectory(dir=directory) as home:
            while synced_at[-1] < begin + seconds:
                number = (len(synced_at) - 1) // BLOCKS_PER_FILE
                Path(home, str(number - FILES_KEPT)).unlink(missing_ok=True)
                with Path(home, str(number)).open("ab") as file:
                    file.write(block)
                    file.flush()
                    os.fdatasync(file.fileno())
                synced_at.append(time.monotonic())
        first = max(0, sum(moment <= begin for moment in synced_at) - 1)
        return (len(synced_at) - 1 - first) * len(block) / 1e6 / (synced_at[-1] - synced_at[first])

    with ThreadPoolExecutor(writers) as pool:
        return sum(pool.map(write, range(writers))) / writers


def fio_mb_per_s(directory: Path, warmup: float, seconds: float) -> float:
    """Return the MB/s of fio, which appends to eight new files and syncs each after every 256 KiB."""
    with tempfile.TemporaryDirectory(dir=directory) as home:
        command = ["fio", "--name=append", f"--directory={home}", "--output-format=json", "--group_reporting"]
        command += ["--rw=write", "--bs=256k", "--fdatasync=1", "--numjobs=8", "--fallocate=none", "--create_on_open=1"]
        # The files never reach this size, so fio overwrites nothing.
        command += ["--size=1t", f"--ramp_time={warmup:.0f}", f"--runtime={seconds:.0f}"]
        report = json.loads(subprocess.check_output(command))
    return report["jobs"][0]["write"]["bw_bytes"] / 1e6


def anonymous_mb(pid: int) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon")) * 1024 / 1e6


def cpu_seconds(pid: int) -> float:
    """Read a process's CPU-time clock. The 10 ms ticks of /proc are too coarse for an idle broker."""
    # This is the id that clock_getcpuclockid(3) returns, which Python does not expose.
    return time.clock_gettime(~pid << 3 | 2)


def cores_used(pids: list[int], seconds: float) -> list[float]:
    """The share of a core that each process takes in the next seconds."""
    before = [cpu_seconds(pid) for pid in pids]
    time.sleep(seconds)
    return [(cpu_seconds(pid) - since) / seconds for pid, since in zip(pids, before, strict=True)]
