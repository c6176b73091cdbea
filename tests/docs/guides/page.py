"""The opening task of a guide, and the directory and brokers that its commands use."""

from __future__ import annotations

import contextlib
import os
import random
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path

from features.migration.clusters import SECONDS, Shell, blocks
from harness.brokers import ROOT, Ottla
from harness.cluster import Cluster
from harness.table import eventually
from transcript import Step, matches, steps

GUIDES = ROOT / "docs/guides"
ADMIN_OFFSET = 552
DIGITS = list("123456789")
DISK_MEASURED = r"^write and sync +\d"
DOCTOR_REACHED_BROKER = r"ok +broker-answers"
POLL_SECONDS = 0.2
BASE_PORTS = random.sample(range(12000, 19000, 40), 100)
"""Below the ephemeral ports, and spaced so that no two clusters overlap."""


def free_base_port() -> int:
    """A port from which `Cluster` and `ottla dev` derive only free ports."""
    while True:
        base = BASE_PORTS.pop()
        with contextlib.suppress(OSError):
            for port in (base + offset + number for offset in (0, 100, ADMIN_OFFSET) for number in range(4)):
                socket.create_server(("127.0.0.1", port)).close()
            return base


def opening_heading(name: str) -> str:
    """The heading above a guide's first code block, or "" if that is in the introduction."""
    before = (GUIDES / f"{name}.md").read_text().partition("```")[0]
    return ["", *re.findall(r"^## (.*)", before, re.MULTILINE)][-1]


def until(what: str, condition: Callable[[], object]) -> None:
    eventually(what, lambda: bool(condition()), True, SECONDS)


def shows(output: str, *patterns: str) -> None:
    for pattern in patterns:
        assert re.search(pattern, output, re.MULTILINE), f"{pattern!r} is not in the output:\n{output}"


