"""The steps that sort, filter and page the lists, and that use the overview, a queue and the menu of a phone."""

from __future__ import annotations

import json
import re

from confluent_kafka.admin import ConfigResource
from dev_cluster import PATIENCE, Dev, flush
from harness.table import eventually, expect
from playwright.sync_api import expect as see
from visitor import NARROW, Visitor

# Each topic's partitions, replicas, retention, records and record size. No two columns give the same order.
TOPICS = {"sort-a": (2, 3, "36h", 30, 10), "sort-b": (3, 1, "forever", 10, 9000), "sort-c": (1, 2, "7d", 20, 1000)}
QUEUE_TOPIC = "sort-c"


def names(visitor: Visitor, table: str) -> list[str]:
    return [row[0] for row in visitor.rows(table)]


def sort_by(visitor: Visitor, table: str, heading: str) -> None:
    with visitor.page.expect_navigation():
        visitor.table(table).locator("thead").get_by_role("link", name=heading, exact=True).click()
    see(visitor.table(table).locator("th[aria-sort]")).to_have_text(heading)


def topics_are_created_with_units(visitor: Visitor, dev: Dev) -> None:
    visitor.open("/topics")
    form = visitor.unfold("Create topic")
    visitor.refused("Create", "retention.ms: .*", {"Name": "sort-a", "Retention": "7 parsecs"}, form)
    visitor.refused("Create", "Did you mean retention.ms", {"Retention": "", "Other configs": "retension.ms=1d"}, form)
    visitor.refused("Create", "set twice", {"Retention": "1d", "Other configs": "retention.ms=2d"}, form)
    visitor.draw("create-topic")
    visitor.page.keyboard.press("Escape")
    see(form).to_be_hidden()
    see(visitor.main.get_by_role("button", name="Create topic")).to_be_focused()

    producer = dev.producer()
    for name, (partitions, replicas, retention, records, size) in TOPICS.items():
        visitor.open("/topics")
        fields = {"Name": name, "Partitions": str(partitions), "Replicas": str(replicas), "Retention": retention}
        more = "retention.bytes = 1GiB\n" + ("cleanup.policy=compact,delete" if name == "sort-c" else "")
        visitor.press("Create", fields | {"Other configs": more}, visitor.unfold("Create topic"))
        for number in range(records):
            producer.produce(name, bytes(size), str(number), partition=0)
    flush(producer)
    admin, resource = dev.admin(), ConfigResource("topic", "sort-a")
    configs = admin.describe_configs([resource])[resource].result(PATIENCE)
    expect("the configs", [configs[it].value for it in ("retention.ms", "retention.bytes")], ["129600000", str(2**30)])


def topics_and_groups_are_sorted(visitor: Visitor, dev: Dev) -> None:
    for group, topic in (("sort-far", "sort-c"), ("sort-near", "sort-b")):
        dev.ottla("group", "reset", group, "--topics", topic, "--to", "start", "--apply")
    visitor.open("/topics")
    visitor.press("Find", {"Name contains": "sort-"})
    row = visitor.rows("Topics")[2]
    expect("a row", row[:5] + row[6:7], ["sort-c", "1", "2", "compact,delete", "7d", "20"])
    expect("its lag", row[9].split(), ["20", "sort-far"])
    orders = {"Partitions": "bac", "Replicas": "acb", "Policy": "cab", "Retention": "bca", "Size": "bca"}
    for heading, order in (orders | {"Messages": "acb", "Lag": "cba", "Topic": "abc"}).items():
        sort_by(visitor, "Topics", heading)
        expect(f"the topics by {heading}", names(visitor, "Topics"), [f"sort-{it}" for it in order])
    for heading, order in (("Topic", "cba"), ("Lag", "cba"), ("Lag", "bca")):
        sort_by(visitor, "Topics", heading)
        expect(f"the topics after a click on {heading}", names(visitor, "Topics"), [f"sort-{it}" for it in order])
    visitor.press("Find", {"Name contains": "SORT"})
    expect("the order after a search", names(visitor, "Topics"), ["sort-b", "sort-c", "sort-a"])

    visitor.open("/groups", find="sort-")
    for expected in (["sort-far", "sort-near"], ["sort-near", "sort-far"]):
        sort_by(visitor, "Groups", "Lag")
        expect("the groups by lag", names(visitor, "Groups"), expected)
    for group in ("sort-far", "sort-near"):
        dev.ottla("group", "delete", group)


def the_busiest_topic_comes_first(visitor: Visitor, dev: Dev) -> None:
    producer = dev.producer()

    def first_after_writing(table: str) -> list[str]:
        for _ in range(200):
            producer.produce("sort-b", bytes(1000))
        flush(producer)
        return names(visitor, table)[:1]

    visitor.open("/")
    eventually("the busiest topic", lambda: first_after_writing("Busiest topics"), ["sort-b"], PATIENCE)
    chart = visitor.main.get_by_role("img", name=re.compile("^Throughput over"))
    see(chart.locator(".value-axis span").last).to_have_text("0 B/s")
    see(chart.locator("text").first).to_have_text(re.compile(r"\d\d:\d\d"))
    visitor.inspect("busy")
    visitor.follow("All topics")
    see(visitor.table("Topics").locator("th[aria-sort=descending]")).to_have_text("Produced")
    eventually("the first topic", lambda: first_after_writing("Topics"), ["sort-b"], PATIENCE)


