"""Each limit refuses or throttles one tenant, names itself, and recovers when it is freed or raised."""

from __future__ import annotations

import os
import re
import secrets
import struct
import time
from collections.abc import Callable
from contextlib import ExitStack

from harness.routes import Routes
from harness.table import expect
from harness.wire import FETCH, METADATA, PRODUCE, Wire, batch_of, string

from .contents import schema
from .testbed import Site, Testbed
from .users import DEFAULT, PATIENCE_SECONDS, Response, User, expect_in, wait

KIB = 1024
HINT = "limit of partitions, groups or transactional ids; see `ottla tenant describe`"


def leader(user: User, topic: str) -> Wire:
    with Routes(user.bootstrap, PATIENCE_SECONDS, user.login) as routes:
        return Wire(routes.leader(topic, 0), PATIENCE_SECONDS, user.login)


def produce_throttle(user: User, size: int) -> int:
    """Each of these functions returns the throttle time of one request on a new connection."""
    batch = batch_of([bytes(size)], int(time.time() * 1000))
    body = struct.pack(">hhii", -1, -1, 30_000, 1) + string("load") + struct.pack(">iii", 1, 0, len(batch)) + batch
    with leader(user, "load") as wire:
        return struct.unpack(">i", wire.request(PRODUCE, 7, body).data[-4:])[0]


def fetch_throttle(user: User) -> int:
    body = struct.pack(">iiiibiii", -1, 0, 0, 1 << 20, 0, 0, -1, 1) + string("load")
    with leader(user, "load") as wire:
        return wire.request(FETCH, 8, body + struct.pack(">iiqqii", 1, 0, 0, -1, 1 << 20, 0)).number("i")


def request_throttle(wire: Wire) -> int:
    return wire.request(METADATA, 7, struct.pack(">i?", -1, False)).number("i")


