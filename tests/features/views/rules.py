"""What views refuse, who must agree to them, and how they follow their sources."""

from __future__ import annotations

import itertools
import json
import struct
from collections.abc import Iterator
from contextlib import closing, contextmanager

from confluent_kafka import KafkaException, TopicPartition
from harness.table import expect
from harness.wire import FETCH, LIST_OFFSETS, Reader, Wire, batches, compact, string, uvarint

from .clients import MIXED
from .testbed import EU, Record, Testbed, User, Writer, expect_in, expect_same, in_eu, read_to, wait_for

UNKNOWN_TOPIC, TOPIC_AUTHORIZATION_FAILED = 3, 29


def orders(testbed: Testbed, **configs: str) -> tuple[User, list[Record]]:
    shop = testbed.tenant("shop")
    shop.create_topic("orders", **configs)
    return shop, Writer(shop, "orders").write(MIXED)


def expect_unreadable(user: User, view: str, *codes: int) -> None:
    """Asks every broker, because a view without a source has no leader."""
    with user.routes() as routes:
        for address in routes.bootstrap:

            def outcome(address: str = address) -> object:
                code, _, data = routes.to(address).fetch(view, 0, 0)
                return "refused" if code in codes and not data else (code, len(data))

            wait_for(f"Fetch of {view} at {address}", outcome, "refused")


def send_fetch(wire: Wire, topic: str, offset: int, wait_ms: int) -> None:
    limits = struct.pack(">iiiibii", -1, wait_ms, 1, 8 << 20, 0, 0, -1)
    where = struct.pack(">i", 1) + string(topic) + struct.pack(">iiqqi", 1, 0, offset, -1, 1 << 20)
    # From version 8 on, the broker responds before it throttles.
    wire.request(FETCH, 8, limits + where + struct.pack(">i", 0), answered=False)


def fetch_response(wire: Wire) -> tuple[int, int, bytes]:
    """Returns the error code, the throttle time and the batches."""
    response = Reader(wire.exactly(int.from_bytes(wire.exactly(4), "big")))
    _, throttle_ms, *_ = response.take("iihii")
    response.string()
    _, _, code, *_, aborted = response.take("iihqqqi")
    response.bytes(16 * aborted)
    return code, throttle_ms, response.bytes(response.number("i"))


def first_fetch(wire: Wire) -> tuple[int, int, bytes]:
    send_fetch(wire, "eu", 0, wait_ms=100)
    return fetch_response(wire)


def read_only(testbed: Testbed) -> None:
    shop, records = orders(testbed)
    shop.ottla("view", "create", "eu", "--from", "orders", "--filter", EU)
    expect_in(shop.refusal("produce", "eu", "--file", __file__), "is a view")
    try:
        Writer(shop, "eu", message_timeout_ms=60_000).write(["eu"])
        raise AssertionError("librdkafka wrote to a view")
    except KafkaException as error:
        expect(f"{error} comes from the broker", error.args[0].code() > 0, True)
    expect_in(shop.refusal("view", "create", "nested", "--from", "eu", "--filter", "@key=1", code=4), "is a view")
    expect_in(shop.refusal("view", "create", "orders", "--from", "orders", "--filter", EU), "exists")
    for command in ("create", "eu"), ("trim", "eu", "--offset", "5"), ("alter", "eu", "--set", "retention.ms=1"):
        done = shop.command("topic", *command, code=None)
        expect(f"topic {command[0]} is refused: {done.stderr}", done.returncode in (1, 4), True)
    expect_same("the source", shop.read("orders"), records)
    expect_same("the view", shop.read("eu"), in_eu(records))
    expect_same("the view from within a batch", shop.read("eu", 3), in_eu(records[3:]))


def share_groups(testbed: Testbed) -> None:
    shop, _ = orders(testbed)
    shop.ottla("view", "create", "eu", "--from", "orders", "--filter", EU)
    expect_in(shop.refusal("consume", "eu", "--queue", "workers", "--num", "1"), "is a view")
    expect_in(shop.refusal("queue", "create", "jobs", "--topic", "eu"), "is a view")
    expect("the queue's topic for dead letters was created", "jobs.dead" in shop.ottla("topic", "list"), False)


