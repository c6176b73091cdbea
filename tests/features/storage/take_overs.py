"""Cases of `backups`: a new owner restores and deletes the objects of its own history, and no others."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewPartitions
from harness.archives import PATIENCE_SECONDS, Span, wait_owned
from harness.table import eventually, expect
from harness.wire import Wire, batch_of
from single import EVENTS, TABLE, Case, Node, deleted_topics, offsets, trim
from testbed import back_up, erase, expect_in, failure, ottla


def wait_emptied(node: Node, topic: str) -> None:
    directory = node.directories[topic]
    eventually(f"objects of {topic}", lambda: node.prefix.store.names(directory), [], PATIENCE_SECONDS)


def expire_deleted_topics(node: Node) -> None:
    node.broker.stop()
    node.broker.configure(storage_keep_deleted="1s")
    node.broker.start()
    wait_owned(node.bootstrap)
    eventually("deleted topics", lambda: deleted_topics(node), [], PATIENCE_SECONDS)
    # The removal of a later topic shows that the cleanup has run.
    node.create("marker", remote_storage_enable="true")
    node.write("marker")
    ottla(node.bootstrap, "topic", "delete", "marker")
    wait_emptied(node, "marker")


def expect_spared(node: Node, spans: dict[str, Span]) -> None:
    """The object of each expired topic must remain, until it is erased as unknown."""
    stored = {name for topic in spans for name in node.prefix.store.names(node.directories[topic])}
    expect("topics that lost the other history", [topic for topic, it in spans.items() if it.name not in stored], [])
    # The preview names only the first objects, and also counts metadata backups.
    expect("the preview counts them", erase(node.bootstrap, "--unknown", "--dry-run") >= len(stored), True)
    erase(node.bootstrap, "--unknown")
    expect("objects after the erasure", stored & node.prefix.sizes().keys(), set())


def later_history(case: Case) -> None:
    """After the restore point, the old owner added a partition to one topic, and tiered another."""
    old = case.backed_up()
    old.create("untiered")
    old.write("untiered")
    point = back_up(old.bootstrap)
    ottla(old.bootstrap, "topic", "alter", "untiered", "--set", "remote.storage.enable=true")
    admin = AdminClient({"bootstrap.servers": old.bootstrap, "log_level": 2})
    admin.create_partitions([NewPartitions(EVENTS, 2)])[EVENTS].result(PATIENCE_SECONDS)
    # Only the new partition is written, so that the first does not protect the topic's directory.
    with Wire(old.bootstrap) as wire:
        wire.wait_served(EVENTS, 2)
        expect("error and offset", wire.produce(EVENTS, 1, batch_of([b"later"], int(time.time() * 1000))), (0, 0))
    back_up(old.bootstrap)
    old.broker.kill()
    added = case.prefix.archive(old.directories[EVENTS], 1)
    later = {EVENTS: added.records[0], "untiered": old.archive("untiered").records[0]}

    new = case.empty(old)
    new.take_over("--backup", point)
    ottla(new.bootstrap, "cluster", "verify")
    preview = ottla(new.bootstrap, "cluster", "erase", "--unknown", "--dry-run")
    expect_in(preview, *(Path(span.name).name for span in later.values()))
    new.records["untiered"] = []
    back_up(new.bootstrap)
    case.drill(new)
    ottla(new.bootstrap, "topic", "delete", *later)
    expire_deleted_topics(new)
    expect_spared(new, later)


def deleted_in_both(case: Case) -> None:
    original = case.backed_up()
    copy = case.copy_of(original)
    original.write(EVENTS)
    ottla(original.bootstrap, "topic", "delete", EVENTS)
    back_up(original.bootstrap)
    original.broker.kill()
    newest = original.archive(EVENTS).records[-1]

    copy.broker.start()
    ottla(copy.bootstrap, "topic", "delete", EVENTS)
    copy.take_over()
    expire_deleted_topics(copy)
    expect_spared(copy, {EVENTS: newest})


def moved_directory(case: Case) -> None:
    """A topic is deleted while the cluster only reads the prefix, and another after the take-over."""
    old = case.lost()
    moved = case.node(old)
    shutil.copytree(old.broker.data_dir, moved.broker.data_dir)
    moved.broker.start()
    ottla(moved.bootstrap, "topic", "delete", TABLE)
    moved.take_over()
    ottla(moved.bootstrap, "cluster", "restore", "--topic", TABLE, "--deleted")
    moved.check()

    ottla(moved.bootstrap, "cluster", "verify")
    ottla(moved.bootstrap, "topic", "delete", EVENTS)
    expire_deleted_topics(moved)
    wait_emptied(moved, EVENTS)


def corrupt_take_over(case: Case) -> None:
    """A compacted topic is downloaded once, so its objects cannot be put back after the take-over."""
    old = case.lost()
    span, new = old.archive(TABLE).records[1], case.empty(old)
    case.store.flip(span.name, 80)
    expect_in(failure(new.bootstrap, "cluster", "restore", "--take-over"), f"{TABLE}-0", offsets(span))
    expect("the generation after a refusal", case.prefix.generation(), 1)
    case.store.flip(span.name, 80)
    new.take_over()
    new.check()

    # The newest backup leaves no other history to spare.
    ottla(new.bootstrap, "topic", "delete", EVENTS, TABLE)
    expire_deleted_topics(new)
    for topic in (EVENTS, TABLE):
        wait_emptied(new, topic)


def inherited_trim(case: Case) -> None:
    """Records that the old owner has trimmed count as deleted, and not as unknown."""
    old = case.backed_up()
    point, records, (first, *rest) = back_up(old.bootstrap), old.records[EVENTS], old.archive(EVENTS).records
    trim(old, first.end)
    back_up(old.bootstrap)
    old.broker.kill()
    new = case.empty(old)
    new.take_over()
    back_up(new.bootstrap)

    erase(new.bootstrap, "--unknown")
    for topic, wanted in ((EVENTS, records), (TABLE, old.records[TABLE])):
        ottla(new.bootstrap, "cluster", "restore", "--topic", topic, "--as", f"{topic}-before", "--backup", point)
        new.records[f"{topic}-before"] = wanted
    erase(new.bootstrap, "--deleted")
    expect("objects after the erasure", new.archive(EVENTS).records, rest)
    new.check()


def ended_archives(case: Case) -> None:
    """The objects of a disabled backup remain in the store, and no later restore may use them."""
    old = case.backed_up()
    old.alter(EVENTS, "remote.storage.enable=false", "remote.log.delete.on.disable=true")
    old.alter(TABLE, "ottla.backup.enable=false")
    back_up(old.bootstrap)
    old.broker.kill()
    new = case.empty()
    new.records = {EVENTS: [], TABLE: []}
    new.take_over()
    back_up(new.bootstrap)
    case.drill(new, offset=0)


def abandoned_point(case: Case) -> None:
    """Once a restore point's own objects are gone, those of the abandoned history are the last before it."""
    old = case.backed_up()
    point, new = back_up(old.bootstrap), case.empty(old)
    old.write(EVENTS)
    old.create("abandoned")
    back_up(old.bootstrap)
    old.broker.kill()
    new.take_over("--backup", point)
    new.write(EVENTS)
    point = back_up(new.bootstrap)
    new.write(EVENTS)
    new.create("newer")
    back_up(new.bootstrap)

    restore = ("cluster", "restore", "--backup", point)
    erase(new.bootstrap, "--deleted", "--topic", EVENTS)
    expect_in(failure(new.bootstrap, *restore, "--topic", EVENTS, "--as", "copy"), "no backup of that time")
    expect_in(failure(case.empty().bootstrap, *restore), f"{EVENTS}-0", "no backup of that time")
    # This also erases the point's metadata backup.
    erase(new.bootstrap, "--deleted")
    drill = case.empty()
    failure(drill.bootstrap, *restore)
    failure(drill.bootstrap, "topic", "describe", "abandoned", code=4)