class Limits:
    def __init__(self, testbed: Testbed) -> None:
        self.site = Site(testbed, "site", 3)

    def start(self) -> None:
        self.site.start()
        self.neighbor = self.site.tenant("globex")
        self.neighbor.ottla("topic", "create", "load", "--partitions", "1")

    def alter(self, admin: User, *limits: str) -> None:
        self.site.operator.ottla("tenant", "alter", admin.tenant, *limits)

    def usage(self, admin: User, resource: str) -> int:
        return self.site.tenants()[admin.tenant]["usage"][resource]

    def metric(self, name: str, admin: User, limit: str = "") -> float:
        labels = f'tenant="{admin.tenant}"' + (f',limit="{limit}"' if limit else "")
        series = re.escape(f"ottla_tenant_{name}{{{labels}}}")
        scrapers = [User({1: it}, DEFAULT, self.site.operator.login) for it in self.site.brokers.values()]
        text = "".join(it.http("admin", "GET /metrics", Authorization="").text for it in scrapers)
        return sum(map(float, re.findall(rf"^{series} (\S+)$", text, re.MULTILINE)))

    @staticmethod
    def refused(admin: User, limit: str, command: str, stdin: str = "") -> None:
        message = admin.ottla(*command.split(), stdin=stdin, code=1)
        expect_in(message, f"Tenant {admin.tenant} is limited to", f"--{limit}")

    @staticmethod
    def refused_over_http(response: Response, limit: str) -> None:
        assert 400 <= response.status < 500, f"status {response.status}: {response.text}"
        expect_in(response.text, f"--{limit}")

    @staticmethod
    def recovers(admin: User, command: str, stdin: str = "") -> None:
        def failure() -> object:
            done = admin.attempt(*command.split(), stdin=stdin)
            return done.returncode and done.stderr

        wait(f"the failure of `ottla {command}`", failure, 0)

    def partitions(self) -> None:
        admin = self.site.tenant("small", "--partitions", "4")
        admin.ottla("topic", "create", "a", "b", "--partitions", "2")
        self.refused(admin, "partitions", "topic create c --partitions 1")
        self.refused(admin, "partitions", "topic create c --partitions 1 --dry-run")
        self.refused(admin, "partitions", "topic add-partitions a --total 3")
        expect("the usage", self.usage(admin, "partitions"), 4)
        expect_in(self.site.operator.ottla("tenant", "list"), "4 of 4")
        wait("the metric on three brokers", lambda: self.metric("partitions", admin), 3 * 4)
        admin.ottla("topic", "delete", "b")
        admin.ottla("topic", "create", "c", "--partitions", "2")
        self.alter(admin, "--partitions", "5")
        admin.ottla("topic", "create", "d", "--partitions", "1")

    def storage(self) -> None:
        def fill(topic: str) -> None:
            admin.write(topic, [os.urandom(40 * KIB).hex()])
            wait("a write above the limit", lambda: admin.attempt("produce", topic, stdin="x\n").returncode, 1)
            self.refused(admin, "storage", f"produce {topic}", "x\n")

        admin = self.site.tenant("full", "--storage", "64KiB")
        admin.ottla("topic", "create", "a", "b", "--partitions", "1")
        fill("a")
        self.refused_over_http(admin.http("gateway", "POST /v1/topics/a/records", {}), "storage")
        self.neighbor.write("load", ["x"])
        assert admin.read("a"), "a full tenant cannot read"
        stored = self.usage(admin, "storage")
        assert 80 * KIB <= stored < 160 * KIB, f"{stored} bytes are not those of one replica"
        expect("the metric", self.metric("stored_bytes", admin), stored)
        assert self.metric("refusals_total", admin, "storage") > 0
        for resource in ("produced", "fetched"):
            assert self.usage(admin, f"{resource}-bytes") >= 80 * KIB, resource
            expect(
                f"{resource} bytes",
                self.metric(f"{resource}_bytes_total", admin),
                self.usage(admin, f"{resource}-bytes"),
            )

        admin.ottla("topic", "delete", "a")
        self.recovers(admin, "produce b", "x\n")
        fill("b")
        admin.ottla("topic", "trim", "b", "--before", "end")
        self.recovers(admin, "produce b", "x\n")
        fill("b")
        self.alter(admin, "--storage", "1MiB")
        self.recovers(admin, "produce b", "x\n")

    def exhaust(self, admin: User, limit: str, command: str) -> str:
        """Adds ids until one exceeds a limit of 2, and returns it. Each broker counts from a total that may be old."""
        for _ in range(2 * len(self.site.brokers) + 1):
            name = secrets.token_hex(4)
            if admin.attempt(*command.split(), name, stdin="x\n").returncode:
                assert self.usage(admin, limit) >= 2, f"refused below the limit on {limit}"
                return name
        raise AssertionError(f"the limit on {limit} refuses nothing")

    def groups(self) -> None:
        admin, command = self.site.tenant("crowded", "--groups", "2"), "consume a --exit-at-end --group"
        admin.write("a", ["x"])
        name = self.exhaust(admin, "groups", command)
        kept, *others = admin.names("group")
        expect("the usage", self.usage(admin, "groups"), 1 + len(others))
        admin.read("a", "--group", kept)
        admin.ottla("group", "delete", *others)
        self.recovers(admin, f"{command} {name}")
        name = self.exhaust(admin, "groups", command)
        self.alter(admin, "--groups", "100")
        self.recovers(admin, f"{command} {name}")

    def transactional_ids(self) -> None:
        admin, command = self.site.tenant("careful", "--transactional-ids", "2"), "produce a --transactional-id"
        admin.write("a", ["x"], "--transactional-id", "kept")
        name = self.exhaust(admin, "transactional-ids", command)
        admin.write("a", ["x"], "--transactional-id", "kept")
        self.alter(admin, "--transactional-ids", "100")
        self.recovers(admin, f"{command} {name}", "x\n")

    def responses_without_messages(self) -> None:
        """Metadata, JoinGroup, OffsetCommit and InitProducerId have only a code. Clients hint, and the log is exact."""
        admin = self.site.tenant("tiny", "--partitions", "1", "--groups", "0", "--transactional-ids", "0")
        admin.write("a", ["x"])
        self.refused(admin, "groups", "consume a -n 1 --queue new")
        for command in ("consume a --exit-at-end --group new", "produce new", "produce a --transactional-id new"):
            expect_in(admin.ottla(*command.split(), stdin="x\n", code=1), HINT)
        offsets = {"offsets": [{"topic": "a", "partition": 0, "offset": 1}]}
        for request in (("PUT /v1/groups/new/offsets", offsets), ("POST /v1/topics/new/records?create=true", {})):
            response = admin.http("gateway", *request)
            assert 400 <= response.status < 500, f"status {response.status}: {response.text}"
            expect_in(response.text, HINT)

        def unlogged() -> list[str]:
            logs = "".join(it.log() for it in self.site.brokers.values())
            return [it for it in ("groups", "transactional-ids", "partitions") if f"alter tiny --{it}" not in logs]

        wait("the limits that no broker's log names", unlogged, [])

    def schemas(self) -> None:
        admin = self.site.tenant("typed", "--schemas", "2")
        for name in ("one", "two", "one"):
            admin.ottla("schema", "register", name, "--type", "avro", stdin=schema(name))
        self.refused(admin, "schemas", "schema register three --type avro", schema("three"))
        response = admin.http("registry", "POST /subjects/three/versions", {"schema": schema("three")})
        self.refused_over_http(response, "schemas")
        expect("the usage", self.usage(admin, "schemas"), 2)
        for request in ("DELETE /subjects/two", "DELETE /subjects/two?permanent=true"):
            admin.http("registry", request).json()
        admin.ottla("schema", "register", "three", "--type", "avro", stdin=schema("three"))
        self.alter(admin, "--schemas", "3")
        admin.ottla("schema", "register", "four", "--type", "avro", stdin=schema("four"))

    def connections(self) -> None:
        def refusal() -> str:
            try:
                stack.enter_context(admin.wire())
            except ValueError as error:
                return str(error)
            return ""

        admin = self.site.tenant("chatty", "--connections", "2")
        wait("the connections", lambda: self.usage(admin, "connections"), 0)
        with ExitStack() as stack:
            first, _ = (stack.enter_context(admin.wire()) for _ in range(2))
            expect_in(refusal(), "Tenant chatty is limited to", "--connections")
            wait("the usage", lambda: self.usage(admin, "connections"), 2)
            expect("the metric", self.metric("connections", admin), 2)
            expect("another broker, and another tenant", (admin.signs_in(2), self.neighbor.signs_in()), (True, True))
            first.close()
            wait("the refusal after a close", refusal, "")
            expect_in(refusal(), "--connections")
            self.alter(admin, "--connections", "3")
            wait("the refusal after a raise", refusal, "")

    def no_connections(self) -> None:
        """The registry counts no connections, but a limit of 0 applies to it."""
        admin = self.site.tenant("locked")
        self.alter(admin, "--connections", "0")
        admin.wait_known(False)
        for request in (("GET /subjects",), ("POST /subjects/one/versions", {"schema": schema("one")})):
            expect(f"the status of {request[0]}", admin.http("registry", *request).status, 401)
        self.alter(admin, "--connections", "10")
        wait("the status after a raise", lambda: admin.http("registry", "GET /subjects").status, 200)

    def throttles(self, admin: User, limit: str, throttle: Callable[[User], int]) -> None:
        wait(f"whether {limit} throttles", lambda: throttle(admin) > 0, True)
        expect("the throttle time of another tenant", throttle(self.neighbor), 0)
        self.alter(admin, f"--{limit}", "unlimited")
        wait("the throttle time without a limit", lambda: throttle(admin), 0)

    def byte_rates(self) -> None:
        admin = self.site.tenant("busy", "--produce-rate", "16KiB", "--fetch-rate", "16KiB")
        admin.ottla("topic", "create", "load", "--partitions", "1")
        # A tenant's own quota cannot lift the operator's limit.
        admin.ottla(
            "quota", "set", "--default-user", "--producer-byte-rate", "1000000000", "--consumer-byte-rate", "1000000000"
        )
        self.throttles(admin, "produce-rate", lambda it: produce_throttle(it, 64 * KIB))
        self.throttles(admin, "fetch-rate", fetch_throttle)

    def request_time(self) -> None:
        def throttle(user: User) -> int:
            with user.wire() as wire:
                return next(filter(None, (request_throttle(wire) for _ in range(200))), 0)

        admin = self.site.tenant("restless")
        admin.ottla("topic", "create", *(f"topic-{it}" for it in range(5)), "--partitions", "10")
        self.alter(admin, "--request-percentage", "1")
        self.throttles(admin, "request-percentage", throttle)


def run(testbed: Testbed) -> None:
    it = Limits(testbed)
    if testbed.steps(it.start):
        testbed.each(it.partitions, it.storage, it.groups, it.transactional_ids, it.schemas, it.connections)
        testbed.each(it.no_connections, it.responses_without_messages, it.byte_rates, it.request_time)
