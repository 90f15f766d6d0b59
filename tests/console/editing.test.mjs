// Editing a record, and sending it again.

import assert from "node:assert/strict";

import { click, exported, see, submit, suite } from "./support/browser.mjs";
import { eventually } from "./support/cluster.mjs";
import { shows } from "./support/records.mjs";

const { cluster, scenario } = await suite({ ids: [1] });

const binary = (...bytes) => ({ base64: Buffer.from(bytes).toString("base64") });
const api = (topic) => `${cluster.url()}/api/v1/topics/${topic}/records`;

async function create(page, topic, records, options = "--partitions 1") {
  await cluster.cli(`topic create ${topic} --config retention.ms=-1 ${options}`);
  if (records.length === 0) return;
  const response = await page.request.post(api(topic), { data: { records } });
  assert.ok(response.ok(), await response.text());
}

async function read(page, topic) {
  return (await (await page.request.get(`${api(topic)}?from=beginning`)).json()).records;
}

/** Presses a button of the first record on a page. */
async function choose(page, path, button) {
  await page.goto(path);
  await page.locator(".record summary").first().click();
  await click(page, button);
}

scenario("an edit keeps the bytes of what it does not change, and an export is imported unchanged", async (page) => {
  const headers = [binary(255), null, " a\nb", "plain"].map((value) => ({ key: "h", value }));
  const value = "x".repeat(9000);
  await create(page, "edits", [{ key: "a\r\nb", value, headers, partition: 3 }], "--partitions 4");
  await choose(page, "/topics/edits", "Edit and send");
  assert.equal(await page.getByRole("dialog").locator("[name=value]").inputValue(), value);
  await submit(page, "Send", { Value: "short" });
  await see(page, "Produced to partition 3 at offset 1.");
  const [old, edited] = await read(page, "edits");
  assert.deepEqual([edited.key, edited.value.text, edited.headers], [old.key, "short", old.headers]);

  await create(page, "copy", [], "--partitions 4");
  await cluster.cli("produce copy --import", await exported(page, { "File type": "jsonl" }));
  assert.deepEqual(await read(page, "copy"), [old, edited]);
});

scenario("the form encodes with the topic's schema, and an export shows the JSON", async (page) => {
  const schema = JSON.stringify({ type: "record", name: "User", fields: [{ name: "id", type: "long" }] });
  const versions = `${cluster.registryUrl}/subjects/users-value/versions`;
  await eventually(async () => assert.ok((await page.request.post(versions, { data: { schema } })).ok()));
  await create(page, "users", []);
  await page.goto("/topics/users");
  await click(page, "Produce a record");
  await submit(page, "Produce", { Key: "u", Value: '{"id":"one"}' });
  await see(page, "does not match schema");
  await submit(page, "Produce", { Value: '{"id":1}' });
  await shows(page, ['{"id":1}']);
  await choose(page, "/topics/users?field=id%3D1", "Edit and send");
  await submit(page, "Send", { Value: '{"id":9007199254740993}' });
  await see(page, "at offset 1.");
  const decoded = await cluster.cli(`consume users --from beginning -e --decode --registry ${cluster.registryUrl}`);
  assert.equal(decoded, '{"id":1}\n{"id":9007199254740993}\n');
  await page.goto("/topics/users");
  assert.match(await exported(page, { "File type": "jsonl" }), /"value_decoded":\{"id":9007199254740993\}/);
});

scenario("Spring's letter is edited and sent once, to its partition, and overwrites only on request", async (page) => {
  const prices = ["bad", "newer"].map((value) => ({ key: "tea", value, partition: 2 }));
  await create(page, "prices", prices, "--partitions 4 --config cleanup.policy=compact");
  const headers = Object.entries({
    trace: "t",
    "kafka_dlt-original-topic": "prices",
    "kafka_dlt-original-partition": binary(0, 0, 0, 2),
    "kafka_dlt-original-offset": binary(0, 0, 0, 0, 0, 0, 0, 0),
    "kafka_dlt-exception-message": "no such price",
  }).map(([key, value]) => ({ key, value }));
  await create(page, "prices-dlt", [{ key: "tea", value: "bad", headers }]);
  await choose(page, "/topics/prices-dlt", "Edit and send");
  await see(page.locator(".record .notice"), "no such price");
  await see(page, /prices, partition\s+2, offset 0/);
  await submit(page, "Send", { Value: "fixed" });
  await see(page, "may have a newer value");
  await submit(page, "Send", { Overwrite: true });
  await see(page, "Sent the record again.");
  await see(page, "This letter has been sent.");
  assert.equal(await page.getByRole("button", { name: "Send again" }).count(), 0);
  await choose(page, "/topics/prices-dlt", "Send again");
  await submit(page, "Send");
  await see(page, "sent before");
  assert.match(await cluster.cli("topic redrive prices-dlt --overwrite"), /sent before: 1/);
  const sent = (await read(page, "prices")).slice(2);
  assert.deepEqual(sent.map((one) => [one.partition, one.value.text, one.headers.length]), [[2, "fixed", 1]]);
});
