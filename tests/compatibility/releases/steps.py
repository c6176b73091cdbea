"""Reads the lists of commands and requests, such as commands.txt."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from harness import releases

Facts = dict[str, set[str]]
"""What a binary offers, by subject. The new binary must offer everything that the latest release does."""


def read_steps(file: str, release: str = releases.COMMITS[-1]) -> Iterator[tuple[str, str, str]]:
    """Yields the name, the first word and the rest of each line that applies to a release."""
    for number, line in enumerate(Path(__file__).with_name(file).read_text().splitlines(), 1):
        first, _, rest = line.partition(" ")
        if first == "since":
            if releases.COMMITS.index(rest) > releases.COMMITS.index(release):
                return
        elif first not in ("", "#"):
            yield f"{file}:{number}: {rest}", first, rest
