"""Clusters of one broker that share a prefix, for the cases of the `backups` scenario."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.admin import AdminClient
from harness import compacted, stores
from harness.archives import FAST, PATIENCE_SECONDS, Archive, Prefix, Span, wait_owned
from harness.brokers import Ottla
from harness.compacted import Record
from harness.routes import Routes
from harness.table import eventually, expect
from testbed import Testbed, back_up, committed, ottla, ottla_json

EVENTS, TABLE, GROUP = "events", "table", "readers"
BATCH_RECORDS, COMMITTED = 10, 17
NO_BACKGROUND_VERIFICATION = {"storage_cleanup_interval_seconds": "86400"}
NO_PERIODIC_BACKUP = dict.fromkeys(FAST, "3600")


class Node:
    """One broker, and the records that it must serve."""

    def __init__(self, broker: Ottla, prefix: Prefix) -> None:
        self.broker, self.prefix = broker, prefix
        self.records: dict[str, list[Record]] = {}
        self.directories: dict[str, str] = {}

    @property
    def bootstrap(self) -> str:
        return self.broker.bootstrap

    def inherit(self, source: Node) -> None:
        self.records, self.directories = dict(source.records), dict(source.directories)

    def create(self, topic: str, **configs: str) -> None:
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            routes.create_topic(topic, 1, 1, **configs)
        self.records[topic], self.directories[topic] = [], self.prefix.directory(self.bootstrap, topic)

    def alter(self, topic: str, *configs: str) -> None:
        ottla(self.bootstrap, "topic", "alter", topic, *(f"--set={it}" for it in configs))

    def write(self, topic: str) -> None:
        """The values name the broker, so that two histories differ at the same offset."""
        end = self.records[topic][-1].offset + 1 if self.records[topic] else 0
        offsets, author = range(end, end + BATCH_RECORDS), self.broker.data_dir.name
        new = [Record(at, f"key-{at}".encode(), f"({topic} {at} of {author})".encode()) for at in offsets]
        compacted.write(self.bootstrap, topic, [(it.key, it.value) for it in new])
        self.records[topic] = self.records[topic] + new

    def commit(self, offset: int) -> None:
        with closing(Consumer({"bootstrap.servers": self.bootstrap, "group.id": GROUP, "log_level": 2})) as consumer:
            consumer.commit(offsets=[TopicPartition(EVENTS, 0, offset)], asynchronous=False)

    def forget(self, topic: str, first: int, end: int) -> None:
        self.records[topic] = [it for it in self.records[topic] if not first <= it.offset < end]

    def check(self, offset: int = COMMITTED) -> None:
        """Compares every record, and the group's offset."""
        for topic in self.records:
            self.check_topic(topic)
        expect("the group's offset", committed(self.bootstrap, GROUP, EVENTS), [offset])

    def check_topic(self, topic: str) -> None:
        compacted.expect_each(topic, compacted.read(self.bootstrap, topic, start=OFFSET_BEGINNING), self.records[topic])

    def archive(self, topic: str) -> Archive:
        return self.prefix.archive(self.directories[topic], 0)

    def lose_object(self, topic: str) -> Span:
        """Removes an object that has others before and after it."""
        span = self.archive(topic).records[1]
        self.prefix.store.remove(span.name)
        return span

    def evict(self) -> None:
        """Lets local retention delete every record of the tiered topic."""
        self.alter(EVENTS, "local.retention.ms=1000")
        home = self.broker.data_dir / "topics" / Path(self.directories[EVENTS]).name
        eventually("records are local", lambda: contains(home, f"({EVENTS} ".encode()), False, PATIENCE_SECONDS)

    def take_over(self, *options: str) -> None:
        report = ottla_json(self.bootstrap, "cluster", "restore", "--take-over", *options)
        expect("the cluster owns the prefix", report["is_owner"], True)


def offsets(first: Span, last: Span | None = None) -> str:
    return f"offsets {first.first} to {(last or first).end - 1}"