@dataclass
class Page(Shell):
    name: str
    stack: contextlib.ExitStack
    variables: dict[str, str] = field(default_factory=dict)
    places: dict[str, str] = field(default_factory=dict)
    """Replacements for the page's hosts, ports and paths."""

    def environment(self) -> dict[str, str]:
        return super().environment() | self.variables

    def blocks(self, language: str = "sh", heading: str | None = None) -> list[str]:
        found = blocks(heading or opening_heading(self.name), language, GUIDES / f"{self.name}.md")
        assert found, f"the opening task has no {language} block"
        for written, actual in self.places.items():
            found = [block.replace(written, actual) for block in found]
        return found

    def text(self, language: str = "sh") -> str:
        return "".join(self.blocks(language))

    def run(self) -> str:
        return self.sh(self.text())

    def steps(self, heading: str | None = None) -> list[Step]:
        """The commands of a section's `console` blocks, each with the output that the page shows."""
        return [step for block in self.blocks("console", heading) for step in steps(block)]

    def check(self, step: Step, varying: Iterable[str] = (), *, code: int = 0, repeat: bool = False) -> str:
        """Runs a command, and compares its stdout and stderr with the page. `repeat` waits for that output.

        Exported variables apply to later commands, as in one shell.
        """
        if export := re.fullmatch(r"export (\w+)=(\S+)( +#.*)?\n", step.command):
            self.variables[export[1]] = export[2]
            return ""
        deadline = time.monotonic() + (SECONDS if repeat else 0)
        while True:
            *lines, status = self.sh(f"set +e; (set -e\n{step.command}) 2>&1; printf '\\n%s' $?").split("\n")
            printed = "\n".join(lines)
            if int(status) == code and matches(step.output, printed, varying):
                return printed
            assert time.monotonic() < deadline, (
                f"$ {step.command}exits with {status} and prints:\n{printed}\nThe page shows:\n{step.output}"
            )
            time.sleep(POLL_SECONDS)

    def session(self, heading: str | None = None, varying: Iterable[str] = (), repeat: str = "(?!)") -> str:
        """Checks each step of a section, and returns all output. Commands that match `repeat` may need to wait."""
        return "".join(self.check(it, varying, repeat=bool(re.search(repeat, it.command))) for it in self.steps(heading))

    def records(self, topic: str) -> list[str]:
        return sorted(self.sh(f"ottla consume {topic} --exit-at-end").splitlines())

    def write(self, name: str, text: str) -> Path:
        file = self.home / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def broker(self, name: str = "data", toml: str = "", prefix: tuple[str, ...] = (), **config: str) -> Ottla:
        """Starts a broker, which takes the place of 127.0.0.1:9092."""
        broker = Ottla(self.home / name, prefix, kafka_listen=f"127.0.0.1:{free_base_port()}", **config)
        broker.file, broker.log_file = self.write(f"{name}.toml", toml), self.home / f"{name}.log"
        self.stack.callback(broker.remove)
        broker.start()
        self.variables["OTTLA_BROKERS"] = broker.bootstrap
        return broker

    def secured_broker(self) -> Ottla:
        """Starts a broker with TLS and SCRAM. Commands reach it only through a profile."""
        self.sh("ottla cluster certs --dir certs")
        files = {
            "tls_dir": f"{self.home}/certs/broker-1",
            "security_admin_password": f"file:{self.home}/certs/admin.password",
        }
        broker = self.broker("secured", kafka_protocol="SASL_SSL", **files)
        self.move_address_to_profile()
        return broker

    def move_address_to_profile(self) -> None:
        """Replaces the default ports that `ottla cluster certs` has assumed."""
        file = self.home / "certs/admin.properties"
        file.write_text(re.sub(r"(?<=bootstrap.servers=).*", self.variables.pop("OTTLA_BROKERS"), file.read_text()))

    def cluster(self, tomls: list[str]) -> Cluster:
        """Starts a broker for each configuration file."""
        cluster = Cluster(self.home, len(tomls), free_base_port())
        self.stack.callback(cluster.remove)
        for (number, broker), toml in zip(cluster.brokers.items(), tomls, strict=True):
            broker.file = self.write(f"broker-{number}.toml", toml)
            broker.configure(kafka_listen=broker.bootstrap)
        cluster.start()
        self.variables["OTTLA_BROKERS"] = cluster.bootstrap
        return cluster

    def background(self, command: str, ready: str = "") -> None:
        """Starts a command that runs until the end of the test, and waits until it prints `ready`."""
        log = self.home / "background.log"
        with log.open("w") as file:
            pipes = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
            process = subprocess.Popen(
                ["bash", "-ec", command], cwd=self.home, env=self.environment(), start_new_session=True, **pipes
            )

        @self.stack.callback
        def stop() -> None:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGTERM)
            process.wait(SECONDS)

        until(f"`{command}` is ready", lambda: ready in log.read_text() or process.poll() is not None)
        assert process.poll() is None, f"`{command}` has exited:\n{log.read_text()}"

    def dev(self, command: str) -> list[str]:
        """Starts `ottla dev`, and returns the brokers' admin addresses."""
        port = free_base_port()
        self.background(f"{command.strip()} --port {port} --data-dir dev", "Ctrl-C")
        self.variables["OTTLA_BROKERS"] = f"127.0.0.1:{port}"
        return [f"127.0.0.1:{port + ADMIN_OFFSET + number}" for number in range(3)]

    def on_host_of(self, broker: Ottla) -> None:
        """Replaces the package's paths. The broker runs as the caller, so `sudo` is not needed."""
        paths = f"--config {broker.file} --data-dir {broker.data_dir}"
        self.places |= {"sudo ": "", "/var/lib/ottla": str(broker.data_dir)}
        self.places |= {f"ottla {tool} ": f"ottla {tool} {paths} " for tool in ("doctor", "support bundle")}
        self.places["ottla doctor\n"] = f"ottla doctor {paths}\n"
