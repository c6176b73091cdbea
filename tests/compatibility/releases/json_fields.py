"""Describes the structure of JSON output, without the values that differ between runs."""

from __future__ import annotations

import json
from collections.abc import Iterator

SAMPLED = "$.clients"
"""Whether `top` lists a client depends on when the broker last sampled the traffic."""
COMPACTION = ".compaction."
"""Which of these fields are null depends on when the cleaner last ran."""
LINK_TASKS = ".syncs"
"""A link lists only the tasks that have already run, so their names are left out."""


def fields(value: object, path: str = "") -> Iterator[str]:
    """Describes each field, its type, and the value of an error code. A null has no type to keep."""
    yield path
    if value is not None and COMPACTION not in path:
        yield f"{path} ({type(value).__name__})"
    if path.endswith(".error_code") or (path.endswith(".error") and isinstance(value, str) and value.isupper()):
        yield f"{path} = {value}"
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from fields(inner, f"{path}.*" if path.endswith(LINK_TASKS) else f"{path}.{name}")
    elif isinstance(value, list) and path != SAMPLED:
        for inner in value:
            yield from fields(inner, f"{path}[]")


def printed_fields(stdout: str) -> set[str]:
    """The fields of one JSON document, or of one on each line. Other output has none."""
    for documents in ([stdout], stdout.splitlines()):
        try:
            return {field for text in documents for field in fields(json.loads(text), "$")}
        except ValueError:
            continue
    return set()
