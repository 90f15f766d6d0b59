// Browsing, following and producing records.

import assert from "node:assert/strict";

import { click, exported, fill, see, submit, suite } from "./support/browser.mjs";
import { eventually } from "./support/cluster.mjs";
import { shows } from "./support/records.mjs";

const { cluster, scenario } = await suite();

const numbered = (first, count) => Array.from({ length: count }, (_, index) => `event-${first + index}`);
await cluster.cli("topic create events --partitions 1");
await cluster.cli("topic create formats --partitions 2");
await cluster.cli("produce events", numbered(0, 120).join("\n"));

/** Produces through the form, and opens the new record. */
async function produce(page, values) {
  await page.goto("/topics/formats");
  await click(page, "Produce a record");
  await submit(page, "Produce", values);
  const record = page.locator(".record", { hasText: values.Key });
  await record.locator("summary").click();
  return record;
}

scenario("the newest records come first, and older ones on further pages", async (page) => {
  await page.goto("/topics/events");
  await shows(page, numbered(70, 50).reverse());
  await page.getByRole("link", { name: "Older" }).click();
  await shows(page, numbered(20, 50).reverse());
});

scenario("records are read from an offset, from a time and through a filter", async (page) => {
  await page.goto("/topics/events");
  await fill(page, { "Start at": "An offset", Offset: "117" });
  await click(page, "Show");
  await shows(page, numbered(117, 3));

  await fill(page, { "Start at": "Oldest", Filter: "EVENT-11" });
  await click(page, "Show");
  await shows(page, ["event-11", ...numbered(110, 10)]);

  const tomorrow = Date.now() + 86_400_000;
  const records = [{ value: "late", timestamp_ms: Date.now() + 1_800_000 }];
  assert.ok((await page.request.post(`${cluster.url()}/api/v1/topics/events/records`, { data: { records } })).ok());
  const minute = (time) => new Date(time).toISOString().slice(0, 16);
  await fill(page, { "Start at": "A time", Time: minute(Date.now() + 600_000), Filter: "" });
  await click(page, "Show");
  await shows(page, ["late"]);
  await fill(page, { Time: minute(tomorrow) });
  await click(page, "Show");
  await see(page, "No records at this position");
});

scenario("following adds matching records, and leaves an opened one open", async (page) => {
  await page.goto("/topics/events?filter=live");
  await see(page, "No record matches");
  await click(page, "Follow live");
  await cluster.cli("produce events", "live-1\nother");
  await page.locator(".record summary").click();
  await cluster.cli("produce events", "live-2");
  await shows(page, ["live-2", "live-1"]);
  assert.equal(await page.locator(".record[open] .payload").innerText(), "live-1");
});

scenario("the filter finds decoded records, also live and in an export, and reports undecoded ones", async (page) => {
  const schema = JSON.stringify({ type: "record", name: "Order", fields: [{ name: "id", type: "long" }] });
  const versions = `${cluster.registryUrl}/subjects/avro-value/versions`;
  await eventually(async () => assert.ok((await page.request.post(versions, { data: { schema } })).ok()));
  await cluster.cli("topic create avro --partitions 1");
  const encode = (lines) => cluster.cli(`produce avro --encode --registry ${cluster.registryUrl}`, lines);
  await encode('{"id":70007}\n{"id":80008}');
  await page.goto("/topics/avro");
  await fill(page, { Filter: '"id": 7000' });
  await click(page, "Show");
  await shows(page, ['{"id":70007}']);
  await click(page, "Follow live");
  await encode('{"id":80009}\n{"id":70008}');
  await shows(page, ['{"id":70008}', '{"id":70007}']);

  await cluster.cli("produce avro --raw", "\0\0\0\0\x63unknown schema");
  await see(page, "The filter could not decode 1 record");
  const lines = (await exported(page, { "File type": "jsonl" })).trimEnd().split("\n");
  assert.deepEqual(lines.map((line) => JSON.parse(line).offset), [0, 3]);
  await see(page, "The filter could not decode 1 of the others.");
  assert.equal(await exported(page, { "File type": "jsonl", "The filter searches": "" }), "");
  await page.goto("/topics/avro?filter=90009");
  await see(page, "No match in what could be searched");
});

