"""`ottla produce` fits its batches to max.message.bytes, and its errors name the cause and the field."""

from __future__ import annotations

import json
import re
from pathlib import Path

from harness.table import expect

from .fixtures import Checks, create_topic, expect_success, ottla, read_committed, running_cluster

FORMATS = {"lines": [], "csv": ["--csv"], "json": ["--json"], "json-values": ["--json-values"]}
# max.message.bytes, and a number of rows that exceeds it many times.
LIMITS = {65536: 20_000, 1000: 2000}

JSON, KEYED = ["--json"], ["--json-values", "--key-field", "id"]
INTEGER = "integer|number|milliseconds"
# Flags, a malformed line, and the patterns that the error must match.
JSON_ERRORS = [
    (JSON, '{"key":5,"value":"a"}', ["`key`", "string"]),
    (JSON, '{"value":{"a":1}}', ["`value`", "string"]),
    (JSON, '{"value":[1]}', ["`value`", "string"]),
    (JSON, '{"value_base64":5}', ["`value_base64`", "string"]),
    (JSON, '{"key_base64":5,"value":"a"}', ["`key_base64`", "string"]),
    (JSON, '{"value":"a","topic":7}', ["`topic`", "string"]),
    (JSON, '{"value":"a","timestamp":"2024-01-01T00:00:00Z"}', ["`timestamp`", INTEGER]),
    (JSON, '{"value":"a","timestamp":1.5}', ["`timestamp`", INTEGER]),
    (JSON, '{"value":"a","timestamp":99999999999999999999}', ["`timestamp`", INTEGER]),
    (JSON, '{"value":"a","partition":"0"}', ["`partition`", INTEGER]),
    (JSON, '{"value":"a","partition":3000000000}', ["`partition`", INTEGER]),
    (JSON, '{"value":"a","partition":-1}', ["partition", "-1|negative"]),
    (JSON, '{"value":"a","offset":"7"}', ["`offset`", INTEGER]),
    (JSON, '{"value":"a","leader_epoch":"7"}', ["`leader_epoch`", INTEGER]),
    (JSON, '{"value_base64":"!!"}', ["`value_base64`", "(not|invalid|valid) base64"]),
    (JSON, '{"value":"a","value_base64":"YQ=="}', ["`value`", "`value_base64`", "both"]),
    (JSON, '{"key":"a"}', ["`value`", "missing"]),
    (JSON, '{"value":"a","vaule":1}', ["`vaule`", "unknown"]),
    (JSON, '{"value":"a","value":"b"}', ["`value`", "duplicate|twice"]),
    (JSON, r'{"value":"\ud800"}', ["`value`", "surrogate"]),
    (JSON, '{"value":"a","headers":{"a":"b"}}', ["headers", "array|list"]),
    (JSON, '{"value":"a","headers":["a"]}', ["header", "name|object"]),
    (JSON, '{"value":"a","headers":[{"key":"h","value":"b"}]}', ["header", "key`", "unknown"]),
    (JSON, '{"value":"a","headers":[{"value":"b"}]}', ["header", "name`", "missing"]),
    (JSON, '{"value":"a","headers":[{"name":"h"}]}', ["header", "value`", "missing"]),
    (JSON, '{"value":"a","headers":[{"name":1,"value":"b"}]}', ["header", "name`", "string"]),
    (JSON, '{"value":"a","headers":[{"name":"h","value":1}]}', ["header", "value`", "string"]),
    (JSON, '{"value":"a","headers":[{"name":"h","value_base64":"!!"}]}', ["header", "value_base64`"]),
    (JSON, '{"value":"a","headers":[{"name":"h","value":"b","value_base64":"YQ=="}]}', ["header", "both"]),
    (JSON, '{"value":"a"', ["ends|truncated"]),
    (JSON, '{"value":"a",}', ["comma"]),
    (JSON, '"a"', ["object"]),
    ([*JSON, "--keep-partitions"], '{"value":"a"}', ["`partition`", "missing"]),
    (KEYED, '{"id":1,}', ["comma"]),
    (KEYED, '{"id":1,"a":[1,]}', ["comma"]),
    (KEYED, "{'id':1}", ["quote"]),
    (KEYED, "{id:1}", ["quote"]),
    (KEYED, '{"a":1}', ["`id`", "missing"]),
    (KEYED, '{"id":{"a":1}}', ["`id`", "string"]),
    (KEYED, '{"id":1.5}', ["`id`", "integer"]),
    (KEYED, '{"id":1e999}', ["`id`"]),
    (KEYED, r'{"id":"\ud800"}', ["`id`", "surrogate"]),
    (["--json-values", "--key-field", "user.name"], '{"user":{"id":1}}', [r"`user\.name`", "missing"]),
]
RUST_TERMS = re.compile(r"\b(i32|i64|map|sequence)\b")
# This hint follows many errors, and must not satisfy a pattern.
GENERIC_HINT = re.compile(r"; --json expects .*")


