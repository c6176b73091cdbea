"""What the scenarios share: secured clusters, their tenants, and the results of the steps."""

from __future__ import annotations

import argparse
import secrets
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness.brokers import Ottla, ottla_binary
from harness.cluster import Cluster, panics
from harness.login import Login
from harness.table import Result, attempt, expect

from .users import DEFAULT, User, wait

Step = Callable[[], None]


class Testbed:
    """One scenario's surroundings. The stack ends its processes."""

    def __init__(self, name: str, home: Path, stack: ExitStack, options: argparse.Namespace) -> None:
        self.name, self.home, self.stack, self.options = name, home, stack, options
        self.results: list[Result] = []
        self.certs, self.secret = home / "certs", home / "secret"
        home.mkdir()
        self.secret.write_text(secrets.token_hex(32))
        command = [ottla_binary(), "cluster", "certs", "--dir", self.certs, "--broker", "1=127.0.0.1"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def steps(self, *actions: Step) -> bool:
        """Runs steps that depend on each other until one fails, and returns whether all passed."""
        for action in actions:
            result = attempt(f"{self.name}.{action.__name__.replace('_', '-')}", action)
            print(f"{result.scenario}: {'ok' if result.ok else 'FAILED'} after {result.seconds:.1f} s", flush=True)
            self.results.append(result)
            if not result.ok:
                return False
        return True

    def each(self, *actions: Step) -> None:
        """Runs steps that do not depend on each other."""
        for action in actions:
            self.steps(action)

    def no_panics(self) -> None:
        expect("panics", panics(self.home), [])


class Site:
    """A secured cluster that has not been started. Clusters of three that run together differ in `above`."""

    def __init__(self, testbed: Testbed, name: str, count: int, above: int = 0, **config: str) -> None:
        self.home, self.authority = testbed.home / name, testbed.certs / "ca.crt"
        password = testbed.certs / "admin.password"
        settings = {
            "kafka_protocol": "SASL_SSL",
            "tls_dir": str(testbed.certs / "broker-1"),
            "security_admin_password": f"file:{password}",
            "delegation_tokens_secret": f"file:{testbed.secret}",
            "groups_initial_rebalance_delay_ms": "0",
        } | config
        self.home.mkdir()
        if count == 1:
            self.brokers = {1: Ottla(self.home / "data-1", **settings)}
            self.brokers[1].log_file = self.home / "log-1"
            self.launch: Callable[[], object] = self.brokers[1].start
        else:
            cluster = Cluster(self.home, count, testbed.options.port + above, **settings)
            self.brokers, self.launch = cluster.brokers, cluster.start
        for broker in self.brokers.values():
            testbed.stack.callback(broker.remove)
        self.operator = User(self.brokers, DEFAULT, Login(self.authority, "admin", password))

    def start(self) -> None:
        self.launch()
        self.wait_healthy()

    def wait_healthy(self) -> None:
        def problems() -> object:
            done = self.operator.attempt("cluster", "status", "--format", "json")
            return done.returncode and done.stderr + done.stdout

        wait("the cluster's problems", problems, 0)

    def kill(self) -> None:
        for broker in self.brokers.values():
            broker.kill()

    def tenant(self, name: str, *limits: str) -> User:
        """Creates a tenant, and returns its admin once every broker knows it."""
        admin = self.operator.new_user("ann", name)
        password = str(admin.login.password_file)
        self.operator.ottla("tenant", "create", name, "--admin", "ann", "--new-password-file", password, *limits)
        admin.wait_known()
        return admin

    def tenants(self) -> dict[str, dict]:
        return {it["name"]: it for it in self.operator.json("tenant", "list")["tenants"]}
