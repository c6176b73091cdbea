"""A broker of one binary, with an object store, a home directory and the input files of its commands."""

from __future__ import annotations

import json
import subprocess
import tempfile
from pathlib import Path
from typing import Self

from harness.archives import FAST
from harness.brokers import Ottla
from harness.stores import Directory

FIELDS = [{"name": "id", "type": "long"}, {"name": "item", "type": ["null", "string"]}]
FILES = {
    "empty.toml": "",
    "keys.toml": Path(__file__).with_name("keys.toml").read_text(),
    "offsets.json": '{"group": "billing", "offsets": [{"topic": "orders", "partition": 0, "offset": 1}]}',
    "order.avsc": json.dumps({"type": "record", "name": "Order", "fields": FIELDS}),
    "records.json": '{"key": "3", "value": "milk", "headers": [{"name": "from", "value": "shop"}]}\n',
    "rows.csv": "id,item\n1,tea\n2,coffee\n",
    "text.avsc": '"string"',
}


class Sandbox:
    """The broker runs inside a `with`."""

    def __init__(self, binary: Path, has_store: bool = False) -> None:
        self.directory = tempfile.TemporaryDirectory(prefix="ottla-releases-")
        self.binary, self.home = binary, Path(self.directory.name)
        for name, text in FILES.items():
            (self.home / name).write_text(text)
        self.store = Directory(self.home / "store")
        self.broker = Ottla(self.home / "data", security_super_users="User:ANONYMOUS")
        self.broker.binary = binary
        if has_store:
            self.broker.configure(**FAST, **self.store.settings("prefix"))

    def __enter__(self) -> Self:
        self.broker.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.broker.remove()
        self.directory.cleanup()

    def run(self, command: str, binary: Path | None = None) -> subprocess.CompletedProcess[str]:
        """`< FILE` at the end of the command names its input."""
        line, _, file = command.partition(" < ")
        return subprocess.run(
            [binary or self.binary, *line.split()],
            input=FILES[file] if file else "",
            cwd=self.home,
            env={"HOME": str(self.home), "OTTLA_BROKERS": self.broker.bootstrap},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    def output(self, command: str, binary: Path | None = None) -> str:
        result = self.run(command, binary)
        if result.returncode != 0:
            raise AssertionError(f"`{command}` exits with {result.returncode}: {result.stderr.strip()}")
        return result.stdout
