"""Topics come back as of a time, and a cluster comes back from nothing but its bucket."""

from __future__ import annotations

import json
import subprocess
import time
import urllib.request
from collections import Counter
from contextlib import closing

import pipeline
from confluent_kafka import Consumer, KafkaException
from connect_worker import properties
from exactly_once import SESSION, STREAMS
from harness import compacted, queues
from harness.archives import PATIENCE_SECONDS, Prefix, wait_owned
from harness.brokers import Ottla
from harness.routes import Routes
from harness.stores import DIRECT
from harness.table import eventually, expect
from ledger import Ledger
from testbed import MIB, Testbed, create_tiered, erase, ottla, ottla_json, storage_status

ORDERS, TABLE, JOBS, UNTIERED = "orders", "table", "jobs", "untiered"
CHANGELOG = "count-keys-changelog"
READERS, WORKERS = "readers", "workers"
QUEUE_CONFIG = {"share.auto.offset.reset": "earliest", "share.delivery.count.limit": "7"}
KEYS = [f"key-{number}".encode() for number in range(50)]
READ_BEFORE = 40
"""The number of orders that the consumer group reads before the disaster."""


def registry(broker: Ottla, path: str, **body: str) -> object:
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(f"http://{broker.registry}{path}", data, {"Content-Type": "application/json"})
    with DIRECT.open(request, timeout=PATIENCE_SECONDS) as response:
        return json.load(response)


def metadata(broker: Ottla) -> dict[str, object]:
    """What a restore must bring back besides records."""
    found: dict[str, object] = {it: ottla_json(broker.bootstrap, it, "list") for it in ("user", "acl", "quota")}
    found["schema"] = registry(broker, "/subjects/orders-value/versions/1")
    with Routes(broker.bootstrap) as routes:
        found["group configs"] = queues.group_configs(routes.any(), WORKERS, QUEUE_CONFIG)
        found["topic config"] = routes.any().topic_config(ORDERS, "local.retention.bytes")
    return found


def next_millisecond() -> int:
    """Returns a time after that of all records so far, and not after that of any later one."""
    boundary = time.time_ns() // 1_000_000 + 2
    while time.time_ns() // 1_000_000 <= boundary:
        time.sleep(0.001)
    return boundary