def compaction(testbed: Testbed) -> None:
    shop, _ = orders(testbed)
    shop.create_topic("table", cleanup_policy="compact")
    records = Writer(shop, "table").write(MIXED)
    for condition in "total>100", EU, "@key=key-1 or total>100":
        expect_in(shop.refusal("view", "create", "some", "--from", "table", "--filter", condition), "compacted", "@key")
    shop.ottla("view", "create", "one", "--from", "table", "--filter", "@key=key-1")
    expect("the view of a key", shop.read("one"), [records[1]])

    shop.ottla("view", "create", "eu", "--from", "orders", "--filter", EU)
    for option in "--set", "--append":
        expect_in(shop.refusal("topic", "alter", "orders", option, "cleanup.policy=compact"), "View 'eu'", "compaction")
    shop.ottla("view", "delete", "eu")
    shop.ottla("topic", "alter", "orders", "--set", "cleanup.policy=compact")


def offer(testbed: Testbed) -> None:
    (shop, records), acme, other = orders(testbed), testbed.tenant("acme"), testbed.tenant("other")
    create = ("view", "create", "eu", "--from", "orders", "--filter", EU)
    accept = ("view", "accept", "eu", "--from-tenant", shop.tenant)
    expect_in(acme.refusal(*create, "--from-tenant", shop.tenant), "offer")
    clerk = shop.add_user("clerk")
    shop.ottla("acl", "allow", "--principal", "clerk", "--topic", "*", "--operation", "All")
    expect_in(clerk.refusal(*create, "--to-tenant", acme.tenant), "admin")

    said = shop.command(*create, "--to-tenant", acme.tenant).stderr
    expect_in(said, "ottla " + " ".join(accept))
    expect(
        "an offer to nobody", shop.command(*create, "--to-tenant", "nobody").stderr, said.replace(acme.tenant, "nobody")
    )
    expect("the offer", [(it["state"], it["source"]) for it in acme.views().values()], [("offered", None)])
    expect("another tenant's views", other.views(), {})
    expect_unreadable(acme, "eu", UNKNOWN_TOPIC)
    bob = acme.add_user("bob")
    expect_in(bob.refusal(*accept), "admin")
    expect_in(shop.refusal(*accept, "--to-tenant", acme.tenant), "Only the tenant that would read")
    other.refusal(*accept, "--to-tenant", acme.tenant, code=4)

    acme.ottla(*accept)
    expect("the state", acme.views()["eu"]["state"], "active")
    expect_same("the view", acme.read("eu"), in_eu(records))
    expect_unreadable(acme, "orders", UNKNOWN_TOPIC)
    expect_unreadable(bob, "eu", TOPIC_AUTHORIZATION_FAILED)
    acme.ottla("acl", "allow", "--principal", "bob", "--consumer", "--topic", "eu", "--group", "*")
    expect_same("the view with an ACL", bob.read("eu"), in_eu(records))

    testbed.operator.ottla(*create, "--from-tenant", shop.tenant, "--to-tenant", other.tenant)
    expect_same("the operator's view", other.read("eu"), in_eu(records))


@contextmanager
def revoking(reader: User, view: str, owner: User) -> Iterator[None]:
    """The body revokes a view while a Fetch waits at its end. That must not get what the owner writes afterwards."""
    with reader.routes() as routes:
        wire = routes.to(routes.leader(view, 0))
        send_fetch(wire, view, reader.end(view), wait_ms=60_000)
        yield
        Writer(owner, "orders").write(MIXED)
        code, _, data = fetch_response(wire)
    expect(f"the bytes that the revoked view {view} served, with error {code}", len(data), 0)


def revoke(testbed: Testbed) -> None:
    (shop, records), acme = orders(testbed), testbed.tenant("acme")
    shop.share("orders", acme, "eu")
    shop.ottla("view", "create", "all", "--from", "orders", "--to-tenant", acme.tenant)
    acme.ottla("view", "accept", "all", "--from-tenant", shop.tenant)
    expect_same("the view without a filter", acme.read("all"), records)
    for view in "eu", "all":
        with revoking(acme, view, shop):
            shop.ottla("view", "delete", view, "--to-tenant", acme.tenant)
        expect_unreadable(acme, view, UNKNOWN_TOPIC)
    expect("the views", (shop.views(), acme.views()), ({}, {}))


def creator_loses_read(testbed: Testbed) -> None:
    shop, records = orders(testbed)
    clerk = shop.add_user("clerk")
    source_acl = ("--principal", "clerk", "--topic", "orders", "--operation", "Read")
    shop.ottla("acl", "allow", "--principal", "clerk", "--topic", "mine", "--group", "*", "--operation", "All")
    create = ("view", "create", "mine", "--from", "orders", "--filter", EU)
    clerk.refusal(*create)
    shop.ottla("acl", "allow", *source_acl)
    clerk.ottla(*create)
    expect_same("the clerk's view", clerk.read("mine"), in_eu(records))
    with revoking(clerk, "mine", shop):
        shop.ottla("acl", "deny", *source_acl)
    expect_unreadable(clerk, "mine", TOPIC_AUTHORIZATION_FAILED)
    expect_in(shop.views()["mine"]["problem"], "lacks Read")


