"""The schemas and records of the serializers: an order that refers to a customer, in three versions.

Version 2 adds a field, and version 3 is incompatible because it changes the type of `id`.
"""

from __future__ import annotations

import functools
import json
import tempfile
from base64 import b64encode
from importlib import resources
from pathlib import Path
from typing import Any

from grpc_tools import protoc

AVRO, PROTOBUF, JSON = TYPES = ("AVRO", "PROTOBUF", "JSON")
INCOMPATIBLE = 3
DEFAULT_NOTE = "none"
CUSTOMER_FILE = "shop/customer.proto"
CUSTOMER_PROTO = """
syntax = "proto3";
package shop;
import "google/protobuf/timestamp.proto";

message Customer { string name = 1; }
message Visit { google.protobuf.Timestamp time = 1; }
"""
TEXT, INTEGER = {"type": "string"}, {"type": "integer"}


def avro(version: int) -> tuple[str, str, str]:
    def record(name: str, fields: list[dict[str, object]]) -> str:
        return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": fields})

    fields = [
        {"name": "id", "type": "string" if version == INCOMPATIBLE else "int"},
        {"name": "customer", "type": "shop.Customer"},
        {"name": "items", "type": {"type": "map", "values": "int"}},
    ]
    fields += [{"name": "note", "type": "string", "default": DEFAULT_NOTE}] if version > 1 else []
    return record("Order", fields), "shop.Customer", record("Customer", [{"name": "name", "type": "string"}])


def protobuf(version: int) -> tuple[str, str, str]:
    # From version 2 on, the order is not the first message, so records need an explicit message index.
    order = f"""
syntax = "proto3";
package shop;
import "{CUSTOMER_FILE}";

{"message Refund { int32 order = 1; }" if version > 1 else ""}
message Order {{
  {"string" if version == INCOMPATIBLE else "int32"} id = 1;
  Customer customer = 2;
  map<string, int32> items = 3;
  {"string note = 4;" if version > 1 else ""}
}}
"""
    return order, CUSTOMER_FILE, CUSTOMER_PROTO


def json_schema(version: int) -> tuple[str, str, str]:
    properties = {
        "id": TEXT if version == INCOMPATIBLE else INTEGER,
        "customer": {"$ref": "customer.json"},
        "items": {"type": "object", "additionalProperties": INTEGER},
    }
    properties |= {"note": TEXT} if version > 1 else {}
    closed = {"$schema": "http://json-schema.org/draft-07/schema#", "type": "object", "additionalProperties": False}
    order = closed | {"title": "Order", "properties": properties, "required": ["id", "customer"]}
    customer = closed | {"$id": "customer.json", "properties": {"name": TEXT}, "required": ["name"]}
    return json.dumps(order), "customer.json", json.dumps(customer)


def descriptors(order: str) -> str:
    """Compiles the file with protoc, for the clients that take generated code instead of text."""
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        (home / "shop").mkdir()
        (home / CUSTOMER_FILE).write_text(CUSTOMER_PROTO)
        (home / "order.proto").write_text(order)
        includes = [f"-I{home}", f"-I{resources.files('grpc_tools') / '_proto'}"]
        if protoc.main(["protoc", *includes, "--include_imports", f"-o{home / 'set'}", "order.proto"]) != 0:
            raise ValueError(f"protoc rejects {order}")
        return b64encode((home / "set").read_bytes()).decode()


@functools.cache
def schema(kind: str, version: int) -> dict[str, Any]:
    """Returns the members of a request that describe a schema."""
    order, name, customer = {AVRO: avro, PROTOBUF: protobuf, JSON: json_schema}[kind](version)
    members = {"type": kind, "schema": order, "reference": {"name": name, "subject": name, "schema": customer}}
    return members | ({"descriptors": descriptors(order)} if kind == PROTOBUF else {})


def order(number: int, version: int, writer: str) -> dict[str, Any]:
    value = {
        "id": str(number) if version == INCOMPATIBLE else number * (-1000) ** (number % 3),
        "customer": {"name": f'Zoë "{writer}" 😀'},
        "items": {"tea": number, "crème": -1},
    }
    return value | ({"note": f"line 1\nline {number}"} if version > 1 else {})


def as_read(kind: str, written: dict[str, Any]) -> dict[str, Any]:
    """Returns an order as a reader with version 2 sees it. Only Avro fills in a default."""
    return ({"note": DEFAULT_NOTE} if kind == AVRO else {}) | written
