"""Tasks of the guides on cluster links."""

from __future__ import annotations

from harness.table import expect
from page import DIGITS, Page, until

VARYING = (r"(?<=[Cc]luster )[\w-]{22}", r"(?<=^Synced ).*", r"(\d[\d.]* (ms|seconds?|minutes?)\b ?)+")
"""Cluster ids, the syncs that have run so far, and ages."""


def cluster_links(page: Page) -> None:
    page.places = {"kafka-1:9093": page.secured_broker().bootstrap, "/etc/ottla": str(page.home)}
    page.write("links/old.properties", page.text("properties"))
    page.sh("""
        export OTTLA_PROFILE=kafka.properties
        cp certs/admin.properties kafka.properties
        cp certs/ca.crt links/kafka-ca.crt
        ottla user set link --new-password-file <(echo link-secret)
        for topic in orders test-1; do seq 9 | ottla produce $topic; done
    """)
    page.broker(toml=page.text("toml"))
    # OTTLA_BROKERS would override the address in the source's profile.
    page.sh(f"ottla profile create new --brokers {page.variables.pop('OTTLA_BROKERS')}; ottla profile use new")
    page.run()
    page.session()
    until("the mirror exists", lambda: "orders" in page.sh("ottla topic list"))
    until("the records are mirrored", lambda: page.records("orders") == DIGITS)
    expect("the excluded topic is mirrored", "test-1" in page.sh("ottla topic list"), False)

    for heading in ("Check the status", "Verify", "Promote"):
        page.session(heading, VARYING, repeat="link")
    page.sh("echo 10 | ottla produce orders")


def failover(page: Page) -> None:
    """tests/features/links/failover.py runs the same commands between two clusters under load."""
    (page.home / "links").mkdir()
    page.places = {"/etc/ottla": str(page.home)}
    (toml,) = page.blocks("toml", "Prepare")
    east, west = page.broker("east", toml), page.broker("west", toml)
    del page.variables["OTTLA_BROKERS"]
    page.places |= {"east-1:9092": east.bootstrap, "west-1:9092": west.bootstrap}
    page.sh(f"seq 9 | ottla produce orders --brokers {east.bootstrap}")
    page.sh(*page.blocks("sh", "Prepare"))
    page.session("Prepare")
    until("the mirror has caught up", lambda: "100%" in page.sh("ottla link describe east --profile west", None))

    east.kill()
    describe, *steps = page.steps()
    page.check(describe, VARYING, code=1, repeat=True)
    for step in steps:
        page.check(step, VARYING)

    # Records that are written now are certain not to be mirrored.
    east.start()
    page.sh("seq 6 | ottla produce orders --profile east")
    page.session("Fail back", VARYING)
    expect("exported records", len((page.home / "unmirrored.jsonl").read_text().splitlines()), 6)
    page.variables["OTTLA_PROFILE"] = "east"
    until("east mirrors west", lambda: page.records("orders") == [*DIGITS, "new"])


TASKS = [cluster_links, failover]
