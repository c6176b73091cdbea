"""Tasks of the guides on users and tenants."""

from __future__ import annotations

import re

from harness.table import expect
from page import Page, free_base_port, shows, until

CERTS_PARENT = r"/\S*(?=/certs/)"
CLUSTER_ID = r"(?<=on cluster )\S+"
REPLICAS = r"(?<=^orders  1 {11})[13]$"
"""The pages show three brokers, and most tasks start one."""
ADMIN_PROFILE = "certs/admin.properties"


def check_exit_codes(page: Page, heading: str | None, *codes: int) -> None:
    """Checks a section in which some commands exit with an error."""
    for step, code in zip(page.steps(heading), codes, strict=True):
        page.check(step, code=code)


def security(page: Page) -> None:
    page.places = {f"broker-{number}.example.com": "127.0.0.1" for number in (1, 2, 3)}
    generate, export, status, create_topic, create_user, denied, *allowed = page.steps()
    page.check(generate, [CERTS_PARENT])
    page.sh("for n in 1 2 3; do mkdir $n; cp -r certs/broker-$n $n/certs; cp certs/admin.password $n; done")

    # The harness sets each broker's id, directory and addresses.
    toml = re.sub(r"^(id|data_dir|listen|advertise|seeds) = .*\n", "", page.text("toml"), flags=re.MULTILINE)
    cluster = page.cluster([toml.replace("/etc/ottla", f"{page.home}/{number}") for number in (1, 2, 3)])
    page.move_address_to_profile()
    page.check(export)
    page.check(status, repeat=True)

    # A busy broker can learn of a new user or ACL late.
    page.check(create_topic)
    page.check(create_user)
    page.check(denied, code=1, repeat=True)
    for step in allowed:
        page.check(step, repeat="--user shop" in step.command)

    shop = "--user shop --password-file shop.password"
    expect("the records", page.records(f"orders {shop}"), ["hello"])
    shows(page.sh(f"ottla topic delete orders {shop} 2>&1", None), "(?i)authoriz")

    page.session("ACLs", repeat="acl why")
    page.session("Client certificates", [CERTS_PARENT])
    page.session("Connection limits")
    page.session("Quotas", repeat="quota list")

    cluster.remove()
    start_on_one_host(page)
    page.check(status, repeat=True)


def start_on_one_host(page: Page) -> None:
    """Runs the page's scripts on free ports. They end each port with the broker's id."""
    port = free_base_port()
    page.places |= {":1909": f":{port // 10}", ":1919": f":{(port + 100) // 10}"}
    page.places |= {f":{http}$n": ":0" for http in (1964, 1808, 1818)}
    configure, start = page.blocks("sh", "Run three secured brokers on one host")
    page.sh(f"rm -r certs data-?\n{configure}")
    page.background(f"trap wait TERM\n{start}wait")


def tenants(page: Page) -> None:
    page.secured_broker()
    page.session(varying=[REPLICAS, r"(?<=of 1000) +\d+(?= +\d+ B)"], repeat="tenant list")
    usage = r"^acme +[1-9]\d* B of 100 GiB +1 of 1000 +0 of 1000 "
    until("the usage is counted", lambda: re.search(usage, page.sh("ottla tenant list"), re.MULTILINE))
    expect("the tenant's records", page.records("orders --user ann@acme --password-file ann.password"), ["hello"])
    expect("the default tenant has the topic", "orders" in page.sh("ottla topic list"), False)
    page.session("Add users to a tenant")

    alter, describe, exceed = page.steps("Limits")
    page.check(alter)
    page.check(describe, [r"(?<=@acme\.)\w{8}"], repeat=True)
    page.check(exceed, code=1)

    page.write("tenants.toml", *page.blocks("toml", "Tenants as code"))
    check_exit_codes(page, "Tenants as code", 6)
    page.session("Delete a tenant", [CLUSTER_ID], repeat="--dry-run")


def views(page: Page) -> None:
    page.secured_broker()
    page.variables["OTTLA_PROFILE"] = ADMIN_PROFILE
    page.session()
    page.session("Filters", [r"(?<=total>1000) +[1-9]\d*"])

    for tenant in ("shop", "acme"):
        page.sh(f"ottla tenant create {tenant} --admin ann > {tenant}.password")
        credentials = f"--user ann@{tenant} --password-file {tenant}.password"
        page.sh(f"ottla profile create {tenant} --profile {ADMIN_PROFILE} {credentials}")
    page.sh("ottla topic create sales --profile shop")
    page.sh("""printf '%s\n' '{"total":250}' '{"total":4000}' | ottla produce sales --profile shop""")
    page.session("Share a view with another tenant")


def apply(page: Page) -> None:
    page.secured_broker()
    page.variables["OTTLA_PROFILE"] = ADMIN_PROFILE
    page.write("cluster.toml", page.text("toml"))
    check_exit_codes(page, None, 0, 6, 0, 0)
    check_exit_codes(page, "Detect drift", 0, 6)

    page.write("billing.password", "another-secret")
    shows(page.sh("ottla apply -f cluster.toml --dry-run", 6), "^~ user billing: password")
    page.sh("ottla apply -f cluster.toml")

    page.sh("ottla topic create extra; ottla user set bob; ottla topic alter orders --set max.message.bytes=2MiB")
    check_exit_codes(page, "Deleting", 6)
    check_exit_codes(page, "Changes that delete records", 0, 1)

    page.write("views.toml", *page.blocks("toml", "The file"))
    shows(page.sh("ottla apply -f views.toml"), r"^\+ view orders-eu")


TASKS = [security, tenants, views, apply]
