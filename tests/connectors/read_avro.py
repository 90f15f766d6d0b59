"""Prints Avro records as JSON: those of files as fastavro reads them, or those of a topic as Confluent's client does.

usage: read_avro.py files PATH...
       read_avro.py topic BOOTSTRAP TOPIC REGISTRY_CONFIG_JSON
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import fastavro
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext


def read_files(*paths: str) -> Iterator[object]:
    for path in paths:
        with Path(path).open("rb") as file:
            yield from fastavro.reader(file)


def read_topic(bootstrap: str, topic: str, registry: str) -> Iterator[object]:
    deserialize = AvroDeserializer(SchemaRegistryClient(json.loads(registry)))
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "python", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, 0)])
    while (message := consumer.poll(60)) is not None and not message.error():
        yield {
            "key": deserialize(message.key(), SerializationContext(topic, MessageField.KEY)),
            "value": deserialize(message.value(), SerializationContext(topic, MessageField.VALUE)),
        }
    consumer.close()


if __name__ == "__main__":
    records = read_files(*sys.argv[2:]) if sys.argv[1] == "files" else read_topic(*sys.argv[2:])
    print(json.dumps(list(records), default=str))