def expect_refused(drill: Node, *reasons: str) -> None:
    expect_in(failure(drill.bootstrap, "cluster", "restore", "--take-over"), *reasons)
    expect("the generation after a refusal", drill.prefix.generation(), 1)


def erased_after_drill(case: Case) -> None:
    old, drill = case.backed_up(), case.empty()
    ottla(drill.bootstrap, "cluster", "restore")
    trim(old, old.archive(EVENTS).records[0].end)
    back_up(old.bootstrap)
    erase(old.bootstrap, "--deleted")
    expect_refused(drill, f"{EVENTS}-0: offsets")
    drill.take_over("--accept-loss")


def deleted_after_drill(case: Case) -> None:
    """The deleted topic has records that the drill lacks."""
    old, drill = case.backed_up(), case.empty()
    ottla(drill.bootstrap, "cluster", "restore")
    old.write(EVENTS)
    ottla(old.bootstrap, "topic", "delete", EVENTS)
    back_up(old.bootstrap)
    expect_refused(drill, f"has more of topic {EVENTS}")


def corrupt_after_drill(case: Case) -> None:
    """Only a deep verification finds the damage, and the take-over must remember it."""
    span, drill = case.lost().archive(EVENTS).records[1], case.empty()
    case.store.flip(span.name, 80)
    ottla(drill.bootstrap, "cluster", "restore")
    expect_in(failure(drill.bootstrap, "cluster", "verify", "--deep"), offsets(span))
    expect_refused(drill, offsets(span))


CASES = (
    later_history,
    deleted_in_both,
    moved_directory,
    corrupt_take_over,
    inherited_trim,
    ended_archives,
    abandoned_point,
    erased_after_drill,
    deleted_after_drill,
    corrupt_after_drill,
)
