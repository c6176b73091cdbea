"""The steps of a first hour with an open cluster."""

from __future__ import annotations

import lists
import messages
import schemas
import topic_pages
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from dev_cluster import PATIENCE, Dev, flush, next_record
from harness.routes import Routes
from harness.table import eventually, expect
from messages import ORDERS, PARTITIONS
from playwright.sync_api import expect as see
from trouble import a_broker_stops_and_comes_back, a_slow_request
from visitor import MARKUP, Visitor

LONG_NAME = "x" * 240
READ = 10
"""Records of each partition of `orders` that the group `billing` has read."""


def an_empty_cluster_says_what_to_do(visitor: Visitor, dev: Dev) -> None:
    visitor.open("/")
    visitor.sees("The cluster is healthy: 3 brokers, 0 partitions")
    expect("the brokers' addresses", [row[2] for row in visitor.rows("Brokers")], list(dev.addresses.values()))
    visitor.inspect("empty")
    visitor.follow("Create one")
    dev.ottla("topic", "create", "greetings", "--partitions", "4")
    dev.ottla("produce", "greetings", typed="hello\n")
    greetings = ["greetings", "4", "3", "delete", "7d", "1"]
    eventually("the topics", lambda: [it[:5] + it[6:7] for it in visitor.rows("Topics")], [greetings], PATIENCE)
    visitor.follow("greetings", "Messages")
    expect("the values", [row[4] for row in visitor.rows("Messages")], ["hello"])


def a_topic_is_made_by_keyboard_alone(visitor: Visitor, dev: Dev) -> None:
    page, keyboard = visitor.page, visitor.page.keyboard
    visitor.open("/topics")
    keyboard.press("Tab")
    see(page.get_by_role("link", name="Skip to content")).to_be_focused()
    keyboard.press("/")
    see(page.get_by_role("searchbox")).to_be_focused()
    for key in ("Shift+Tab", "Enter", *"orders", "Tab", str(PARTITIONS)):
        keyboard.press(key)
    with page.expect_navigation():
        keyboard.press("Enter")
    expect("the notice", visitor.notice(), "Topic orders was created.")
    expect("its partitions", len(dev.admin().list_topics("orders", PATIENCE).topics["orders"].partitions), PARTITIONS)
    visitor.follow("Topics")
    form = visitor.unfold("Create topic")
    visitor.refused("Create", "exists", {"Name": "orders"}, form)
    visitor.refused("Create", "partitions: .*many", {"Name": LONG_NAME, "Partitions": "many"}, form)
    visitor.press("Create", {"Partitions": "1"}, form)
    visitor.press("Add", within=visitor.ask("Add", {"Total partitions": "2"}, visitor.unfold("Add partitions")))
    expect("the notice", visitor.notice(), f"Topic {LONG_NAME} now has 2 partitions.")
    visitor.inspect("long-name")


def a_group_shows_its_lag(visitor: Visitor, dev: Dev) -> None:
    messages.write_orders(dev)
    for group in ("billing", MARKUP):
        with dev.consumer(group) as consumer:
            consumer.commit(
                offsets=[TopicPartition("orders", it, READ) for it in range(PARTITIONS)], asynchronous=False
            )
    lag = str(ORDERS - READ * PARTITIONS)
    visitor.follow("Topics")
    see(visitor.row("Topics", "orders")).to_contain_text(f"{lag}{MARKUP} +1")
    visitor.inspect("topics")
    dev.ottla("topic", "delete", LONG_NAME)
    visitor.follow("orders", "Consumers")
    expect("its groups", sorted(visitor.rows("Groups")), [[name, str(PARTITIONS), lag] for name in (MARKUP, "billing")])
    visitor.inspect("topic")
    visitor.follow("Groups")
    expect("the groups", [(row[0], row[1]) for row in visitor.rows("Groups")], [(MARKUP, lag), ("billing", lag)])
    visitor.inspect("groups")
    visitor.press("Find", {"Name contains": "BILL"})
    expect("the groups found", [row[0] for row in visitor.rows("Groups")], ["billing"])


