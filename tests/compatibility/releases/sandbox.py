"""A broker of one binary, with an object store, a home directory and the input files of its commands."""

from __future__ import annotations

import json
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

from harness.archives import FAST
from harness.brokers import Ottla, free_port
from harness.stores import Directory
from harness.table import eventually

FIELDS = [{"name": "id", "type": "long"}, {"name": "item", "type": ["null", "string"]}]
PORTS = ("kafka", "cluster", "admin", "registry", "gateway")
FREE_PORTS = "".join(f'[{port}]\nlisten = "127.0.0.1:0"\n' for port in PORTS)
FILES = {
    "cluster.toml": '[topics.applied]\npartitions = 2\n[[views]]\nname = "applied-view"\nfrom = "applied"\n',
    # It has another id than the data directory, so the doctor finds a problem on every host.
    "doctor.toml": '[broker]\nid = 9\ndata_dir = "data-0"\n' + FREE_PORTS,
    "empty.toml": "",
    "keys.toml": Path(__file__).with_name("keys.toml").read_text(),
    "offsets.json": '{"group": "billing", "offsets": [{"topic": "orders", "partition": 0, "offset": 1}]}',
    "order.avsc": json.dumps({"type": "record", "name": "Order", "fields": FIELDS}),
    "records.json": '{"key": "3", "value": "milk", "headers": [{"name": "from", "value": "shop"}]}\n',
    "rows.csv": "id,item\n1,tea\n2,coffee\n",
    "text.avsc": '"string"',
}


class Sandbox:
    """The brokers run inside a `with`."""

    def __init__(self, binary: Path, has_store: bool = False, has_source: bool = False, size: int = 1) -> None:
        self.directory = tempfile.TemporaryDirectory(prefix="ottla-releases-")
        self.binary, self.home = binary, Path(self.directory.name)
        for name, text in FILES.items():
            (self.home / name).write_text(text)
        self.store = Directory(self.home / "store")
        self.brokers: list[Ottla] = []
        self.broker = self.add_broker()
        if size > 1:
            seeds = [f"127.0.0.1:{free_port()}" for _ in range(size)]
            for number, address in enumerate(seeds, 1):
                member = self.add_broker() if number > 1 else self.broker
                member.configure(broker_id=str(number), cluster_listen=address, cluster_seeds=",".join(seeds))
        self.source = self.add_broker() if has_source else None
        """A second cluster, for links."""
        if self.source:
            for broker in self.brokers:
                broker.configure(links_profiles_dir=str(self.home))
        if has_store:
            self.broker.configure(**FAST, **self.store.settings("prefix"))

    def add_broker(self) -> Ottla:
        broker = Ottla(self.home / f"data-{len(self.brokers)}", security_super_users="User:ANONYMOUS")
        broker.binary = self.binary
        self.brokers.append(broker)
        return broker

    def __enter__(self) -> Self:
        try:
            with ThreadPoolExecutor() as pool:
                list(pool.map(Ottla.start, self.brokers))
        except BaseException:
            self.__exit__()
            raise
        if self.source:
            for name, broker in (("east", self.source), ("west", self.broker)):
                profile = f"bootstrap.servers={broker.bootstrap}\nschema.registry.url=http://{broker.registry}\n"
                (self.home / f"{name}.properties").write_text(profile)
        return self

    def __exit__(self, *_: object) -> None:
        for broker in self.brokers:
            broker.remove()
        self.directory.cleanup()

    def run(self, command: str, binary: Path | None = None) -> subprocess.CompletedProcess[str]:
        """`< FILE` at the end of the command names its input. `until` and `~` are as in commands.txt."""
        if command.startswith("until "):
            command, _, text = command.removeprefix("until ").partition(" ~ ")

            def other_output() -> str | None:
                result = self.run(command, binary)
                return None if result.returncode == 0 and text in result.stdout else result.stderr + result.stdout

            eventually(f"the output of `{command}`", other_output, None, 60)
        line, _, file = command.partition(" < ")
        if self.source:
            line = line.replace("$source", self.source.bootstrap)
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
