"""Checks that an installed Ottla writes a table and accepts AMQP connections.

`ottla` and `inside` are commands: the first reaches the broker, and the second enters its network.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path

from harness.table import eventually, expect
from made import PATIENCE_SECONDS, Word, run

AMQP_PROBE = Path(__file__).with_name("amqp_probe.py")


def expect_table_is_written(*ottla: Word) -> None:
    run(*ottla, "produce", "rows", stdin="one\ntwo\n")
    run(*ottla, "topic", "alter", "rows", "--set=ottla.table.enable=true", "--set=ottla.table.commit.ms=5s")

    def row_counts() -> list[int]:
        return [table["rows"] for table in json.loads(run(*ottla, "table", "list", "--format=json"))]

    eventually("the rows of the table", row_counts, [2], PATIENCE_SECONDS)


def open_amqp(inside: Sequence[Word], address: str, *options: Word) -> str:
    """Returns "opened" or "authentication failed"."""
    return run(*inside, sys.executable, AMQP_PROBE, address, *options, seconds=PATIENCE_SECONDS).strip()


def expect_amqp_opens(inside: Sequence[Word], address: str, *options: Word) -> None:
    expect(f"an AMQP connection to {address}", open_amqp(inside, address, *options), "opened")
