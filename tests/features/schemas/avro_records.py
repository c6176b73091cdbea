"""Compares the CLI with fastavro, on generated schemas whose unions have branches that look alike in JSON.

- `ottla consume` prints the values that fastavro wrote.
- `ottla produce` encodes that JSON as the same values in the same branches. Only the fields that a warning names
  need `--exact` for that.
"""

from __future__ import annotations

import io
import itertools
import json
import random
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import fastavro
from record_topic import RECORDS_PER_SCHEMA, RecordTopic
from testbed import Testbed

Schema = dict[str, Any] | list[dict[str, Any]]

ID = "123e4567-e89b-42d3-a456-426614174000"
NON_FINITE = {"NaN": float("nan"), "Infinity": float("inf"), "-Infinity": float("-inf")}
SCALARS = {
    "null": [None],
    "boolean": [False, True],
    "int": [0, 1, 12, -(1 << 31)],
    "long": [0, 1, 12, (1 << 53) + 1, -(1 << 63)],
    "float": [-0.0, 1.0, 0.1, 1e-45, *NON_FINITE.values()],
    "double": [-0.0, 1.0, 0.1, 0.48, 1e300, *NON_FINITE.values()],
    "string": ["", "A", "12", "NaN", "null", "2024-01-31", ID, 'é"\n😀'],
    "bytes": [b"", b"A", b"12", b"N/A", b"\xff\0"],
    "fixed": [b"NaN", b"123", b"\xff\0\x80"],
    "enum": ["A", "NaN"],
}
INSTANTS = [0, 12, -1, 20240131, 1706708700123]
LOGICAL = {
    # The bytes of 0.48 and 125.94 are digits.
    "decimal": (["bytes", "fixed"], [Decimal(it) for it in ("0.00", "1.00", "0.48", "125.94", "-1.28", "9999.99")]),
    "uuid": (["string"], [ID]),
    "date": (["int"], [0, 12, -719162, 45322, 2932896]),
    "time-millis": (["int"], [0, 930, 86_399_999]),
    "time-micros": (["long"], [0, 12, 86_399_999_999]),
    **{f"{zone}timestamp-{unit}": (["long"], INSTANTS) for zone in ("", "local-") for unit in ("millis", "micros")},
}
KEYS = ["a", "b", "long"]
"""The names of fields and the keys of maps. One is also the name of a branch."""


def new_type(rng: random.Random, names: Iterator[int], depth: int, kind: str = "") -> Schema:
    kind = kind or rng.choice([*SCALARS, *["union", "union", "record", "array", "map"] * 2 * depth])
    if kind == "union":
        branches = [new_type(rng, names, depth - 1) for _ in range(rng.randint(2, 4))]
        if rng.random() < 0.5:
            fields = [{"name": key, "type": {"type": "long"}} for key in rng.sample(KEYS, rng.randint(0, 2))]
            branches += [{"type": "record", "name": f"T{next(names)}", "fields": fields} for _ in range(2)]
        distinct = {label(it): it for each in branches for it in (each if isinstance(each, list) else [each])}
        return rng.sample(list(distinct.values()), len(distinct))

    schema: dict[str, Any] = {"type": kind}
    if kind in ("record", "enum", "fixed"):
        schema["name"] = f"T{next(names)}"
    if kind == "record":
        keys = rng.sample(KEYS, rng.randint(0, 3))
        schema["fields"] = [{"name": key, "type": new_type(rng, names, depth - 1)} for key in keys]
    elif kind in ("array", "map"):
        schema["items" if kind == "array" else "values"] = new_type(rng, names, depth - 1)
    schema |= {"enum": {"symbols": SCALARS["enum"]}, "fixed": {"size": 3}}.get(kind, {})
    if (logical := [name for name, it in LOGICAL.items() if kind in it[0]]) and rng.random() < 0.6:
        schema["logicalType"] = rng.choice(logical)
        schema |= {"precision": 6, "scale": 2} if schema["logicalType"] == "decimal" else {}
    return schema


def label(schema: dict[str, Any]) -> str:
    return schema.get("name", schema["type"])


def tagged(schema: Schema, names: Iterator[int]) -> Schema:
    """Puts each branch into a record whose field is its label. The encoding is the same, but values show the branch."""
    if isinstance(schema, list):
        fields = [{"name": label(it), "type": tagged(it, names)} for it in schema]
        return [{"type": "record", "name": f"Tag{next(names)}", "fields": [it]} for it in fields]
    if "fields" in schema:
        return schema | {"fields": [it | {"type": tagged(it["type"], names)} for it in schema["fields"]]}
    return schema | {key: tagged(schema[key], names) for key in ("items", "values") if key in schema}


