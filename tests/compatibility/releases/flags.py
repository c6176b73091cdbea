"""Every command and flag that a binary's help lists, with its aliases, values, default and environment variable."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from steps import Facts

COMMAND = re.compile(r"^  ([a-z][\w-]*)(.*(?:\n {3,}.*)*)", re.MULTILINE)
FLAG = re.compile(r"^  (?:(-\w), | {4})(--[\w-]+)( <)?(.*(?:\n {7,}.*)*)", re.MULTILINE)
DESCRIBED_DEFAULTS = ("127.0.0.1:9092", r"%v\n")
"""These now depend on other arguments, so the help describes them in a sentence."""


def notes(description: str, kind: str) -> list[str]:
    """The values of a note such as `[possible values: table, json]`."""
    found = re.search(rf"\[(?:{kind}): (.*?)\]", " ".join(description.split()))
    return [it for it in found[1].split(", ") if it not in DESCRIBED_DEFAULTS] if found else []


def flags(text: str) -> Iterator[str]:
    for short, long, value, description in FLAG.findall(text):
        for name in filter(None, (short, long, *notes(description, "alias|aliases"))):
            yield f"{name} VALUE" if value else name
            for kind in ("possible values", "default", "env"):
                yield from (f"{name} [{kind}: {note}]" for note in notes(description, kind))


def observe(binary: Path, *path: str) -> Facts:
    text = subprocess.run([binary, *path, "-h"], env={}, capture_output=True, text=True, check=True).stdout
    facts = {" ".join(("ottla", *path)): set(flags(text))}
    for command, description in COMMAND.findall(text.partition("\nCommands:\n")[2].partition("\n\n")[0]):
        if command != "help":
            for name in (command, *notes(description, "alias|aliases")):
                facts |= observe(binary, *path, name)
    return facts
