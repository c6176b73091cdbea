"""The messages that the clients exchange, in a JSON notation that keeps AMQP's types.

A value is `[type, content]`. Integers and timestamps are decimal strings, and binaries and decimals are hexadecimal.
A map's content is its keys and values in turn, and a described value's is its descriptor and its value.
A body is `["value", value]`, `["data", [hexadecimal, ...]]` or `["sequence", [[value, ...], ...]]`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypedDict

Value = list[Any]


class Spec(TypedDict):
    body: Value
    properties: dict[str, Value]
    """The application properties."""
    fields: dict[str, Value]
    """The fields of the properties section."""
    annotations: dict[str, Value]


def string(text: str) -> Value:
    return ["string", text]


def binary(content: bytes) -> Value:
    return ["binary", content.hex()]


def data(*sections: bytes) -> Value:
    return ["data", [it.hex() for it in sections]]


def mapping(entries: dict[str, Value]) -> Value:
    return ["map", [part for key, it in entries.items() for part in (string(key), it)]]


NULL: Value = ["null", None]
TEXT: Value = ["value", string("text")]
UUID: Value = ["uuid", "00112233-4455-6677-8899-aabbccddeeff"]
EVERY_BYTE = bytes(range(256))
SERIALIZED = b"\xac\xed\x00\x05t\x00\x06object"
"""A Java string."""
CONTAINERS = ("list", "map", "array", "described")


def integers(kind: str, bits: int) -> dict[str, Value]:
    """The limits, and the values that have shorter encodings."""
    low = 0 if kind.startswith("u") else -(1 << bits - 1)
    numbers = {"min": low, "zero": 0, "small": 7, "max": low + (1 << bits) - 1}
    return {f"{kind}_{name}": [kind, str(number)] for name, number in numbers.items()}


SIMPLE: dict[str, Value] = {
    "null_value": NULL,
    "boolean_true": ["boolean", True],
    "boolean_false": ["boolean", False],
    **{
        name: value
        for kind, bits in (("byte", 8), ("short", 16), ("int", 32), ("long", 64))
        for name, value in (integers(kind, bits) | integers(f"u{kind}", bits)).items()
    },
    "float": ["float", -1.25],
    "double": ["double", 0.1],
    "double_large": ["double", 1.5e300],
    "decimal32": ["decimal32", "3280007b"],
    "decimal64": ["decimal64", "31c000000000007b"],
    "decimal128": ["decimal128", "3040000000000000000000000000007b"],
    "char": ["char", "€"],
    "timestamp": ["timestamp", "1700000000123"],
    "timestamp_negative": ["timestamp", "-1000"],
    "uuid": UUID,
    "binary_empty": binary(b""),
    "binary_short": binary(b"\0\xff"),
    "binary_long": binary(EVERY_BYTE * 2),
    "string_empty": string(""),
    "string_short": string("Grüße, 世界 🦦"),
    "string_long": string("long " * 100),
    "symbol": ["symbol", "a:symbol"],
}
JMS_TYPES = ("null", "boolean", "byte", "short", "int", "long", "float", "double", "string")
JMS_VALUES = {name: it for name, it in SIMPLE.items() if it[0] in (*JMS_TYPES, "binary")}
COMPOUND: dict[str, Value] = {
    "list_empty": ["list", []],
    "list": ["list", list(JMS_VALUES.values())],
    "map_empty": mapping({}),
    "map": mapping(JMS_VALUES),
    "map_typed_keys": ["map", [["ulong", "1"], string("one"), UUID, NULL]],
    "nested": mapping({"list": ["list", [mapping({"id": UUID}), ["list", [["ushort", "1"]]]]]}),
    "array_int": ["array", [["int", "1"], ["int", "100000"]]],
    "array_string": ["array", [string("a"), string("ü")]],
    # rhea drops a descriptor that directly follows the section's.
    "described": ["list", [["described", [["symbol", "example:point"], ["list", [["int", "1"], ["int", "2"]]]]]]],
}
IDS = {"string": string("ID:order-1"), "ulong": ["ulong", "42"], "uuid": UUID, "binary": binary(b"\x01\xfe")}


def spec(
    body: Value = TEXT,
    properties: dict[str, Value] | None = None,
    fields: dict[str, Value] | None = None,
    annotations: dict[str, Value] | None = None,
) -> Spec:
    return {"body": body, "properties": properties or {}, "fields": fields or {}, "annotations": annotations or {}}


CASES: dict[str, Spec] = {
    **{f"value.{name}": spec(["value", it]) for name, it in (SIMPLE | COMPOUND).items()},
    "value.large": spec(["value", string("many frames " * 20_000)]),
    "data.empty": spec(data(b"")),
    "data.bytes": spec(data(EVERY_BYTE)),
    "data.large": spec(data(EVERY_BYTE * 1000)),
    "data.several": spec(data(b"one", b"two", b"three")),
    "data.serialized": spec(
        data(SERIALIZED), fields={"content-type": ["symbol", "application/x-java-serialized-object"]}
    ),
    "sequence.one": spec(["sequence", [list(JMS_VALUES.values())]]),
    "sequence.several": spec(["sequence", [[string("one")], [["int", "2"], NULL]]]),
    **{f"property.{name}": spec(properties={name: it}) for name, it in SIMPLE.items()},
    "property.many": spec(properties={name: it for name, it in SIMPLE.items() if it[0] in JMS_TYPES}),
    **{f"message-id.{kind}": spec(fields={"message-id": it}) for kind, it in IDS.items()},
    **{f"correlation-id.{kind}": spec(fields={"correlation-id": it}) for kind, it in IDS.items()},
    "fields.jms": spec(fields={"subject": string("an order"), "reply-to": string("replies")}),
    "fields.group": spec(fields={"group-id": string("customer-1"), "group-sequence": ["uint", "3"]}),
    "fields.others": spec(
        data(b"{}"),
        fields={
            "content-type": ["symbol", "application/vnd.example"],
            "content-encoding": ["symbol", "identity"],
            "creation-time": ["timestamp", "1700000000123"],
            "absolute-expiry-time": ["timestamp", "4102444800000"],
            "reply-to-group-id": string("reply-group"),
        },
    ),
    "annotation.key": spec(
        fields={"group-id": string("customer-2")}, annotations={"x-opt-partition-key": string("the key")}
    ),
}


def parts(value: Value) -> Iterator[Value]:
    """A value, and all values within it."""
    yield value
    if value[0] in CONTAINERS:
        for it in value[1]:
            yield from parts(it)


def types_in(message: Spec) -> set[str]:
    kind, content = message["body"]
    body = [content] if kind == "value" else [["list", it] for it in content if kind == "sequence"]
    return {part[0] for value in (*body, *message["properties"].values()) for part in parts(value)}
