"""The brokers of one scenario."""

from __future__ import annotations

import functools
import json
import subprocess
from contextlib import ExitStack
from pathlib import Path

from features.amqp.proton_client import PATIENCE_SECONDS, Connection
from harness.brokers import Ottla, free_port, ottla_binary
from harness.cluster import Cluster, panics
from harness.login import Login
from harness.table import eventually, expect

wait_for = functools.partial(eventually, seconds=PATIENCE_SECONDS)


def ottla(*arguments: str, stdin: str = "") -> str:
    command = [str(ottla_binary()), *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    assert done.returncode == 0, (
        f"`ottla {' '.join(arguments)}` ended with {done.returncode}: {done.stderr}{done.stdout}"
    )
    return done.stdout


class Testbed:
    """A scenario calls one of the `start` methods. The stack ends the brokers."""

    def __init__(self, home: Path, port: int, stack: ExitStack) -> None:
        self.home, self.port, self.stack = home, port, stack
        self.brokers: dict[int, Ottla] = {}
        self.addresses: dict[int, str] = {}
        """The AMQP port of each broker."""
        self.admin: Login | None = None
        home.mkdir()

    def add(self, number: int, broker: Ottla, port: int, host: str = "127.0.0.1") -> None:
        broker.configure(amqp_listen=f"{host}:{port}")
        broker.log_file = self.home / f"log-{number}"
        self.brokers[number], self.addresses[number] = broker, f"127.0.0.1:{port}"
        self.stack.callback(broker.remove)

    def start(self, amqp_host: str = "127.0.0.1", **config: str) -> None:
        self.add(1, Ottla(self.home / "data-1", **config), free_port(), amqp_host)
        self.brokers[1].start()

    def start_secured(self, **config: str) -> Login:
        """Starts a broker that has only a SASL_SSL listener and enforces ACLs. Returns its admin."""
        certs = self.home / "certs"
        ottla("cluster", "certs", "--dir", str(certs), "--broker", "1=127.0.0.1")
        self.admin = Login(certs / "ca.crt", "admin", certs / "admin.password")
        password = f"file:{self.admin.password_file}"
        self.start(
            kafka_protocol="SASL_SSL", tls_dir=str(certs / "broker-1"), security_admin_password=password, **config
        )
        return self.admin

    def start_cluster(self) -> None:
        cluster = Cluster(self.home, port=self.port)
        for number, broker in cluster.brokers.items():
            self.add(number, broker, broker.port + 200)
        cluster.start()
        self.wait_healthy()

    def wait_healthy(self) -> None:
        def problems() -> str:
            try:
                self.ottla("cluster", "status")
            except AssertionError as error:
                return str(error)
            return ""

        wait_for("the cluster's problems", problems, "")

    def connect(self, login: Login | None = None, *, broker: int = 1, **options: object) -> Connection:
        return Connection(self.addresses[broker], login, **options)

    def ottla(self, *arguments: str, login: Login | None = None, stdin: str = "") -> str:
        """Runs a command, by default as the admin."""
        login, bootstrap = login or self.admin, ",".join(it.bootstrap for it in self.brokers.values())
        flags = ["--brokers", bootstrap, "--timeout", "30", *(login.flags() if login else [])]
        return ottla(*arguments, *flags, stdin=stdin)

    def login(self, name: str) -> Login:
        """A login that no broker knows yet."""
        assert self.admin is not None
        return Login.drawn(self.admin.authority, name, self.home / f"{name}.password")

    def create_user(self, name: str) -> Login:
        login = self.login(name)
        self.ottla("user", "create", name, "--new-password-file", str(login.password_file))
        return login

    def create_queue(self, name: str, login: Login | None = None) -> None:
        self.ottla("queue", "create", name, "--topic", name, "--jms", login=login)

    def values(self, topic: str, login: Login | None = None) -> list[bytes]:
        """What a Kafka consumer reads."""
        lines = self.ottla("consume", topic, "--exit-at-end", "--format", r"%v{hex}\n", login=login)
        return [bytes.fromhex(it) for it in lines.splitlines()]

    def unfinished(self, queue: str) -> int:
        """The records that have been neither accepted nor written to the dead-letter topic."""
        (row,) = [
            it for it in json.loads(self.ottla("queue", "list", "--format", "json"))["queues"] if it["group"] == queue
        ]
        return row["pending"]

    def stop(self) -> None:
        for broker in self.brokers.values():
            broker.stop()
        expect("panics", panics(self.home), [])
