"""Messages as a Kafka consumer sees them, and records as AMQP clients see them."""

from __future__ import annotations

from contextlib import closing

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from features.amqp.proton_client import PATIENCE_SECONDS
from harness.table import expect

from . import peers, proton_peer
from .messages import CASES, EVERY_BYTE, NULL, Spec, Value, binary, data, spec, string

Headers = list[tuple[str, bytes | None]]
HEADER_FIELDS = ("message-id", "correlation-id", "reply-to", "subject", "content-type")
JMS_ADDS = ("message-id", "content-type")
RECORDS: dict[str, tuple[bytes | None, bytes | None, Headers]] = {
    "plain": (None, b"value", []),
    "empty": (None, b"", []),
    "tombstone": (b"gone", None, []),
    "bytes": (b"key", EVERY_BYTE, []),
    "large": (None, EVERY_BYTE * 1000, []),
    "headers": (b"k", b"v", [("text", "Grüße".encode()), ("number", b"42"), ("empty", b""), ("raw", b"\xff\0")]),
    "null-header": (None, b"v", [("nothing", None)]),
    "fields": (None, b"v", [(name, f"ID:the/{name}".encode()) for name in HEADER_FIELDS]),
    "foreign-envelope": (None, b"v", [("ottla-amqp", b"\xffnot an envelope"), ("text", b"kept")]),
}
"""The key, the value and the headers of each."""


def read(bootstrap: str, topic: str, count: int) -> list[Message]:
    with closing(Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "log_level": 2})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        records = consumer.consume(count, PATIENCE_SECONDS)
        for record in records:
            if record.error():
                raise KafkaException(record.error())
        expect(f"the offsets of {topic}", consumer.get_watermark_offsets(TopicPartition(topic, 0)), (0, count))
        return records


def write(bootstrap: str, topic: str, records: list[tuple[bytes | None, bytes | None, Headers]]) -> None:
    errors = []
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "compression.type": "lz4"})
    for key, value, headers in records:
        producer.produce(topic, value, key, headers=headers, on_delivery=lambda error, _: errors.append(error))
    producer.flush(PATIENCE_SECONDS)
    expect("the errors of the records", errors, [None] * len(records))


def as_text(value: Value) -> bytes | None:
    kind, content = value
    match kind:
        case "null":
            return None
        case "boolean":
            return b"true" if content else b"false"
        case "binary":
            return bytes.fromhex(content)
    return str(content).encode()


def comparable(header: bytes | None, sent: Value) -> object:
    """A floating-point number has several spellings, and a decimal has no specified one."""
    if header is not None and sent[0] in ("float", "double"):
        return float(header)
    return bool(header) if sent[0].startswith("decimal") else header


def compare(client: str, record: Message, sent: Spec) -> tuple[object, object]:
    fields, value = sent["fields"], record.value()
    match sent["body"]:
        case ["data", [content]]:
            body = value, bytes.fromhex(content)
        case ["value", ["string" | "binary" | "null", _] as plain]:
            body = value, as_text(plain) or b""
        case _:
            body = tuple(peers.visible("proton", it, sent)["body"] for it in (proton_peer.decoded(value), sent))

    values = sent["properties"] | {name: fields[name] for name in HEADER_FIELDS if name in fields}
    wanted = [(name, comparable(as_text(it), it)) for name, it in values.items()] + [("ottla-amqp", True)]
    if "absolute-expiry-time" in fields:
        wanted.append(("ottla-expires-at", as_text(fields["absolute-expiry-time"])))
    got = [
        (name, bool(it) if name == "ottla-amqp" else comparable(it, values.get(name, NULL)))
        for name, it in record.headers() or []
        if not (client == "jms" and name in JMS_ADDS and name not in fields)
    ]
    if client in ("jms", "go"):
        # These clients send the properties in the order of a hash table.
        count = len(sent["properties"])
        got[:count], wanted[:count] = sorted(got[:count]), sorted(wanted[:count])
    key = as_text(sent["annotations"].get("x-opt-partition-key") or fields.get("group-id", NULL))
    return (record.key(), got, body[0]), (key, wanted, body[1])


def to_kafka(address: str, bootstrap: str, client: str) -> None:
    queue = f"{client}-to-kafka"
    cases = {name: it for name, it in CASES.items() if peers.can_send(client, name)}
    peers.send(client, address, queue, list(cases.values()))
    records = zip(cases.items(), read(bootstrap, queue, len(cases)), strict=True)
    peers.expect_no_differences({name: compare(client, record, sent) for (name, sent), record in records})


def as_property(header: bytes | None) -> Value:
    try:
        return NULL if header is None else string(header.decode())
    except UnicodeDecodeError:
        return binary(header)


def as_message(offset: int, key: bytes | None, value: bytes | None, headers: Headers) -> Spec:
    values = {name: as_property(it) for name, it in headers if name != "ottla-amqp"}
    fields = {name: values.pop(name) for name in HEADER_FIELDS if name in values}
    if "content-type" in fields:
        fields["content-type"] = ["symbol", fields["content-type"][1]]
    annotations = {"x-opt-partition": ["int", "0"], "x-opt-offset": ["long", str(offset)]}
    annotations |= {} if key is None else {"x-opt-partition-key": as_property(key)}
    return spec(["value", NULL] if value is None else data(value), values, fields, annotations)


def from_kafka(address: str, bootstrap: str, client: str) -> None:
    queue = f"kafka-to-{client}"
    # The attach creates the queue.
    proton_peer.send(address, queue, [])
    write(bootstrap, queue, list(RECORDS.values()))
    wanted = {name: as_message(offset, *it) for offset, (name, it) in enumerate(RECORDS.items())}
    received = zip(wanted.items(), peers.receive(client, address, queue, len(wanted)), strict=True)
    peers.expect_no_differences(
        {name: (peers.visible(client, got, it), peers.visible(client, it, it)) for (name, it), got in received}
    )


def copies(address: str, bootstrap: str) -> None:
    """A Kafka application's copy of a record keeps the types. After a change, the record is what counts."""
    sent = spec(["value", string("original")], {"count": ["int", "7"]})
    peers.send("proton", address, "originals", [sent])
    (record,) = read(bootstrap, "originals", 1)
    value, headers = record.value(), record.headers()
    changed = [(name, b"8" if name == "count" else it) for name, it in headers]
    cases = {
        "copy": ((None, value, headers), sent),
        "changed-value": ((None, b"modified", headers), spec(data(b"modified"), {"count": string("7")})),
        "changed-header": ((None, value, changed), spec(data(b"original"), {"count": string("8")})),
    }
    proton_peer.send(address, "copies", [])
    write(bootstrap, "copies", [it for it, _ in cases.values()])
    received = zip(cases.items(), peers.receive("proton", address, "copies", len(cases)), strict=True)
    peers.expect_no_differences({name: (peers.visible("proton", got, it), it) for (name, (_, it)), got in received})