def queues_are_sorted_and_redriven(visitor: Visitor, dev: Dev) -> None:
    dev.ottla("topic", "create", "dead", "--config", "errors.deadletterqueue.group.enable=true")
    configs = ["--set", "errors.deadletterqueue.topic.name=dead", "--set", "share.auto.offset.reset=earliest"]
    for queue, records, status in (("jobs-a", "5", 0), ("jobs-b", "1", 65)):
        dev.ottla("queue", "config", queue, *configs)
        dev.ottla("queue", "work", queue, "--topic", QUEUE_TOPIC, "--num", records, "--", "sh", "-c", f"exit {status}")
    visitor.follow("Queues")
    sort_by(visitor, "Queues", "Lag")
    lags = [["jobs-b", "1", "19"], ["jobs-a", "0", "15"]]
    eventually("dead letters and lag", lambda: [[it[0], *it[5:7]] for it in visitor.rows("Queues")], lags, PATIENCE)
    visitor.inspect("queues")
    visitor.open("/groups", find="jobs", sort="lag")
    expect("their lag as groups", [it[:2] for it in visitor.rows("Groups")], [["jobs-b", "19"], ["jobs-a", "15"]])
    visitor.follow("jobs-b")
    visitor.inspect("queue")
    visitor.press("Redrive", within=visitor.ask("Redrive dead letters"))
    expect("the notice", visitor.notice(), "Sent back 1 dead letter.")
    visitor.sees("There is no back-off")
    expect("the outcomes", visitor.rows("Outcomes")[1:4], [["accepted", "0"], ["dead-lettered", "1"], ["discarded", "0"]])

    visitor.open("/queues")
    visitor.press("Create", {"Name": "jobs-c", "Topic": QUEUE_TOPIC}, visitor.unfold("Create queue"))
    expect("the notice", visitor.notice(), "Queue jobs-c was created.")
    visitor.sees("Dead letters go to jobs-c.dead")
    for queue in ("jobs-a", "jobs-b", "jobs-c", "ottla-redrive-jobs-b"):
        dev.ottla("group", "delete", queue)
    dev.ottla("topic", "delete", "jobs-c.dead")


def a_schema_is_registered_and_deleted(visitor: Visitor, dev: Dev) -> None:
    def record(**fields: str) -> str:
        typed = [{"name": name, "type": kind} for name, kind in fields.items()]
        return json.dumps({"type": "record", "name": "Visit", "fields": typed})

    visitor.follow("Schemas")
    form = visitor.unfold("Register schema")
    visitor.refused("Register", "Invalid schema", {"Subject": "visits-value", "Schema": "{"}, form)
    visitor.press("Register", {"Schema": record(page="string", user="string")}, form)
    form = visitor.unfold("New version")
    visitor.refused("Register", "[Ii]ncompatible", {"Schema": record(page="long")}, form)
    visitor.press("Register", {"Schema": record(page="string")}, form)
    expect("the versions", names(visitor, "Versions"), ["Version 2", "Version 1"])
    form = visitor.ask("Delete subject")
    visitor.refused("Delete", "Nothing was deleted", {"Type the subject name": "visits"}, form)
    visitor.draw("delete-subject")
    expect("the subject is listed", "visits-value" in dev.ottla("schema", "list"), True)
    visitor.press("Delete", {"Type the subject name": "visits-value"}, form)
    expect("the notice", visitor.notice(), "Subject visits-value was soft-deleted.")
    eventually("the subject is listed", lambda: "visits-value" in dev.ottla("schema", "list"), False, PATIENCE)


def a_phone_has_a_menu_and_sorts(visitor: Visitor, dev: Dev) -> None:
    with visitor.another(scripts=False) as phone:
        phone.page.set_viewport_size(NARROW)
        phone.open("/")
        see(phone.page.get_by_role("navigation", name="Sections")).to_be_hidden()
        phone.page.get_by_role("button", name="Menu").click()
        phone.follow("Topics")
        phone.press("Find", {"Name contains": "sort-"})
        sort_by(phone, "Topics", "Partitions")
        expect("the topics", names(phone, "Topics"), ["sort-b", "sort-a", "sort-c"])
        phone.press("Create", {"Name": "sort-d"}, phone.unfold("Create topic"))
        expect("the notice", phone.notice(), "Topic sort-d was created.")
    for topic in (*TOPICS, "sort-d", "dead"):
        dev.ottla("topic", "delete", topic)


STEPS = [
    topics_are_created_with_units,
    topics_and_groups_are_sorted,
    the_busiest_topic_comes_first,
    queues_are_sorted_and_redriven,
    a_schema_is_registered_and_deleted,
    a_phone_has_a_menu_and_sorts,
]
