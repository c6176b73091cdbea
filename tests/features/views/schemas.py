"""Views that filter on the fields of values, and the schemas that their readers see."""

from __future__ import annotations

import json
import struct
from collections.abc import Callable
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory, timestamp_pb2
from harness.table import expect

from .testbed import Testbed, User, Writer, expect_same

FORMATS = ("avro", "protobuf", "json")
# Confluent's Avro deserializer refuses a value of less than six bytes, even if the schema id is in a header.
ORDERS = [{"country": country, "total": total} for total in (5, 15_000, 200_000) for country in ("DE", "FR")]
CONDITION = "country=DE and total>100"


def avro_record(name: str, **fields: object) -> str:
    return json.dumps({"type": "record", "name": name, "fields": [{"name": k, "type": v} for k, v in fields.items()]})


def protobuf_order() -> type:
    """The message has an import, which the serializer registers as a reference."""
    field, imported = descriptor_pb2.FieldDescriptorProto, descriptor_pb2.FileDescriptorProto()
    timestamp_pb2.DESCRIPTOR.CopyToProto(imported)
    imported.name, imported.package = "shop/time.proto", "shop"
    file = descriptor_pb2.FileDescriptorProto(
        name="order.proto", package="shop", syntax="proto3", dependency=[imported.name]
    )
    fields = file.message_type.add(name="Order").field
    fields.add(name="country", number=1, type=field.TYPE_STRING, label=field.LABEL_OPTIONAL)
    fields.add(name="total", number=2, type=field.TYPE_INT32, label=field.LABEL_OPTIONAL)
    fields.add(name="at", number=3, type=field.TYPE_MESSAGE, type_name=".shop.Timestamp", label=field.LABEL_OPTIONAL)
    return message_factory.GetMessages([imported, file])["shop.Order"]


def client(user: User) -> SchemaRegistryClient:
    secret = f"{user.login.user}:{user.login.password}"
    return SchemaRegistryClient({"url": user.testbed.registry_url, "basic.auth.user.info": secret})


def serializer(
    kind: str, user: User, config: dict[str, object]
) -> Callable[[dict[str, Any], SerializationContext], bytes]:
    if kind == "avro":
        return AvroSerializer(client(user), avro_record("Order", country="string", total="int"), conf=config)
    if kind == "json":
        properties = {"country": {"type": "string"}, "total": {"type": "integer"}}
        schema = json.dumps({"title": "Order", "type": "object", "properties": properties})
        return JSONSerializer(schema, client(user), conf=config)
    order = protobuf_order()
    serialize = ProtobufSerializer(order, client(user), config)
    return lambda fields, context: serialize(order(**fields), context)


def deserializer(kind: str, user: User) -> Callable[[bytes, SerializationContext], object]:
    if kind == "avro":
        return AvroDeserializer(client(user))
    if kind == "json":
        return JSONDeserializer(None, schema_registry_client=client(user))
    deserialize = ProtobufDeserializer(protobuf_order(), {}, client(user))
    return lambda value, context: json_format.MessageToDict(deserialize(value, context))


def register(user: User, subject: str, schema: str) -> int:
    status, text = user.registry(f"/subjects/{subject}/versions", {"schema": schema})
    expect(f"registering {subject}: {text}", status, 200)
    return json.loads(text)["id"]


def consumed(user: User, topic: str) -> list[tuple[int, object]]:
    lines = user.ottla("consume", topic, "--exit-at-end", "--format", r"%o %v\n").splitlines()
    return [(int(offset), json.loads(value)) for offset, value in (line.split(" ", 1) for line in lines)]


def decoding(testbed: Testbed, kind: str) -> None:
    shop, acme, empty = (testbed.tenant(name) for name in ("shop", "acme", "empty"))
    shop.create_topic("orders")
    secret_id = register(shop, "salaries-value", avro_record("Confidential", salary="long"))
    secret_guid = json.loads(shop.registry("/subjects/salaries-value/versions/1")[1])["guid"]
    serialize = serializer(kind, shop, {})
    values = [serialize(it, SerializationContext("orders", MessageField.VALUE)) for it in ORDERS]
    writer = Writer(shop, "orders")
    writer.write(["eu"] * len(values), values=values)
    in_header = serializer(kind, shop, {"schema.id.serializer": header_schema_id_serializer})
    for order in ORDERS:
        context = SerializationContext("orders", MessageField.VALUE, [("region", b"eu")])
        writer.producer.produce("orders", in_header(order, context), headers=context.headers)
    expect("records that were not sent", writer.producer.flush(60), 0)
    wanted = [(at, it) for at, it in enumerate(ORDERS * 2) if it["country"] == "DE" and it["total"] > 100]

    # One reader has its own schemas under the same ids, and the other has none.
    (order_id,) = struct.unpack_from(">i", values[0], 1)
    own_ids = [register(acme, f"own{it}-value", avro_record(f"Own{it}", flag="boolean")) for it in range(order_id)]
    expect("the id of the reader's own schema", own_ids[-1], order_id)
    for reader in acme, empty:
        shop.share("orders", reader, "big", CONDITION)
        records, deserialize = reader.read("big"), deserializer(kind, reader)
        expect("the offsets", [it.offset for it in records], [at for at, _ in wanted])
        for record, (_, order) in zip(records, wanted, strict=True):
            headers = context.headers if record.offset >= len(ORDERS) else []
            got = deserialize(record.value, SerializationContext("big", MessageField.VALUE, headers))
            expect(f"record {record.offset}, deserialized in {reader.tenant}", got, order)
        expect_same(f"`ottla consume` in {reader.tenant}", consumed(reader, "big"), wanted)
        sees_no_secret(reader, secret_id, secret_guid)
    expect("the reader's own schema", f"Own{order_id - 1}" in acme.registry(f"/schemas/ids/{order_id}")[1], True)

    before = shop.registry("/schemas")
    status, _ = acme.registry("/subjects/big-value/versions", {"schema": avro_record("Order", other="int")})
    expect(f"registering for a view gives {status}", 400 <= status < 500, True)
    acme.registry("/subjects/big-value", method="DELETE")
    expect("the source's schemas", shop.registry("/schemas"), before)

    shop.ottla("view", "delete", "big", "--to-tenant", empty.tenant)
    for path in (
        f"/schemas/ids/{order_id}",
        f"/schemas/ids/{order_id}?subject=big-value",
        "/subjects/big-value/versions/1",
    ):
        expect(f"{path} of a deleted view", empty.registry(path)[0], 404)