def new_value(rng: random.Random, schema: Schema) -> Any:
    """Returns a value of a tagged schema. A tuple selects a branch."""
    if isinstance(schema, list):
        tag = rng.choice(schema)
        return tag["name"], new_value(rng, tag)
    match schema:
        case {"fields": fields}:
            return {it["name"]: new_value(rng, it["type"]) for it in fields}
        case {"items": items}:
            return [new_value(rng, items) for _ in range(rng.randint(0, 2))]
        case {"values": values}:
            return {key: new_value(rng, values) for key in rng.sample([*KEYS, "@type"], rng.randint(0, 2))}
        case {"logicalType": name}:
            return rng.choice(LOGICAL[name][1])
    return rng.choice(SCALARS[schema["type"]])


def shows(printed: Any, value: Any) -> bool:
    """Returns whether JSON, whose fractions are decimals, is a value from `new_value`."""
    if isinstance(value, tuple):
        ((name, inner),) = value[1].items()
        if isinstance(printed, dict) and printed.get("@type") == name:
            printed = {key: it for key, it in printed.items() if key != "@type"}
        return shows(printed, inner) or shows(printed, {name: inner})
    if isinstance(value, dict):
        has_keys = isinstance(printed, dict) and printed.keys() == value.keys()
        return has_keys and all(shows(printed[key], it) for key, it in value.items())
    if isinstance(value, list):
        return isinstance(printed, list) and len(printed) == len(value) and all(map(shows, printed, value))
    if isinstance(value, float):
        return (isinstance(printed, Decimal) or str(printed) in NON_FINITE) and repr(float(printed)) == repr(value)
    return repr(printed) == repr(value.decode("latin-1") if isinstance(value, bytes) else value)


def with_exact_fields(plain: str, exact: str, numbers: set[int]) -> str:
    """Replaces top-level fields in the text, because parsing it would respell the numbers."""
    pairs = zip(*(re.split(r',(?="f\d":)', it) for it in (plain, exact)), strict=True)
    return ",".join(pair[number in numbers] for number, pair in enumerate(pairs, 1))


def check_schema(topic: RecordTopic, rng: random.Random, schema: dict[str, Any]) -> int:
    """Returns the number of fields that need `--exact`."""
    with_tags = tagged(schema, itertools.count())
    parsed = fastavro.parse_schema(with_tags)
    values, payloads = [new_value(rng, with_tags) for _ in range(RECORDS_PER_SCHEMA)], []
    for value in values:
        fastavro.schemaless_writer(out := io.BytesIO(), parsed, value)
        payloads.append(out.getvalue())

    exact, warnings = topic.decode(payloads, "--exact")
    assert not warnings, warnings
    plain, warnings = topic.decode(payloads)
    for value, line in zip(values * 2, exact + plain, strict=True):
        assert shows(json.loads(line, parse_float=Decimal), value), f"printed {line} for {value}"

    warned = {int(it) for it in re.findall(r"field f(\d)", warnings)}
    lines = exact + [with_exact_fields(*pair, warned) for pair in zip(plain, exact, strict=True)]
    for line, *pair in zip(lines, payloads * 2, topic.encode(lines), strict=True):
        before, after = (fastavro.schemaless_reader(io.BytesIO(it), parsed) for it in pair)
        for name, value in before.items():
            assert repr(after[name]) == repr(value), f"{name} of {line} changed from {value} to {after[name]}"
    return len(warned)


def avro_records(testbed: Testbed) -> str:
    rng, names, warned = random.Random(testbed.options.seed), itertools.count(), 0
    with RecordTopic(testbed, "AVRO") as topic:
        for _ in range(testbed.options.schemas):
            fields = [{"name": f"f{it}", "type": new_type(rng, names, it // 3)} for it in range(1, 10)]
            schema = {"type": "record", "name": f"T{next(names)}", "fields": fields}
            try:
                topic.register(json.dumps(schema))
                warned += check_schema(topic, rng, schema)
            except Exception as error:
                raise AssertionError(f"--seed {testbed.options.seed}: {error}\n{json.dumps(schema)}") from error
    records = testbed.options.schemas * RECORDS_PER_SCHEMA
    return f"{records} records as in fastavro; {warned} fields needed --exact"
