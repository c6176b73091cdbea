"""The bare message arrives byte for byte, also in encodings that an encoder would not choose."""

from __future__ import annotations

import struct

from features.amqp.proton_client import decode

from . import proton_peer
from .messages import CASES
from .peers import expect_no_differences
from .proton_peer import ANNOTATIONS, DATA, FIELDS, FOOTER, HEADER, PROPERTIES, SEQUENCE, VALUE


def short(code: int) -> bytes:
    return bytes([0, 0x53, code])


def wide(constructor: int, content: bytes) -> bytes:
    """A value with a size of four bytes."""
    return struct.pack(">BI", constructor, len(content)) + content


def wide_compound(constructor: int, *items: bytes) -> bytes:
    return wide(constructor, struct.pack(">I", len(items)) + b"".join(items))


def narrow(constructor: int, content: bytes) -> bytes:
    return bytes([constructor, len(content)]) + content


def properties(**values: bytes) -> bytes:
    entries = [part for key, it in values.items() for part in (wide(0xB1, key.encode()), it)]
    return short(PROPERTIES) + wide_compound(0xD1, *entries)


def symbolic(name: bytes) -> bytes:
    return b"\0" + narrow(0xA3, name)


NULL, BODY = b"\x40", short(DATA) + narrow(0xA0, b"body")
SYMBOLIC = {"amqp:properties:list": FIELDS, "amqp:data:binary": DATA, "amqp:amqp-value:*": VALUE}
UNUSUAL = {
    "wide-data": short(DATA) + wide(0xB0, b"body"),
    "wide-empty-data": short(DATA) + wide(0xB0, b""),
    "wide-string": short(VALUE) + wide(0xB1, b"body"),
    "wide-binary": short(VALUE) + wide(0xB0, b"body"),
    "wide-descriptor": b"\0\x80" + struct.pack(">Q", DATA) + narrow(0xA0, b"body"),
    "symbolic-data": symbolic(b"amqp:data:binary") + narrow(0xA0, b"body"),
    "symbolic-value": symbolic(b"amqp:amqp-value:*") + narrow(0xA1, b"body"),
    "symbolic-fields": symbolic(b"amqp:properties:list") + wide_compound(0xD0, narrow(0xA1, b"id")) + BODY,
    "empty-fields": short(FIELDS) + b"\x45" + BODY,
    "trailing-nulls": short(FIELDS) + wide_compound(0xD0, wide(0xB1, b"id"), *[NULL] * 12) + BODY,
    "empty-properties": properties() + BODY,
    "wide-numbers": properties(z=b"\x70" + bytes(4), b=b"\x56\x01", a=b"\x81" + bytes(8), c=b"\x52\0") + BODY,
    "special-floats": properties(nan=b"\x72\x7f\xc0\x12\x34", zero=b"\x82\x80" + bytes(7)) + BODY,
    "header-names": properties(**{it: narrow(0xA1, b"mine") for it in ("subject", "message-id")}) + BODY,
    "empty-data-sections": (short(DATA) + narrow(0xA0, b"")) * 2,
    "empty-sequence": short(SEQUENCE) + b"\x45",
    "encoded-message-as-data": short(DATA) + narrow(0xA0, short(VALUE) + narrow(0xA1, b"inner")),
    "footer": BODY + short(FOOTER) + wide_compound(0xD1, narrow(0xA3, b"x-opt-digest"), narrow(0xA0, b"\1\2")),
    "no-body": properties(only=b"\x41"),
}


def bare(payload: bytes) -> str:
    """Returns the sections after the annotations, including a footer."""
    sections = decode(payload)
    kept = [raw for it, raw in sections if not HEADER <= SYMBOLIC.get(it.descriptor, it.descriptor) <= ANNOTATIONS]
    return b"".join(kept).hex()


def run(address: str) -> None:
    sent = UNUSUAL | {name: proton_peer.encoded(it) for name, it in CASES.items()}
    proton_peer.send(address, "bare", list(sent.values()))
    received = zip(sent.items(), proton_peer.receive(address, "bare", len(sent)), strict=True)
    expect_no_differences({name: (bare(got), bare(payload)) for (name, payload), got in received})
