"""Two tenants and the default one use the same names through every interface."""

from __future__ import annotations

import json
import re
import select
import socket
import subprocess
from pathlib import Path

from confluent_kafka import Producer
from harness.stores import Directory
from harness.table import expect

from . import console, tokens
from .contents import Contents, schema
from .testbed import Site, Testbed
from .users import PATIENCE_SECONDS, PREFIX, TENANTS, User, expect_in, expect_no, wait

CLIENT_METRICS, CLUSTER_AUTHORIZATION_FAILED = 16, 31
REPORTS = (
    "topic list",
    "topic describe orders",
    "group list",
    "group describe billing",
    "group members billing",
    "group export billing",
    "queue list",
    "schema list",
    "user list",
    "acl list",
    "acl why --principal bob --topic orders --operation read",
    "quota list",
    "table list",
)
"""Commands that show one tenant, even to the operator."""
OTHER_REPORTS = (
    "topic list --internal",
    "topic describe missing",
    "topic create orders",
    "topic describe __consumer_offsets",
    "consume __consumer_offsets --exit-at-end",
    "consume __transaction_state --exit-at-end",
    "consume --regex .* --exit-at-end",
    "group describe missing",
    "txn list",
    "txn describe checkout",
    "view list",
    "link list",
    "top --once --internal",
    "broker list",
    "broker config get",
    "partition reassignments",
    "cluster info",
    "cluster status",
    "cluster storage",
    "cluster balance",
    "cluster backup --list",
)
"""A tenant may be refused these."""
OPERATOR_COMMANDS = (
    "link create outside --topics .* --dry-run",
    "link create outside --topics .*",
    "link create outside --topics .* --tenant acme",
    "broker config set log.retention.ms=30d",
    "broker config set message.max.bytes=8MiB --id 1",
    "broker logger set debug",
    "partition reassign orders --replication-factor 1",
    "cluster drain 3",
    "cluster can-stop 3",
    "cluster backup",
    "cluster restore",
    "cluster restore --take-over",
    "cluster erase --unknown --dry-run",
    "quota set --default-ip --connection-creation-rate 1000",
    "tenant create another --admin eve --no-password",
    "tenant alter acme --partitions unlimited",
    "tenant delete acme",
)


def is_denied(done: subprocess.CompletedProcess[str]) -> bool:
    return done.returncode == 1 and any(it in done.stderr for it in ("AUTHORIZATION_FAILED", "only the operator"))


