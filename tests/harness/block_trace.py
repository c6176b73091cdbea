"""Attributes the bytes written to an ext4 device to files, by tracing their sectors. Needs root."""

from __future__ import annotations

import bisect
import fcntl
import os
import re
import struct
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from . import programs

SECTOR, BLOCK = 512, 4096
FS_JOURNAL, FS_METADATA, OTHER = "ext4 journal", "ext4 metadata", "Other files"
FS_IOC_FIEMAP = 0xC020660B
FIEMAP_HEADER, FIEMAP_EXTENT = struct.Struct("=QQIII4x"), struct.Struct("=QQQ32x")
EXTENTS_PER_CALL = 512
WRITE = re.compile(r"\d+,\d+ (?P<flags>F?W\w*) (?P<sector>\d+) \+ (?P<sectors>\d+)")


class Extent(NamedTuple):
    """A range of bytes on the device."""

    start: int
    end: int
    source: str


@contextmanager
def recording(device: str, trace: Path) -> Iterator[None]:
    number = os.stat(device).st_rdev
    command = [programs.apt("linux-perf", "perf"), "record", "-q", "-a", "-B", "-m", "8M", "-o", str(trace)]
    command += ["-e", "block:block_bio_queue", "--filter", f"dev == {os.major(number) << 20 | os.minor(number)}"]
    # The shell reports that tracing has begun, and ends it when its input closes.
    command += ["--", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as perf:
        if not perf.stdout or not perf.stdout.readline():
            raise RuntimeError("perf cannot trace block requests")
        yield


@contextmanager
def pinned_versions(file: Path) -> Iterator[list[Path]]:
    """Keeps every version of a file open, so that its blocks can still be looked up after it has been replaced."""
    versions: list[Path] = []
    stopping = threading.Event()

    def watch() -> None:
        while not stopping.wait(0.2):
            with suppress(FileNotFoundError):
                if not versions or not file.samefile(versions[-1]):
                    versions.append(Path(f"/proc/self/fd/{os.open(file, os.O_RDONLY)}"))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield versions
    finally:
        stopping.set()
        watcher.join()
        for version in versions:
            os.close(int(version.name))


def file_extents(file: Path, source: str) -> Iterator[Extent]:
    with suppress(FileNotFoundError), file.open("rb") as opened:
        offset, count = 0, EXTENTS_PER_CALL
        while count == EXTENTS_PER_CALL:
            buffer = bytearray(FIEMAP_HEADER.pack(offset, 1 << 62, 0, 0, count) + bytes(count * FIEMAP_EXTENT.size))
            fcntl.ioctl(opened, FS_IOC_FIEMAP, buffer)
            count = FIEMAP_HEADER.unpack_from(buffer)[3]
            for logical, physical, length in list(FIEMAP_EXTENT.iter_unpack(buffer[FIEMAP_HEADER.size :]))[:count]:
                offset = logical + length
                # Data that awaits delayed allocation has no address yet.
                if physical:
                    yield Extent(physical, physical + length, source)


def journal_extents(device: str) -> list[Extent]:
    # The journal is inode 8, which has no path.
    output = subprocess.run(["debugfs", "-c", "-R", "blocks <8>", device], capture_output=True, check=True).stdout
    return [Extent(block * BLOCK, (block + 1) * BLOCK, FS_JOURNAL) for block in map(int, output.split())]


def bytes_by_source(device: str, trace: Path, sources: dict[Path, str]) -> Counter[str]:
    """Sums the traced writes. `sources` names the source of each file of interest."""
    extents = [extent for file, source in sources.items() for extent in file_extents(file, source)]
    extents = sorted(extents + journal_extents(device))
    starts = [extent.start for extent in extents]

    events = subprocess.check_output(["perf", "script", "-i", trace, "-F", "trace:trace"], text=True)
    written: Counter[str] = Counter()
    for write in WRITE.finditer(events):
        start = int(write["sector"]) * SECTOR
        end = start + int(write["sectors"]) * SECTOR
        unmapped = FS_METADATA if "M" in write["flags"] else OTHER
        for position in range(start, end, BLOCK):
            extent = extents[bisect.bisect(starts, position) - 1]
            written[extent.source if extent.start <= position < extent.end else unmapped] += min(BLOCK, end - position)
    return written
