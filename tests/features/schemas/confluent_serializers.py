"""Serializes and deserializes orders with confluent-kafka. `serializers.py` describes the protocol."""

from __future__ import annotations

import json
import sys
import traceback
from base64 import b64decode, b64encode
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

HEADER = "__value_schema_id"


def order_class(request: dict[str, Any]) -> type:
    files = descriptor_pb2.FileDescriptorSet.FromString(b64decode(request["descriptors"])).file
    return message_factory.GetMessages(files)["shop.Order"]


def write(client: SchemaRegistryClient, request: dict[str, Any]) -> list[dict[str, str | None]]:
    kind, reference, orders = request["type"], request["reference"], request["orders"]
    config = {"schema.id.serializer": header_schema_id_serializer} if request["in_header"] else {}
    if kind == "PROTOBUF":
        # It registers the descriptor and its imports by itself. As with Confluent's registry, only the normalized text
        # of a descriptor has `map<>`, which the clients that compile the text need.
        order = order_class(request)
        serialize = ProtobufSerializer(order, client, config | {"normalize.schemas": True})
        orders = [json_format.ParseDict(it, order()) for it in orders]
    else:
        customer = client.register_schema_full_response(reference["subject"], Schema(reference["schema"], kind))
        references = [SchemaReference(reference["name"], reference["subject"], customer.version)]
        serializer = AvroSerializer if kind == "AVRO" else JSONSerializer
        schema = Schema(request["schema"], kind, references)
        serialize = serializer(schema_registry_client=client, schema_str=schema, conf=config)

    records = []
    for order in orders:
        context = SerializationContext(request["topic"], MessageField.VALUE, [])
        value, header = serialize(order, context), dict(context.headers).get(HEADER)
        records.append({"value": b64encode(value).decode(), "header": header and b64encode(header).decode()})
    return records


def read(client: SchemaRegistryClient, request: dict[str, Any]) -> list[object]:
    kind, config = request["type"], {"use.latest.version": True}
    if kind == "PROTOBUF":
        deserialize = ProtobufDeserializer(order_class(request), {}, client)
    elif kind == "AVRO":
        deserialize = AvroDeserializer(client, conf=config)
    else:
        deserialize = JSONDeserializer(None, schema_registry_client=client, conf=config)

    orders = []
    for record in request["records"]:
        headers = [(HEADER, b64decode(record["header"]))] if record["header"] else []
        context = SerializationContext(request["topic"], MessageField.VALUE, headers)
        order = deserialize(b64decode(record["value"]), context)
        orders.append(json_format.MessageToDict(order) if kind == "PROTOBUF" else order)
    return orders


def main() -> None:
    for line in sys.stdin:
        request = json.loads(line)
        try:
            with SchemaRegistryClient({"url": ",".join(request["urls"]), "retries.wait.ms": 5}) as client:
                is_write = request["call"] == "write"
                response = {"records": write(client, request)} if is_write else {"orders": read(client, request)}
        except Exception as error:  # noqa: BLE001
            response = {"error": f"{error}\n{traceback.format_exc()}"}
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    main()
