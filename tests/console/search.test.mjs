// Finding a record.

import assert from "node:assert/strict";

import { click, fill, see, suite } from "./support/browser.mjs";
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
  await see(page, "50 records of 51 searched; stopped before the end");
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
