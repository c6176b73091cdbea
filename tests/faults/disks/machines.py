"""A cluster in which each broker has its own file system."""

from __future__ import annotations

import os
import time
from contextlib import ExitStack
from pathlib import Path

from harness.brokers import Ottla
from harness.cluster import FIRST_PORT, Cluster

from .device import BootId, Filesystem

CUTS_TRIED = 50


def stopped(pid: int) -> bool:
    """Whether every thread of the process is stopped: a sync that had begun may end first."""
    states = [
        Path(f"/proc/{pid}/task/{task}/stat").read_text().rsplit(")", 1)[1].split()[0]
        for task in os.listdir(f"/proc/{pid}/task")
    ]
    return set(states) <= {"T", "t"}


class Machines(Cluster):
    """Brokers whose power can be cut."""

    image_mib = 2048

    def __init__(self, home: Path, after: ExitStack, count: int = 3, port: int = FIRST_PORT, **config: str) -> None:
        self.after = after
        self.filesystems: dict[int, Filesystem] = {}
        # One for all: brokers read it only when they start.
        self.boot_id = BootId(home / "boot-id")
        after.callback(self.boot_id.remove)
        super().__init__(home, count, port, **config)
        after.callback(self.remove)

    def make(self, number: int) -> Ottla:
        image, place = self.home / f"image-{number}", self.home / f"data-{number}"
        filesystem = Filesystem(image, place, self.image_mib).mount()
        self.filesystems[number] = filesystem
        self.after.callback(filesystem.unmount)
        broker = super().make(number)
        broker.data_dir = place / "data"
        return broker

    def cut(self, *numbers: int) -> None:
        """Cut these machines at one moment: they go on from what their disks held then. Their brokers are down
        afterwards."""
        copies = {number: self.home / f"copy-{number}" for number in numbers}
        for _ in range(CUTS_TRIED):
            for number in numbers:
                self.brokers[number].pause()
            while not all(stopped(self.brokers[number].pid) for number in numbers):
                time.sleep(0.001)
            if all(self.filesystems[number].copy_if_still(copies[number]) for number in numbers):
                break
            for number in numbers:
                self.brokers[number].resume()
            time.sleep(0.1)
        else:
            raise AssertionError(f"the devices never stood still in {CUTS_TRIED} attempts")
        for number in numbers:
            self.brokers[number].kill()
            self.filesystems[number].replace_image(copies[number])
        self.boot_id.change()