def trim(node: Node, end: int, topic: str = EVENTS) -> None:
    admin = AdminClient({"bootstrap.servers": node.bootstrap, "log_level": 2})
    (future,) = admin.delete_records([TopicPartition(topic, 0, end)]).values()
    future.result(PATIENCE_SECONDS)
    node.forget(topic, 0, end)


def deleted_topics(node: Node) -> list[str]:
    return [it["topic"] for it in ottla_json(node.bootstrap, "cluster", "backup", "--list")["deleted_topics"]]


def contains(home: Path, text: bytes) -> bool:
    """Whether any file below a directory contains the text."""
    while True:
        try:
            return any(text in file.read_bytes() for file in home.rglob("*") if file.is_file())
        except FileNotFoundError:
            # The text may have moved to a file that was not listed.
            continue


class Case:
    """One case's prefix and brokers. The stack ends their processes."""

    def __init__(self, testbed: Testbed, name: str, stack: ExitStack) -> None:
        self.testbed, self.name, self.stack = testbed, name, stack
        self.prefix = Prefix(stores.Directory(testbed.home / f"store-{name}"), name)
        self.count = 0

    @property
    def store(self) -> stores.Store:
        return self.prefix.store

    def use_s3(self, rule: Callable[[stores.FilteredRequest], stores.Refusal | None]) -> str:
        """Moves the case to the S3 store, and returns an endpoint that applies `rule`."""
        self.prefix = Prefix(self.testbed.s3, self.name)
        return self.stack.enter_context(stores.RequestFilter(self.testbed.s3, rule)).endpoint

    def node(self, source: Node | None = None, **settings: str) -> Node:
        """A broker, not started, that is expected to get the records of `source`."""
        self.count += 1
        broker = self.testbed.broker(f"{self.name}-{self.count}", self.store.settings(self.prefix.name) | settings)
        self.stack.callback(broker.kill)
        node = Node(broker, self.prefix)
        if source:
            node.inherit(source)
        return node

    def empty(self, source: Node | None = None, **settings: str) -> Node:
        node = self.node(source, **settings)
        node.broker.start()
        return node

    def backed_up(self, **settings: str) -> Node:
        """The prefix's owner, with a group, and a tiered and a compacted topic of at least three objects each."""
        node = self.empty(**settings)
        wait_owned(node.bootstrap)
        node.create(EVENTS, remote_storage_enable="true")
        # The lag prevents compaction, after which the backup would be rebuilt.
        node.create(TABLE, cleanup_policy="compact", min_compaction_lag_ms="86400000")
        for offset in (0, BATCH_RECORDS, COMMITTED):
            node.write(EVENTS)
            node.write(TABLE)
            node.commit(offset)
            back_up(node.bootstrap)
        return node

    def lost(self) -> Node:
        """An owner of which only the backup is left."""
        node = self.backed_up()
        node.broker.kill()
        return node

    def copy_of(self, source: Node) -> Node:
        """A broker, not started, on a file copy of another's data directory."""
        copy = self.node(source)
        source.broker.stop()
        shutil.copytree(source.broker.data_dir, copy.broker.data_dir)
        source.broker.start()
        wait_owned(source.bootstrap)
        return copy

    def drill(self, source: Node, *options: str, offset: int = COMMITTED) -> None:
        """A restore into a new cluster must succeed, and give everything that `source` has."""
        node = self.empty(source)
        ottla(node.bootstrap, "cluster", "restore", *options)
        node.check(offset)
        node.broker.kill()

    def objects(self) -> set[tuple[str, int]]:
        """The names and sizes of all objects except the leases, which an owner replaces."""
        return {it for it in self.prefix.sizes().items() if "/owner/" not in it[0]}

    def expect_kept(self, before: set[tuple[str, int]]) -> None:
        expect("deleted or changed objects", sorted(Path(name).name for name, _ in before - self.objects()), [])
