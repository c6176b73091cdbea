"""For generated schemas and values, pyarrow reads from a table what fastavro and Google's protobuf decode."""

from __future__ import annotations

import io
import itertools
import json
import math
import random
import struct
from collections.abc import Callable
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

import avro_records
import fastavro
import protobuf_oracle as generated
from engines import DuckDB, PyArrow, Row
from features.storage.testbed import Testbed
from google.protobuf import json_format
from harness.table import expect
from lake import TABLE, Topic, avro

RECORDS = 30
EMPTY = {"_empty": None}


def number(value: Any) -> Any:
    return "NaN" if isinstance(value, float) and math.isnan(value) else value


def struct_of(members: dict[str, tuple[Any, Any]]) -> Row:
    """A field that is always null has no column."""
    return {name: value for name, (schema, value) in members.items() if not is_null(schema)} or EMPTY


def is_null(schema: Any) -> bool:
    return all(map(is_null, schema)) if isinstance(schema, list) else schema["type"] == "null"


def from_avro(schema: Any, value: Any) -> Any:
    """Converts what fastavro has read with the tagged schema."""
    if isinstance(schema, list):
        ((chosen, inner),) = value.items()
        branches = {avro_records.label(it): it for it in schema if it["type"] != "null"}
        if chosen == "null" or len(branches) == 1:
            return None if chosen == "null" else from_avro(branches[chosen], inner)
        return {name: from_avro(it, inner) if name == chosen else None for name, it in branches.items()}
    match schema:
        case {"fields": fields}:
            return struct_of({it["name"]: (it["type"], from_avro(it["type"], value[it["name"]])) for it in fields})
        case {"items": items}:
            return [from_avro(items, it) for it in value]
        case {"values": values}:
            return {key: from_avro(values, it) for key, it in value.items()}
    if isinstance(value, time):
        return ((value.hour * 60 + value.minute) * 60 + value.second) * 10**6 + value.microsecond
    return str(value) if isinstance(value, UUID) else number(value)


class Json:
    """Equals the JSON text of a message."""

    def __init__(self, message: Any) -> None:
        self.message = message

    def __eq__(self, text: object) -> bool:
        parsed = json_format.Parse(text, type(self.message)())
        return str(parsed) == str(self.message)

    def __repr__(self) -> str:
        return f"JSON of {self.message}"


def from_message(message: Any, outer: tuple[str, ...] = ()) -> Any:
    name = message.DESCRIPTOR.full_name
    if name == "google.protobuf.Timestamp":
        return message.ToDatetime(UTC)
    if name in outer:
        return Json(message)

    def single(field: Any, value: Any) -> Any:
        if field.message_type:
            return from_message(value, (*outer, name))
        named = field.enum_type and field.enum_type.values_by_number.get(value)
        return named.name if named else str(value) if field.enum_type else number(value)

    row = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if generated.is_map(field):
            row[field.name] = {key: single(field.message_type.fields[1], value[key]) for key in value}
        elif field.is_repeated:
            row[field.name] = [single(field, it) for it in value]
        else:
            row[field.name] = None if field.has_presence and not message.HasField(field.name) else single(field, value)
    return row


