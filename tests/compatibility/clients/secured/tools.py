"""kafka-acls and kafka-configs, as the user `admin`. All runs share one JVM: its start takes longer than they do."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

from connect_worker import properties
from harness import programs
from harness.programs import Tool
from harness.table import Result, attempt, expect
from remote import Caller

from .broker import Secured
from .libraries import VALUES, echo, java_command, least_rights, opened, refused
from .login import SCRAM_256, SCRAM_512
from .pairs import ConfluentPair

USER, CLIENT = ("--entity-type", "users"), ("--entity-type", "clients")
IP, NAMED, DEFAULT = ("--entity-type", "ips"), "--entity-name", "--entity-default"
# Defaults count for the clients that run meanwhile, so they are high.
QUOTAS = {
    "user": ((*USER, NAMED, "limited"), {"producer_byte_rate": 1024, "controller_mutation_rate": 2.5}),
    "client id": ((*CLIENT, NAMED, "limited"), {"consumer_byte_rate": 2048, "request_percentage": 12.5}),
    "user and client id": ((*USER, NAMED, "limited", *CLIENT, NAMED, "limited"), {"producer_byte_rate": 4096}),
    "default user": ((*USER, DEFAULT), {"producer_byte_rate": 900_000_000}),
    "default client id": ((*CLIENT, DEFAULT), {"consumer_byte_rate": 800_000_000}),
    "ip": ((*IP, NAMED, "127.0.0.2"), {"connection_creation_rate": 5}),
    "default ip": ((*IP, DEFAULT), {"connection_creation_rate": 100_000}),
}


def install() -> list[str]:
    classes = programs.java_client("4.4.0").partition(":")[0]
    return java_command(f"{classes}:{programs.kafka_tools()}", "tools")


class Tools(Caller):
    def __init__(self, command: list[str], broker: Secured, home: Path) -> None:
        super().__init__(command)
        login = broker.admin_login()
        file = properties(home / "admin.properties", **login.java())
        self.connection = ["--bootstrap-server", login.bootstrap, "--command-config", file]

    def run(self, main: str, *arguments: str) -> str:
        return self.ask("run", main=main, values=[*self.connection, *arguments])

    def acls(self, *which: str) -> list[tuple[str, ...]]:
        """Resource, pattern type, host, operation and permission of each ACL that is listed."""
        found = []
        for block in self.run(Tool.ACLS, "--list", *which).split("ResourcePattern")[1:]:
            resource = re.match(r"\(resourceType=(\w+), name=[^,]+, patternType=(\w+)\)", block).groups()
            entries = re.findall(r"host=(\S+), operation=(\w+), permissionType=(\w+)", block)
            found += [(*resource, *entry) for entry in entries]
        return sorted(found)


def acls(broker: Secured, tools: Tools) -> None:
    """A client may do what the tool has allowed, and no more after a denial or a removal."""
    name, pair = "by-kafka-acls", ConfluentPair()
    broker.create_topic(name)
    login = broker.enrol(name, SCRAM_256)
    mine, resources = ("--principal", login.principal), ("--topic", name, "--group", name)
    tools.run(Tool.ACLS, "--add", "--allow-principal", login.principal, "--producer", "--consumer", *resources)
    allowed = [("GROUP", "LITERAL", "*", "READ", "ALLOW")]
    allowed += [("TOPIC", "LITERAL", "*", operation, "ALLOW") for operation in ("CREATE", "DESCRIBE", "READ", "WRITE")]
    expect("added", tools.acls(*mine), allowed)
    with opened(pair, login):
        echo(pair, VALUES)
    denial = ["--deny-principal", login.principal, "--deny-host", "127.0.0.1", "--operation", "Write"]
    denial += ["--topic", "by-kafka-a", "--resource-pattern-type", "prefixed"]
    tools.run(Tool.ACLS, "--add", *denial)
    matching = tools.acls("--topic", name, "--resource-pattern-type", "match")
    expect("matching", matching, [*allowed[1:], ("TOPIC", "PREFIXED", "127.0.0.1", "WRITE", "DENY")])
    refused(pair, login, "TOPIC_AUTHORIZATION_FAILED")
    tools.run(Tool.ACLS, "--remove", "--force", *denial)
    expect("without the denial", tools.acls(*mine), allowed)
    tools.run(Tool.ACLS, "--remove", "--force", *resources)
    expect("removed", tools.acls(*mine), [])
    refused(pair, login, "TOPIC_AUTHORIZATION_FAILED")


def users(broker: Secured, tools: Tools) -> None:
    """Each credential lets a client in until it is deleted."""
    name, pair = "by-kafka-configs", ConfluentPair()
    broker.create_topic(name)
    broker.allow(f"User:{name}", *least_rights(name))
    configs = partial(tools.run, Tool.CONFIGS, *USER)
    ways = (SCRAM_256, SCRAM_512)
    logins = {way.mechanism: replace(broker.nameless(way), user=name, password=way.name) for way in ways}

    def listed(*which: str) -> list[tuple[str, str]]:
        lines = [line for line in configs("--describe", *which).splitlines() if f"'{name}'" in line]
        return sorted(re.findall(r"(SCRAM-SHA-\d+)=iterations=(\d+)", "".join(lines)))

    for mechanism, login in logins.items():
        configs("--alter", NAMED, name, "--add-config", f"{mechanism}=[iterations=8192,password={login.password}]")
        with opened(pair, login):
            echo(pair, VALUES)
    expect("described", listed(NAMED, name), [(mechanism, "8192") for mechanism in logins])
    expect("among all", listed(), [(mechanism, "8192") for mechanism in logins])
    for mechanism, login in logins.items():
        configs("--alter", NAMED, name, "--delete-config", mechanism)
        refused(pair, login, "_AUTHENTICATION")
    expect("deleted", listed(), [])


def quota(tools: Tools, entity: tuple[str, ...], limits: dict[str, float]) -> None:
    configs = partial(tools.run, Tool.CONFIGS, *entity)

    def described() -> dict[str, float]:
        return {key: float(value) for key, value in re.findall(r"(\w+)=([\d.E]+)", configs("--describe"))}

    configs("--alter", "--add-config", ",".join(f"{key}={value}" for key, value in limits.items()))
    expect("added", described(), limits)
    configs("--alter", "--delete-config", ",".join(limits))
    expect("deleted", described(), {})


def brokers(tools: Tools) -> None:
    """A broker's logger, and the throttle that is the default for all brokers."""
    loggers = partial(tools.run, Tool.CONFIGS, "--entity-type", "broker-loggers", NAMED, "1")
    defaults = partial(tools.run, Tool.CONFIGS, "--entity-type", "brokers", DEFAULT)
    for configs, name, value, before in (
        (loggers, "ottla_bucket", "TRACE", ["INFO"]),
        (defaults, "leader.replication.throttled.rate", "40000000", []),
    ):
        setting = re.compile(rf"^ +{re.escape(name)}=(\w+) ", re.M)
        configs("--alter", "--add-config", f"{name}={value}")
        expect(f"{name} when set", setting.findall(configs("--describe")), [value])
        configs("--alter", "--delete-config", name)
        expect(f"{name} when deleted", setting.findall(configs("--describe")), before)


def results(broker: Secured, home: Path, command: list[str]) -> Iterator[Result]:
    with closing(Tools(command, broker, home)) as tools:
        yield attempt("kafka-acls", partial(acls, broker, tools))
        yield attempt("kafka-configs, SCRAM users", partial(users, broker, tools))
        yield attempt("kafka-configs, loggers and default throttle", partial(brokers, tools))
        for whose, (entity, limits) in QUOTAS.items():
            yield attempt(f"kafka-configs, quota by {whose}", partial(quota, tools, entity, limits))
