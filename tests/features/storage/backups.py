"""Backups never destroy data, and a backup that is reported as good can be restored."""

from __future__ import annotations

import base64
import hashlib
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import hidden_damage
import policy_changes
import take_overs
import undelete
from harness import compacted
from harness.archives import PATIENCE_SECONDS, Prefix, wait_owned
from harness.stores import FilteredRequest, Refusal
from harness.table import eventually, expect
from harness.wire import Wire
from single import (
    BATCH_RECORDS,
    COMMITTED,
    EVENTS,
    NO_BACKGROUND_VERIFICATION,
    NO_PERIODIC_BACKUP,
    TABLE,
    Case,
    Node,
    contains,
    deleted_topics,
    offsets,
    trim,
)
from testbed import (
    Testbed,
    back_up,
    erase,
    expect_in,
    failure,
    ottla,
    ottla_json,
    run_command,
    storage_status,
    wait_reported,
)

DAY_MS = 86_400_000
NO_DELAY = {"storage_keep_deleted": "0"}
"""With this setting, a wrong deletion shows at once."""


def expect_read_only(node: Node, reason: str) -> None:
    expect("the cluster owns the prefix", storage_status(node.bootstrap)["is_owner"], False)
    expect_in(failure(node.bootstrap, "cluster", "storage"), reason)
    expect_in(failure(node.bootstrap, "cluster", "backup"), reason)
    eventually(f"the log says {reason!r}", lambda: reason in node.broker.log(), True, PATIENCE_SECONDS)


def copied_directory(case: Case) -> None:
    """The copy runs alone and has the newest lease, so only its directory tells it apart."""
    original = case.backed_up(**NO_DELAY)
    original.evict()
    original.broker.stop()
    copy, before = case.node(original), case.prefix.sizes()
    shutil.copytree(original.broker.data_dir, copy.broker.data_dir)
    copy.broker.start()
    copy.write(EVENTS)
    copy.check()
    trim(copy, 2 * BATCH_RECORDS)
    ottla(copy.bootstrap, "topic", "delete", TABLE)
    expect_read_only(copy, "a copy of its data directory")
    expect("objects that the copy has changed", case.prefix.sizes().items() ^ before.items(), set())

    original.broker.start()
    original.write(EVENTS)
    back_up(original.bootstrap)
    original.evict()
    failure(copy.bootstrap, "cluster", "erase", "--unknown", "--yes")
    original.check()
    case.drill(original)


def old_directory(case: Case) -> None:
    node = case.backed_up(**NO_DELAY)
    snapshot, home = case.copy_of(node).broker.data_dir, node.broker.data_dir
    node.create("newer", remote_storage_enable="true")
    for topic in node.records:
        node.write(topic)
    back_up(node.bootstrap)
    node.broker.kill()
    before = case.objects()

    # Overwriting in place keeps the creation times, as the rollback of a volume does.
    for path in sorted(home.rglob("*"), reverse=True):
        if not (snapshot / path.relative_to(home)).exists():
            path.rmdir() if path.is_dir() else path.unlink()
    shutil.copytree(snapshot, home, dirs_exist_ok=True)
    # Each start raises the terms, until they exceed those in the store.
    for _ in range(3):
        node.broker.start()
        compacted.write(node.bootstrap, EVENTS, [(b"key", b"of the old directory")])
        expect_read_only(node, "another copy of this cluster")
        node.broker.stop()
    expect("objects that the old directory has changed", case.objects() ^ before, set())
    case.drill(node)


def take_over_and_back(case: Case) -> None:
    """Each history has records that exist only in the store, at offsets that the other uses too."""
    original = case.backed_up(**NO_DELAY)
    original.create("empty-in-copy", cleanup_policy="compact")
    copy = case.copy_of(original)
    original.write("empty-in-copy")
    original.write(EVENTS)
    back_up(original.bootstrap)
    original.evict()
    copy.broker.start()

    for winner, loser in ((copy, original), (original, copy)):
        before = set(loser.archive(EVENTS).records)
        winner.take_over()
        winner.write(EVENTS)
        winner.write(TABLE)
        back_up(winner.bootstrap)
        winner.evict()
        ottla(winner.bootstrap, "cluster", "verify")
        expect("deleted objects", before - set(loser.archive(EVENTS).records), set())
        expect_read_only(loser, "only reads")
        loser.check()
        case.drill(winner)


