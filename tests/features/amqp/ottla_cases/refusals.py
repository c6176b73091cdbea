"""Unsupported requests and malformed input get an error, and do not affect other connections."""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from features.amqp.proton_client import PATIENCE_SECONDS, Connection, Ended, decode, encode, refusal
from harness.table import expect
from proton import Described, Message, symbol, uint, ulong

from .testbed import Testbed

QUEUE = "orders"
AMQP_HEADER, SASL_HEADER = b"AMQP\0\1\0\0", b"AMQP\3\1\0\0"
OPEN, CLOSE, SASL_INIT, SASL_OUTCOME = 0x10, 0x18, 0x41, 0x44
SELECTOR = ulong(0x0000468C00000004)
MALFORMED = ("amqp:decode-error", "amqp:connection:framing-error")
TOO_LARGE = "amqp:link:message-size-exceeded"

Case = Callable[[Testbed], None]


def refused_link(testbed: Testbed, attach: Callable[[Connection], object], *names: str, mentions: str = "") -> None:
    with testbed.connect() as connection:
        ended = refusal(partial(attach, connection))
        expect(f"what ended ({ended})", ended.what, "link")
        assert ended.name in names, f"{ended}, instead of one of {names}"
        assert ended.description and mentions in ended.description, f"{ended}: the reason lacks {mentions!r}"
        connection.sender(QUEUE).send(Message("the connection still works"))


def unknown_filter(testbed: Testbed) -> None:
    filters = {symbol("example-filter"): Described(symbol("example:unknown-filter"), "x")}
    for kind in ("queue", "topic"):
        attach = partial(lambda kind, it: it.receiver(QUEUE, kind, filters=filters), kind)
        refused_link(testbed, attach, "amqp:not-implemented", "amqp:invalid-field", mentions="filter")


def bad_selector(testbed: Testbed) -> None:
    def attach(selector: str, kind: str, connection: Connection) -> None:
        connection.receiver(QUEUE, kind, filters={symbol("jms-selector"): Described(SELECTOR, selector)})

    for kind in ("queue", "topic"):
        for selector in ("color = ", "color = 'red", "color LIKE 5", "(" * 2000 + "a = 1" + ")" * 2000):
            refused_link(testbed, partial(attach, selector, kind), "amqp:invalid-field", "amqp:resource-limit-exceeded")


def wildcard(testbed: Testbed) -> None:
    for address in ("orders.#", "orders.*", "orders.>"):
        for kind in ("queue", "topic"):
            attach = partial(lambda address, kind, it: it.receiver(address, kind), address, kind)
            refused_link(testbed, attach, "amqp:not-implemented", "amqp:invalid-field")


def xa(testbed: Testbed) -> None:
    with testbed.connect() as connection:
        connection.sender(None, "amqp:local-transactions", coordinator=True)
    refused_link(
        testbed, lambda it: it.sender(None, "amqp:distributed-transactions", coordinator=True), "amqp:not-implemented"
    )


def refused_message(testbed: Testbed, queue: str, message: Message | bytes, name: str) -> None:
    """The error may be the message's outcome, or end its link or connection."""
    connection = testbed.connect()
    try:
        sender = connection.sender(queue)
        sender.send(Message("before"))
        try:
            (outcome,) = sender.pipeline([message])
            expect("the outcome", outcome[:2], ("rejected", name))
        except Ended as ended:
            expect("the error", ended.name, name)
    finally:
        connection.cut()
    expect("the records", testbed.values(queue), [b"before"])


def oversized_message(testbed: Testbed) -> None:
    with testbed.connect() as connection:
        limit = connection.sender(QUEUE).link.remote_max_message_size
    assert limit > 0, "the attach states no max-message-size"
    refused_message(testbed, "above-the-link", Message(bytes(limit + 1), inferred=True), TOO_LARGE)
    testbed.ottla("topic", "create", "above-the-topic", "--partitions", "1", "--config", "max.message.bytes=10000")
    refused_message(testbed, "above-the-topic", Message(bytes(range(256)) * 100, inferred=True), TOO_LARGE)


def malformed_message(testbed: Testbed) -> None:
    refused_message(testbed, "truncated", b"\0\x53\x75\xb0\0\1\0\0short", "amqp:decode-error")
    refused_message(testbed, "no-section", b"\xa1\4text", "amqp:decode-error")


