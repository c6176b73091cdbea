"""`ottla apply` creates, changes and prunes tenants and views."""

from __future__ import annotations

from harness.table import expect

from .testbed import Site, Testbed
from .users import TENANTS, User, expect_in

DIFFERS = 6
ORDERS = "[topics.orders]\npartitions = 1\n"
OWN_VIEW = '[[views]]\nname = "orders-us"\nfrom = "orders"\nfilter = "@header.region=us"\n'
SHARED_VIEW = '[[views]]\nname = "orders-eu"\nfrom = "orders"\nfilter = "@header.region=eu"\nto_tenant = "acme"\n'


def section(admin: User, limits: str = "") -> str:
    name = admin.login.user.split("@")[0]
    return f'[tenants.{admin.tenant}]\n{limits}\nadmins.{name}.password = "file:{admin.login.password_file}"\n'


def user_section(user: User) -> str:
    return f'[users.{user.login.user.split("@")[0]}]\npassword = "file:{user.login.password_file}"\n'


class Apply:
    def __init__(self, testbed: Testbed) -> None:
        self.site = Site(testbed, "site", 1)
        self.operator = self.site.operator
        self.acme, self.globex = (self.operator.new_user("ann", it) for it in TENANTS)
        self.whole = ORDERS + section(self.acme, 'storage = "1GiB"\npartitions = 10') + section(self.globex)
        self.whole += OWN_VIEW + SHARED_VIEW

    def apply(self, text: str, *options: str, code: int = 0, user: User | None = None) -> str:
        file = self.site.home / "cluster.toml"
        file.write_text(text)
        return (user or self.operator).ottla("apply", "--file", str(file), *options, code=code)

    def views(self) -> list[tuple[str, str]]:
        return sorted((it["tenant"], it["name"]) for it in self.operator.json("view", "list")["views"])

    def create(self) -> None:
        self.site.start()
        plan = self.apply(self.whole, "--dry-run", code=DIFFERS)
        expect_in(plan, "+ tenant acme", "+ tenant globex", "+ view orders-eu of tenant acme", "5 to create")
        expect("the tenants and views after a dry run", (self.site.tenants(), self.views()), ({}, []))
        self.apply(self.whole)
        limits = self.site.tenants()["acme"]["limits"]
        expect("the limits", (limits["storage"], limits["partitions"]), (1 << 30, 10))
        self.globex.expect_empty()
        for region in ("eu", "us"):
            self.operator.write("orders", [region], "--header", f"region={region}")
        expect("the views' records", (self.acme.read("orders-eu"), self.operator.read("orders-us")), (["eu"], ["us"]))

    def again(self) -> None:
        before = self.site.tenants()["acme"]["namespace"], self.views()
        everything = ("--prune", "topics,tenants,views")
        self.apply(self.whole, "--dry-run", *everything)
        self.apply(self.whole, *everything)
        expect("the tenant and the views", (self.site.tenants()["acme"]["namespace"], self.views()), before)
        expect("whether the admin signs in", self.acme.signs_in(), True)

    def within_a_tenant(self) -> None:
        text = ORDERS + OWN_VIEW
        self.apply(text, "--prune", "topics,views", user=self.acme)
        self.apply(text, "--prune", "topics,views", "--dry-run", user=self.acme)
        expect("its topics", self.acme.names("topic"), ["orders", "orders-eu", "orders-us"])
        self.apply(section(self.acme, 'partitions = "unlimited"'), code=1, user=self.acme)
        expect("the limit", self.site.tenants()["acme"]["limits"]["partitions"], 10)

    def passwords(self) -> None:
        """The default tenant has a user of the same name, which already has the new password."""
        old, namesake = self.acme.create_user("billing"), self.operator.create_user("billing")
        new = self.acme.new_user("billing", "acme")
        new.login.password_file.write_text(namesake.login.password)
        self.apply(user_section(old), "--dry-run", user=self.acme)
        expect_in(self.apply(user_section(new), user=self.acme), "~ user billing")
        expect("whether the passwords work", (old.signs_in(), new.signs_in()), (False, True))

    def prune_users(self) -> None:
        """A tenant's admins are kept, and `admin` is an ordinary name there."""
        self.globex.create_user("unlisted")
        text = user_section(self.globex.new_user("admin", "globex"))
        self.apply(text, "--prune", "users", user=self.globex)
        expect("the users", self.globex.names("user"), ["admin", "ann"])

    def refusals(self) -> None:
        changed = self.whole.replace("region=eu", "region=asia").replace("partitions = 10", "partitions = 20")
        expect_in(self.apply(changed, code=1), "! view orders-eu")
        expect("the limit after a refused plan", self.site.tenants()["acme"]["limits"]["partitions"], 10)
        expect_in(self.apply(section(self.acme, "shoe_size = 1"), code=2), "shoe_size")
        self.apply(ORDERS, "--prune", "tenants", code=2)

    def change(self) -> None:
        bob = self.operator.new_user("bob", "acme")
        text = section(bob, 'storage = "unlimited"\npartitions = 20')
        expect_in(self.apply(text, "--dry-run", code=DIFFERS), "~ tenant acme", "partitions 10 -> 20", "admin bob")
        self.apply(text)
        self.apply(text, "--dry-run")
        tenant = self.site.tenants()["acme"]
        expect("the tenant", (tenant["admins"], tenant["limits"]["partitions"]), (["bob"], 20))
        assert "storage" not in tenant["limits"], tenant
        bob.ottla("topic", "create", "by-bob")
        self.acme.ottla("topic", "create", "by-ann", code=1)

    def prune(self) -> None:
        self.globex.write("orders", ["x"])
        text, everything = ORDERS + section(self.acme) + OWN_VIEW, ("--prune", "tenants,views")
        self.apply(text)
        expect("the tenants without --prune", list(self.site.tenants()), list(TENANTS))
        plan = self.apply(text, *everything, "--dry-run", code=DIFFERS)
        expect_in(plan, "- tenant globex", "- view orders-eu of tenant acme", "2 to delete")
        expect("the records after a dry run", self.globex.read("orders"), ["x"])
        self.apply(text, *everything)
        self.apply(text, *everything, "--dry-run")
        expect("the tenants", list(self.site.tenants()), ["acme"])
        expect("the views", self.views(), [("acme", "orders-us"), ("default", "orders-us")])


def run(testbed: Testbed) -> None:
    it = Apply(testbed)
    if testbed.steps(it.create):
        testbed.each(it.again, it.within_a_tenant, it.passwords, it.prune_users, it.refusals, it.change, it.prune)
