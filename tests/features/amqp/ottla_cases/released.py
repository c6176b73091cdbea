"""The messages and subscriptions that a release has stored (see `tests/golden/make --amqp`)."""

from __future__ import annotations

import shutil
import uuid

from features.amqp.ottla_cases.testbed import Testbed
from features.amqp.proton_client import Connection, Receiver, decode, encode, put_symbols
from harness.programs import TESTS
from harness.table import expect
from proton import Described, Message, Terminus, int32, symbol, timestamp, ubyte, uint, ulong

HEADER, ANNOTATIONS, PROPERTIES, APPLICATION, DATA, SEQUENCE, VALUE, FOOTER = map(ulong, (0x70, *range(0x72, 0x79)))
CLIENT_ID = "golden.client"
SELECTOR = {symbol("jms-selector"): Described(symbol("apache.org:selector-filter:string"), "region = 'eu'")}

EVERY_SECTION = {
    HEADER: [True, ubyte(7)],
    ANNOTATIONS: {symbol("x-opt-jms-msg-type"): ubyte(5), symbol("x-opt-note"): "kept"},
    PROPERTIES: [
        *(uuid.UUID(int=1), None, "inbox", "subject", "replies", "correlation", symbol("text/plain"), symbol("utf-8")),
        *(None, timestamp(1_700_000_000_000), "group", uint(3), "reply group"),
    ],
    APPLICATION: {"text": "é", "int": int32(-1), "long": 1 << 40, "double": 0.5, "bool": True, "null": None},
    VALUE: "every section",
    FOOTER: {symbol("x-opt-signature"): b"\x01\x02"},
}
SECTIONS = [
    list(EVERY_SECTION.items()),
    [(VALUE, "text")],
    [(DATA, b"\x00\xff")],
    [(DATA, b"first"), (DATA, b"second")],
    [(VALUE, b"binary value")],
    [(VALUE, {"name": "map", "size": int32(2)})],
    [(SEQUENCE, ["stream", 1, 2.5])],
    [(VALUE, None)],
    [(DATA, b"")],
]
"""The golden directories have these messages, so never change them."""
MESSAGES = [encode(*(Described(*section) for section in message)) for message in SECTIONS]


def subscribe(connection: Connection, topic: str, credit: int) -> Receiver:
    """Attaches to a durable subscription with a selector. Its name needs escaping in the name of its share group."""
    link = connection.session.receiver(f"{topic} für eu")
    link.source.address, link.source.durability = topic, Terminus.DELIVERIES
    link.source.expiry_policy = Terminus.EXPIRE_NEVER
    put_symbols(link.source.capabilities, ("topic",))
    link.source.filter.put_dict(SELECTOR)
    connection.attach(link)
    link.flow(credit)
    return Receiver(connection, link)


def sections(message: bytes) -> dict[int, list[object]]:
    found: dict[int, list[object]] = {}
    for section, _ in decode(message):
        found.setdefault(section.descriptor, []).append(section.value)
    return found


def bare(message: bytes) -> bytes:
    """The sections that a broker must not change."""
    return b"".join(encoded for section, encoded in decode(message) if section.descriptor >= PROPERTIES)


def check_queue(connection: Connection, queue: str) -> None:
    receiver = connection.receiver(queue, "queue")
    received = [receiver.next_bytes()[1] for _ in MESSAGES]
    for number, (got, sent) in enumerate(zip(received, MESSAGES, strict=True)):
        expect(f"message {number} of {queue}", bare(got), bare(sent))
    first = sections(received[0])
    expect("durability and priority", first[HEADER][0][:2], EVERY_SECTION[HEADER])
    expect("lost annotations", EVERY_SECTION[ANNOTATIONS].items() - first[ANNOTATIONS][0].items(), set())


def check_subscription(connection: Connection, topic: str) -> None:
    """A subscription whose name or selector is not recognized would start again, without its stored message."""
    subscription = subscribe(connection, topic, credit=10)
    connection.sender(topic, "topic").send(Message("new", properties={"region": "eu"}))
    expect(f"the first message of {topic}", subscription.take().body, "news 2")
    expect(f"the second message of {topic}", subscription.take().body, "new")


def run(testbed: Testbed) -> None:
    shutil.copytree(TESTS / "golden" / "data-level-17", testbed.home / "data-1")
    testbed.start(groups_offsets_retention_minutes="52560000")
    for stage in ("checkpoint", "log"):
        with testbed.connect(client_id=CLIENT_ID) as connection:
            check_queue(connection, f"{stage}-inbox")
            check_subscription(connection, f"{stage}-news")