def missing_head(case: Case) -> None:
    old = case.lost()
    for name in old.archive(EVENTS).heads + old.archive(TABLE).heads:
        case.store.remove(name)
    new, before = case.empty(**NO_DELAY), case.objects()
    refusal = failure(new.bootstrap, "cluster", "restore", "--take-over")
    expect_in(refusal, f"{EVENTS}-0: its head", f"{TABLE}-0: its head", "--accept-loss")
    expect("the generation after a refusal", case.prefix.generation(), 1)
    case.expect_kept(before)

    new.take_over("--accept-loss")
    back_up(new.bootstrap)
    erase(new.bootstrap, "--deleted")
    records = {it for it in before if it[0].startswith(tuple(old.directories.values()))}
    case.expect_kept(records)
    expect("unknown objects", erase(new.bootstrap, "--unknown", "--dry-run"), len(records))
    expect("unknown objects in the status", storage_status(new.bootstrap)["unknown_objects"], len(records))


def shorter_retention(case: Case) -> None:
    new = case.empty(case.lost(), topics_retention_ms="1000", topics_retention_bytes="1")
    new.take_over()
    with Wire(new.bootstrap) as wire:
        limits = [wire.topic_config(EVENTS, key) for key in ("retention.ms", "retention.bytes")]
    expect("the restored retention", limits, [str(7 * DAY_MS), "-1"])
    # The eviction shows that retention has run.
    new.write(EVENTS)
    new.evict()
    new.check()


def last_copy(case: Case) -> None:
    node = case.backed_up(**NO_BACKGROUND_VERIFICATION)
    node.lose_object(EVENTS)
    truncated = node.archive(EVENTS).records[-1].name
    case.store.write(truncated, case.store.read(truncated)[:-1])
    node.evict()
    node.check()


def background_repair(case: Case) -> None:
    node = case.backed_up()
    span = node.lose_object(EVENTS)
    eventually("the object is back", lambda: span in node.archive(EVENTS).records, True, PATIENCE_SECONDS)
    case.drill(node)


def drill_without_data(case: Case) -> None:
    old = case.lost()
    spans = old.archive(EVENTS).records
    for span in spans:
        case.store.remove(span.name)
    new, before = case.empty(old), case.prefix.sizes()
    # Repeating the command must not turn the failure into a success.
    for options in ((), (), ("--take-over",)):
        expect_in(failure(new.bootstrap, "cluster", "restore", *options), f"{EVENTS}-0", offsets(spans[0], spans[-1]))
    new.check_topic(TABLE)
    expect("objects that the drill has changed", case.prefix.sizes().items() ^ before.items(), set())


def replacement_bucket(case: Case) -> None:
    node = case.backed_up(**NO_BACKGROUND_VERIFICATION)
    node.broker.stop()
    case.prefix = Prefix(case.store, "replacement")
    node.broker.configure(**case.store.settings(case.prefix.name))
    node.broker.start()
    node.take_over()
    node.write(EVENTS)
    # `ottla cluster backup` would start the repair itself.
    case.prefix.wait_uploaded(node.bootstrap, EVENTS)
    kill_when_nothing_is_pending(node)
    case.drill(node)


def kill_when_nothing_is_pending(node: Node) -> None:
    def state() -> tuple[bool, int]:
        status = storage_status(node.bootstrap)
        return status["up_to_date"], status["pending_bytes"]

    eventually("up to date, and pending bytes", state, (True, 0), PATIENCE_SECONDS)
    node.broker.kill()


def change_everything(node: Node) -> None:
    node.create("newer", remote_storage_enable="true")
    for topic in node.records:
        node.write(topic)
    node.commit(COMMITTED + 1)


def nothing_pending(case: Case) -> None:
    """The heads and the metadata follow the records only after the backup interval."""
    node = case.backed_up(storage_backup_interval_seconds="8")
    change_everything(node)
    kill_when_nothing_is_pending(node)
    case.drill(node, offset=COMMITTED + 1)


def restorable_time(case: Case) -> None:
    node = case.backed_up(storage_backup_interval_seconds="8")
    change_everything(node)
    changed_ms = time.time() * 1000

    def is_restorable() -> bool:
        return (storage_status(node.bootstrap)["restorable_ms"] or 0) > changed_ms

    eventually("the changes are reported as restorable", is_restorable, True, PATIENCE_SECONDS)
    node.broker.kill()
    case.drill(node, offset=COMMITTED + 1)


