"""Tenants through restarts, health checks, deletion and a migration."""

from __future__ import annotations

import json
from dataclasses import replace

from harness import releases
from harness.routes import Routes
from harness.table import expect
from harness.wire import Wire

from . import console, tokens
from .contents import Contents
from .testbed import Site, Testbed
from .users import PATIENCE_SECONDS, TENANTS, expect_in, wait

BEFORE_TENANTS = "6928ea6"
"""The last release below cluster version 17."""


def is_closed(wire: Wire) -> bool:
    """Waits for the broker to close an idle connection."""
    try:
        return wire.socket.recv(1) == b""
    except TimeoutError:
        return False
    except OSError:
        return True


class Lifecycle:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.site = testbed, Site(testbed, "site", 3)
        self.operator = self.site.operator

    def start(self) -> None:
        self.site.start()
        self.acme, self.globex = (Contents(self.site.tenant(it, "--storage", "1GiB")) for it in TENANTS)
        self.token = tokens.create(self.acme.admin)

    def settings(self) -> dict[str, tuple]:
        return {name: (it["namespace"], it["admins"], it["limits"]) for name, it in self.site.tenants().items()}

    def restart(self) -> None:
        before = self.settings()
        self.site.kill()
        self.site.start()
        expect("the tenants", self.settings(), before)
        self.acme.check()
        self.globex.check()
        expect("whether the token works", tokens.sees(self.acme.admin, self.token, "orders"), True)

    def health(self) -> None:
        admin = self.globex.admin
        before = self.operator.json("cluster", "status")["partitions"]
        admin.ottla("topic", "create", "lonely", "--partitions", "1", "--replication-factor", "1")
        admin.write("lonely", ["x"])
        wait("the cluster's partitions", lambda: self.operator.json("cluster", "status")["partitions"], before + 1)
        with Routes(admin.bootstrap, PATIENCE_SECONDS, admin.login) as routes:
            (host,) = routes.view("lonely").parts[0].replicas
        stored = self.site.tenants()["globex"]["namespace"] + "lonely"
        expect_in(self.operator.ottla("cluster", "can-stop", str(host), code=1), stored)

        def leaderless() -> str:
            return str(json.loads(self.operator.attempt("cluster", "status", "--format", "json").stdout)["leaderless"])

        others = {number: it for number, it in self.site.brokers.items() if number != host}
        visitor = console.Visitor(replace(self.operator, brokers=others))
        self.site.brokers[host].kill()
        try:
            wait("whether the status names the partition", lambda: stored in leaderless(), True)
            for path in ("/", "/partitions"):
                wait(f"whether the console names it at {path}", lambda it=path: stored in visitor.get(it).text, True)
        finally:
            self.site.brokers[host].start()
        self.site.wait_healthy()
        admin.ottla("topic", "delete", "lonely")

    def preview(self) -> None:
        self.operator.ottla("view", "create", "shared", "--from", "orders", "--from-tenant", "acme")
        done = self.operator.attempt("tenant", "delete", "acme", "--dry-run")
        expect("the exit code", done.returncode, 0)
        effects = ("delete tenant acme", "2 topics", "2 groups", "2 transactional ids", "2 schemas", "3 users")
        expect_in(done.stdout + done.stderr, *effects, "view orders-eu", "view shared")
        self.acme.check()

    def delete(self) -> None:
        stack = self.testbed.stack
        self.wires = [stack.enter_context(self.acme.admin.wire(it)) for it in self.site.brokers]
        self.neighbor = stack.enter_context(self.globex.admin.wire())
        self.operator.ottla("tenant", "delete", "acme")
        self.acme.admin.wait_known(False)
        self.old_admin_sees_nothing()
        expect("its token", tokens.sees(self.acme.admin, self.token, "orders"), None)
        expect("the tenants", list(self.site.tenants()), ["globex"])
        expect("the views", [it["tenant"] for it in self.operator.json("view", "list")["views"]], ["globex"])
        self.operator.ottla("tenant", "delete", "acme", code=4)
        self.operator.ottla("tenant", "delete", "acme", "--if-exists")

    def old_admin_sees_nothing(self) -> None:
        """The HTTP ports remember a verified password for a while, as they do for a deleted user."""
        wait("the status at the gateway", lambda: self.acme.admin.http("gateway", "GET /topics").status, 401)
        response = self.acme.admin.http("registry", "GET /subjects")
        assert response.status == 401 or response.json() == [], response.text

    def connections_end(self) -> None:
        expect("another tenant's connection", self.neighbor.partitions("orders"), 1)
        assert all(map(is_closed, self.wires)), "an idle connection of the deleted tenant stays open"

    def inherits_nothing(self) -> None:
        admin = self.successor = self.site.tenant("acme")
        admin.expect_empty()
        expect("the old passwords", (self.acme.admin.signs_in(), self.acme.bob.signs_in()), (False, False))
        expect("the old token", (tokens.listed(admin), tokens.sees(admin, self.token, "orders")), ([], None))
        expect("the old schema", admin.http("registry", "GET /schemas/ids/1").status, 404)
        assert "storage" not in self.site.tenants()["acme"]["limits"], "the old limit applies"
        admin.write("orders", ["new"], "--transactional-id", "checkout")
        expect("the old offsets", admin.offsets("billing"), {})
        wait("the records", lambda: admin.read("orders", "--group", "billing"), ["new"])
        expect(
            "a new schema's id",
            admin.http("registry", "POST /subjects/new/versions", {"schema": '"int"'}).json()["id"],
            1,
        )
        self.old_admin_sees_nothing()

    def restart_after_deletion(self) -> None:
        self.site.kill()
        self.site.start()
        self.globex.check()
        expect("the topics", self.successor.names("topic"), ["orders"])
        expect("the groups", self.successor.names("group"), ["billing"])
        expect("the records", self.successor.read("orders"), ["new"])
        expect("the old password", self.acme.admin.signs_in(), False)

    def nothing_is_left(self) -> None:
        """The operator's list has the stored transactional ids of all tenants."""

        def prefixes() -> set[str]:
            return {
                it["transactional_id"].split("/")[0] + "/" for it in self.operator.json("txn", "list")["transactions"]
            }

        wait("the prefixes in use", prefixes, {it["namespace"] for it in self.site.tenants().values()})

    def after_a_migration(self) -> None:
        self.site.kill()
        site = Site(self.testbed, "old", 1)
        broker = site.brokers[1]
        broker.binary = releases.binary(BEFORE_TENANTS)
        site.start()
        site.operator.write("orders", [site.operator.mark])
        broker.stop()
        broker.binary = None
        site.start()
        site.tenant("acme").expect_empty()
        expect("the earlier records", site.operator.read("orders"), [site.operator.mark])


def run(testbed: Testbed) -> None:
    it = Lifecycle(testbed)
    if testbed.steps(it.start):
        testbed.each(it.restart, it.preview)
        if testbed.steps(it.delete):
            testbed.steps(it.connections_end)
            testbed.steps(it.inherits_nothing, it.restart_after_deletion, it.nothing_is_left)
        testbed.steps(it.health)
    testbed.steps(it.after_a_migration)
