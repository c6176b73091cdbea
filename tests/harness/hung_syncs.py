"""Blocks the syncs of a running broker. Needs a C compiler."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path


class HungSyncs:
    def __init__(self, home: Path) -> None:
        self.home = home.resolve()
        self.library = self.home / "hung_syncs.so"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-std=gnu23", "-shared", "-fPIC", "-o", self.library, source], check=True)

    def marker(self, broker: int) -> Path:
        return self.home / f"hung-{broker}"

    def prefix(self, broker: int) -> tuple[str, ...]:
        """The prefix with which the broker must be started."""
        return ("env", f"LD_PRELOAD={self.library}", f"HUNG_SYNCS_FILE={self.marker(broker)}")

    @contextlib.contextmanager
    def hang(self, broker: int, pid: int) -> Iterator[None]:
        if str(self.library) not in Path(f"/proc/{pid}/maps").read_text():
            raise RuntimeError(f"broker {broker} has not loaded {self.library}; is it linked statically?")
        self.marker(broker).touch()
        try:
            yield
        finally:
            self.marker(broker).unlink()
