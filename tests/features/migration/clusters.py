"""The two clusters of a migration, and a directory in which the guide's commands run."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import tempfile
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from harness import programs
from harness.brokers import Kafka, Ottla, free_port, ottla_binary

KAFKA_VERSION = "4.4.0"
SOURCE_VERSIONS = {"2.8": "2.8.2", "3.9": "3.9.2", "4.4": KAFKA_VERSION}
GUIDE = programs.TESTS.parent / "docs" / "guides" / "migrate-from-kafka.md"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
SECONDS = 120


def install(version: str = KAFKA_VERSION) -> None:
    environment = os.environ | {"KAFKA_VERSION": version}
    subprocess.run([programs.KAFKA, "classpath"], check=True, stdout=subprocess.DEVNULL, env=environment)


def install_sources() -> None:
    for version in SOURCE_VERSIONS.values():
        install(version)


def select_kafka(version: str = KAFKA_VERSION) -> None:
    os.environ["KAFKA_VERSION"] = version
    # benches/kafka chooses the garbage collector.
    os.environ["JDK_JAVA_OPTIONS"] = " ".join(option for option in programs.QUICK_JVM if "GC" not in option)


def password(user: str) -> str:
    return f"{user}-secret"


def java_login(user: str) -> str:
    return (
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
        f'sasl.jaas.config={SCRAM} required username="{user}" password="{password(user)}";\n'
    )


def blocks(heading: str, language: str = "sh", guide: Path = GUIDE) -> list[str]:
    """The code blocks in a section of a guide, or in its introduction if `heading` is empty. `language` is a regex."""
    text = guide.read_text()
    section = (text.split(f"\n## {heading}\n")[1] if heading else text).split("\n## ")[0]
    found = re.findall(rf"^ *```{language}\n(.*?)^ *```$", section, re.DOTALL | re.MULTILINE)
    return [textwrap.dedent(block) for block in found]


def scripts(heading: str, guide: Path) -> list[str]:
    """A section's `sh` and `console` blocks, without prompts and output. A prompt's command must fit on its line."""
    found = blocks(heading, "(?:sh|console)", guide)
    return ["\n".join(re.findall(r"^\$ (.*)", block, re.MULTILINE)) or block.strip() for block in found]


@dataclass
class Shell:
    """Runs commands in `home`, whose `bin` has the binary under test."""

    home: Path

    def __post_init__(self) -> None:
        (self.home / "bin").mkdir()
        (self.home / "bin" / "ottla").symlink_to(ottla_binary().resolve())

    def environment(self) -> dict[str, str]:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("OTTLA_")}
        return inherited | {"PATH": f"{self.home}/bin:{os.environ['PATH']}", "XDG_CONFIG_HOME": str(self.home)}

    def sh(self, script: str, code: int | None = 0) -> str:
        """Runs commands, checks their exit code unless `code` is None, and returns their output."""
        command = ["bash", "-euo", "pipefail", "-c", script]
        done = subprocess.run(
            command, cwd=self.home, env=self.environment(), capture_output=True, text=True, timeout=SECONDS, check=False
        )
        if code is not None and done.returncode != code:
            raise AssertionError(f"exit code {done.returncode}, not {code}:\n{script}\n{done.stdout}{done.stderr}")
        return done.stdout

    def json(self, command: str, code: int | None = 0) -> dict:
        return json.loads(self.sh(f"{command.strip()} --format json", code))


@dataclass
class Clusters(Shell):
    kafka: Kafka
    """Its own port is unauthenticated and has a super user's permissions, to set the cluster up."""
    ottla: Ottla
    addresses: dict[str, str]
    """The SASL listeners of `kafka` and `ottla`."""

    def write_profile(self, name: str, cluster: str, user: str) -> None:
        (self.home / f"{name}.properties").write_text(f"bootstrap.servers={self.addresses[cluster]}\n{java_login(user)}")

    def login(self, cluster: str, user: str) -> dict[str, object]:
        """The settings of a librdkafka client."""
        return {
            "bootstrap.servers": self.addresses[cluster],
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": user,
            "sasl.password": password(user),
            "log_level": 0,
        }

    def kafka_files(self) -> dict[str, int]:
        """The size of each of Kafka's log segments, including those of the metadata log."""
        return {str(file): file.stat().st_size for file in Path(self.kafka.state["data"][0]).glob("*/*.log")}


def secured_kafka(sasl_port: int) -> Kafka:
    kafka = Kafka()
    clients = f"PLAINTEXT://{kafka.bootstrap},CLIENT://127.0.0.1:{sasl_port}"
    controller = f"127.0.0.1:{kafka.port + 100}"
    settings = {
        "listeners": f"{clients},CONTROLLER://{controller}",
        "advertised.listeners": clients,
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
        "listener.name.client.sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "listener.name.client.scram-sha-256.sasl.jaas.config": f"{SCRAM} required;",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:admin",
        "delegation.token.secret.key": "not-a-real-key",
        "log.retention.hours": 72,
        "log.cleaner.delete.retention.ms": 7_200_000,
        "num.partitions": 6,
        "num.io.threads": 2,
        # Without periodic no-op records, the metadata log grows only if something changes.
        "metadata.max.idle.interval.ms": 0,
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
        "share.coordinator.state.topic.num.partitions": 1,
    }
    kafka.options += ["--set", *(f"{name}={value}" for name, value in settings.items())]
    return kafka


@contextlib.contextmanager
def running() -> Iterator[Clusters]:
    select_kafka()
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ottla-migration-")))
        (home / "links").mkdir()
        for user in ("admin", "shop", "auditor"):
            (home / f"{user}.password").write_text(password(user))

        ottla = Ottla(
            home / "data",
            kafka_protocol="SASL_PLAINTEXT",
            security_admin_password=f"file:{home}/admin.password",
            groups_initial_rebalance_delay_ms="0",
            links_profiles_dir=str(home / "links"),
        )
        stack.callback(ottla.remove)
        ottla.start()
        sasl_port = free_port()
        kafka = secured_kafka(sasl_port)
        stack.callback(kafka.remove)
        kafka.start()

        clusters = Clusters(home, kafka, ottla, {"kafka": f"127.0.0.1:{sasl_port}", "ottla": ottla.bootstrap})
        for cluster in clusters.addresses:
            clusters.write_profile(cluster, cluster, "admin")
        for user in ("shop", "auditor"):
            clusters.write_profile(user, "kafka", user)
        yield clusters
