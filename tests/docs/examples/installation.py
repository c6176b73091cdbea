"""Installs what the examples need. It imports no client, so any Python can run it."""

from __future__ import annotations

from harness import programs

EXAMPLES = programs.TESTS.parent / "docs" / "examples"


def install() -> None:
    programs.apt("curl", "curl")
    programs.apt("postgresql", "pg_ctlcluster")
    with programs.locked("examples"):
        for script in sorted(EXAMPLES.glob("*/run")):
            programs.loud(str(script), "--install")
