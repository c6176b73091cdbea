"""A broker with a configuration file, and the `ottla` CLI, isolated from the caller's environment."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from cases import DEADLINE
from harness.brokers import BrokerFailed, Ottla, ottla_binary
from harness.table import eventually

BROKER_NAME = "broker.ottla.internal"
"""The default of `cluster.tls_name`."""
Section = dict[str, Any]
RESERVED: list[socket.socket] = []


def reserve_port() -> int:
    """A loopback port that stays ours until the run ends, and refuses connections until a broker listens on it.

    `harness.brokers.free_port` releases its port, which a concurrent case could then take.
    """
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    RESERVED.append(holder)
    return holder.getsockname()[1]


def environment(variables: Mapping[str, str] | None = None) -> tuple[str, ...]:
    """A command prefix that removes inherited proxies and Ottla variables, and sets these."""
    inherited = [name for name in os.environ if name.startswith("OTTLA_") or name.lower().endswith("_proxy")]
    return ("env", *(f"--unset={name}" for name in inherited), *(f"{k}={v}" for k, v in (variables or {}).items()))


@dataclass(frozen=True)
class Output:
    code: int
    stdout: str
    stderr: str

    @property
    def text(self) -> str:
        return self.stdout + self.stderr

    def succeeded(self) -> str:
        assert self.code == 0, f"the CLI exited with {self.code}: {self.text}"
        return self.stdout

    def failed(self) -> str:
        assert self.code != 0, f"the command succeeded: {self.text}"
        assert self.code > 0 and "panicked" not in self.text, f"the command crashed: {self.text}"
        return self.text


def ottla(*args: object, variables: Mapping[str, str] | None = None, stdin: bytes = b"") -> Output:
    command = [*environment(variables), str(ottla_binary()), *map(str, args)]
    # Text mode would turn a carriage return into a line feed.
    done = subprocess.run(command, capture_output=True, input=stdin, timeout=2 * DEADLINE, check=False)
    return Output(done.returncode, done.stdout.decode(errors="replace"), done.stderr.decode(errors="replace"))


def listener(protocol: str, **keys: object) -> Section:
    """The keys of a listener on a port of its own, advertised as localhost."""
    port = reserve_port()
    return {"listen": f"127.0.0.1:{port}", "advertise": f"localhost:{port}", "protocol": protocol, **keys}


def port_of(section: Section) -> int:
    return int(section["listen"].rsplit(":", 1)[1])


def cluster_sections(count: int, **keys: object) -> list[Section]:
    """`[cluster]` for each of `count` brokers. The first is the only seed."""
    addresses = [f"127.0.0.1:{reserve_port()}" for _ in range(count)]
    return [{"listen": address, "seeds": addresses[:1], "tls": "required", **keys} for address in addresses]


def toml(header: str, section: Section) -> str:
    values = {key: json.dumps(it, default=str, ensure_ascii=False) for key, it in section.items() if key != "listener"}
    own = "".join([f"{header}\n", *(f"{key} = {value}\n" for key, value in values.items())])
    return own + "".join(toml("[[kafka.listener]]", it) for it in section.get("listener", []))


class Node(Ottla):
    """Runs inside a `with` block. Keyword arguments are the sections of its configuration file."""

    def __init__(
        self, home: Path, number: int = 1, variables: Mapping[str, str] | None = None, **sections: Section
    ) -> None:
        directory = Path(tempfile.mkdtemp(prefix="broker-", dir=home))
        super().__init__(directory / "data", environment(variables))
        # The harness sets the admin address by a variable, which the prefix must not remove.
        self.prefix = tuple(part for part in self.prefix if part != "--unset=OTTLA_ADMIN_LISTEN")
        self.file, self.audit_file = directory / "ottla.toml", directory / "audit.jsonl"
        self.log_file = directory / "log"
        sections = {"kafka": listener("PLAINTEXT"), **sections}
        sections["broker"] = {"id": number, "data_dir": self.data_dir, "durability": "page-cache"}
        sections["admin"] = {"listen": "127.0.0.1:0", **sections.get("admin", {})}
        sections["audit"] = {"file": self.audit_file}
        self.port = port_of(sections["kafka"])
        self.file.write_text("".join(toml(f"[{name}]", section) for name, section in sections.items()))

    def __enter__(self) -> Self:
        try:
            self.start(DEADLINE)
        except BrokerFailed:
            self.remove()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.remove()

    @property
    def admin_port(self) -> int:
        return int(self.admin.rsplit(":", 1)[1])

    def cli(self, *args: object, stdin: bytes = b"") -> Output:
        return ottla(*args, "--brokers", f"localhost:{self.port}", "--timeout", int(DEADLINE), stdin=stdin)

    def startup_error(self) -> str:
        """What `serve` prints when it rejects this configuration, without the informational log lines."""
        try:
            with self:
                raise AssertionError("the broker started")
        except BrokerFailed:
            code = self.exit_code(0)
            assert code is not None and code > 0, f"the broker hung or crashed instead of exiting: {self.log()[-400:]}"
        return "\n".join(line for line in self.log().splitlines() if " INFO " not in line)

    def login_from(self, port: int) -> dict[str, Any]:
        """The audit log's latest `login` event for a connection from this local port."""

        def events() -> list[dict[str, Any]]:
            text = self.audit_file.read_bytes() if self.audit_file.exists() else b""
            complete = map(json.loads, text.split(b"\n")[:-1])
            return [it for it in complete if it["event"] == "login" and it.get("address") == f"127.0.0.1:{port}"]

        eventually("a login in the audit log", lambda: bool(events()), True, DEADLINE)
        return events()[-1]


def await_brokers(node: Node, count: int, *login: object) -> None:
    """Wait until the cluster is healthy and has `count` brokers that are up."""

    def status() -> str:
        output = node.cli("cluster", "status", *login)
        brokers_up = len(re.findall(r" up$", output.stdout, re.MULTILINE))
        return "healthy" if output.code == 0 and brokers_up == count else output.text

    eventually("cluster status", status, "healthy", DEADLINE)
