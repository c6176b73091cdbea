"""Cases of `backups`: a compacted topic that becomes tiered stays restorable."""

from __future__ import annotations

from harness import compacted
from harness.archives import PATIENCE_SECONDS
from harness.table import eventually
from single import BATCH_RECORDS, NO_PERIODIC_BACKUP, TABLE, Case, Node, trim
from take_overs import expect_refused
from testbed import back_up

TIERED = ("cleanup.policy=delete", "remote.storage.enable=true")


def drill_next_head(case: Case, node: Node, heads: list[str]) -> None:
    """Kills the broker once it has written another head, which must list every record."""
    eventually("there is a new head", lambda: bool(set(node.archive(TABLE).heads) - set(heads)), True, PATIENCE_SECONDS)
    node.broker.kill()
    case.drill(node)


def tiered_after_compaction(case: Case) -> Node:
    """The topic keeps a compacted backup, because its first offsets have a gap."""
    node = case.backed_up(**NO_PERIODIC_BACKUP)
    node.alter(TABLE, "min.compaction.lag.ms=0")
    compacted.write(node.bootstrap, TABLE, [(b"key-1", b"newer")])
    compacted.compact(node.bootstrap, TABLE)
    node.records[TABLE] = compacted.read(node.bootstrap, TABLE)
    node.alter(TABLE, *TIERED)
    node.write(TABLE)
    back_up(node.bootstrap)
    return node


def switch_by_config(case: Case) -> None:
    node = case.backed_up(**NO_PERIODIC_BACKUP)
    heads = node.archive(TABLE).heads
    node.alter(TABLE, *TIERED)
    drill_next_head(case, node, heads)


def switch_by_trim(case: Case) -> None:
    """The archive becomes tiered when the log start offset passes the compacted records."""
    node = tiered_after_compaction(case)
    heads = node.archive(TABLE).heads
    trim(node, node.records[TABLE][-BATCH_RECORDS].offset, TABLE)
    drill_next_head(case, node, heads)


def corrupt_before_switch(case: Case) -> None:
    """The topic is tiered, but a take-over downloads its records, so it must check them first."""
    old = tiered_after_compaction(case)
    old.broker.kill()
    for span in old.archive(TABLE).records:
        case.store.flip(span.name, 80)
    expect_refused(case.empty(), f"{TABLE}-0")


CASES = (switch_by_config, switch_by_trim, corrupt_before_switch)
