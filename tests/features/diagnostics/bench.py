"""`ottla bench disk`, against what the device itself has counted."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

from device import MIB
from machine import Machine

from harness.brokers import ottla_binary
from harness.table import eventually, expect

SECTOR = 512


def bytes_moved(disk: Path) -> tuple[int, int]:
    """Bytes that the device under a directory has read, and written."""
    device = disk.stat().st_dev
    fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    return int(fields[2]) * SECTOR, int(fields[6]) * SECTOR


def bench_reaches_the_device(machine: Machine) -> None:
    disk = machine.ext4(160)
    room, before = os.statvfs(disk), bytes_moved(disk)
    words = ("bench", "disk", disk, "--seconds", 0.3, "--parallel", 4)
    told = json.loads(machine.must(*words, "--format", "json", prefix=machine.shim(sync_ms=5)))
    read, written = (now - then for now, then in zip(bytes_moved(disk), before, strict=True))
    assert MIB <= told["read"]["bytes"] <= read and told["write"]["bytes"] <= written, (told, read, written)
    assert told["write"]["bytes"] <= (room.f_bavail * room.f_frsize - 64 * MIB) / 4, told
    for syncs in (told["sync"], told["parallel_sync"]):
        assert 5 <= syncs["p50_ms"] <= syncs["p99_ms"] <= syncs["max_ms"] and syncs["syncs"] >= syncs["threads"], told
    assert "syncs/s, p50" in machine.must(*words, "--mebibytes", 1)

    def free() -> int:
        return os.statvfs(disk).f_bavail

    command = [*machine.shim(sync_ms=600_000), str(ottla_binary()), "bench", "disk", str(disk)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as stuck:
        try:
            eventually("room is taken", lambda: free() < room.f_bavail - 1000, True, 60)
        finally:
            stuck.kill()
    eventually("free blocks after kill -9", free, room.f_bavail, 60)
    expect("names", os.listdir(disk), ["lost+found"])


def bench_refuses(machine: Machine) -> None:
    for directory, code, told in ((machine.ext4(64), 1, "to avoid filling the disk"), ("gone", 2, "gone is not a directory")):
        done = machine.ottla("bench", "disk", directory)
        assert done.returncode == code and told in done.stderr, done


TESTS = (bench_reaches_the_device, bench_refuses)