def frame(body: bytes, kind: int = 0, size: int | None = None, offset: int = 2) -> bytes:
    return struct.pack(">IBBH", 8 + len(body) if size is None else size, offset, kind, 0) + body


def performative(code: int, *fields: object) -> bytes:
    return encode(Described(ulong(code), list(fields)))


def exchange(testbed: Testbed, sent: bytes) -> bytes:
    """Returns what the broker sends until it closes the socket. This side stays open."""
    host, port = testbed.addresses[1].split(":")
    received = b""
    with socket.create_connection((host, int(port)), PATIENCE_SECONDS) as raw, suppress(ConnectionResetError):
        raw.sendall(sent)
        while data := raw.recv(1 << 16):
            received += data
    return received


def performatives(received: bytes) -> dict[int, list]:
    found = {}
    while received:
        size = 8 if received.startswith(b"AMQP") else struct.unpack_from(">I", received)[0]
        if size > 8:
            ((it, _),) = decode(received[received[4] * 4 : size])
            found[int(it.descriptor)] = it.value
        received = received[size:]
    return found


def foreign_headers(testbed: Testbed) -> None:
    """The response is the header of a supported protocol."""
    for sent in (b"AMQP\0\0\x09\x01", b"AMQP\1\1\0\x0a", b"GET / HTTP/1.1\r\n\r\n", bytes(range(200, 256))):
        received = exchange(testbed, sent)
        assert received[:8] in (AMQP_HEADER, SASL_HEADER), f"{sent!r} gets {received!r}"


def nested(depth: int) -> bytes:
    value = b"\x45"
    for _ in range(depth):
        value = struct.pack(">BII", 0xD0, 4 + len(value), 1) + value
    return value


SIGN_IN = SASL_HEADER + frame(performative(SASL_INIT, symbol("ANONYMOUS"), b""), kind=1)
OPENED = SIGN_IN + AMQP_HEADER + frame(performative(OPEN, "raw", None, uint(1 << 16)))
BEGIN_WITH = b"\0\x53\x11"
GARBAGE_FRAMES = {
    "random bytes": frame(bytes(range(255, 0, -1))),
    "a size below the header's": frame(b"", size=4),
    "an offset within the header": frame(b"", offset=1),
    "an offset beyond the frame": frame(b"", offset=200),
    "an unknown performative": frame(performative(0x7F)),
    "a count beyond the list": frame(BEGIN_WITH + struct.pack(">BII", 0xD0, 4, 0xFFFF_FFFF)),
    "a size beyond the frame": frame(BEGIN_WITH + struct.pack(">BII", 0xD0, 0x7FFF_FFFF, 1)),
    "deep nesting": frame(BEGIN_WITH + nested(1500)),
}
OVERSIZED_FRAMES = {f"{size} bytes": frame(b"", size=size) for size in (1 << 30, 0xFFFF_FFFF)}


def bad_frames(testbed: Testbed, frames: dict[str, bytes]) -> None:
    """The error's name shows that it is not an idle timeout."""
    for name, sent in frames.items():
        received = performatives(exchange(testbed, OPENED + sent))
        assert received.get(CLOSE) and received[CLOSE][0], f"no close with an error after {name}: {received}"
        error = received[CLOSE][0].value
        assert error[0] in MALFORMED, f"the error after {name}: {error}"

        received = performatives(exchange(testbed, SASL_HEADER + sent[:5] + b"\1" + sent[6:]))
        assert received.get(SASL_OUTCOME, [1])[0] != 0, f"SASL succeeds with {name}"


CASES: dict[str, Case] = {
    "unknown-filter": unknown_filter,
    "bad-selector": bad_selector,
    "wildcard": wildcard,
    "xa": xa,
    "oversized-message": oversized_message,
    "malformed-message": malformed_message,
    "foreign-headers": foreign_headers,
    "garbage-frames": partial(bad_frames, frames=GARBAGE_FRAMES),
    "oversized-frames": partial(bad_frames, frames=OVERSIZED_FRAMES),
}


def run(testbed: Testbed, case: Case) -> None:
    testbed.start()
    with testbed.connect() as bystander:
        sender, receiver = bystander.sender("bystander"), bystander.receiver("bystander")
        case(testbed)
        sender.send(Message("unaffected"))
        expect("the bystander's message", receiver.take().body, "unaffected")
