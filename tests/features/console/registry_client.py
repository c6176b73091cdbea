"""Registers schemas through a Kafka listener, and encodes records for them."""

from __future__ import annotations

import json
import struct
from urllib.parse import quote

from harness.wire import Wire, compact, varint

SCHEMA_REGISTRY_API = 20007


def register(wire: Wire, subject: str, schema: object, schema_type: str = "AVRO", **more: object) -> int:
    """Returns the schema's id."""
    text = schema if schema_type == "PROTOBUF" else json.dumps(schema)
    body = json.dumps({"schema": text, "schemaType": schema_type, **more})
    request = compact("POST") + compact(f"/subjects/{quote(subject, safe='')}/versions") + compact(body) + b"\0"
    response = wire.request(SCHEMA_REGISTRY_API, 0, request, tagged=True)
    (_, status), found = response.take("ih"), json.loads(response.compact())
    assert status == 200, f"registering {subject!r}: {found}"
    return found["id"]


def avro_record(*fields: str, doc: str = "") -> dict[str, object]:
    """A record of strings that all have a default, so that any two such records are compatible."""
    strings = [{"name": name, "type": "string", "default": ""} for name in fields]
    return {"type": "record", "name": "Order", "doc": doc, "fields": strings}


def avro_string(text: str) -> bytes:
    return varint(len(text.encode())) + text.encode()


def framed(schema_id: int, payload: bytes) -> bytes:
    return struct.pack(">bi", 0, schema_id) + payload
