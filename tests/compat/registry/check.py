"""Confluent's Python serializers write to validated topics in each format, with a reference, and read the records back.

It leaves one record of each format in the working directory, for the other clients.
"""

import importlib
import json
import os
import sys
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from grpc_tools import protoc

BROKER = {"bootstrap.servers": os.environ["BOOTSTRAP"], "log_level": 3}
ORDER = {"part": {"name": "washer"}}


def registry() -> SchemaRegistryClient:
    """A client with an empty cache."""
    return SchemaRegistryClient({"url": "http://" + os.environ["REGISTRY"]})


def with_reference(kind: str, name: str, part: dict, order: dict) -> Schema:
    registry().register_schema(name, Schema(json.dumps(part), kind))
    return Schema(json.dumps(order), kind, [SchemaReference(name, name, 1)])


def check(topic: str, value: Any, serializer: Any, deserializer: Any) -> None:
    admin, producer, errors = AdminClient(BROKER), Producer(BROKER), []
    admin.create_topics([NewTopic(topic, 1, config={"confluent.value.schema.validation": "true"})])[topic].result()
    configs = [
        {"schema.id.serializer": header_schema_id_serializer},
        {"auto.register.schemas": False},
        {"auto.register.schemas": False, "use.latest.version": True},
        {"normalize.schemas": True},
    ]
    for config in configs:
        context = SerializationContext(topic, MessageField.VALUE, [])
        data = serializer(config)(value, context)
        producer.produce(topic, data, headers=context.headers, on_delivery=lambda error, _: errors.append(error))
    producer.flush(30)
    producer.produce(topic, b"\0\0\0\7\7", on_delivery=lambda error, _: errors.append(error and error.code()))
    producer.flush(30)
    assert errors == [None] * len(configs) + [KafkaError.INVALID_RECORD], errors
    assert registry().get_versions(f"{topic}-value") == [1]
    consumer = Consumer({**BROKER, "group.id": topic, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    for _ in configs:
        record = consumer.poll(30)
        assert deserializer(record.value(), SerializationContext(topic, MessageField.VALUE, record.headers())) == value
    consumer.close()
    Path(f"{topic}.bin").write_bytes(data)
    print("ok confluent-kafka", topic, flush=True)


def main() -> None:
    avro = with_reference(
        "AVRO",
        "shop.Part",
        {"type": "record", "name": "shop.Part", "fields": [{"name": "name", "type": "string"}]},
        {"type": "record", "name": "shop.Order", "fields": [{"name": "part", "type": "shop.Part"}]},
    )
    check("avro", ORDER, lambda conf: AvroSerializer(registry(), avro, conf=conf), AvroDeserializer(registry()))

    schema = with_reference(
        "JSON",
        "part.json",
        {"$id": "part.json", "type": "object", "properties": {"name": {"type": "string"}}},
        {"title": "Order", "type": "object", "properties": {"part": {"$ref": "part.json"}}},
    )
    reader = JSONDeserializer(None, schema_registry_client=registry())
    check("json", ORDER, lambda conf: JSONSerializer(schema, registry(), conf=conf), reader)

    head = 'syntax = "proto3"; package shop;'
    Path("part.proto").write_text(head + "message Part { string name = 1; }")
    fields = "Part part = 1; map<string, int32> counts = 2; optional string note = 3;"
    Path("order.proto").write_text(head + 'import "part.proto"; message Order {' + fields + "}")
    assert protoc.main(["protoc", "-I.", "--python_out=.", "--descriptor_set_out=shop.pb", "part.proto", "order.proto"]) == 0
    sys.path.append(os.getcwd())
    order = importlib.import_module("order_pb2").Order
    reader = ProtobufDeserializer(order, schema_registry_client=registry())
    check("protobuf", order(**ORDER), lambda conf: ProtobufSerializer(order, registry(), conf), reader)


main()