scenario("following says when it skips records", async (page) => {
  await page.goto("/topics/events");
  await cluster.cli("produce events", numbered(1000, 2000).join("\n"));
  await click(page, "Follow live");
  await see(page, "some were skipped");
});

scenario("JSON is produced as typed, and formatted with every digit", async (page) => {
  const json = '{"id":12345678901234567890123,"price":1.10}';
  const record = await produce(page, { Key: "k-json", Partition: "1", Format: "json", Value: json, Headers: "a=b=c" });
  const formatted = '{\n  "id": 12345678901234567890123,\n  "price": 1.10\n}';
  assert.equal(await record.locator(".payload").last().innerText(), formatted);
  const stored = await cluster.cli(["consume", "formats", "--from", "beginning", "-e", "--format", "%p %k %s %h"]);
  assert.match(stored.replace(json, "JSON"), /^1 k-json JSON a.b=c$/);

  await click(page, "Produce a record");
  await submit(page, "Produce", { Format: "json", Value: "{" });
  await see(page, "The value is not valid JSON");
});

scenario("binary data is a hex dump, and a tombstone is null", async (page) => {
  const binary = await produce(page, { Key: "k-binary", Format: "base64", Value: "AP88Yj4=" });
  assert.match(await binary.locator(".hex").innerText(), /^000000 +00 ff 3c 62 3e +\.\.<b>$/);
  const tombstone = await produce(page, { Key: "k-null", Format: "null" });
  assert.match(await tombstone.getByRole("heading").last().innerText(), /Value\s+null/);
});

scenario("a long value is shortened in the list, and whole on its own page", async (page) => {
  const record = await produce(page, { Key: "k-long", Value: `${"x".repeat(20_000)} the end` });
  assert.doesNotMatch(await record.innerText(), /the end/);
  await record.getByRole("link", { name: "Show all" }).click();
  await see(page, "the end");
});

scenario("an export continues beyond the page, with its position and filter, and with whole values", async (page) => {
  await page.goto("/topics/events?start=offset&offset=118&filter=event");
  const lines = (await exported(page, { "File type": "jsonl", "Most records": "1502" })).trimEnd().split("\n");
  assert.deepEqual(lines.map((line) => JSON.parse(line).value), [...numbered(118, 2), ...numbered(1000, 1500)]);
  await see(page, "Exported 1502 records. The topic has more.");
  await page.goto("/topics/formats");
  assert.match(await exported(page), /x the end/);
});

scenario("a CSV export has no cell that a spreadsheet would run as a formula", async (page) => {
  const cases = [
    ["=1+1", `"'=1+1","text"`],
    [" @A1", `"' @A1","text"`],
    ["\t-1", `"'\t'-1","text"`],
    ['a;"+1\n=2', `"a;'""+1\n'=2","text"`],
    ['é, "a=b"', `"é, ""a=b""","text"`],
    [{ base64: "+/8=" }, `"'+/8=","base64"`],
    ["", `"","text"`],
    [null, `"","null"`],
  ];
  await cluster.cli("topic create cells --partitions 1 --config retention.ms=-1");
  const headers = [{ key: "=h", value: "v" }];
  const records = cases.map(([value]) => ({ key: value, value, headers, timestamp_ms: 1 }));
  const url = `${cluster.url()}/api/v1/topics/cells/records`;
  await eventually(async () => assert.ok((await page.request.post(url, { data: { records } })).ok()));
  await page.goto("/topics/cells?start=beginning");
  const line = ([, cells], offset) => `0,${offset},"1970-01-01T00:00:00.001Z","",${cells},${cells},"[[""=h"",""v""]]"`;
  assert.deepEqual((await exported(page)).split("\r\n").slice(1, -1), cases.map(line));
});

scenario("an export fails if a partition cannot be read", async (page) => {
  await cluster.cli("topic create fragile --partitions 3 --replication-factor 1");
  await eventually(async () => assert.ok((await page.goto("/topics/fragile")).ok()));
  await cluster.kill(3);
  await click(page, "Export");
  await submit(page, "Download");
  await see(page, "The export would be incomplete");
});
