"""Tasks of the guides on reading and writing records."""

from __future__ import annotations

import json

from harness.table import expect
from page import DIGITS, Page, shows, until
from transcript import matches

CLUSTER_ID = r"(?<=[Cc]luster) +[\w-]{22}(?![\w-])"
TOPIC_TAG = r"@[0-9a-f]{8}\b"
RECEIPT_TAG = r":[0-9a-f]{32}\b"
RATE = r"[\d.]+( messages|\w*B)?/s"
BROKER_PORT = r"(?<=127\.0\.0\.1) +\d+"


def schemas(page: Page) -> None:
    page.places["127.0.0.1:8081"] = page.broker().registry
    page.session()
    expect("the decoded record", [json.loads(it) for it in page.records("orders")], [{"item": "coffee"}])
    page.session("Use it with serializers")

    change, incompatible, *rest = page.steps("Compatibility")
    page.check(change)
    page.check(incompatible, code=1)
    for step in rest:
        page.check(step)

    create, invalid = page.steps("Validation on produce")
    page.check(create)
    page.check(invalid, code=1)
    page.session("Delete schemas", [CLUSTER_ID])
    page.session("Export and import")


def data(page: Page) -> None:
    page.places["new-cluster:9092"] = (target := page.broker("target")).bootstrap
    page.broker("source")
    page.sh("seq 9 | ottla produce orders; echo paid | ottla produce payments")
    page.session(varying=[CLUSTER_ID])
    page.variables["OTTLA_BROKERS"] = target.bootstrap
    expect("the imported records", (page.records("orders"), page.records("payments")), (DIGITS, ["paid"]))

    page.session("Records as JSON", [r'"leader_epoch":\d+'])
    page.session("Arbitrary JSON")
    page.session("CSV")
    write, load = page.steps("Invalid JSON or CSV")
    page.check(write)
    page.check(load, code=1)
    expect("the customers, without those of the invalid file", len(page.records("customers")), 4)

    page.sh("ottla topic create users --config cleanup.policy=compact")
    page.session("Erasing data")


def http(page: Page) -> None:
    page.places["localhost:8082"] = page.broker().gateway
    page.session()
    shows("\n".join(page.records("events")), '"ann"', '"bo"', '"cleo"', "^paid=1$")

    *reads, stream, commit, fetch = page.steps("Read")
    for step in (*reads, commit, fetch):
        page.check(step, [TOPIC_TAG])
    page.background(stream.command)
    events = page.home / "background.log"
    until("the page's events", lambda: matches(f"{stream.output}\n...", events.read_text(), [TOPIC_TAG]))

    page.session("Queues", [RECEIPT_TAG])
    page.session("REST Proxy v2")
    page.session("Errors")


def cli(page: Page) -> None:
    page.places["kafka-1:9093"] = page.secured_broker().bootstrap
    page.sh("""
        export OTTLA_PROFILE=certs/admin.properties
        cp certs/ca.crt ca.pem
        ottla user set ann > ann.txt
        ottla topic create orders
        ottla acl allow --principal ann --producer --topic orders
    """)
    page.session(repeat="topic list")
    shows(page.sh("ottla topic list"), "^orders ")

    page.broker()
    page.session("Produce and consume")
    page.session("Set configs with units", repeat="describe")
    page.session("Destructive commands", [CLUSTER_ID])
    page.session("See what is busy", [RATE], repeat=".")
    page.session("Check the cluster", [CLUSTER_ID, BROKER_PORT, r"cluster version \d+"])
    page.session("Change broker configs")
    page.session("Change log levels")


TASKS = [schemas, data, http, cli]
