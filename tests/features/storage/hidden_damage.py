"""Cases of `backups`: damage that the sizes of a partition's objects do not show is repaired or reported."""

from __future__ import annotations

from pathlib import Path

from harness import compacted
from harness.archives import PATIENCE_SECONDS, wait_owned
from harness.stores import FilteredRequest, Refusal
from harness.table import eventually, expect
from harness.wire import Wire
from single import COMMITTED, EVENTS, NO_BACKGROUND_VERIFICATION, NO_PERIODIC_BACKUP, TABLE, Case, offsets
from testbed import back_up, expect_in, failure, ottla, wait_reported


def use_archive_class(case: Case, names: list[str], refusal: Refusal = (403, "InvalidObjectState")) -> str:
    """Returns an endpoint that lists these objects, but refuses to read them."""

    def refuse_archived(request: FilteredRequest) -> Refusal | None:
        is_refused = request.command == "GET" and request.path.endswith(tuple(names))
        return refusal if is_refused else None

    return case.use_s3(refuse_archived)


def expect_incomplete(case: Case, *reasons: str) -> None:
    """A take-over must be refused, and a drill must fail."""
    new = case.empty()
    for options in (("--take-over",), ()):
        expect_in(failure(new.bootstrap, "cluster", "restore", *options), *reasons, "--accept-loss")
    expect("the generation after a refusal", case.prefix.generation(), 1)
    new.broker.kill()


def copy_meets_corruption(case: Case) -> None:
    node = case.backed_up(**NO_BACKGROUND_VERIFICATION)
    span = node.archive(EVENTS).records[1]
    intact = case.store.read(span.name)
    case.store.flip(span.name, 80)
    # The copy succeeds only if the repair overtakes it.
    ottla(node.bootstrap, "cluster", "restore", "--topic", EVENTS, "--as", "copy", codes=(0, 1))
    eventually("the object is repaired", lambda: case.store.read(span.name) == intact, True, PATIENCE_SECONDS)
    node.evict()
    node.check()


def fetch_meets_corruption(case: Case) -> None:
    node = case.backed_up(**NO_BACKGROUND_VERIFICATION)
    node.evict()
    span = node.archive(EVENTS).records[1]
    case.store.flip(span.name, 80)
    with Wire(node.bootstrap) as wire:
        eventually("the fetch fails", lambda: wire.fetch(EVENTS, 0, span.first)[0] != 0, True, PATIENCE_SECONDS)
    wait_reported(node.bootstrap, offsets(span))
    for command in ("backup", "verify", "storage"):
        expect_in(failure(node.bootstrap, "cluster", command), offsets(span))


def archived_object(case: Case) -> None:
    """A lifecycle rule reaches the oldest object first."""
    archived: list[str] = []
    node = case.backed_up(storage_endpoint=use_archive_class(case, archived), **NO_BACKGROUND_VERIFICATION)
    node.evict()
    oldest = node.archive(EVENTS).records[0]
    for command in ("backup", "verify"):
        archived.append(oldest.name)
        expect_in(failure(node.bootstrap, "cluster", command), offsets(oldest))
        expect_in(failure(node.bootstrap, "cluster", "storage"), offsets(oldest))
        archived.clear()
        ottla(node.bootstrap, "cluster", "verify")
        wait_owned(node.bootstrap)
    node.check()


def archived_backup(case: Case) -> None:
    archived: list[str] = []
    endpoint = use_archive_class(case, archived)
    old = case.lost()
    oldest, middle = old.archive(EVENTS).records[0], old.archive(TABLE).records[1]
    archived.append(oldest.name)
    new = case.empty(storage_endpoint=endpoint)
    expect_in(failure(new.bootstrap, "cluster", "restore"), f"{EVENTS}-0", offsets(oldest))

    # Only the download of the compacted topic meets this one.
    archived[:] = [middle.name]
    new = case.empty(old, storage_endpoint=endpoint)
    expect_in(ottla(new.bootstrap, "cluster", "restore", "--accept-loss"), f"{TABLE}-0", offsets(middle))
    new.forget(TABLE, middle.first, middle.end)
    new.check()


