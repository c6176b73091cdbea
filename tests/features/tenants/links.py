"""Two clusters with equal names, schema ids and producer ids become two tenants of a third."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer
from harness.routes import Routes
from harness.table import expect

from .contents import schema
from .testbed import Site, Testbed
from .users import PATIENCE_SECONDS, TENANTS, User, expect_in, wait

EVERY_VALUE = "@value!=hidden"


def producer_ids(user: User) -> list[int]:
    with Routes(user.bootstrap, PATIENCE_SECONDS, user.login) as routes:
        return sorted({it.producer_id for it in routes.to(routes.leader("orders", 0)).stored("orders", 0)})


class Move:
    """One source and its tenant."""

    def __init__(self, testbed: Testbed, name: str) -> None:
        self.name, self.source, self.mark = name, Site(testbed, name, 1), f"mark-of-{name}"
        self.number = 1 + TENANTS.index(name)
        self.values: list[str] = []
        self.topics = [self.mark, "orders"]
        self.admin: User

    def write(self, user: User, phase: str) -> None:
        """Writes idempotently, and in two transactions. Each source aborts the one that the other commits."""
        self.values.append(f"{self.mark}-{phase}")
        user.write("orders", self.values[-1:])
        producer = Producer(user.librdkafka() | {"transactional.id": "checkout"})
        producer.init_transactions(PATIENCE_SECONDS)
        for number in (1, 2):
            value = f"{self.mark}-{phase}-{number}"
            producer.begin_transaction()
            producer.produce("orders", value)
            expect("records that were not sent", producer.flush(PATIENCE_SECONDS), 0)
            if number == self.number:
                producer.commit_transaction(PATIENCE_SECONDS)
                self.values.append(value)
            else:
                producer.abort_transaction(PATIENCE_SECONDS)

    def plant(self) -> None:
        self.source.start()
        user = self.source.operator
        user.ottla("topic", "create", "orders", self.mark, "--partitions", "1")
        self.write(user, "before")
        offsets = {"offsets": [{"topic": "orders", "partition": 0, "offset": self.number}]}
        user.http("gateway", "PUT /v1/groups/billing/offsets", offsets).json()
        user.ottla("schema", "register", "items-value", "--type", "avro", stdin=schema(self.mark))
        user.ottla("acl", "allow", "--principal", "bob", "--topic", self.mark, "--operation", "read")
        user.ottla("quota", "set", "--principal", "bob", "--producer-byte-rate", str(self.number * 1_000_000))

    def profile(self) -> str:
        broker, login = self.source.brokers[1], self.source.operator.login
        settings = {"bootstrap.servers": broker.bootstrap} | login.librdkafka()
        settings |= {
            "schema.registry.url": f"http://{broker.registry}",
            "basic.auth.user.info": f"admin:{login.password}",
        }
        return "".join(f"{key}={value}\n" for key, value in settings.items())

    def check(self) -> None:
        admin = self.admin
        wait("the topics", lambda: admin.names("topic"), sorted(self.topics))
        wait("the records", lambda: admin.read("orders"), self.values)
        wait("the offsets", lambda: admin.offsets("billing"), {"orders": self.number})
        wait("the first schema", lambda: self.mark in admin.http("registry", "GET /schemas/ids/1").text, True)
        wait(
            "the ACLs",
            lambda: [(it["principal"], it["name"]) for it in admin.json("acl", "list")["acls"]],
            [("User:bob", self.mark)],
        )
        quota = {"entity": {"user": "bob"}, "rates": {"producer_byte_rate": self.number * 1e6}}
        wait("the quotas", lambda: admin.json("quota", "list")["quotas"], [quota])


class Links:
    def __init__(self, testbed: Testbed) -> None:
        self.profiles = testbed.home / "profiles"
        self.profiles.mkdir()
        self.site = Site(testbed, "site", 3, links_profiles_dir=str(self.profiles))
        self.operator, self.moves = self.site.operator, [Move(testbed, it) for it in TENANTS]

    def start(self) -> None:
        self.site.start()
        for move in self.moves:
            move.plant()
            move.admin = self.site.tenant(move.name)
            (self.profiles / f"from-{move.name}.properties").write_text(move.profile())
        expect("the sources' producer ids", *(producer_ids(it.source.operator) for it in self.moves))
        self.operator.write("orders", [self.operator.mark])

    def mirror(self) -> None:
        expect_in(
            self.operator.attempt("link", "create", "from-acme", "--topics", ".*", "--tenant", "nobody").stderr,
            "nobody",
        )
        expect("the links after a refusal", self.operator.json("link", "list"), [])
        for move in self.moves:
            self.operator.ottla("link", "create", f"from-{move.name}", "--topics", ".*", "--tenant", move.name)
            move.write(move.source.operator, "during")
        for move in self.moves:
            move.check()
            expect("the producer ids", producer_ids(move.admin), producer_ids(move.source.operator))

    def default_tenant_is_untouched(self) -> None:
        operator = self.operator
        expect("its topics and groups", (operator.names("topic"), operator.names("group")), (["orders"], []))
        expect("its records", operator.read("orders"), [operator.mark])
        for command, key in {"schema": "subjects", "acl": "acls", "quota": "quotas"}.items():
            expect(f"its {key}", operator.json(command, "list")[key], [])
        operator.ottla("schema", "register", "items-value", "--type", "avro", stdin=schema(operator.mark))
        expect_in(operator.ottla("schema", "get", "--id", "1"), operator.mark)

    def while_mirroring(self) -> None:
        for move in self.moves:
            admin, link = move.admin, f"from-{move.name}"
            expect_in(admin.ottla("produce", "orders", stdin="x\n", code=1), "POLICY_VIOLATION")
            admin.ottla("schema", "register", "other", "--type", "avro", stdin=schema("other"), code=1)
            admin.attempt("link", "list")
            for command in (f"link pause {link}", f"link promote {link} --all --apply", f"link delete {link}"):
                assert admin.attempt(*command.split()).returncode in (1, 4), f"a tenant may run `ottla {command}`"
            expect("the topics that a synced ACL shows", admin.create_user("bob").names("topic"), [move.mark])
            expect_in(self.operator.ottla("tenant", "delete", move.name, code=1), link)
            expect_in(self.operator.ottla("link", "describe", link), "orders", "mirroring")

    def verify(self) -> None:
        """No Fetch crosses tenants, so the command may refuse. It must not compare the operator's own topic."""
        for move in self.moves:
            link = f"from-{move.name}"
            done = self.operator.attempt(
                "link", "verify", link, "--source-profile", str(self.profiles / f"{link}.properties")
            )
            is_explained = done.returncode == 1 and f"tenant {move.name}" in done.stderr
            assert done.returncode == 0 or is_explained, done.stderr + done.stdout

    def view_at_the_source(self) -> None:
        source = self.moves[0].source.operator
        source.ottla("view", "create", "orders-kept", "--from", "orders", "--filter", EVERY_VALUE)

        def is_reported() -> bool:
            return "orders-kept is a view" in self.operator.attempt("link", "describe", "from-acme").stdout

        wait("the link's problem", is_reported, True)
        assert "orders-kept" not in self.moves[0].admin.ottla("topic", "list")
        source.ottla("view", "delete", "orders-kept")

    def view_of_a_mirror(self) -> None:
        """Records can arrive before their schemas, so only headers can be tested while schemas are synced."""
        move, create = self.moves[1], ("view", "create", "--from", "orders", "--filter")
        admin, sync = move.admin, ("link", "alter", "from-globex", "--sync-schemas")
        admin.ottla(*create, "@header.region=eu", "by-header")
        move.topics.append("by-header")
        for condition in ("@key.id=1", EVERY_VALUE):
            expect_in(admin.ottla(*create, condition, "refused", code=1), "is a mirror")
        self.operator.ottla(*sync, "false")
        wait("the exit code without the sync", lambda: admin.attempt(*create, EVERY_VALUE, "by-value").returncode, 0)
        move.topics.append("by-value")
        self.operator.ottla(*sync, "true")
        states = {it["name"]: it["state"] for it in admin.json("view", "list")["views"]}
        expect("the views", states, {"by-header": "active", "by-value": "disabled"})
        expect_in(admin.ottla("consume", "by-value", "--exit-at-end", code=1), "TOPIC_AUTHORIZATION_FAILED")

    def resync_names_views(self) -> None:
        """Both links have a mirror of this name, and only one of them has views."""
        for move in self.moves:
            done = self.operator.attempt("link", "resync", f"from-{move.name}", "--topics", "orders", "--dry-run")
            preview = done.stdout + done.stderr
            expect_in(preview, "delete mirror orders")
            is_named = "disable view by-header of tenant globex for good" in preview
            expect(f"whether the preview for {move.name} names the view", is_named, move.name == "globex")

    def rollback(self) -> None:
        profile = str(self.profiles / "from-acme.properties")
        refusal = self.operator.ottla("link", "rollback", "from-acme", "--all", "--source-profile", profile, code=1)
        expect_in(refusal, "cannot be rolled back")

    def promote(self) -> None:
        def promote(move: Move) -> None:
            self.operator.ottla("link", "promote", f"from-{move.name}", "--all", "--apply", "--restart-producers")

        with ThreadPoolExecutor() as pool:
            list(pool.map(promote, self.moves))
        for move in self.moves:
            move.write(move.admin, "after")
        for move in self.moves:
            move.check()
            mirrored = producer_ids(move.source.operator)
            expect("new producer ids", len(set(producer_ids(move.admin)) - set(mirrored)), 2)
            second = {"schema": schema(f"{move.mark}-second")}
            assert move.admin.http("registry", "POST /subjects/other/versions", second).json()["id"] > 1

    def promotion_enables_views(self) -> None:
        move = self.moves[1]
        wait("the view's records", lambda: move.admin.read("by-value"), move.values)

    def delete(self) -> None:
        for move in self.moves:
            self.operator.ottla("link", "delete", f"from-{move.name}")
        self.operator.ottla("tenant", "delete", self.moves[0].name)
        self.moves[1].check()


def run(testbed: Testbed) -> None:
    it = Links(testbed)
    if testbed.steps(it.start, it.mirror):
        testbed.each(it.default_tenant_is_untouched, it.while_mirroring, it.verify)
        testbed.each(it.view_at_the_source, it.view_of_a_mirror, it.resync_names_views, it.rollback)
        if testbed.steps(it.promote):
            testbed.each(it.promotion_enables_views, it.delete)
