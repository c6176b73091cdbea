"""What the tests here run on: a disk, programs that stand in for the system's, brokers, and the doctor's answers."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from device import Filesystem, system

from harness.brokers import Ottla, ottla_binary
from harness.table import expect

PUBLIC = "192.0.2.1"
"""An address of this network namespace that is not loopback."""
UNPRIVILEGED = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
DISK_CHECKS = ("disk-speed", "sync-latency")
FIRST_PORT = 22000
SECONDS_MAX = 120
Keys = dict[str, object]


@dataclass
class Node:
    """A broker's configuration file. `port` is for clients, the next one for brokers, and the third the admin port."""

    file: Path
    data: Path
    port: int

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def seed(self) -> str:
        return f"127.0.0.1:{self.port + 1}"

    def write(self, keys: Keys) -> Node:
        """Write the file anew: that of a well broker, but for these keys."""
        well = {
            "broker.id": 1,
            "broker.data_dir": str(self.data),
            "kafka.listen": self.address,
            "cluster.listen": self.seed,
            "admin.listen": f"127.0.0.1:{self.port + 2}",
            "topics.segment_bytes": 1 << 20,
            "limits.connections": 100,
        }
        self.file.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in (well | keys).items()))
        return self


@dataclass
class Diagnosis:
    """The doctor's exit code and findings."""

    code: int
    findings: list[dict[str, Any]]
    faults: list[tuple[str, str, str]]

    def checks(self, *severities: str) -> list[str]:
        return sorted({it["check"] for it in self.findings if not severities or it["severity"] in severities})

    def has(self, check: str, severity: str, seen: str = "", mend: str = "") -> None:
        of_check = [it for it in self.findings if it["check"] == check]
        for it in of_check:
            if it["severity"] == severity and seen in it["message"] and mend in (it["fix"] or ""):
                return
        raise AssertionError(f"{check}: no {severity} with {seen!r} and {mend!r} in {of_check}")

    def names(self, fault: str, check: str, severity: str, seen: str, mend: str) -> Diagnosis:
        """The fault is found, with what was seen and what mends it."""
        self.has(check, severity, seen, mend)
        assert severity != "problem" or self.code != 0, f"{check}: a problem, and exit code 0"
        self.faults.append((check, severity, fault))
        return self

    def is_well(self) -> Diagnosis:
        expect("findings", [it for it in self.findings if it["severity"] not in ("ok", "skipped")], [])
        expect("the exit code", self.code, 0)
        return self


class Machine:
    def __init__(self, home: Path, disk: Path) -> None:
        self.home, self.disk = home, disk
        self.after = contextlib.ExitStack()
        self.faults: list[tuple[str, str, str]] = []
        self.count = 0

    def test(self) -> contextlib.ExitStack:
        """Begin a test; leaving the result removes what it has made."""
        self.after = contextlib.ExitStack()
        return self.after

    def path(self, name: str) -> Path:
        self.count += 1
        return self.home / f"{name}-{self.count}"

    def file(self, text: str, mode: int = 0o600) -> Path:
        path = self.path("file")
        path.write_text(text)
        path.chmod(mode)
        return path

    def node(self, keys: Keys | None = None, on: Path | None = None) -> Node:
        file = self.path("broker").with_suffix(".toml")
        return Node(file, (on or self.disk) / file.stem, FIRST_PORT + 4 * self.count).write(keys or {})

    def broker(self, node: Node, prefix: tuple[str, ...] = (), **variables: str) -> Ottla:
        """A broker that is not started."""
        broker = Ottla(node.data, prefix, admin_listen=f"127.0.0.1:{node.port + 2}", **variables)
        broker.file = node.file
        self.after.callback(system, "rm", "-rf", str(node.data))
        self.after.callback(broker.remove)
        return broker

    def started(self, node: Node, prefix: tuple[str, ...] = (), **variables: str) -> Ottla:
        broker = self.broker(node, prefix, **variables)
        broker.start()
        return broker

    def ext4(self, mebibytes: int) -> Path:
        disk = Filesystem(self.path("image"), self.path("mount"), mebibytes).mount()
        self.after.callback(disk.image.unlink)
        self.after.callback(disk.unmount)
        return disk.mount_point

    def mount(self, target: Path, *how: str) -> None:
        system("mount", *how, str(target))
        self.after.callback(system, "umount", "--lazy", str(target))

    def shim(self, **variables: object) -> tuple[str, ...]:
        """The prefix of a command that gets the faults of shim.c."""
        told = (f"SHIM_{name.upper()}={value}" for name, value in variables.items())
        return ("env", f"LD_PRELOAD={self.home / 'shim.so'}", *told)

    def programs(self, **scripts: str) -> tuple[str, ...]:
        """The prefix of a command that finds these shell scripts in the place of the system's programs."""
        directory = self.path("programs")
        directory.mkdir()
        for name, script in scripts.items():
            (directory / name).write_text(f"#!/bin/sh\n{script}\n")
            (directory / name).chmod(0o755)
        return ("env", f"PATH={directory}:{os.environ['PATH']}")

    def ottla(self, *words: object, prefix: tuple[str, ...] = (), stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = [*prefix, str(ottla_binary()), *map(str, words)]
        return subprocess.run(
            command, check=False, input=stdin, capture_output=True, text=True, cwd=self.home, timeout=SECONDS_MAX
        )

    def must(self, *words: object, prefix: tuple[str, ...] = (), stdin: str = "") -> str:
        done = self.ottla(*words, prefix=prefix, stdin=stdin)
        assert done.returncode == 0, f"{words} ended with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def doctor(self, node: Node, *more: object, prefix: tuple[str, ...] = (), measures: bool = False) -> Diagnosis:
        skip = () if measures else ("--skip", ",".join(DISK_CHECKS))
        done = self.ottla("doctor", "--config", node.file, "--format", "json", *skip, *more, prefix=prefix)
        expect("stderr", done.stderr, "")
        return Diagnosis(done.returncode, json.loads(done.stdout)["findings"], self.faults)

    def closed(self, days: int = 365) -> tuple[Path, Keys]:
        """A directory of certificates, and the keys of a broker that uses them."""
        certs = self.path("certs")
        self.must("cluster", "certs", "--dir", certs, "--days", days)
        keys: Keys = {"kafka.protocol": "SASL_SSL", "tls.dir": f"{certs}/broker-1"}
        return certs, keys | {"security.admin_password": f"file:{certs}/admin.password"}


@contextlib.contextmanager
def own_machine(home: Path) -> Iterator[Machine]:
    """Set the namespaces up as a machine on which a broker is well."""
    machine = Machine(home, home)
    with machine.test():
        os.umask(0o022)
        machine.mount(home, "-t", "tmpfs", "-o", "mode=755", "tmpfs")
        system("ip", "link", "set", "lo", "up")
        system("ip", "address", "add", f"{PUBLIC}/32", "dev", "lo")
        machine.mount(Path("/etc/nsswitch.conf"), "--bind", str(machine.file("passwd: files\nhosts: files\n", 0o644)))
        # Where the binary was built, other users may not get.
        (home / "ottla").touch()
        machine.mount(home / "ottla", "--bind", str(ottla_binary()))
        os.environ["OTTLA_BIN"] = str(home / "ottla")
        source = Path(__file__).with_name("shim.c")
        system("gcc", "-std=gnu23", "-shared", "-fPIC", "-o", str(home / "shim.so"), str(source))
        _, path = machine.programs(timedatectl="echo yes", chronyc="exit 1", journalctl="exit 0")
        os.environ["PATH"] = path.removeprefix("PATH=")
        machine.disk = machine.ext4(1024)
        yield machine
