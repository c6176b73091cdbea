"""A user of one tenant, with each way to reach the cluster. Whatever it gets is searched for leaks."""

from __future__ import annotations

import base64
import http.client
import json
import os
import re
import secrets
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote

from harness.brokers import Ottla, ottla_binary
from harness.login import Login
from harness.table import eventually, expect
from harness.wire import LoginRefused, Wire

PATIENCE_SECONDS = 90.0
DEFAULT, TENANTS = "default", ("acme", "globex")
PREFIX = r"@[a-z0-9-]+\.[0-9a-f]{8}"


def wait(what: str, get: Callable[[], object], wanted: object) -> None:
    eventually(what, get, wanted, PATIENCE_SECONDS)


def expect_in(text: str, *parts: str) -> None:
    for part in parts:
        assert part in text, f"{part!r} is not in {text[:2000]!r}"


def expect_no(pattern: str, what: str, text: str) -> None:
    if found := re.search(pattern, text):
        raise AssertionError(f"{what} shows {found[0]!r}: {text[max(found.start() - 150, 0) : found.end() + 100]!r}")


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def json(self) -> Any:
        assert self.status == 200, f"status {self.status}: {self.text}"
        return json.loads(self.text)


@dataclass
class User:
    brokers: dict[int, Ottla]
    tenant: str
    login: Login

    @property
    def mark(self) -> str:
        """The text in everything that only this tenant has."""
        return f"mark-of-{self.tenant}"

    @property
    def bootstrap(self) -> str:
        return ",".join(it.bootstrap for it in self.brokers.values())

    def screen(self, what: str, text: str, own_prefix: bool = False) -> None:
        """Fails if a tenant's user is shown another tenant, its contents or a stored name."""
        if self.tenant != DEFAULT:
            prefix = rf"(?!@{self.tenant}\.){PREFIX}" if own_prefix else PREFIX
            foreign = [rf"mark-of-(?!{self.tenant})\w+", prefix, *(it for it in TENANTS if it != self.tenant)]
            expect_no("|".join(foreign), f"for {self.login.user}, {what}", unquote(text))

    def attempt(self, *arguments: str, stdin: str = "", own_prefix: bool = False) -> subprocess.CompletedProcess[str]:
        split = arguments.index("--") if "--" in arguments else len(arguments)
        flags = ["--brokers", self.bootstrap, "--timeout", "30", *self.login.flags()]
        command = [ottla_binary(), *arguments[:split], *flags, *arguments[split:]]
        environment = {key: it for key, it in os.environ.items() if not key.startswith("OTTLA_")}
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_SECONDS, env=environment, check=False
        )
        self.screen(f"`ottla {' '.join(arguments)}`", done.stdout + done.stderr, own_prefix)
        return done

    def ottla(self, *arguments: str, code: int = 0, **options: Any) -> str:
        """Runs a command that must end with `code`. Returns its output, and its messages too unless that is 0."""
        done = self.attempt(*arguments, **options)
        what = f"`ottla {' '.join(arguments)}` of {self.login.user}"
        assert done.returncode == code, f"{what} ended with {done.returncode}: {done.stderr}{done.stdout}"
        return done.stdout + (done.stderr if code else "")

    def json(self, *arguments: str, **options: Any) -> Any:
        return json.loads(self.ottla(*arguments, "--format", "json", **options))

    def names(self, kind: str) -> list[str]:
        """The topics, groups, users or views that the user can list."""
        return sorted(it["name" if kind == "view" else kind] for it in self.json(kind, "list")[f"{kind}s"])

    def write(self, topic: str, values: list[str], *options: str) -> None:
        self.ottla("produce", topic, *options, stdin="".join(f"{it}\n" for it in values))

    def read(self, topic: str, *options: str) -> list[str]:
        return self.ottla("consume", topic, "--exit-at-end", "--read-committed", *options).splitlines()

    def offsets(self, group: str) -> dict[str, int]:
        """A group's committed offsets in topics of one partition."""
        done = self.attempt("group", "lag", group, "--format", "json")
        return {it["topic"]: it["committed"] for it in json.loads(done.stdout or '{"offsets": []}')["offsets"]}

    def new_user(self, name: str, tenant: str) -> User:
        """A user with a new password, which no broker knows yet."""
        file = self.login.password_file.with_name(f"{secrets.token_hex(8)}.password")
        login = Login.drawn(self.login.authority, name if tenant == DEFAULT else f"{name}@{tenant}", file)
        return User(self.brokers, tenant, login)

    def create_user(self, name: str) -> User:
        user = self.new_user(name, self.tenant)
        self.ottla("user", "create", name, "--new-password-file", str(user.login.password_file))
        user.wait_known()
        return user

    def wire(self, broker: int = 1) -> Wire:
        return Wire(self.brokers[broker].bootstrap, PATIENCE_SECONDS, self.login)

    def signs_in(self, broker: int = 1) -> bool:
        try:
            self.wire(broker).close()
        except LoginRefused:
            return False
        return True

    def wait_known(self, known: bool = True) -> None:
        """Waits until every broker accepts the user, or none does."""
        wait(f"whether {self.login.user} signs in", lambda: set(map(self.signs_in, self.brokers)), {known})

    def librdkafka(self) -> dict[str, object]:
        quick = {"reconnect.backoff.max.ms": 500, "log_level": 0}
        return {"bootstrap.servers": self.bootstrap} | quick | self.login.librdkafka()

    def http(self, port: str, request: str, body: object = None, own_prefix: bool = False, **headers: str) -> Response:
        """Sends a request such as `GET /subjects` to the last broker's `gateway`, `registry` or `admin` port."""
        basic = base64.b64encode(f"{self.login.user}:{self.login.password}".encode()).decode()
        sent = {"Authorization": f"Basic {basic}", "Content-Type": "application/json"}
        sent |= {key.replace("_", "-"): it for key, it in headers.items()}
        connection = http.client.HTTPConnection(
            getattr(self.brokers[max(self.brokers)], port), timeout=PATIENCE_SECONDS
        )
        try:
            payload = body if body is None or isinstance(body, str) else json.dumps(body)
            connection.request(*request.split(" ", 1), payload, {key: it for key, it in sent.items() if it})
            answer = connection.getresponse()
            response = Response(answer.status, answer.headers, answer.read().decode(errors="replace"))
        finally:
            connection.close()
        self.screen(f"{request} at the {port} port", f"{response.headers}{response.text}", own_prefix)
        return response

    def expect_empty(self) -> None:
        """Fails unless the tenant has nothing but its admin."""
        for kind in ("topic", "group", "view"):
            expect(f"the {kind}s of {self.tenant}", self.names(kind), [])
        lists = {"schema": "subjects", "acl": "acls", "quota": "quotas", "queue": "queues"}
        for command, key in lists.items():
            expect(f"the {key} of {self.tenant}", self.json(command, "list")[key], [])
        expect(f"the users of {self.tenant}", self.names("user"), ["ann"])
