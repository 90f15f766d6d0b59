// Both Node clients use the schemas and the records that check.py left. The argument is their directory.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const require = createRequire(process.argv[2]);
const confluent = require("@confluentinc/schemaregistry");
const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");
const host = `http://${process.env.REGISTRY}`;
const client = () => new confluent.SchemaRegistryClient({ baseURLs: [host] });

for (const format of ["Avro", "Json", "Protobuf"]) {
  const topic = format.toLowerCase();
  const record = readFileSync(`${topic}.bin`);
  const id = record.readInt32BE(1);
  const reader = new confluent[`${format}Deserializer`](client(), confluent.SerdeType.VALUE, {});
  assert.equal((await reader.deserialize(topic, record)).part.name, "washer");
  const { schema, schemaType, references } = await client().getLatestSchemaMetadata(`${topic}-value`);
  assert.equal(await client().register(`node-${topic}`, { schema, schemaType, references }), id);
  console.log("ok @confluentinc/schemaregistry", topic);

  // This client omits Protobuf's message indexes, so it reads its own records.
  const writer = new SchemaRegistry({ host });
  const registered = await writer.register({ type: schemaType, schema, references }, { subject: `kafkajs-${topic}` });
  assert.equal(registered.id, id);
  const encoded = await writer.encode(id, { part: { name: "nut" } });
  assert.equal((await new SchemaRegistry({ host }).decode(encoded)).part.name, "nut");
  console.log("ok @kafkajs/confluent-schema-registry", topic);
}
