"""Cases of `backups`: bringing a deleted topic back gives all of its records, or fails."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from harness.archives import PATIENCE_SECONDS
from harness.brokers import ottla_binary
from harness.stores import FilteredRequest, Refusal
from harness.table import eventually, expect
from single import EVENTS, NO_PERIODIC_BACKUP, TABLE, Case, Node, offsets
from testbed import back_up, erase, expect_in, failure, ottla, run_command, storage_status

UNDELETE = ("cluster", "restore", "--deleted", "--topic")


@contextmanager
def stalled_undelete(case: Case) -> Iterator[Node]:
    """A broker that is bringing the tiered topic back, and cannot read its last object inside the `with`."""
    blocked: list[str] = []
    stalled = threading.Event()

    def refuse_blocked(request: FilteredRequest) -> Refusal | None:
        if request.command != "GET" or not request.path.endswith(tuple(blocked)):
            return None
        stalled.set()
        return 503, "SlowDown"

    node = case.backed_up(storage_endpoint=case.use_s3(refuse_blocked))
    ottla(node.bootstrap, "topic", "delete", EVENTS)
    blocked.append(node.archive(EVENTS).records[-1].name)
    command = [ottla_binary(), *UNDELETE, EVENTS, "--brokers", node.bootstrap]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
        has_stalled = stalled.wait(PATIENCE_SECONDS)
        client.kill()
    expect("the copy has reached the last object", has_stalled, True)
    yield node
    blocked.clear()


def interrupted_undelete(case: Case) -> None:
    """The unfinished copy is the last deleted topic of that name."""
    with stalled_undelete(case) as node:
        ottla(node.bootstrap, "topic", "delete", EVENTS)
    ottla(node.bootstrap, *UNDELETE, EVENTS)
    node.check_topic(EVENTS)


def pruned_topic(case: Case) -> None:
    """Only the command itself can upload the last records."""
    node = case.backed_up(**NO_PERIODIC_BACKUP)
    node.write(EVENTS)
    file = node.broker.data_dir.with_name("wanted.toml")
    file.write_text(f"[topics.{TABLE}]\npartitions = 1\n")
    advice = run_command(node.bootstrap, ("apply", "-f", str(file), "--prune", "topics"), (0,)).stderr
    ottla(node.bootstrap, *UNDELETE, EVENTS)
    node.check_topic(EVENTS)
    expect_in(advice, f"ottla cluster restore --topic {EVENTS} --deleted")


def lost_during_undelete(case: Case) -> None:
    with stalled_undelete(case) as old:
        # This also backs up the metadata, which has the unfinished copy.
        ottla(old.bootstrap, "cluster", "backup", "--topic", TABLE)
        old.broker.kill()
    new = case.empty(old)
    expect_in(failure(new.bootstrap, "cluster", "restore"), f"{EVENTS}-0", "--accept-loss")
    new.check_topic(TABLE)


def lost_after_undelete(case: Case) -> None:
    """A finished copy is backed up without waiting for the intervals."""
    old = case.backed_up(**NO_PERIODIC_BACKUP)
    old.create("other", remote_storage_enable="true")
    for topic in (EVENTS, TABLE):
        ottla(old.bootstrap, "topic", "delete", topic)
    back_up(old.bootstrap)
    for topic in (EVENTS, TABLE):
        ottla(old.bootstrap, *UNDELETE, topic)

    def pending_bytes() -> int:
        # This backs up the metadata, but not the copies. The deleted topic's offsets are removed in the background.
        for topic in ("other", "__consumer_offsets"):
            ottla(old.bootstrap, "cluster", "backup", "--topic", topic)
        return storage_status(old.bootstrap)["pending_bytes"]

    eventually("pending bytes", pending_bytes, 0, PATIENCE_SECONDS)
    old.broker.kill()
    case.drill(old, offset=-1)


def reused_name(case: Case) -> None:
    """At the restore point, a live topic has the deleted topic's name."""
    node = case.backed_up()
    node.records["saved"] = node.records[EVENTS]
    ottla(node.bootstrap, "topic", "delete", EVENTS)
    node.create(EVENTS, remote_storage_enable="true")
    node.write(EVENTS)
    ottla(node.bootstrap, *UNDELETE, EVENTS, "--as", "saved", "--backup", back_up(node.bootstrap))
    node.check_topic("saved")


def damaged_deleted_topic(case: Case) -> None:
    node = case.backed_up()
    ottla(node.bootstrap, "topic", "delete", EVENTS)
    ottla(node.bootstrap, "cluster", "verify")
    span = node.lose_object(EVENTS)
    expect_in(failure(node.bootstrap, "cluster", "verify"), "deleted", f"{EVENTS}-0", offsets(span))
    erase(node.bootstrap, "--deleted", "--topic", EVENTS)
    ottla(node.bootstrap, "cluster", "verify")


CASES = (
    interrupted_undelete,
    pruned_topic,
    lost_during_undelete,
    lost_after_undelete,
    reused_name,
    damaged_deleted_topic,
)
