"""Gives each tenant the same names with marked contents, and checks that it has exactly those."""

from __future__ import annotations

import json

from harness.table import expect

from .users import DEFAULT, TENANTS, User, expect_in, wait


def schema(mark: str) -> str:
    return json.dumps({"type": "record", "name": "Order", "doc": mark, "fields": [{"name": "item", "type": "string"}]})


class Contents:
    """The topic `orders`, the group `billing`, the user `bob` and so on, and one of each kind named by the mark."""

    def __init__(self, admin: User, *topic_options: str) -> None:
        self.admin, mark = admin, admin.mark
        self.count = 2 + (DEFAULT, *TENANTS).index(admin.tenant)
        """Differs between tenants, so that offsets and quotas do too."""
        self.values = [f"{mark}-{it}" for it in range(self.count)]

        admin.ottla("topic", "create", "orders", mark, "--partitions", "1", *topic_options)
        admin.write("orders", self.values, "--header", "region=eu")
        expect("what a group reads", admin.read("orders", "--group", "billing"), self.values)
        admin.write("orders", [f"{mark}-late"], "--transactional-id", "checkout", "--header", "region=us")
        admin.write(mark, [mark], "--transactional-id", mark)
        wait("the committed records", lambda: admin.read(mark), [mark])
        admin.read(mark, "--group", mark)
        admin.ottla("view", "create", "orders-eu", "--from", "orders", "--filter", "@header.region=eu")
        for subject in ("items-value", f"{mark}-value"):
            admin.ottla("schema", "register", subject, "--type", "avro", stdin=schema(mark))

        self.bob = admin.create_user("bob")
        admin.create_user(mark)
        admin.ottla("acl", "allow", "--principal", "bob", "--topic", "orders", "--operation", "read")
        admin.ottla("acl", "allow", "--principal", mark, "--topic", "*", "--operation", "read")
        admin.ottla("quota", "set", "--principal", "bob", "--producer-byte-rate", str(self.count * 1_000_000))

    def check(self) -> None:
        admin, mark = self.admin, self.admin.mark
        wait(f"the topics of {admin.tenant}", lambda: admin.names("topic"), [mark, "orders", "orders-eu"])
        wait("the records", lambda: admin.read("orders"), [*self.values, f"{mark}-late"])
        expect("the view's records", admin.read("orders-eu"), self.values)
        wait("the groups", lambda: admin.names("group"), ["billing", mark])
        expect("the offsets", admin.offsets("billing"), {"orders": self.count})
        expect("the subjects", admin.http("registry", "GET /subjects").json(), ["items-value", f"{mark}-value"])
        expect_in(admin.ottla("schema", "get", "--id", "1"), mark)

        expect("the users", [it for it in admin.names("user") if it != "ann"], ["bob", mark])
        acls = sorted((it["principal"], it["name"]) for it in admin.json("acl", "list")["acls"])
        expect("the ACLs", acls, [("User:bob", "orders"), (f"User:{mark}", "*")])
        quota = {"entity": {"user": "bob"}, "rates": {"producer_byte_rate": self.count * 1e6}}
        expect("the quotas", admin.json("quota", "list")["quotas"], [quota])
        expect("what bob reads", self.bob.read("orders"), [*self.values, f"{mark}-late"])
        expect_in(self.bob.ottla("consume", mark, "--exit-at-end", code=1), "TOPIC_AUTHORIZATION_FAILED")