class Disaster:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.prefix = testbed, Prefix(testbed.s3, "restore")
        # The brokers enforce ACLs, but let the clients of their plaintext listeners do everything.
        self.settings = testbed.s3.settings(self.prefix.name) | {"security_super_users": "User:ANONYMOUS"}
        self.cluster = testbed.cluster(10, self.settings)
        self.bootstrap = self.cluster.bootstrap

    def populate(self) -> None:
        self.cluster.start()
        wait_owned(self.bootstrap)
        for topic in (ORDERS, JOBS, "in", "out"):
            create_tiered(self.bootstrap, topic)
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            routes.create_topic(TABLE, 1, cleanup_policy="compact")
            routes.create_topic(UNTIERED, 1)
            queues.configure_group(routes, WORKERS, QUEUE_CONFIG)
        ottla(self.bootstrap, "user", "set", "ann")
        ottla(self.bootstrap, "acl", "allow", "--principal", "ann", "--topic", ORDERS, "--operation", "Read")
        ottla(self.bootstrap, "quota", "set", "--principal", "ann", "--producer-byte-rate", "1000000")
        registry(self.cluster.brokers[1], "/subjects/orders-value/versions", schema='"string"')

        self.orders = Ledger(self.bootstrap, ORDERS)
        self.orders.write(4 * MIB)
        compacted.write(self.bootstrap, TABLE, [(key, value) for value in (b"old", b"good") for key in KEYS])
        compacted.write(self.bootstrap, TABLE, [(KEYS[0], None)])
        compacted.compact(self.bootstrap, TABLE)
        compacted.write(self.bootstrap, UNTIERED, [(b"key", b"lost")])
        expect("the first order of a new group", self.read_as_group(READ_BEFORE)[0], 0)
        self.work_on_queue()

    def read_as_group(self, count: int) -> list[int]:
        """Reads and commits orders, and returns their sequence numbers."""
        options = {"group.id": READERS, "auto.offset.reset": "earliest", "enable.auto.commit": False, "log_level": 2}
        with closing(Consumer({"bootstrap.servers": self.bootstrap, **options})) as consumer:
            consumer.subscribe([ORDERS])
            messages = consumer.consume(count, PATIENCE_SECONDS)
            for message in messages:
                if message.error():
                    raise KafkaException(message.error())
            expect("orders that the group has read", len(messages), count)
            consumer.commit(messages[-1], asynchronous=False)
        return [int.from_bytes(message.value()[:8], "big") for message in messages]

    def work_on_queue(self) -> None:
        """Finishes all jobs but those at the offsets 1 and 3."""
        compacted.write(self.bootstrap, JOBS, [(key, b"job") for key in KEYS[:4]])
        with Routes(self.bootstrap) as routes:
            member = queues.Member(WORKERS, JOBS).join(routes)
            session, _ = queues.acquire_through(routes, member, 3)
            with session.wire:
                types = dict(enumerate([queues.ACCEPT, queues.RELEASE] * 2))
                expect("the acknowledgement's error code", session.acknowledge(0, types), 0)
            eventually("start offset and lag", lambda: queues.progress(routes, WORKERS), {0: (1, 2)}, PATIENCE_SECONDS)
            member.leave(routes)

    def count_keys(self, total: int) -> None:
        """A new Streams instance without local state counts each key once more. No count is lost or repeated."""
        home = self.testbed.home
        own = {"bootstrap.servers": self.bootstrap, "state.dir": str(home / f"streams-{total}")}
        # A static member takes the place of the killed one at once.
        file = properties(home / "streams.properties", **STREAMS, **SESSION, **own, **{"group.instance.id": "only"})
        command = [*pipeline.JAVA, f"-Djava.io.tmpdir={home}", "-cp", pipeline.compiled("streams")]
        compacted.write(self.bootstrap, "in", [(key, b"1") for key in KEYS])
        wanted = Counter(f"{key.decode()} {count}" for key in KEYS for count in range(1, total + 1))
        with (home / "log-streams").open("ab") as log:
            streams = subprocess.Popen([*command, "ottla.KeyCount", file, "1"], stdout=log, stderr=log)
        try:
            with closing(pipeline.Output(self.bootstrap, 1, "read_committed")) as output:

                def has_counted() -> bool:
                    output.poll()
                    expect("the exit code of Streams", streams.poll(), None)
                    return len(output.values) >= wanted.total()

                eventually("Streams has counted", has_counted, True, PATIENCE_SECONDS)
                expect("wrong counts", Counter(output.values) - wanted, Counter())
            # The transaction's other markers may follow the one in `out`.
            eventually("the offset of Streams", self.streams_offset, len(KEYS) * total, PATIENCE_SECONDS)
        finally:
            streams.kill()
            streams.wait()

    def streams_offset(self) -> int:
        group = STREAMS["application.id"]
        with Routes(self.bootstrap) as routes:
            return routes.to(routes.coordinator(group)[1]).committed(group, "in", 1)[0]

    def streams_counts(self) -> None:
        self.count_keys(1)

    def copy_before_a_bad_write(self) -> None:
        good_table = compacted.read(self.bootstrap, TABLE)
        good_orders = list(self.orders.committed[0])
        until = next_millisecond()
        compacted.write(self.bootstrap, TABLE, [(key, b"bad") for key in KEYS[:10]] + [(KEYS[10], None)])
        self.orders.write(MIB)
        self.orders.disconnect()

        for topic in (ORDERS, TABLE):
            options = ["--topic", topic, "--as", f"{topic}-before", "--until", f"@{until}"]
            ottla(self.bootstrap, "cluster", "restore", *options)
        all_orders, self.orders.committed = self.orders.committed, [good_orders]
        self.orders.check(topic=f"{ORDERS}-before")
        self.orders.committed = all_orders
        # The backup may be older than the compaction, and then has the superseded values too.
        copy = compacted.newest(compacted.read(self.bootstrap, f"{TABLE}-before"))
        compacted.expect_each("the copy of the table", copy, compacted.newest(good_table))
        self.orders.check()

    def lose_all_disks(self) -> None:
        self.metadata = metadata(self.cluster.brokers[1])
        for kind in ("user", "acl", "quota"):
            expect(f"the {kind} list has the user", "ann" in json.dumps(self.metadata[kind]), True)
        self.table = compacted.newest(compacted.read(self.bootstrap, TABLE))
        backed_up = (ORDERS, TABLE, JOBS, "in", "out", CHANGELOG)
        # Without `ottla cluster backup`, so that the periodic backups are tested.
        for topic in backed_up:
            self.prefix.wait_uploaded(self.bootstrap, topic)
        self.prefix.wait_quiet()
        self.ends = {topic: self.orders.ends(self.bootstrap, topic)[0] for topic in backed_up}
        for broker in self.cluster.brokers.values():
            broker.hit()
        for number, broker in self.cluster.brokers.items():
            broker.kill()
            self.cluster.wipe(number)

    def restore(self, broker: Ottla, take_over: bool) -> None:
        report = ottla_json(broker.bootstrap, "cluster", "restore", *["--take-over"] * take_over)
        expect("the restored cluster owns the prefix", report["is_owner"], take_over)
        expect("an untiered topic is reported as lost", UNTIERED in report["topics_without_backup"], True)
        reached = {it["topic"]: (it["outcome"], it["end_offset"]) for it in report["partitions"]}
        for topic, end in self.ends.items():
            expect(f"the report on {topic}", reached[topic], ("restored", end))
        for kind, restored in metadata(broker).items():
            expect(f"the restored {kind}", restored, self.metadata[kind])
        self.orders.check(broker.bootstrap)
        compacted.expect_each("the table", compacted.newest(compacted.read(broker.bootstrap, TABLE)), self.table)

    def drill(self) -> None:
        before = self.prefix.sizes()
        broker = self.testbed.broker("drill", self.settings)
        broker.start()
        self.restore(broker, take_over=False)
        # An owner would delete and write objects for these changes.
        ottla(broker.bootstrap, "topic", "delete", ORDERS)
        compacted.write(broker.bootstrap, JOBS, [(b"key", b"drill")])

        def is_overdue() -> bool:
            return storage_status(broker.bootstrap)["overdue_partitions"] > 0

        eventually("the drill's uploads are overdue", is_overdue, True, PATIENCE_SECONDS)
        expect("bytes that the drill has uploaded", broker.samples("ottla_storage_uploaded_bytes"), [0.0])
        broker.stop()
        expect("objects that the drill has changed", self.prefix.sizes().items() ^ before.items(), set())

    def take_over(self) -> None:
        self.cluster.start()
        self.restore(self.cluster.brokers[1], take_over=True)

    def group_continues(self) -> None:
        wanted = [sequence for sequence, _ in self.orders.committed[0][READ_BEFORE:]]
        expect("the orders after the committed offset", self.read_as_group(len(wanted)), wanted)

    def queue_continues(self) -> None:
        with Routes(self.bootstrap) as routes:
            session, acquired = queues.acquire_through(routes, queues.Member(WORKERS, JOBS).join(routes), 3)
            session.wire.close()
        deliveries = [(it.record.offset, it.delivery_count) for it in acquired]
        expect("offsets and delivery counts", deliveries, [(1, 2), (3, 2)])

    def streams_continues(self) -> None:
        self.count_keys(2)

    def uploads_continue(self) -> None:
        self.orders.connect(self.bootstrap)
        self.orders.write(2 * MIB)
        self.orders.disconnect()
        self.prefix.wait_uploaded(self.bootstrap, ORDERS)
        self.orders.check()
        directory, (end,) = self.prefix.directory(self.bootstrap, ORDERS), self.orders.ends(self.bootstrap, ORDERS)
        # The earlier restore points of both clusters have their own heads, but no other records.
        records = self.prefix.archive(directory, 0).records
        for kind in ("--deleted", "--unknown"):
            erase(self.bootstrap, kind, "--topic", ORDERS)
        expect("objects with records", self.prefix.archive(directory, 0).records, records)
        eventually("defects of the bucket", lambda: self.prefix.archive(directory, 0).defects(end), [], PATIENCE_SECONDS)


def run(testbed: Testbed) -> None:
    it = Disaster(testbed)
    before = (it.populate, it.streams_counts, it.copy_before_a_bad_write)
    after = (it.group_continues, it.queue_continues, it.streams_continues, it.uploads_continue)
    testbed.steps(*before, it.lose_all_disks, it.drill, it.take_over, *after)