def backup_on_request(case: Case) -> None:
    node = case.backed_up(**NO_PERIODIC_BACKUP)
    change_everything(node)
    node.create("untiered")
    expect_in(failure(node.bootstrap, "cluster", "backup", "--topic", "untiered"), "no backup covers")
    expect("uncovered topics", ottla_json(node.bootstrap, "cluster", "backup")["topics_without_backup"], ["untiered"])
    node.broker.kill()
    case.drill(node, offset=COMMITTED + 1)


def damaged_metadata(case: Case) -> None:
    old = case.backed_up(**NO_PERIODIC_BACKUP)
    old.broker.kill()
    backups = case.store.names(f"{case.prefix.name}/cluster/")[-2:]
    # Either copy of the newest backup and of the newest head is enough.
    for names in zip(backups, sorted(old.archive(EVENTS).heads)[-2:], strict=True):
        for name in names:
            case.store.flip(name, 30)
        case.drill(old)
        for name in names:
            case.store.flip(name, 30)

    # An older backup may lack something, so using it is no success.
    for name in backups:
        case.store.write(name, b"")
    expect_in(failure(case.empty().bootstrap, "cluster", "restore"), Path(backups[0]).name, "--accept-loss")


def missing_compacted_object(case: Case) -> None:
    old = case.lost()
    span, new = old.lose_object(TABLE), case.empty(old)
    expect_in(failure(new.bootstrap, "cluster", "restore"), f"{TABLE}-0", offsets(span))
    new.forget(TABLE, span.first, span.end)
    new.check()


def transient_errors(case: Case) -> None:
    seen: set[str] = set()

    def refuse_once(request: FilteredRequest) -> Refusal | None:
        if request.path in seen:
            return None
        seen.add(request.path)
        return 503, "SlowDown"

    endpoint = case.use_s3(refuse_once)
    new = case.empty(case.lost(), storage_endpoint=endpoint)
    ottla(new.bootstrap, "cluster", "restore")
    new.check()
    expect_in(" ".join(seen), "/cluster/", "/head-")


def object_lock(case: Case) -> None:
    """A bucket with a default retention period refuses uploads without a checksum."""

    def require_checksum(request: FilteredRequest) -> Refusal | None:
        digest = base64.b64encode(hashlib.md5(request.body).digest()).decode()
        is_refused = request.command == "PUT" and request.headers["Content-MD5"] != digest
        return (400, "InvalidRequest") if is_refused else None

    endpoint = case.use_s3(require_checksum)
    case.drill(case.backed_up(storage_endpoint=endpoint))


def deep_verification(case: Case) -> None:
    node = case.backed_up(**NO_BACKGROUND_VERIFICATION)
    for topic in (EVENTS, TABLE):
        case.store.flip(node.archive(topic).records[1].name, 80)
    ottla(node.bootstrap, "cluster", "verify", "--deep")
    case.drill(node)

    # Without local records there is no repair. The size is right, so only the CRC shows the damage.
    node.evict()
    span = node.archive(EVENTS).records[0]
    case.store.flip(span.name, 80)
    ottla(node.bootstrap, "cluster", "verify")
    expect_in(failure(node.bootstrap, "cluster", "verify", "--deep"), f"{EVENTS}-0", offsets(span))
    node.broker.kill()
    node.broker.start()
    wait_reported(node.bootstrap, offsets(span))

    case.store.flip(span.name, 80)
    ottla(node.bootstrap, "cluster", "verify")
    wait_owned(node.bootstrap)
    node.check()


def verify_accepts_loss(case: Case) -> None:
    node = case.backed_up()
    node.evict()
    span = node.lose_object(EVENTS)
    for command in ("verify", "backup", "storage"):
        expect_in(failure(node.bootstrap, "cluster", command), offsets(span), "--accept-loss")
    expect_in(ottla(node.bootstrap, "cluster", "verify", "--accept-loss"), offsets(span))
    wait_owned(node.bootstrap)
    node.forget(EVENTS, span.first, span.end)
    node.check()
    case.drill(node)


def take_over_accepts_loss(case: Case) -> None:
    old = case.lost()
    span, new = old.lose_object(EVENTS), case.empty(old)
    expect_in(failure(new.bootstrap, "cluster", "restore", "--take-over"), offsets(span), "--accept-loss")
    new.take_over("--accept-loss")
    new.forget(EVENTS, span.first, span.end)
    new.write(EVENTS)
    new.check()
    back_up(new.bootstrap)
    case.drill(new)


