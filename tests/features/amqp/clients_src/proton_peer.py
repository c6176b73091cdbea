"""Converts between the notation of `messages.py` and python-qpid-proton."""

from __future__ import annotations

import uuid
from typing import Any

import proton
from features.amqp.proton_client import Connection, decode, encode
from proton import Array, Data, Described, symbol, ulong

from .messages import Spec, Value, spec

HEADER, ANNOTATIONS, FIELDS, PROPERTIES, DATA, SEQUENCE, VALUE, FOOTER = 0x70, *range(0x72, 0x79)
FIELD_NAMES = (
    *("message-id", "user-id", "to", "subject", "reply-to", "correlation-id", "content-type", "content-encoding"),
    *("absolute-expiry-time", "creation-time", "group-id", "group-sequence", "reply-to-group-id"),
)
INTEGERS = {name: getattr(proton, name) for name in ("ubyte", "ushort", "uint", "ulong", "byte", "short", "timestamp")}
INTEGERS |= {"int": proton.int32, "long": int}
PLAIN = {
    "boolean": bool,
    "float": proton.float32,
    "double": float,
    "char": proton.char,
    "string": str,
    "symbol": symbol,
}
NAMES = {kind: name for name, kind in (INTEGERS | PLAIN).items()}


def native(value: Value) -> Any:
    kind, content = value
    match kind:
        case "null":
            return None
        case "binary":
            return bytes.fromhex(content)
        case "uuid":
            return uuid.UUID(content)
        case "decimal32" | "decimal64":
            return getattr(proton, kind)(int(content, 16))
        case "decimal128":
            return proton.decimal128(bytes.fromhex(content))
        case "list":
            return [native(it) for it in content]
        case "map":
            return {native(key): native(it) for key, it in zip(content[::2], content[1::2], strict=True)}
        case "array":
            return Array(proton.UNDESCRIBED, getattr(Data, content[0][0].upper()), *map(native, content))
        case "described":
            return Described(*map(native, content))
    return INTEGERS[kind](int(content)) if kind in INTEGERS else PLAIN[kind](content)


def noted(value: Any) -> Value:
    match value:
        case None:
            return ["null", None]
        case proton.decimal32():
            return ["decimal32", f"{value:08x}"]
        case proton.decimal64():
            return ["decimal64", f"{value:016x}"]
        case proton.decimal128():
            return ["decimal128", value.hex()]
        case bytes():
            return ["binary", value.hex()]
        case uuid.UUID():
            return ["uuid", str(value)]
        case list():
            return ["list", [noted(it) for it in value]]
        case dict():
            return ["map", [noted(part) for entry in value.items() for part in entry]]
        case Array():
            return ["array", [noted(it) for it in value]]
        case Described():
            return ["described", [noted(value.descriptor), noted(value.value)]]
    name = NAMES[type(value)]
    return [name, str(int(value)) if name in INTEGERS else value]


def section(code: int, content: object) -> bytes:
    return encode(Described(ulong(code), content))


def encoded(message: Spec) -> bytes:
    sections = [section(HEADER, [True])]
    if annotations := message["annotations"]:
        sections.append(section(ANNOTATIONS, {symbol(key): native(it) for key, it in annotations.items()}))
    if fields := message["fields"]:
        sections.append(section(FIELDS, [native(fields[it]) if it in fields else None for it in FIELD_NAMES]))
    if properties := message["properties"]:
        sections.append(section(PROPERTIES, {key: native(it) for key, it in properties.items()}))
    match message["body"]:
        case ["value", value]:
            sections.append(section(VALUE, native(value)))
        case ["data", contents]:
            sections += [section(DATA, bytes.fromhex(it)) for it in contents]
        case ["sequence", lists]:
            sections += [section(SEQUENCE, native(["list", it])) for it in lists]
    return b"".join(sections)


def decoded(payload: bytes) -> Spec:
    message = spec(["none", []])
    for it, _ in decode(payload):
        if it.descriptor in (ANNOTATIONS, PROPERTIES):
            entries = {str(key): noted(value) for key, value in it.value.items()}
            message["annotations" if it.descriptor == ANNOTATIONS else "properties"] = entries
        elif it.descriptor == FIELDS:
            fields = zip(FIELD_NAMES, it.value, strict=False)
            message["fields"] = {name: noted(value) for name, value in fields if value is not None}
        elif it.descriptor == VALUE:
            message["body"] = ["value", noted(it.value)]
        elif it.descriptor in (DATA, SEQUENCE):
            kind = "data" if it.descriptor == DATA else "sequence"
            message["body"] = [kind, [*message["body"][1], noted(it.value)[1]]]
    return message


def send(address: str, queue: str, payloads: list[bytes]) -> None:
    with Connection(address) as connection:
        connection.sender(queue, "queue").send(*payloads)


def receive(address: str, queue: str, count: int) -> list[bytes]:
    payloads = []
    with Connection(address) as connection:
        receiver = connection.receiver(queue, "queue")
        for _ in range(count):
            delivery, payload = receiver.next_bytes()
            receiver.accept(delivery)
            payloads.append(payload)
    return payloads