def deleted_source(testbed: Testbed) -> None:
    (shop, records), acme = orders(testbed), testbed.tenant("acme")
    shop.share("orders", acme, "eu")
    expect_same("the view", acme.read("eu"), in_eu(records))
    shop.ottla("topic", "delete", "orders")
    shop.create_topic("orders")
    records = Writer(shop, "orders").write(MIXED[::-1])
    expect_unreadable(acme, "eu", UNKNOWN_TOPIC, TOPIC_AUTHORIZATION_FAILED)
    view = acme.views()["eu"]
    expect("the view", (view["state"], view["problem"]), ("disabled", "its source has been deleted"))

    acme.ottla("view", "delete", "eu")
    shop.share("orders", acme, "eu")
    expect_same("the new view", acme.read("eu"), in_eu(records))


def delete_offsets(testbed: Testbed) -> None:
    shop, _ = orders(testbed)
    shop.ottla("view", "create", "eu", "--from", "orders", "--filter", EU)
    for topic in "eu", "orders":
        shop.ottla("consume", topic, "--group", "billing", "--exit-at-end")
    shop.ottla("group", "delete-offsets", "billing", "--topics", "eu")
    offsets = json.loads(shop.ottla("group", "lag", "billing", "--format", "json"))["offsets"]
    expect("the topics with offsets", [it["topic"] for it in offsets], ["orders"])


def reused_name(testbed: Testbed) -> None:
    """A view replaces a topic with a higher leader epoch and another leader, under a running consumer."""
    shop, records = orders(testbed)
    shop.create_topic("eu")
    namespace = json.loads(shop.ottla("tenant", "describe", shop.tenant, "--format", "json"))["namespace"]
    Writer(shop, "eu").write(["us"])
    with shop.routes() as routes:
        leader = routes.view("orders").leaders()[0]
    for step in 1, 2, 1, 2:
        other = (leader + step - 1) % 3 + 1
        testbed.operator.ottla("partition", "move-leader", f"{namespace}eu", "0", "--to", str(other))
    got = set()

    def offsets() -> list[int]:
        # The consumer may report that the name is unknown for a moment.
        got.update(it.offset() for it in consumer.consume(100, 0.05) if not it.error())
        return sorted(got)

    with closing(shop.consumer(auto_offset_reset="earliest", topic_metadata_refresh_interval_ms=500)) as consumer:
        consumer.subscribe(["eu"])
        wait_for("the topic's offsets", offsets, [0])
        got.clear()
        shop.ottla("topic", "delete", "eu")
        shop.ottla("view", "create", "eu", "--from", "orders", "--filter", EU)
        wait_for("the view's offsets", offsets, [it.offset for it in in_eu(records)])


def one_session(testbed: Testbed) -> None:
    """A fetch session has a source and two of its views, all at their end. A write must reach each of them."""
    shop, records = orders(testbed)
    topics, epochs, changed = ["all", "eu", "orders"], itertools.count(), set()
    shop.ottla("view", "create", "all", "--from", "orders")
    shop.ottla("view", "create", "eu", "--from", "orders", "--filter", EU)
    for topic in topics:
        wait_for(f"the end of {topic}", lambda it=topic: shop.end(it), len(records))

    def fetch(session: int, added: list[str]) -> tuple[int, list[str]]:
        """Returns the session's id, and the topics that its responses have had since `changed` was cleared."""
        limits = struct.pack(">iiiibiii", -1, 100, 1, 8 << 20, 0, session, next(epochs), len(added))
        where = b"".join(string(it) + struct.pack(">iiqqi", 1, 0, len(records), -1, 1 << 20) for it in added)
        response = wire.request(FETCH, 8, limits + where + struct.pack(">i", 0))
        _, code, session = response.take("ihi")
        expect("the session's error", code, 0)
        changed.update(it for it in topics if string(it) + struct.pack(">iih", 1, 0, 0) in response.data)
        return session, sorted(changed)

    with shop.routes() as routes:
        wire = routes.to(routes.leader("orders", 0))
        session, _ = fetch(0, topics)
        fetch(session, [])
        changed.clear()
        Writer(shop, "orders").write(MIXED)
        wait_for("the topics with new records", lambda: fetch(session, [])[1], topics)


