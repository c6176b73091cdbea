"""Takes a running broker's files out of the page cache, and leaves all others there."""

from __future__ import annotations

import ctypes
import os
import subprocess
import sys
from pathlib import Path

from . import programs

PIDFD_OPEN, PROCESS_MADVISE, MADV_PAGEOUT = 434, 440, 21


def evict(pid: int, files: list[Path]) -> None:
    """Pages that the process has mapped go only if the caller is root: `cached_bytes` tells what is left."""
    page_out(pid, {str(file.resolve()) for file in files})
    for file in files:
        with open(file, "rb") as opened:
            os.fdatasync(opened)
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def page_out(pid: int, names: set[str]) -> None:
    syscall = ctypes.CDLL(None, use_errno=True).syscall
    # A Python that was built with old kernel headers, such as conda-forge's, has no os.pidfd_open.
    process = syscall(PIDFD_OPEN, pid, 0)
    if process < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    try:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            span, *_, name = line.split(maxsplit=5)
            if name in names:
                begin, end = (int(address, 16) for address in span.split("-"))
                vector = (ctypes.c_size_t * 2)(begin, end - begin)
                if syscall(PROCESS_MADVISE, process, vector, ctypes.c_size_t(1), MADV_PAGEOUT, 0) < 0:
                    print(f"mapped pages of {name} stay: {os.strerror(ctypes.get_errno())}", file=sys.stderr)
    finally:
        os.close(process)


def cached_bytes(files: list[Path]) -> int:
    command = [programs.apt("util-linux-extra", "fincore"), "--bytes", "--noheadings", "--output", "RES", *files]
    return sum(map(int, subprocess.run(command, check=True, capture_output=True, text=True).stdout.split()))
