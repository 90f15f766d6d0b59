// Finding a record, editing it, and sending it again.

import assert from "node:assert/strict";

import { click, exported, fill, see, submit, suite } from "./support/browser.mjs";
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

scenario("records are found by key, header, field and time", async (page) => {
  const values = ['{"to":{"name":"M\\u00fcller"}}', '{"from":"Müller"}', '{"n":2}', '{"n":3}'];
  const minutes = [1, 5, 0, 2];
  await create(page, "mail", values.map((value, index) => {
    const headers = [{ key: "trace", value: `t${index}` }];
    return { key: "k".repeat(index + 1), value, headers, timestamp_ms: minutes[index] * 60_000 };
  }));
  for (const [fields, expected] of [
    [{ Filter: "MÜLLER" }, [1, 0]],
    [{ Field: "to.name=Müller" }, [0]],
    [{ "Exact key": "kk" }, [1]],
    [{ Header: "trace=t2" }, [2]],
    [{ "Start at": "A time", Time: "1970-01-01T00:01", Until: "1970-01-01T00:05" }, [0, 3]],
  ]) {
    await page.goto("/topics/mail");
    await fill(page, fields);
    await click(page, "Show");
    await shows(page, expected.map((index) => values[index]));
  }
});

scenario("a search continues by itself, can be stopped, and counts all that it cannot decode", async (page) => {
  const value = (index) => (index % 100 === 7 ? binary(0, 0, 0, 0, 9, 1) : `hit-${index}`);
  await create(page, "many", Array.from({ length: 620 }, (_, index) => ({ value: value(index) })));
  const held = [];
  await page.route(/cursor=/, (route) => held.push(route));
  await page.goto("/topics/many?start=beginning&filter=hit");
  await see(page, "Searching. At most 569 records left.");
  await click(page, "Stop");
  await eventually(() => held[0].continue());
  await page.unroute(/cursor=/);
  await see(page, "50 records of 51 searched");
  await click(page, "Continue");
  await see(page, "This page is full.");
  assert.equal(await page.locator(".record").count(), 500);
  await see(page, "could not decode 5 records");
  await page.getByRole("link", { name: "Search further" }).click();
  await see(page, "The search has ended with warnings");
  await see(page, "113 records of 115 searched");
  await page.goto("/topics/many?start=offset&offset=608&filter=hit&limit=2");
  await see(page, "The search is complete.");
});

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
  await click(page, "Send again");
  await submit(page, "Send");
  await see(page, "sent before");
  assert.match(await cluster.cli("topic redrive prices-dlt --overwrite"), /sent before: 1/);
  const sent = (await read(page, "prices")).slice(2);
  assert.deepEqual(sent.map((one) => [one.partition, one.value.text, one.headers.length]), [[2, "fixed", 1]]);
});