def an_open_transaction_is_listed_and_hidden(visitor: Visitor, dev: Dev) -> None:
    dev.ottla("topic", "create", "payments", "--partitions", "1")
    producer = dev.producer(transactional_id=MARKUP, transaction_timeout_ms=600_000)
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.produce("payments", "undecided")
    flush(producer)
    visitor.follow("Transactions")
    see(visitor.row("Transactions", "Ongoing")).to_contain_text("payments: 0")
    expect("its id", visitor.rows("Transactions")[0][0], MARKUP)
    visitor.press("Search")
    visitor.sees("No hanging transactions.")
    visitor.inspect("transactions")
    visitor.follow("payments", "Messages")
    visitor.sees("No messages found")
    visitor.main.get_by_label("Include aborted and open transactions").check()
    visitor.press("Show")
    expect("the values", [row[4] for row in visitor.rows("Messages")], ["undecided"])
    visitor.follow("Transactions")
    producer.commit_transaction(PATIENCE)
    visitor.sees("No transactions found")


def a_replica_moves(visitor: Visitor, dev: Dev) -> None:
    dev.ottla("topic", "create", "lonely", "--partitions", "1", "--replication-factor", "1")
    dev.ottla("produce", "lonely", typed="along\n")
    with Routes(dev.bootstrap) as routes:
        # It ends on broker 1, which stays when others are stopped.
        for target in (2, 1):
            visitor.follow("Topics", "lonely")
            with visitor.page.expect_navigation():
                visitor.main.get_by_role("link", name="Partitions").click()
            with visitor.page.expect_navigation():
                visitor.table("Partitions").get_by_title("Reassign replicas").click()
            visitor.refused("Reassign", "9", {"Brokers": "9"})
            visitor.press("Reassign", {"Brokers": str(target)})
            eventually("the replicas", lambda: routes.view("lonely").parts[0].replicas, (target,), PATIENCE)
    visitor.sees("No reassignments in progress.")
    expect("the record", dev.record("lonely", 0, 0).value(), b"along")


def a_group_is_reset_after_a_preview(visitor: Visitor, dev: Dev) -> None:
    def committed() -> list[int]:
        admin = dev.admin()
        told = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions("billing")])["billing"].result(PATIENCE)
        return [it.offset for it in sorted(told.topic_partitions, key=lambda it: it.partition)]

    with dev.consumer("billing", client_id=MARKUP) as member:
        member.subscribe(["orders"])
        next_record(member)
        visitor.follow("Groups", "billing")
        see(visitor.row("Members", "orders: 0, 1, 2")).to_contain_text(MARKUP)
        owner = f"{member.memberid()}\nclient {MARKUP}"
        eventually("the owners", lambda: [row[5] for row in visitor.rows("Offsets")], [owner] * PARTITIONS, PATIENCE)
        # The line has the present lag, and a sample of a broker before it.
        see(visitor.main.locator("figure path[d*=L]").last).to_be_attached()
        visitor.inspect("group")
        visitor.follow("Reset offsets")
        visitor.press("Preview", {"To offset": "start"})
        visitor.sees("while a group has members")
        visitor.refused("Set these offsets", "member")
        visitor.inspect("reset-refused")
    visitor.press("Preview", {"To offset": "", "Or shift by": "-4"})
    wanted = [["orders", str(it), str(READ), str(READ - 4), "reads 4 again"] for it in range(PARTITIONS)]
    expect("the preview", visitor.rows("Preview"), wanted)
    expect("the offsets after a refusal and a preview", committed(), [READ] * PARTITIONS)
    visitor.press("Set these offsets")
    expect("the offsets", committed(), [READ - 4] * PARTITIONS)
    expect("those on the page", [row[2] for row in visitor.rows("Offsets")], [str(READ - 4)] * PARTITIONS)
    expect("the owners", [row[5] for row in visitor.rows("Offsets")], ["unassigned"] * PARTITIONS)