def sees_no_secret(reader: User, secret_id: int, guid: str) -> None:
    by_id = [f"/schemas/ids/{secret_id}{rest}" for rest in ("", "/schema", "/subjects", "/versions")]
    paths = ["/subjects", "/schemas", "/contexts", f"/schemas/guids/{guid}", *by_id]
    queries = ("", "?subject=big-value", "?subject=:.view.big:", "?subjectPrefix=:*:&deleted=true")
    paths = [path + query for path in paths for query in queries]
    paths += [f"/subjects/{name}/versions/1" for name in ("salaries-value", ":.view.big:ref.salaries-value")]
    for path in (context + path for path in paths for context in ("", "/contexts/.view.big")):
        status, text = reader.registry(path)
        is_leak = "Confidential" in text or ("salaries" in text and "salaries" not in path)
        expect(f"{path} gives {status} {text}", is_leak or status >= 500, False)


def offsets(user: User, topic: str) -> list[int]:
    return [it.offset for it in user.read(topic)]


def hidden(testbed: Testbed) -> None:
    shop, acme = testbed.tenant("shop"), testbed.tenant("acme")
    shop.create_topic("orders")
    frame = struct.pack(">bi", 0, register(shop, "orders-value", avro_record("Order", country="string")))
    unreadable = [frame + b"\x7eDE", struct.pack(">bi", 0, 999) + b"\x04DE", b"\xff\xfe", b"country=DE"]
    values = [frame + b"\x04DE", *unreadable, frame + b"\x04FR", None, b'{"other":1}', frame + b"\x04DE"]
    Writer(shop, "orders").write(["eu"] * len(values), values=values)

    for view, condition, wanted in ("is-de", "country=DE", [0, 8]), ("not-de", "country!=DE", [5]):
        shop.share("orders", acme, view, condition)
        # Each fetch counts what it hides, so there must be exactly one.
        code, _, _ = acme.at_leader(view, lambda wire, view=view: wire.fetch(view, 0, 0))
        expect("the error of Fetch", code, 0)
        for user in shop, acme:
            expect(f"hidden records in {user.tenant}'s list", user.views()[view]["hidden_records"], len(unreadable))
        expect("the metric", testbed.metric("ottla_view_hidden_records", rf"{acme.tenant}\b.*{view}"), len(unreadable))
        expect(f"the offsets of {condition}", offsets(acme, view), wanted)


def not_comparable(testbed: Testbed) -> None:
    shop = testbed.tenant("shop")
    shop.create_topic("plain")
    totals = (100, 7, "many", True, None, {"net": 7}, [{"net": 7}])
    values = [json.dumps({"total": it}).encode() for it in totals] + [b"{}", b"text", b"\xff", None]
    Writer(shop, "plain").write(["eu"] * len(values), values=values)
    shop.create_topic("dated")
    schema = avro_record("Day", day={"type": "int", "logicalType": "date"})
    serialize, context = AvroSerializer(client(shop), schema), SerializationContext("dated", MessageField.VALUE)
    Writer(shop, "dated").write(["eu"] * 2, values=[serialize({"day": it}, context) for it in (19753, 19756)])

    cases = [
        ("plain", "total!=100", [1]),
        ("plain", "total!=few", [2]),
        ("plain", "total!=100 or total=many", [1, 2]),
        ("plain", "total!=100 and @header.region=eu", [1]),
        ("plain", "@header.region!=5", []),
        ("plain", "@header.absent!=eu", []),
        ("dated", "day!=2024-01-31", [1]),
        ("dated", "day=2024-01-31", [0]),
        ("dated", "day!=19756", [0]),
        ("dated", "day!=yesterday", []),
    ]
    for number, (source, condition, wanted) in enumerate(cases):
        shop.ottla("view", "create", f"view-{number}", "--from", source, "--filter", condition)
        expect(f"the offsets of {condition}", offsets(shop, f"view-{number}"), wanted)