def input_and_values(form: str, rows: list[str]) -> tuple[str, list[bytes]]:
    """The rows as input of a format, and the record values that it must produce."""
    objects = [json.dumps({"id": row}, separators=(",", ":")) for row in rows]
    lines, values = {
        "lines": (rows, rows),
        "csv": (["id", *rows], objects),
        "json": ([json.dumps({"value": row}) for row in rows], rows),
        "json-values": (objects, objects),
    }[form]
    return "\n".join(lines) + "\n", [value.encode() for value in values]


def small_rows(home: Path) -> None:
    with running_cluster(home, 1) as cluster, Checks() as checks:
        for limit, count in LIMITS.items():
            for form, flags in FORMATS.items():
                topic = f"{form}-{limit}"
                create_topic(cluster, topic, max_message_bytes=str(limit))
                # One row in the middle needs most of a batch for itself.
                rows = [f"row-{number}" for number in range(count)]
                rows[count // 2] = "x" * (limit - 200)
                text, values = input_and_values(form, rows)
                with checks.check(topic):
                    expect_success(ottla("produce", topic, *flags, "--brokers", cluster.bootstrap, stdin=text))
                    expect("values", read_committed(cluster, topic), values)


def large_record(home: Path) -> None:
    with running_cluster(home, 1) as cluster, Checks() as checks:
        create_topic(cluster, "limited", max_message_bytes="1000")
        for form, flags in FORMATS.items():
            text, _ = input_and_values(form, ["x" * 2000])
            result = ottla("produce", "limited", *flags, "--brokers", cluster.bootstrap, stdin=text)
            with checks.check(form):
                expect("exit code", result.returncode, 1)
                assert "max.message.bytes" in result.stderr, f"the limit is not named: {result.stderr.strip()}"
        expect("records", read_committed(cluster, "limited"), [])

        # The limit applies after compression, so the same record fits once it is compressed.
        compressed = ("produce", "limited", "--compression", "gzip", "--brokers", cluster.bootstrap)
        expect_success(ottla(*compressed, stdin="x" * 2000 + "\n"))
        expect("records", read_committed(cluster, "limited"), [b"x" * 2000])


def json_errors(home: Path) -> None:
    with running_cluster(home, 1) as cluster, Checks() as checks:
        create_topic(cluster, "strict")
        for flags, line, patterns in JSON_ERRORS:
            result = ottla("produce", "strict", *flags, "--brokers", cluster.bootstrap, stdin=f"\n{line}\n")
            with checks.check(line):
                expect("exit code", result.returncode, 1)
                message = GENERIC_HINT.sub("", result.stderr.strip().splitlines()[-1])
                missing = [each for each in ["line 2", *patterns] if not re.search(each, message, re.IGNORECASE)]
                assert not missing, f"{missing} not found in: {message}"
                assert not RUST_TERMS.search(message), f"Rust's type names instead of JSON's in: {message}"
        expect("records", read_committed(cluster, "strict"), [])
