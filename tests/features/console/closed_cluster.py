"""The steps with a cluster that has users: what the admin sets up, and what a user with few rights then gets."""

from __future__ import annotations

import json
import re

from behind_proxy import the_console_works_under_a_path_prefix
from dev_cluster import PATIENCE, Dev
from harness.table import eventually, expect
from playwright.sync_api import expect as see
from visitor import MARKUP, Visitor

PASSWORD = "ann's pass wörd & more"
SECRET = "only for the admin"


def sign_in(visitor: Visitor, user: str, password: str) -> None:
    visitor.press("Sign in", {"User": user, "Password": password})
    see(visitor.page.get_by_role("button", name=f"Sign out {user}")).to_be_visible()


def nothing_is_shown_before_signing_in(visitor: Visitor, dev: Dev) -> None:
    assert dev.login is not None
    for topic, value in (("news", "for all"), ("salaries", SECRET)):
        dev.ottla("topic", "create", topic, "--partitions", "3")
        dev.ottla("produce", topic, typed=value + "\n")
    for path in ("/", "/topics", "/messages"):
        expect(f"the status of {path}", visitor.open(path, topic="salaries"), 403)
        see(visitor.page.get_by_role("heading", level=1)).to_have_text("Sign in")
    visitor.refused("Sign in", "rejected these credentials", {"User": "admin", "Password": "wrong"})
    visitor.inspect("sign-in")
    sign_in(visitor, "admin", dev.login.password)
    visitor.sees(SECRET)
    visitor.follow("Overview")
    visitor.sees("The cluster is healthy: 3 brokers")
    expect("cells that a broker has not told", [row for row in visitor.rows("Brokers") if "?" in row], [])


def the_admin_makes_users_rights_and_quotas(visitor: Visitor, dev: Dev) -> None:
    visitor.follow("Users")
    for user in ("ann", MARKUP):
        visitor.press("Create", {"User": user, "Password": "the first password"}, visitor.unfold("Create user"))
    creation = visitor.unfold("Create user")
    form = visitor.ask("Create", {"User": "ann", "Password": "a slip"}, creation)
    see(form).to_contain_text("replace the password of the existing user ann")
    form.get_by_role("link", name="Cancel").click()
    see(form).to_have_count(0)
    see(creation.get_by_label("User", exact=True)).to_have_value("ann")
    creation.get_by_role("button", name="Close").click()
    form = visitor.ask("Change password", within=visitor.row("Users", re.compile("^ann")))
    visitor.press("Set the password", {"Password": PASSWORD}, form)
    expect("the users", [row[0] for row in visitor.rows("Users")], [MARKUP, "ann"])
    visitor.inspect("users")
    visitor.follow("ACLs")
    for user, name in (("ann", "news"), (MARKUP, MARKUP)):
        fields = {"User": user, "Operation": "Read", "Resource type": "Topic" if user == "ann" else "Group", "Resource name": name}
        visitor.press("Create", fields, visitor.unfold("Create ACL"))
    shown = sorted(row[:5] for row in visitor.rows("ACLs"))
    expect(
        "the ACLs",
        shown,
        [[f"User:{MARKUP}", "Allow", "Read", "Group", MARKUP], ["User:ann", "Allow", "Read", "Topic", "news"]],
    )
    visitor.inspect("rights")
    form = visitor.ask("Delete", within=visitor.row("ACLs", "planted"))
    form.get_by_role("link", name="Cancel").click()
    see(form).to_have_count(0)
    visitor.press("Delete ACL", within=visitor.ask("Delete", within=visitor.row("ACLs", "planted")))
    expect("the ACLs left", [row[0] for row in visitor.rows("ACLs")], ["User:ann"])
    visitor.follow("Quotas")
    fields = {"User": "ann", "Client id": MARKUP, "Quota": "consumer_byte_rate", "Rate per second": "5000000"}
    visitor.press("Set", fields, visitor.unfold("Set quota"))
    expect("the quotas", [row[:4] for row in visitor.rows("Quotas")], [["ann", MARKUP, "", "consumer_byte_rate"]])
    visitor.inspect("quotas")
    eventually(
        "the command has the quota", lambda: "5000000" in dev.ottla("quota", "list", "--format", "json"), True, PATIENCE
    )
    visitor.press("Delete quota", within=visitor.ask("Delete"))
    visitor.sees("No quotas found")
    eventually(
        "the command's quotas",
        lambda: json.loads(dev.ottla("quota", "list", "--format", "json"))["quotas"],
        [],
        PATIENCE,
    )


def a_user_sees_and_does_only_what_she_may(visitor: Visitor, dev: Dev) -> None:
    with visitor.another() as ann:
        # She comes by a link to a page that she may not see, and is signed in all the same.
        ann.open("/users")
        sign_in(ann, "ann", PASSWORD)
        ann.sees("ottla acl why")
        ann.follow("Slow requests")
        ann.sees("require the DescribeConfigs permission on the cluster")
        for section in ("Overview", "Groups", "Partitions", "Transactions", "Topics"):
            ann.follow(section)
            ann.draw(f"ann-{section.lower()}")
            expect(f"{section} names the other topic", "salaries" in ann.page.content(), False)
        expect("her topics", [row[0] for row in ann.rows("Topics")], ["news"])
        ann.refused("Create", "acl why", {"Name": "hers"}, ann.unfold("Create topic"))
        ann.page.keyboard.press("Escape")
        ann.follow("news")
        ann.refused("Delete", "acl why", {"Type the topic name": "news"}, ann.ask("Delete topic"))
        ann.page.keyboard.press("Escape")
        ann.follow("Messages")
        expect("the values", [row[4] for row in ann.rows("Messages")], ["for all"])
        for path in ("/messages", "/topic", "/topic/configs", "/users", "/acls", "/quotas", "/links"):
            expect(f"the status of {path}", ann.open(path, topic="salaries"), 403)
            expect(f"{path} has the secret", SECRET in ann.page.content(), False)
        ann.draw("ann-refused")
        ann.follow("Topics", "news", "Produce")
        ann.refused("Produce", "acl why", {"Value": "from ann", "Partition": "0"})
        visitor.follow("ACLs")
        fields = {"User": "ann", "Operation": "Write", "Resource name": "news"}
        visitor.press("Create", fields, visitor.unfold("Create ACL"))
        for address in dev.addresses.values():
            eventually(
                "a broker has the right",
                lambda it=address: "Write" in dev.ottla("acl", "list", "--brokers", it),
                True,
                PATIENCE,
            )
        ann.press("Produce")
        expect("the values", [row[4] for row in ann.rows("Messages")], ["from ann", "for all"])
        ann.press("Sign out ann")
        expect("the status after signing out", ann.open("/messages", topic="news"), 403)
        visitor.follow("Users")
        visitor.press("Delete user", within=visitor.ask("Delete", within=visitor.row("Users", re.compile("^ann"))))
        ann.refused("Sign in", "rejected these credentials", {"User": "ann", "Password": PASSWORD})


STEPS = [
    nothing_is_shown_before_signing_in,
    the_admin_makes_users_rights_and_quotas,
    a_user_sees_and_does_only_what_she_may,
    the_console_works_under_a_path_prefix,
]