def deleted_topic(case: Case) -> None:
    node = case.backed_up()
    for topic in (EVENTS, TABLE):
        advice = run_command(node.bootstrap, ("topic", "delete", topic), (0,)).stderr
        expect_in(advice, f"ottla cluster restore --topic {topic} --deleted")
    back_up(node.bootstrap)
    expect_in(failure(node.bootstrap, "cluster", "restore", "--topic", EVENTS, "--as", EVENTS, code=2), "--deleted")
    expect("deleted topics", sorted(deleted_topics(node)), [EVENTS, TABLE])
    expect("storage.keep_deleted of a new cluster", storage_status(node.bootstrap)["keep_deleted_ms"], DAY_MS)

    # An application has already re-created one of them.
    node.records["saved"] = node.records[TABLE]
    node.create(TABLE, cleanup_policy="compact")
    ottla(node.bootstrap, "cluster", "restore", "--topic", TABLE, "--deleted", "--as", "saved")
    ottla(node.bootstrap, "cluster", "restore", "--topic", EVENTS, "--deleted")
    node.commit(COMMITTED)
    # The restored topics must not depend on the objects of the deleted ones.
    erase(node.bootstrap, "--deleted")
    node.check()
    back_up(node.bootstrap)
    case.drill(node)


def deletions_expire(case: Case) -> None:
    node = case.backed_up(storage_keep_deleted="3s")
    first, *rest = node.archive(EVENTS).records
    trim(node, first.end)
    ottla(node.bootstrap, "topic", "delete", TABLE)
    del node.records[TABLE]
    eventually("objects after a trim", lambda: node.archive(EVENTS).records, rest, PATIENCE_SECONDS)
    eventually("objects of a deleted topic", lambda: case.store.names(node.directories[TABLE]), [], PATIENCE_SECONDS)
    expect("deleted topics", deleted_topics(node), [])
    case.drill(node)


def erase_deleted(case: Case) -> None:
    node = case.backed_up()
    before, (first, *rest) = case.objects(), node.archive(EVENTS).records
    trim(node, first.end)
    ottla(node.bootstrap, "topic", "delete", TABLE)
    del node.records[TABLE]
    back_up(node.bootstrap)
    count = len(case.store.names(node.directories[TABLE]))
    expect_in(failure(node.bootstrap, "cluster", "erase", "--deleted", code=2), "--yes")
    failure(node.bootstrap, "cluster", "erase", "--deleted", "--topic", "misspelled", "--yes", code=4)
    expect("objects of one topic", erase(node.bootstrap, "--deleted", "--topic", TABLE, "--dry-run"), count)
    expect("there are others", erase(node.bootstrap, "--deleted", "--dry-run") > count, True)
    expect("unknown objects", erase(node.bootstrap, "--unknown"), 0)
    case.expect_kept(before)

    expect("erased objects", erase(node.bootstrap, "--deleted", "--topic", TABLE), count)
    expect("what is left of the topic", (case.store.names(node.directories[TABLE]), deleted_topics(node)), ([], []))
    expect("objects of the other topic", node.archive(EVENTS).records, [first, *rest])
    erase(node.bootstrap, "--deleted")
    expect("objects after the erasure", node.archive(EVENTS).records, rest)
    case.drill(node)


def erase_unknown(case: Case) -> None:
    node = case.backed_up()
    known, model = case.objects(), node.archive(EVENTS).records[0].name
    other_topic = f"{case.prefix.name}/topics/11111111-1111-4111-8111-111111111111/0/{Path(model).name}"
    unknown = {model[:-16] + "f" * 16, other_topic}
    for name in unknown:
        case.store.write(name, case.store.read(model))
    before = case.objects()

    # In a new term, an unlisted object cannot be an upload in progress.
    node.broker.stop()
    node.broker.start()
    node.write(EVENTS)
    back_up(node.bootstrap)
    case.expect_kept({it for it in before if it[0] in unknown})
    eventually("unknown objects", lambda: storage_status(node.bootstrap)["unknown_objects"], 2, PATIENCE_SECONDS)
    preview = ottla(node.bootstrap, "cluster", "erase", "--unknown", "--dry-run")
    expect_in(preview, "Would erase 2 objects", *(Path(name).name for name in unknown))
    case.expect_kept(before)

    expect("erased objects", erase(node.bootstrap, "--unknown"), 2)
    expect("unknown objects that are left", unknown & case.prefix.sizes().keys(), set())
    case.expect_kept(known)
    case.drill(node)