def colours_and_focus_stay_and_updates_pause(visitor: Visitor, dev: Dev) -> None:
    visitor.follow("Groups")
    visitor.page.get_by_role("button", name="Toggle theme").click()
    visitor.follow("Topics")
    expect("the colours on the next page", visitor.scheme(), "dark")
    link = visitor.table("Topics").get_by_role("link", name="payments")
    link.focus()
    dev.ottla("topic", "create", "a-new-first-row", "--partitions", "1")
    visitor.sees("a-new-first-row")
    see(link).to_be_focused()
    dev.ottla("topic", "delete", "a-new-first-row")
    visitor.page.evaluate("localStorage.clear()")
    with visitor.another() as other:
        # With the browser's clock in hand, the step can tell that no update comes.
        other.page.clock.install()
        other.open("/groups")
        other.page.get_by_role("button", name="Pause updates").click()
        other.page.evaluate("() => { window.asked = 0; window.fetch = () => new Promise(() => asked++); }")
        other.page.clock.run_for(60_000)
        expect("updates while paused", other.page.evaluate("asked"), 0)
        other.page.get_by_role("button", name="Resume updates").click()
        other.page.clock.run_for(60_000)
        eventually("updates afterwards", lambda: other.page.evaluate("asked"), 1, PATIENCE)


def pages_work_without_scripts(visitor: Visitor, dev: Dev) -> None:
    with visitor.another(scripts=False) as plain:
        plain.open("/")
        plain.sees("3 brokers")
        see(plain.page.get_by_role("button")).to_have_count(0)
        plain.follow("Topics", "payments", "Produce")
        plain.press("Produce", {"Value format": "json", "Value": "{"})
        plain.sees("invalid JSON")
        plain.page.go_back()
        plain.press("Produce", {"Value format": "text", "Value": "no script"})
        expect("the latest value", plain.rows("Messages")[0][4], "no script")
        expect("the record", dev.record("payments", 0, 2).value(), b"no script")
        for section in ("Groups", "Schemas", "Partitions", "Transactions", "Backups", "Users", "ACLs", "Quotas", "Slow requests"):
            plain.follow(section)
            see(plain.page.get_by_role("heading", level=1)).to_have_text(section)
        plain.follow("Cluster links")
        plain.sees("There are no cluster links")


def a_group_and_a_topic_are_deleted(visitor: Visitor, dev: Dev) -> None:
    admin = dev.admin()
    visitor.follow("Groups", MARKUP)
    expect("the title", visitor.page.title(), f"Group {MARKUP} · Ottla")
    form = visitor.ask("Delete group")
    visitor.refused("Delete", "Nothing was deleted", {"Type the group name": "billing"}, form)
    visitor.press("Delete", {"Type the group name": MARKUP}, form)
    expect("the notice", visitor.notice(), f"Group {MARKUP} was deleted.")
    expect("the groups", [it.group_id for it in admin.list_consumer_groups().result(PATIENCE).valid], ["billing"])
    visitor.follow("Topics", "greetings")
    form = visitor.ask("Delete topic")
    visitor.refused("Delete", "Nothing was deleted", {"Type the topic name": "greeting"}, form)
    visitor.press("Delete", {"Type the topic name": "greetings"}, form)
    see(visitor.row("Topics", "greetings")).to_have_count(0)
    eventually("the topic is there", lambda: "greetings" in admin.list_topics(timeout=PATIENCE).topics, False, PATIENCE)
    expect("the status of its page", visitor.open("/topic", topic="greetings"), 404)
    visitor.sees("Topic greetings does not exist.")
    visitor.inspect("not-found")


STEPS = [
    an_empty_cluster_says_what_to_do,
    a_topic_is_made_by_keyboard_alone,
    a_group_shows_its_lag,
    messages.the_form_writes_the_right_bytes,
    messages.stored_markup_stays_text,
    messages.records_are_found_and_paged,
    messages.a_topic_is_followed_also_in_a_flood,
    messages.an_expanded_row_stays_in_place_while_following,
    schemas.schemas_are_shown_and_decode_records,
    *lists.STEPS,
    *topic_pages.STEPS,
    an_open_transaction_is_listed_and_hidden,
    a_replica_moves,
    a_group_is_reset_after_a_preview,
    colours_and_focus_stay_and_updates_pause,
    pages_work_without_scripts,
    a_broker_stops_and_comes_back,
    a_slow_request,
    a_group_and_a_topic_are_deleted,
]
