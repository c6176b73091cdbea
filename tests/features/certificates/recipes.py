"""Uses each recipe's certificate in each role, and prints the table."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from functools import cached_property
from pathlib import Path

import cookbook
import pki
from cases import THREADS, check
from cookbook import Recipe
from harness.brokers import BrokerFailed
from harness.table import Result, print_head, print_row
from node import Node, await_brokers, cluster_sections, listener
from peers import TLS_VERSIONS, Browser, exchange, librdkafka

ROLES = {"broker": "Broker", "client": "Client", "cli": "CLI", "console": "Console", "inter_broker": "Inter-broker"}
PASSWORD = "the-admin-password"
FIX = re.compile(r"openssl|keytool|P-256|SHA-256|\b(use|(re)?issue|generate|create|replace)\b", re.IGNORECASE)
# These hints follow errors of any cause, and must not count as a fix.
GENERIC_HINT = re.compile(r"use cluster\.cert to set a separate one|if this port does not use TLS")
WRONG_CAUSE = re.compile(
    r"mismatch|not match|not belong|not the certificate's|no usable key of|clock|expired|not valid yet|not yet valid",
    re.IGNORECASE,
)


class Supported:
    """One method for each role. The roles of a recipe share brokers, which run until the stack closes."""

    def __init__(self, recipe: Recipe, home: Path, stack: ExitStack) -> None:
        self.recipe, self.home, self.stack = recipe, home, stack
        self.files = recipe.make(home, home.parent)
        leaf_first = home / "leaf-first.crt"
        self.for_openssl = replace(self.files, cert=leaf_first) if leaf_first.exists() else self.files
        self.ordinary = pki.server(pki.authority("ordinary root")).write(home)
        self.ssl = listener("SSL")

    def presenting_node(self) -> Node:
        return Node(
            self.home,
            variables={"PASSWORD": PASSWORD},
            kafka=self.ssl | {"listener": [listener("SASL_SSL")]},
            tls=self.files.section(),
            admin={"tls": True},
            security={"admin_password": "env:PASSWORD"},
        )

    @cached_property
    def presenting(self) -> Node:
        """A broker that presents the recipe's certificate."""
        return self.stack.enter_context(self.presenting_node())

    @cached_property
    def verifying(self) -> Node:
        """A broker with an ordinary certificate that requires the recipe's from its clients."""
        tls = self.ordinary.identity() | {"ca": self.files.ca}
        return self.stack.enter_context(Node(self.home, kafka=listener("SSL", client_certificates="required"), tls=tls))

    def broker(self) -> None:
        for version in TLS_VERSIONS:
            exchange(self.presenting.port, self.files.ca, version=version).accepted()
        librdkafka(self.presenting.port, self.files.ca)

    def client(self) -> None:
        for version in TLS_VERSIONS:
            result = exchange(self.verifying.port, self.ordinary.ca, self.for_openssl, version)
            assert result.error is None, f"rejected: {self.verifying.login_from(result.local_port).get('detail')}"
        librdkafka(self.verifying.port, self.ordinary.ca, self.for_openssl)

    def cli(self) -> None:
        self.presenting.cli("topic", "list", "--tls-ca", self.files.ca).succeeded()
        self.verifying.cli("topic", "list", "--tls-ca", self.ordinary.ca, *self.files.flags()).succeeded()

    def console(self) -> None:
        Browser(self.presenting.admin_port, self.files.ca).log_in("admin", PASSWORD)

    def inter_broker(self) -> None:
        first, second = cluster_sections(2)
        tls = self.files.section()
        with Node(self.home, 1, cluster=first, tls=tls) as seed, Node(self.home, 2, cluster=second, tls=tls):
            await_brokers(seed, 2)

    def roles(self) -> list[str]:
        return [role for role in ROLES if role != "inter_broker" or self.recipe.has_san]


class Unsupported(Supported):
    """Each role must fail with an error that names the cause, whether at startup or in a handshake."""

    def explained(self, error: str, needs_cause: bool = True) -> None:
        error = re.sub(re.escape(str(self.home)) + r"[\w/-]*/", "", error)
        assert not WRONG_CAUSE.search(error), f"the error blames something else: {error}"
        if needs_cause:
            assert re.search(rf"\b{self.recipe.cause}\b", error), f"the error lacks {self.recipe.cause!r}: {error}"
            assert FIX.search(GENERIC_HINT.sub("", error)), f"the error names no fix: {error}"

    def broker(self) -> None:
        try:
            node = self.presenting
        except BrokerFailed:
            self.explained(self.presenting_node().startup_error())
        else:
            self.explained(node.cli("topic", "list", "--tls-ca", self.files.ca).failed())

    def client(self) -> None:
        try:
            node = self.verifying
        except BrokerFailed as error:
            self.explained(str(error))
        else:
            result = exchange(node.port, self.ordinary.ca, self.files, TLS_VERSIONS[0])
            result.rejected()
            self.explained(node.login_from(result.local_port).get("detail", ""), self.recipe.sent_by_clients)

    def cli(self) -> None:
        try:
            node = self.verifying
        except BrokerFailed as error:
            self.explained(str(error))
        else:
            error = node.cli("topic", "list", "--tls-ca", self.ordinary.ca, *self.files.flags()).failed()
            # If only the broker can tell what is wrong, the CLI gets a TLS alert and the client role has the cause.
            self.explained(error, needs_cause=self.recipe.in_own_key)

    def inter_broker(self) -> None:
        self.explained(Node(self.home, cluster=cluster_sections(1)[0], tls=self.files.section()).startup_error())

    def roles(self) -> list[str]:
        # A client decrypts its own key, and the console has no errors of its own for these.
        return ["broker", "cli", "inter_broker", *([] if self.recipe.cause == "encrypted" else ["client"])]


def row(recipe: Recipe, home: Path) -> dict[str, Result]:
    with ExitStack() as stack:
        trial = (Unsupported if recipe.cause else Supported)(recipe, home, stack)
        return {role: check(f"{recipe.name}: {ROLES[role]}", getattr(trial, role)) for role in trial.roles()}


def cell(recipe: Recipe, result: Result | None) -> str:
    if result is None:
        return "n/a"
    if not result.ok:
        return "**FAILED**"
    return "rejected" if recipe.cause else "yes"


def run(home: Path) -> list[Result]:
    cookbook.prepare(home)
    recipes = cookbook.SUPPORTED + cookbook.UNSUPPORTED
    with ThreadPoolExecutor(THREADS) as pool:
        rows = list(pool.map(row, recipes, (home / str(number) for number in range(len(recipes)))))

    print_head("Recipe", *ROLES.values())
    for recipe, results in zip(recipes, rows, strict=True):
        print_row(recipe.name, *(cell(recipe, results.get(role)) for role in ROLES))
    print()
    return [result for results in rows for result in results.values()]