def compaction_lag(case: Case) -> None:
    """`max.compaction.lag.ms` overrides the day for which the cluster keeps deleted data."""
    node = case.backed_up()
    node.create("bounded", cleanup_policy="compact", max_compaction_lag_ms="2000")
    node.create("unbounded", cleanup_policy="compact")

    def is_stored(topic: str) -> bool:
        return contains(case.store.home / node.directories[topic], b"personal data")

    for topic in ("unbounded", "bounded"):
        compacted.write(node.bootstrap, topic, [(b"ann", b"personal data"), (b"bob", b"other data")])
        back_up(node.bootstrap)
        expect(f"the value of {topic} is in the store", is_stored(topic), True)
        compacted.write(node.bootstrap, topic, [(b"ann", None)])
    compacted.compact(node.bootstrap, "unbounded")
    eventually("the value with a bound is in the store", partial(is_stored, "bounded"), False, PATIENCE_SECONDS)
    expect("the value without a bound is in the store", is_stored("unbounded"), True)
    erase(node.bootstrap, "--deleted", "--topic", "unbounded")
    expect("the erased value is in the store", is_stored("unbounded"), False)

    ottla(node.bootstrap, "topic", "delete", "bounded")
    directory = node.directories["bounded"]
    eventually("objects of the deleted topic", lambda: case.store.names(directory), [], PATIENCE_SECONDS)


def earlier_backup(case: Case) -> None:
    node = case.backed_up()
    node.create("empty-at-first", cleanup_policy="compact")
    point, earlier = back_up(node.bootstrap), case.empty(node)
    trim(node, 2 * BATCH_RECORDS)
    change_everything(node)
    node.commit(3 * BATCH_RECORDS)
    back_up(node.bootstrap)
    case.drill(node, offset=3 * BATCH_RECORDS)
    case.drill(earlier, "--backup", point)

    for topic in (EVENTS, TABLE):
        ottla(node.bootstrap, "cluster", "restore", "--topic", topic, "--as", f"{topic}-before", "--backup", point)
        node.records[f"{topic}-before"] = earlier.records[topic]
    node.check(3 * BATCH_RECORDS)

    node.broker.kill()
    earlier.take_over("--backup", point)
    failure(earlier.bootstrap, "topic", "describe", "newer", code=4)
    earlier.write(EVENTS)
    back_up(earlier.bootstrap)
    case.drill(earlier)


def future_backup(case: Case) -> None:
    node = case.backed_up()
    new, point = case.empty(node), f"@{int(time.time() + 600) * 1000}"
    for target, options in ((new, ()), (node, ("--topic", EVENTS, "--as", "copy"))):
        expect_in(failure(target.bootstrap, "cluster", "restore", "--backup", point, *options), "in the future")
    # The client's clock may be slightly ahead.
    ottla(new.bootstrap, "cluster", "restore", "--backup", f"@{int(time.time() + 240) * 1000}")
    new.check()


# The longest cases come first.
CASES = {
    it.__name__.replace("_", "-"): it
    for it in (
        take_over_and_back,
        earlier_backup,
        *take_overs.CASES,
        compaction_lag,
        deletions_expire,
        missing_head,
        shorter_retention,
        take_over_accepts_loss,
        background_repair,
        copied_directory,
        old_directory,
        nothing_pending,
        restorable_time,
        *undelete.CASES,
        *hidden_damage.CASES,
        *policy_changes.CASES,
        transient_errors,
        replacement_bucket,
        last_copy,
        drill_without_data,
        backup_on_request,
        damaged_metadata,
        missing_compacted_object,
        object_lock,
        deep_verification,
        verify_accepts_loss,
        deleted_topic,
        erase_deleted,
        erase_unknown,
        future_backup,
    )
}


def run(testbed: Testbed) -> None:
    def run_case(name: str) -> None:
        with ExitStack() as stack:
            testbed.step(name, partial(CASES[name], Case(testbed, name, stack)))

    # The cases mostly wait.
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(run_case, dict.fromkeys(testbed.options.case or CASES)))
