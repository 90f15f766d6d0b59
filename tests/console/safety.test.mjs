// Users' text stays text, another site changes nothing, and neither does a read-only console.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";

import { click, see, submit, suite } from "./support/browser.mjs";
import { eventually } from "./support/cluster.mjs";

const { cluster, scenario } = await suite();

const HTML = `"'></a></pre></textarea><img src=x onerror=alert(1)><script>alert(2)</script>{{7*7}}&amp;?#%2F`;
const GROUP = `group ${HTML}`;

await cluster.cli("topic create orders --partitions 1");
const lines = [`${HTML}\t${HTML}`, `json\t${JSON.stringify({ [HTML]: HTML })}`, "bidi\tpay \u202egpj.exe"];
await cluster.cli(["produce", "orders", "-K", "\\t", "-H", `<b>key</b>=${HTML}`], lines.join("\n"));
for (const group of [GROUP, ".."]) {
  await cluster.cli(["consume", "orders", "--group", group, "--from", "beginning", "--until-end"]);
}

/** Checks that the page shows the HTML as text, and has no element from it. */
async function showsAsText(page) {
  await see(page.locator("main"), HTML);
  assert.equal(await page.locator("img[src=x], body script, main b:text-is('key')").count(), 0);
}

scenario("HTML in records stays text, also when they arrive live", async (page) => {
  await page.goto("/topics/orders?follow=1");
  await cluster.cli("produce orders", `live ${HTML}`);
  await see(page, `live ${HTML}`);
  await page.locator(".record").evaluateAll((records) => records.forEach((record) => (record.open = true)));
  await showsAsText(page);
  await see(page, "<b>key</b>");
  assert.equal(await page.locator(".payload", { hasText: "pay ⟨U+202E⟩gpj.exe" }).count(), 1);
});

scenario("HTML in a search, a filter or a path stays text", async (page) => {
  const encoded = encodeURIComponent(HTML);
  for (const path of [`/topics?search=${encoded}`, `/actors?search=${encoded}`, `/topics/orders?filter=${encoded}`]) {
    await page.goto(path);
    assert.equal(await page.getByRole("searchbox").inputValue(), HTML);
    assert.equal(await page.locator("img[src=x], body script").count(), 0);
  }
  await page.goto(`/connectors/${encoded}`);
  await showsAsText(page);
});

scenario("groups with HTML or dots as their names are shown and deleted", async (page) => {
  for (const name of [GROUP, ".."]) {
    await page.goto("/groups");
    await page.getByRole("link", { name, exact: true }).click();
    await see(page.locator("h1"), name);
    await click(page, "Delete group");
    await see(page.getByRole("dialog"), `Delete the group ${name}?`);
    await submit(page, "Delete group");
    await see(page, `Deleted the group ${name}.`);
  }
  await see(page, "No consumer groups yet");
});

scenario("HTML in the names of users and connectors stays text", async (page) => {
  await cluster.cli(["user", "add", HTML]);
  await page.goto("/users");
  await showsAsText(page);
  const name = "<img src=x onerror=alert(1)>";
  await cluster.addFileSink(name, { topics: "orders", "<b>key</b>": HTML });
  await page.goto("/connectors");
  await page.getByRole("link", { name }).click();
  await see(page.locator("h1"), name);
  await page.getByRole("link", { name: "Configuration" }).click();
  assert.equal(await page.getByLabel("<b>key</b>").inputValue(), HTML);
  assert.equal(await page.locator("img[src=x], body script").count(), 0);
});

scenario("a page of another origin cannot change, read or frame anything", async (page) => {
  const site = http.createServer((_, response) => response.setHeader("content-type", "text/html").end("<body>"));
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  await page.goto(`http://127.0.0.1:${site.address().port}/`);
  const api = `${cluster.url()}/api/v1/topics`;
  const outcomes = await page.evaluate(async (api) => {
    const body = '{"name": "forged"}';
    const attempts = [
      fetch(`${api}/orders/records`),
      fetch(`${api}/orders`, { method: "DELETE" }),
      fetch(api, { method: "POST", body, headers: { "content-type": "application/json" } }),
      fetch(api, { method: "POST", body, mode: "no-cors" }),
    ];
    return (await Promise.allSettled(attempts)).map((outcome) => outcome.value?.type ?? outcome.status);
  }, api);
  assert.deepEqual(outcomes.slice(0, 3), ["rejected", "rejected", "rejected"]);

  await page.setContent(`<iframe src="${cluster.url()}/topics/orders"></iframe>
    <form action="${api}" method="post" enctype="text/plain">
    <button name='{"name": "forged' value='"}'>Go</button></form>`);
  assert.equal(await page.frames()[1].getByText("Delete topic").count(), 0);
  page.faults = page.faults.filter((fault) => !fault.includes("frame-ancestors"));
  const [response] = await Promise.all([page.waitForResponse(api), click(page, "Go")]);
  assert.equal(response.status(), 403);
  const topics = await cluster.cli("topic list");
  assert.match(topics, /orders/);
  assert.doesNotMatch(topics, /forged/);
});

scenario("a read-only console has no action, and rejects a change", async (page) => {
  await cluster.cli("consume orders --group billing --from beginning --until-end");
  await cluster.kill(3);
  await cluster.startNode(3, "odeon.http.console.mode=read-only");
  const connector = `/connectors/${encodeURIComponent("<img src=x onerror=alert(1)>")}`;
  const topic = ["", "/partitions", "/configs"].map((tab) => `/topics/orders${tab}`);
  for (const path of ["/topics", ...topic, "/groups/billing", connector, `${connector}/config`, "/users"]) {
    await eventually(async () => assert.ok((await page.goto(cluster.url(3) + path)).ok(), path));
    await see(page, "Read-only");
    assert.equal(await page.locator("main :is([data-url], [data-open])").count(), 0, path);
  }
  const status = await page.evaluate(async () => (await fetch("api/v1/topics/orders", { method: "DELETE" })).status);
  assert.equal(status, 403);
  assert.match(await cluster.cli("topic list"), /orders/);
});