def quotas(testbed: Testbed) -> None:
    """The responses are far smaller than the quotas, and the scans far larger."""
    shop = testbed.tenant("shop")
    shop.create_topic("orders")
    Writer(shop, "orders", enable_idempotence=False).write(["us"] * 500, values=[bytes(1000)] * 500)
    shop.repeat_batch("orders", 250, 20_000)
    limited, with_quota = testbed.tenant("acme", "--fetch-rate", "10KiB"), testbed.tenant("acme")
    with_quota.ottla("quota", "set", "--default-user", "--consumer-byte-rate", "10000")

    for reader in limited, with_quota:
        shop.share("orders", reader, "eu")
        _, throttle_ms, data = reader.at_leader("eu", first_fetch)
        (marker,) = batches(data)
        expect(f"the scan to {marker.next_offset} is bounded", 0 < marker.next_offset < 20_000, True)
        expect(f"the throttle time of {reader.tenant} is positive", throttle_ms > 0, True)
        charged = testbed.metric("ottla_tenant_fetched_bytes", f'"{reader.tenant}"')
        expect(f"{charged} bytes for {marker.next_offset} records", 1000 <= charged / marker.next_offset < 1100, True)
        usage = json.loads(reader.ottla("tenant", "describe", reader.tenant, "--format", "json"))["usage"]
        expect("the usage", (usage["fetched-bytes"], usage["storage"]), (charged, 0))


def tiered(testbed: Testbed) -> None:
    shop, acme = testbed.tenant("shop"), testbed.tenant("acme")
    wait_for("the object store", lambda: testbed.operator.command("cluster", "storage", code=None).returncode, 0)
    shop.create_topic("orders", remote_storage_enable="true", local_retention_ms="1", segment_bytes=str(1 << 20))
    shop.share("orders", acme, "eu")
    writer, records = Writer(shop, "orders"), []
    for regions in MIXED * 10, ("us",) * 3000, MIXED * 10, ("us",) * 1500:
        records += writer.write(regions, values=[bytes(1000)] * len(regions))
    last_match = in_eu(records)[-1].offset

    def is_remote() -> bool:
        code, local_start = shop.at_leader("orders", earliest_local)
        return code == 0 and local_start > last_match

    wait_for("the matches are only in the object store", is_remote, True)
    expect_same("the view", acme.read("eu"), in_eu(records))


def earliest_local(wire: Wire) -> tuple[int, int]:
    """ListOffsets 8 for EARLIEST_LOCAL in partition 0 of `orders`."""
    topics = uvarint(2) + compact("orders") + uvarint(2) + struct.pack(">iiq", 0, -1, -4)
    body = struct.pack(">ib", -1, 0) + topics + bytes(3)
    response = wire.request(LIST_OFFSETS, 8, body, tagged=True)
    response.take("iB")
    response.compact()
    _, _, code, _, offset = response.take("Bihqq")
    return code, offset


def leader_change(testbed: Testbed) -> None:
    """The consumer's last record is a view's marker each time, whose epoch it validates with the new leader."""
    (shop, records), acme = orders(testbed), testbed.tenant("acme")
    shop.share("orders", acme, "eu")
    writer, got = Writer(shop, "orders"), []

    def leader() -> int | None:
        # A view has no leader epoch, so only its source shows whether the leader is elected.
        with shop.routes() as source, acme.routes() as view:
            elected = source.view("orders").leaders().get(0)
            return elected if view.view("eu").targets().get(0) == elected else None

    with closing(acme.consumer(auto_offset_reset="error")) as consumer:
        consumer.assign([TopicPartition("eu", 0, 0)])
        for fault in "move", "kill", None:
            got += read_to(consumer, "eu", records[-1].offset + 1)
            wait_for("the view has a leader", lambda: leader() is not None, True)
            old = leader()
            if fault == "move":
                stored_name = (
                    json.loads(shop.ottla("tenant", "describe", shop.tenant, "--format", "json"))["namespace"]
                    + "orders"
                )
                testbed.operator.ottla("partition", "move-leader", stored_name, "0", "--to", str(old % 3 + 1))
            elif fault == "kill":
                testbed.cluster.brokers[old].kill()
            else:
                break
            try:
                records += writer.write(MIXED)
                wait_for("the view has a new leader", lambda old=old: leader() not in (None, old), True)
            finally:
                if fault == "kill":
                    testbed.cluster.start(old)
    expect_same("the view", got, in_eu(records))
