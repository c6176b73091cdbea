"""The rehearsal's secured clusters, and the commands that an operator runs on them."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from faults.disks.machines import Machines
from harness.brokers import Ottla, ottla_binary
from harness.cluster import Cluster
from harness.login import Login
from harness.routes import Routes
from harness.table import eventually

from .history import INTERNAL_TOPICS, PARTITIONS

PATIENCE_SECONDS = 300.0
CACHE_BYTES = 16 << 20
RACKS = {1: "a", 2: "a", 3: "b", 4: "b", 5: "c", 6: "c"}
SEEDS = (1, 3, 5)
"""These brokers are never removed, so the clients' bootstrap addresses stay valid."""


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S", time.gmtime()), text, flush=True)


def wait_for(what: str, obstacle: Callable[[], object]) -> None:
    """Waits until there is no obstacle."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while found := obstacle():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waiting for {what}: {found}")
        time.sleep(1)


class Site(Cluster):
    """A cluster with only SASL_SSL listeners. Sites share the certificates and passwords in their parent directory."""

    cli: Path | None = None
    """The binary for commands, instead of the one under test."""

    @property
    def certs(self) -> Path:
        return self.home.parent / "certs"

    def seeds(self) -> str:
        return ",".join(f"127.0.0.1:{self.port + 100 + number}" for number in SEEDS)

    def make(self, number: int) -> Ottla:
        issue = [ottla_binary(), "cluster", "certs", "--dir", self.certs, "--broker", f"{number}=127.0.0.1"]
        subprocess.run(issue, check=True, capture_output=True)
        broker = super().make(number)
        broker.configure(
            broker_rack=RACKS.get(number, ""),
            kafka_protocol="SASL_SSL",
            tls_dir=f"{self.certs}/broker-{number}",
            security_admin_password=f"file:{self.certs}/admin.password",
            registry_listen=f"127.0.0.1:{broker.port + 200}",
            topics_auto_create="false",
            # A member that could not leave keeps its partitions for this long after each move of its coordinator.
            groups_consumer_session_timeout_ms="20000",
        )
        return broker

    @property
    def bootstrap(self) -> str:
        return ",".join(self.brokers[number].bootstrap for number in SEEDS if number in self.brokers)

    def amqp_address(self, number: int) -> str:
        return f"127.0.0.1:{self.port + 300 + number}"

    def open_amqp_port(self, number: int) -> None:
        """Takes effect at the broker's next start."""
        self.brokers[number].configure(amqp_listen=self.amqp_address(number))

    def rack(self, number: int) -> str:
        return self.brokers[number].settings["broker_rack"]

    def user(self, name: str) -> Login:
        return Login(self.certs / "ca.crt", name, self.certs / f"{name}.password")

    def client_config(self, user: str) -> dict[str, object]:
        return self.user(user).librdkafka() | {"bootstrap.servers": self.bootstrap}

    def attempt(self, command: str, stdin: str = "", user: str = "admin") -> subprocess.CompletedProcess[str]:
        arguments = [self.cli or ottla_binary(), *command.split(), "-b", self.bootstrap, *self.user(user).flags()]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("OTTLA_")}
        return subprocess.run(
            arguments,
            input=stdin,
            env=environment,
            cwd=self.home.parent,
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE_SECONDS,
            check=False,
        )

    def run(self, command: str, stdin: str = "", user: str = "admin") -> str:
        done = self.attempt(command, stdin, user)
        with (self.home / "log-commands").open("a") as log:
            log.write(f"{time.strftime('%H:%M:%S', time.gmtime())} $ ottla {command}\n{done.stdout}{done.stderr}")
        assert done.returncode == 0, f"ottla {command}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout

    def report(self, command: str, user: str = "admin") -> dict:
        """A command's JSON, whatever its exit code."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not (done := self.attempt(f"{command} --format json", user=user)).stdout:
            assert time.monotonic() < deadline, f"ottla {command}: {done.stderr}"
            time.sleep(1)
        return json.loads(done.stdout)

    def wait_until_succeeds(self, command: str) -> None:
        def complaint() -> str:
            self.check_processes()
            done = self.attempt(command)
            return f"exit code {done.returncode}\n{done.stdout}{done.stderr}" if done.returncode else ""

        wait_for(f"ottla {command}", complaint)

    def check_processes(self) -> None:
        for number, broker in self.brokers.items():
            code = broker.exit_code(0)
            assert code in (None, -9), f"broker {number} has exited with code {code}:\n{broker.log()[-3000:]}"


class Primary(Site, Machines):
    image_mib = 1024

    def replicas(self, *topics: str) -> dict[str, list[int]]:
        """Each partition's brokers, according to the clients' metadata."""
        with Routes(self.bootstrap, login=self.user("admin")) as routes:
            return {
                f"{topic}-{partition}": list(part.replicas)
                for topic in topics
                for partition, part in routes.view(topic).parts.items()
            }

    def rack_violations(self) -> list[str]:
        """The partitions that have a majority in one rack."""
        replicas = self.replicas(*PARTITIONS, *INTERNAL_TOPICS)
        return [name for name, brokers in replicas.items() if len(set(map(self.rack, brokers))) < 3]

    def wait_balanced(self) -> None:
        def unbalanced() -> object:
            balance = self.report("cluster balance")
            return balance if balance["state"] != "balanced" else self.report("cluster status")["warnings"]

        wait_for("the balancer", unbalanced)
        eventually("rack violations that the status does not report", self.rack_violations, [])
