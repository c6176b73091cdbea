"""Compares the output in a page's `console` blocks with what its commands print."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

ELLIPSIS = "..."
"""A line of the page that stands for any number of lines."""
VARYING = (
    r"\b\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z| UTC|[+-]\d\d:\d\d)?",
    r"\b1\d{12}\b",
    r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b",
    r"(?<![\w-])(?=[\w-]*[A-Z])(?=[\w-]*[a-z])[\w-]{22}(?![\w-])",
    r"\b\d+(\.\d+)? ?(B|[KMGT]i?B|kB)\b",
    r"\b(\d+(\.\d+)? ?(ms|s|m|min|h) ?)+\b",
    r"\b(127\.0\.0\.1|localhost):\d+",
)
"""What differs between any two runs: times, ids, sizes, durations and local ports."""


class Step(NamedTuple):
    command: str
    output: str


def steps(block: str) -> list[Step]:
    """Splits a block at its `$ ` prompts. A command continues after a backslash, and through a here-document."""
    found = []
    for text in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
        command = re.match(r"(.*\\\n)*.*\n", text)[0]
        if document := re.search(r"<<-?'?(\w+)", command):
            command = text[: re.search(rf"^{document[1]}\n", text, re.MULTILINE).end()]
        found.append(Step(command, text[len(command) :]))
    assert found, f"the block has no command:\n{block}"
    return found


def matches(written: str, printed: str, varying: Iterable[str] = ()) -> bool:
    """Whether the outputs are the same, apart from spacing, elided lines and whatever varies."""

    def lines(text: str) -> list[str]:
        for pattern in (*varying, *VARYING):
            text = re.sub(pattern, " * ", text, flags=re.MULTILINE)
        return [" ".join(line.split()) for line in text.splitlines() if line.strip()]

    pattern = "".join(r"(.*\n)*?" if line == ELLIPSIS else re.escape(line) + "\n" for line in lines(written))
    return re.fullmatch(pattern, "".join(line + "\n" for line in lines(printed))) is not None