def archived_large_object(case: Case) -> None:
    """By default, lifecycle rules skip objects below 128 KiB, so the oldest objects stay readable."""
    archived: list[str] = []
    endpoint = use_archive_class(case, archived)
    old = case.backed_up()
    compacted.write(old.bootstrap, EVENTS, [(b"large", bytes(128 << 10))])
    back_up(old.bootstrap)
    old.broker.kill()
    archived.append(old.archive(EVENTS).records[-1].name)
    new = case.empty(storage_endpoint=endpoint)
    expect_in(failure(new.bootstrap, "cluster", "restore"), f"{EVENTS}-0", "--accept-loss")


def lost_encryption_key(case: Case) -> None:
    """An object that cannot be decrypted counts as damage, and not as an outage of the store."""
    denied: list[str] = []
    endpoint = use_archive_class(case, denied, (400, "KMS.NotFoundException"))
    old = case.backed_up(storage_endpoint=endpoint, **NO_BACKGROUND_VERIFICATION)
    old.evict()
    span = old.archive(EVENTS).records[0]
    denied.append(span.name)
    for command in ("verify", "storage"):
        expect_in(failure(old.bootstrap, "cluster", command), offsets(span))
    old.broker.kill()
    new = case.empty(old, storage_endpoint=endpoint)
    expect_in(ottla(new.bootstrap, "cluster", "restore", "--accept-loss"), offsets(span))
    del new.records[EVENTS]
    new.check()


def denied_object(case: Case) -> None:
    """A denial is no loss. The command fails, and the restore finishes once access is granted."""
    denied: list[str] = []
    endpoint = use_archive_class(case, denied, (403, "AccessDenied"))
    old = case.lost()
    denied.append(old.archive(TABLE).records[1].name)
    new = case.empty(old, storage_endpoint=endpoint)
    for options in (("--take-over",), (), ("--accept-loss",)):
        refusal = failure(new.bootstrap, "cluster", "restore", *options)
        expect_in(refusal, Path(denied[0]).name, "access is denied")
    denied.clear()
    ottla(new.bootstrap, "cluster", "restore")
    new.check()


def denied_object_in_drill(case: Case) -> None:
    """A verification names the denial, and not the drill's lack of ownership."""
    denied: list[str] = []
    endpoint = use_archive_class(case, denied, (403, "AccessDenied"))
    old = case.lost()
    drill = case.empty(old, storage_endpoint=endpoint)
    ottla(drill.bootstrap, "cluster", "restore")
    denied.append(old.archive(EVENTS).records[1].name)
    expect_in(failure(drill.bootstrap, "cluster", "verify", "--deep"), "FAILED: cannot read object")


def missing_newest_metadata(case: Case) -> None:
    old, backups = case.backed_up(**NO_PERIODIC_BACKUP), f"{case.prefix.name}/cluster/"
    before = set(case.store.names(backups))
    old.create("newer", remote_storage_enable="true")
    old.write("newer")
    back_up(old.bootstrap)
    old.broker.kill()
    for name in set(case.store.names(backups)) - before:
        case.store.remove(name)
    expect_incomplete(case, Path(old.directories["newer"]).name)


def missing_newest_head(case: Case) -> None:
    """Both copies are gone, and an older head remains."""
    old = case.backed_up(**NO_PERIODIC_BACKUP)
    before = case.prefix.sizes()
    old.write(EVENTS)
    old.commit(COMMITTED + 1)
    back_up(old.bootstrap)
    old.broker.kill()
    heads = {name: case.store.read(name) for name in case.prefix.sizes() if "/head-" in name and name not in before}
    of_records = heads.keys() & old.archive(EVENTS).heads
    for topic, names in ((EVENTS, of_records), ("__consumer_offsets", heads.keys() - of_records)):
        for name in names:
            case.store.remove(name)
        expect_incomplete(case, f"{topic}-")
        for name in names:
            case.store.write(name, heads[name])
    case.drill(old, offset=COMMITTED + 1)


def missing_owner(case: Case) -> None:
    """The broker's last ownership check is still valid."""
    node = case.backed_up(**NO_PERIODIC_BACKUP)
    for name in case.store.names(f"{case.prefix.name}/owner/"):
        case.store.remove(name)
    expect_in(failure(node.bootstrap, "cluster", "backup"), "--take-over")


CASES = (
    copy_meets_corruption,
    fetch_meets_corruption,
    archived_object,
    archived_backup,
    archived_large_object,
    lost_encryption_key,
    denied_object,
    denied_object_in_drill,
    missing_newest_metadata,
    missing_newest_head,
    missing_owner,
)
