"""The new broker restores the deleted topics and the restore points that a release has left in the bucket."""

from __future__ import annotations

import json

from harness.table import expect
from sandbox import FILES, Sandbox


def write(sandbox: Sandbox) -> int:
    """Returns a restore point at which the topic `growing` has half of its records."""
    sandbox.output("topic create growing deleted --config remote.storage.enable=true")
    sandbox.output("produce growing < rows.csv")
    sandbox.output("produce deleted < rows.csv")
    restore_point: int = json.loads(sandbox.output("cluster backup --format json"))["restore_point_ms"]
    sandbox.output("produce growing < rows.csv")
    sandbox.output("topic delete deleted")
    sandbox.output("cluster backup")
    return restore_point


def check(sandbox: Sandbox, restore_point: int, copy: str) -> None:
    for topic, flags in (("deleted", "--deleted"), ("growing", f"--backup @{restore_point}")):
        sandbox.output(f"cluster restore --topic {topic} {flags} --as {topic}-{copy}")
        records = sandbox.output(f"consume {topic}-{copy} --exit-at-end")
        expect(f"the records of {topic}-{copy}", records, FILES["rows.csv"])