class Values:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.rng = testbed, random.Random(testbed.options.seed)
        self.broker, self.names = testbed.broker("single", {}), itertools.count()

    def start(self) -> None:
        self.broker.start()

    def check(self, cases: list[tuple[str, Any, Callable[[int], list[tuple[bytes, Row]]]]]) -> None:
        """Each case has a schema's type and text, and returns payloads and their rows for the schema's id."""
        written, producer = [], Topic([self.broker], "").producer()
        for schema_type, schema, records_of in cases:
            topic = Topic([self.broker], f"values-{next(self.names)}")
            records = records_of(topic.register(schema, schema_type))
            topic.create(1, {})
            topic.write([{"value": it[0]} for it in records], producer)
            topic.alter(TABLE)
            written.append((topic, schema, [it[1] for it in records]))
        engines = (PyArrow(self.testbed.s3), DuckDB(self.testbed.s3))
        for topic, schema, wanted in written:
            status = topic.catch_up(rows=len(wanted))
            expect(f"the last error with {schema}", status["last_error"], None)
            for engine in engines:
                for row, values in zip(engine.read(status["location"]), wanted, strict=True):
                    for name, value in values.items():
                        assert value == row[name], f"{engine}: {name} is {row[name]!r}, not {value!r}, with {schema}"

    def avro(self) -> None:
        def case() -> tuple[str, Any, Callable[[int], list[tuple[bytes, Row]]]]:
            types = [avro_records.new_type(self.rng, self.names, it // 3) for it in range(1, 10)]
            schema = {"type": "record", "name": "Root", "fields": [{"name": f"f{n}", "type": it} for n, it in enumerate(types)]}
            tagged = avro_records.tagged(schema, itertools.count())
            parsed = fastavro.parse_schema(tagged)

            def record(schema_id: int) -> tuple[bytes, Row]:
                payload = avro(schema_id, parsed, avro_records.new_value(self.rng, tagged))
                return payload, from_avro(schema, fastavro.schemaless_reader(io.BytesIO(payload[5:]), parsed))

            return "AVRO", schema, lambda schema_id: [record(schema_id) for _ in range(RECORDS)]

        self.check([case() for _ in range(self.testbed.options.schemas)])

    def protobuf(self) -> None:
        def case(text: str, file: Any) -> tuple[str, Any, Callable[[int], list[tuple[bytes, Row]]]]:
            root = generated.message_class(generated.load_pool(file), f"{file.package}.Root")

            def record(schema_id: int) -> tuple[bytes, Row]:
                generated.fill(self.rng, message := root())
                payload = message.SerializeToString()
                return struct.pack(">bib", 0, schema_id, 0) + payload, from_message(root.FromString(payload))

            return "PROTOBUF", text, lambda schema_id: [record(schema_id) for _ in range(RECORDS)]

        texts = [generated.schema_text(generated.new_schema(self.rng, it)) for it in range(self.testbed.options.schemas)]
        self.check([case(*it) for it in zip(texts, generated.compile_texts(texts), strict=True)])

    def json_schema(self) -> None:
        properties = {
            "n": {"type": "integer"},
            "ratio": {"type": ["number", "null"]},
            "day": {"type": "string", "format": "date"},
            "at": {"type": "string", "format": "date-time"},
            "tags": {"type": "array", "items": {"type": "string"}},
            "counts": {"type": "object", "additionalProperties": {"type": "integer"}},
            "any": {},
        }
        value = {"n": 1 << 60, "ratio": 0.5, "day": "2024-02-29", "at": "2024-02-29T01:00:00+01:00", "tags": ["é"]}
        value |= {"counts": {"a": 1}, "any": [1, "x"], "extra": True}
        row = value | {"day": date(2024, 2, 29), "at": datetime(2024, 2, 29, tzinfo=UTC), "any": '[1,"x"]'}
        row["_other_properties"] = json.dumps({"extra": row.pop("extra")}, separators=(",", ":"))

        def records(schema_id: int) -> list[tuple[bytes, Row]]:
            prefix = struct.pack(">bi", 0, schema_id)
            return [(prefix + json.dumps(value).encode(), row), (prefix + b"{}", dict.fromkeys(row))]

        self.check([("JSON", {"type": "object", "properties": properties}, records)])

    def filters_find_nan(self) -> None:
        topic, schema = Topic([self.broker], "nan"), {"type": "double"}
        schema_id = topic.register(schema)
        topic.create(1, {})
        topic.write({"value": avro(schema_id, schema, it)} for it in (1.0, math.nan))
        topic.alter(TABLE)
        rows = DuckDB(self.testbed.s3).read(topic.catch_up(rows=2)["location"], "value != 1")
        expect("values", [it["value"] for it in rows], ["NaN"])

    def wide_decimals(self) -> None:
        def case(precision: int) -> tuple[str, Any, Callable[[int], list[tuple[bytes, Row]]]]:
            kind = {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": 1}
            schema = {"type": "record", "name": "Root", "fields": [{"name": "d", "type": kind}]}
            rows = [{"d": Decimal(f"{sign}{'9' * (precision - 1)}.9")} for sign in "+-"]
            return "AVRO", schema, lambda schema_id: [(avro(schema_id, schema, it), it) for it in rows]

        self.check([case(it) for it in (2, 9, 10, 18, 19, 38)])


def run(testbed: Testbed) -> None:
    it = Values(testbed)
    testbed.steps(it.start, it.avro, it.protobuf, it.json_schema, it.filters_find_nan, it.wide_decimals)