class Surfaces:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, profiles = testbed, testbed.home / "profiles"
        self.outside = testbed.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        profiles.mkdir()
        (profiles / "outside.properties").write_text(f"bootstrap.servers=127.0.0.1:{self.outside.getsockname()[1]}\n")
        store = Directory(testbed.home / "store").settings("cluster")
        config = {"links_profiles_dir": str(profiles), "admin_token": f"file:{testbed.secret}"}
        self.site = Site(testbed, "site", 3, **config, **store)
        self.operator = self.site.operator

    def start(self) -> None:
        self.site.start()
        self.tenants = [self.site.tenant(it) for it in TENANTS]
        self.admins = [self.operator, *self.tenants]

    def plant(self) -> None:
        self.contents = [Contents(self.operator)]
        for admin in self.tenants:
            admin.expect_empty()
            self.contents.append(Contents(admin))

    def own_contents(self) -> None:
        for contents in self.contents:
            contents.check()

    def transactions(self) -> None:
        for admin in self.tenants:
            ids = sorted(it["transactional_id"] for it in admin.json("txn", "list")["transactions"])
            expect("the transactional ids", ids, ["checkout", admin.mark])
            expect("the status of their page", console.Visitor(admin).get("/transactions").status, 200)

    def status_counts(self) -> None:
        """The transactions have created an internal topic, which is not among a tenant's topics."""
        counts = re.findall(r"^(?:Topics|Partitions) +(.*)", self.tenants[0].ottla("cluster", "status"), re.MULTILINE)
        expect("the topics and partitions", counts, ["2", "2"])

    def open_transactions_do_not_hang(self) -> None:
        admin = self.tenants[0]
        producer = Producer(admin.librdkafka() | {"transactional.id": "checkout"})
        producer.init_transactions(PATIENCE_SECONDS)
        producer.begin_transaction()
        producer.produce("orders", admin.mark)
        expect("records that were not sent", producer.flush(PATIENCE_SECONDS), 0)
        try:
            for user in (admin, self.operator):
                expect_no("orders", "the list of hanging transactions", user.ottla("txn", "list", "--hanging"))
        finally:
            producer.abort_transaction(PATIENCE_SECONDS)

    def leaks_are_noticed(self) -> None:
        acme, globex = self.tenants
        for leak in (globex.mark, self.operator.mark, self.site.tenants()["acme"]["namespace"]):
            try:
                acme.ottla("topic", "describe", "orders", "--format", leak, code=2)
            except AssertionError as error:
                expect_in(str(error), " shows ")
            else:
                raise AssertionError(f"{leak} was not noticed")

    def passwords(self) -> None:
        for owner in self.contents:
            for other in self.contents:
                bob = other.bob.new_user("bob", other.bob.tenant)
                bob.login.password_file.write_text(owner.bob.login.password)
                expect(f"{bob.login.user} with the password of {owner.bob.login.user}", bob.signs_in(), owner is other)

    def delegation_tokens(self) -> None:
        made = [tokens.create(it) for it in self.admins]
        for admin, token in zip(self.admins, made, strict=True):
            expect(f"the tokens of {admin.tenant}", tokens.listed(admin), [token])
            for other in self.admins:
                expect(f"its token finds {other.mark}", tokens.sees(admin, token, other.mark), other is admin)
        assert tokens.expire(self.tenants[0], made[2]) != 0, "a tenant has expired another's token"
        expect("the error of expiring one's own token", tokens.expire(self.tenants[0], made[1]), 0)
        wait("an expired token", lambda: tokens.sees(self.tenants[0], made[1], "orders"), None)
        expect("the other token", tokens.sees(self.tenants[1], made[2], "orders"), True)

    def gateway(self) -> None:
        for admin in self.admins:
            admin.http(
                "gateway", "POST /v1/topics/items/records?create=true&schema=items-value", {"item": admin.mark}
            ).json()
            offsets = {"offsets": [{"topic": "items", "partition": 0, "offset": 1}]}
            admin.http("gateway", "PUT /v1/groups/report/offsets", offsets).json()
        for admin in self.admins:
            records = admin.http("gateway", "GET /v1/topics/items/records?decode=true").json()["records"]
            expect("the decoded records", [it["value"] for it in records], [{"item": admin.mark}])
            expect("the offsets", admin.offsets("report"), {"items": 1})
            topics = sorted(it for it in admin.http("gateway", "GET /topics").json() if not it.startswith("_"))
            expect("the topics", topics, ["items", admin.mark, "orders", "orders-eu"])
            for path in ("/topics/orders", "/topics/orders/partitions", "/brokers", "/v1/groups/billing/offsets"):
                admin.http("gateway", f"GET {path}").json()
            expect("a missing topic", admin.http("gateway", "GET /v1/topics/missing/records").status, 404)
        stored = self.site.tenants()["acme"]["namespace"].replace("/", "%2F")
        response = self.operator.http("gateway", f"GET /v1/topics/{stored}orders/records")
        assert response.status in (400, 403, 404), f"the operator reads a stored name: {response}"

    def registry(self) -> None:
        guids = {}
        for admin in self.admins:
            latest = admin.http("registry", "GET /subjects/items-value/versions/latest").json()
            guids[admin.tenant] = latest["guid"]
            expect("the first schema's id", latest["id"], 1)
            expect_in(admin.http("registry", "GET /schemas/ids/1").json()["schema"], admin.mark)
            second = {"schema": schema(f"{admin.mark}-second")}
            expect("the second id", admin.http("registry", "POST /subjects/:.own:x/versions", second).json()["id"], 1)
        self.tenants[0].http("registry", "PUT /config", {"compatibility": "NONE"}).json()
        for admin in self.admins:
            level = admin.http("registry", "GET /config").json()["compatibilityLevel"]
            expect("the compatibility", level, "NONE" if admin is self.tenants[0] else "BACKWARD")
            for path in ("/schemas", "/schemas?subjectPrefix=:*:", "/contexts", "/schemas/ids/1/subjects", "/mode"):
                response = admin.http("registry", f"GET {path}")
                response.json()
                expect_no(f"mark-of-(?!{admin.tenant})", path, response.text)
            for tenant, guid in guids.items():
                status = admin.http("registry", f"GET /schemas/guids/{guid}").status
                expect(f"a schema of {tenant} by its GUID", status, 200 if tenant == admin.tenant else 404)

    def queues(self) -> None:
        def receive(admin: User) -> dict:
            received: list[dict] = []
            request = "POST /v1/queues/workers/topics/jobs/receive?wait_ms=1000"
            wait("a job", lambda: received.extend(admin.http("gateway", request).json()["records"]) or len(received), 1)
            return received[0]

        for admin in self.admins:
            admin.ottla("queue", "create", "workers", "--topic", "jobs", "--partitions", "1")
            admin.write("jobs", [f"{admin.mark}-good"])
        for admin in self.admins:
            expect("a job", admin.ottla("consume", "jobs", "--queue", "workers", "-n", "1"), f"{admin.mark}-good\n")
            admin.write("jobs", [f"{admin.mark}-bad"])
        for admin, job in [(it, receive(it)) for it in self.admins]:
            expect("a job over HTTP", job["value"], f"{admin.mark}-bad")
            rejection = {"receipts": [job["receipt"]], "reason": admin.mark}
            if admin is not self.tenants[1]:
                status = (
                    self.tenants[1]
                    .http("gateway", "POST /v1/queues/workers/acknowledge", {"receipts": [job["receipt"]]})
                    .status
                )
                assert status != 200, f"{self.tenants[1].tenant} has settled a job of {admin.tenant}"
            admin.http("gateway", "POST /v1/queues/workers/reject", rejection).json()
        for admin in self.admins:
            wait("the dead letters", lambda it=admin: it.read("workers.dead"), [f"{admin.mark}-bad"])
            expect_in(admin.read("workers.dead", "--format", "json")[0], '"jobs"', '"workers"')
            admin.ottla("queue", "describe", "workers")
            admin.ottla("queue", "redrive", "workers")
            expect("a job after the redrive", receive(admin)["value"], f"{admin.mark}-bad")

    def tables(self) -> None:
        """A table's location is a path in the shared store, so it has the tenant's own prefix."""
        configs = ("--config", "ottla.table.enable=true", "--config", "ottla.table.commit.ms=5000")
        for contents in self.contents:
            admin = contents.admin
            admin.ottla("topic", "create", "sales", "--partitions", "1", *configs)
            column = {"name": f"column_{contents.count}", "type": "string"}
            own = json.dumps({"type": "record", "name": "Sale", "fields": [column]})
            admin.ottla("schema", "register", "sales-value", "--type", "avro", stdin=own)
            admin.write(
                "sales", [json.dumps({column["name"]: it}) for it in contents.values], "--schema", "sales-value"
            )
        locations = set()
        for contents in self.contents:
            admin = contents.admin
            wait(
                "the rows",
                lambda it=admin: it.json("table", "describe", "sales", own_prefix=True)["rows"],
                contents.count,
            )
            status = admin.json("table", "describe", "sales", own_prefix=True)
            expect("the bad records", status["bad_records"], 0)
            listed = admin.http("gateway", "GET /iceberg/v1/namespaces/ottla/tables").json()["identifiers"]
            expect("the catalog's tables", listed, [{"namespace": ["ottla"], "name": "sales"}])
            table = admin.http("gateway", "GET /iceberg/v1/namespaces/ottla/tables/sales", own_prefix=True).json()
            expect("the location in the catalog", table["metadata"]["location"], status["location"])
            expect(
                "the first column", table["metadata"]["schemas"][-1]["fields"][0]["name"], f"column_{contents.count}"
            )
            for location in (table["metadata-location"], table["metadata"]["snapshots"][-1]["manifest-list"]):
                assert Path(location.removeprefix("file://")).is_file(), f"{location} does not exist"
            locations.add(status["location"])
        expect("different locations", len(locations), len(self.contents))

    def reports(self) -> None:
        for command in REPORTS:
            for admin in self.admins:
                output = admin.ottla(*command.split())
                expect_no(f"mark-of-(?!{admin.tenant})|{PREFIX}", f"`ottla {command}`", output)
        acme = self.tenants[0]
        for command in OTHER_REPORTS:
            done = acme.attempt(*command.split())
            assert done.returncode in (0, 1, 4), f"`ottla {command}` ended with {done.returncode}: {done.stderr}"
        expect(
            "a tenant's tenants",
            [it["name"] for it in acme.json("tenant", "list", own_prefix=True)["tenants"]],
            ["acme"],
        )

    def console(self) -> None:
        for admin in self.tenants:
            console.crawl(admin)
        expect_in(console.Visitor(self.operator).get("/tenants").text, *TENANTS)

    def metrics(self) -> None:
        expect("the metrics for a tenant's admin", self.tenants[0].http("admin", "GET /metrics").status, 401)
        text = self.operator.http(
            "admin", "GET /metrics", Authorization=f"Bearer {self.testbed.secret.read_text()}"
        ).text
        expect_in(text, *(f'ottla_tenant_partitions{{tenant="{it}"}}' for it in TENANTS))
        # A broker without a token recognizes the series that it hides from other hosts by these labels.
        unlabeled = [it for it in text.splitlines() if '{tenant="' not in it and '="@' not in it]
        expect_no("|".join(TENANTS), "a series without a tenant or a stored name", "\n".join(unlabeled))

    def operator_commands(self) -> None:
        acme = self.tenants[0]
        ends = {it: acme.attempt(*it.split()) for it in OPERATOR_COMMANDS}
        wrong = {command: (it.returncode, it.stderr) for command, it in ends.items() if not is_denied(it)}
        assert not wrong, f"these were not rejected: {wrong}"
        with acme.wire() as wire:
            code = wire.set_config(CLIENT_METRICS, "all", "metrics", "*")
        expect("the error of a subscription to all clients' metrics", code, CLUSTER_AUTHORIZATION_FAILED)
        expect("connections to a link's source", select.select([self.outside], [], [], 0)[0], [])
        expect("the links", self.operator.json("link", "list"), [])
        expect("the limit", self.site.tenants()["acme"]["limits"]["partitions"], 1000)


def run(testbed: Testbed) -> None:
    it = Surfaces(testbed)
    if testbed.steps(it.start, it.plant):
        testbed.each(it.own_contents, it.transactions, it.leaks_are_noticed, it.passwords, it.delegation_tokens)
        testbed.each(it.status_counts, it.open_transactions_do_not_hang, it.gateway, it.registry)
        testbed.each(it.queues, it.tables, it.reports, it.console, it.metrics, it.operator_commands)
