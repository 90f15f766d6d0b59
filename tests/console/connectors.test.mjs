// Connectors: the form, the controls and dead letters.

import assert from "node:assert/strict";
import fs from "node:fs";

import { click, exported, fill, row, see, submit, suite } from "./support/browser.mjs";
import { eventually } from "./support/cluster.mjs";

const { cluster, scenario } = await suite();

await cluster.cli("topic create orders --partitions 1");
await cluster.cli("produce orders", '{"id": 1}\nnot json\n');

const written = (pattern) => eventually(() => assert.match(fs.readFileSync(cluster.file("out.txt"), "utf8"), pattern));

/** Opens the connector's form, and saves it with these values. */
async function reconfigure(page, values) {
  await page.goto("/connectors/writer/config");
  for (const summary of await page.locator("main summary").all()) await summary.click();
  await fill(page, values);
  await click(page, "Save and restart tasks");
  await see(page, "Saved the configuration.");
}

scenario("a connector is created from its plugin's form, which shows errors at their fields", async (page) => {
  await page.goto("/connectors");
  await page.getByRole("link", { name: "Create connector" }).click();
  await page.getByRole("link", { name: /^FileStreamSink/ }).click();
  await fill(page, { Name: "writer", topics: "orders" });
  await click(page, "Create");
  await page.locator("[name$=file][aria-invalid=true]:focus").waitFor();

  await page.getByText("Other properties").click();
  const others = ["value.converter=JsonConverter", "value.converter.schemas.enable=false", "db.password=secret"];
  // A field named `dataset` would break the form that later changes the configuration.
  await fill(page, { file: "out.txt", Properties: [...others, "dataset=shop"].join("\n") });
  await click(page, "Validate");
  await see(page, "The configuration is valid.");
  assert.doesNotMatch(await cluster.cli("connector list"), /writer/);
  await click(page, "Create");
  await see(page, "Created the connector writer.");
});

scenario("a form starts with the required keys, and then the login", async (page) => {
  await page.goto("/plugins/PostgresConnector");
  const keys = await page.locator("section.settings .field > span > code").allInnerTexts();
  const required = ["database.dbname", "database.hostname", "database.user", "topic.prefix"];
  assert.deepEqual(keys.slice(0, 6), [...required, "database.port", "database.password"]);
});

scenario("the control topic's page and its dump show no configuration", async (page) => {
  const topic = "odeon-connect-connect-cluster";
  await page.goto(`/topics/${topic}?start=beginning&filter=config/writer`);
  await see(page.locator(".record"), "[hidden]");
  const dump = await eventually(async () => {
    const text = await cluster.cli(`dump-log --deep odeon-data-1/${topic}-0`);
    assert.match(text, /config\/writer payload: \[hidden\]/);
    return text;
  });
  assert.doesNotMatch(dump + (await page.content()), /db\.password/);
});

scenario("a failed connector shows its error in the list and on its page, and is in the overview", async (page) => {
  await page.goto("/connectors?sort=lag");
  await see(row(page, "writer"), /^Failed$/);
  await page.goto("/");
  await see(page, "The cluster is degraded");
  await see(page, "Connector writer has failed.");
  await page.getByRole("link", { name: "Show the connector" }).click();
  await see(page.locator(".notice", { hasText: "Last error" }), /JSON/i);
  await page.getByRole("link", { name: "Dead letters" }).click();
  await see(page, "This connector has no dead letter queue");
});

scenario("a change of the configuration keeps a hidden secret", async (page) => {
  await reconfigure(page, {
    "errors.tolerance": "all",
    "errors.deadletterqueue.topic.name": "dead-letters",
    "errors.deadletterqueue.context.headers.enable": "true",
  });
  await see(page.locator("h1"), "Running");
  await written(/"id":1/);
  await page.goto("/connectors/writer/config");
  assert.doesNotMatch(await page.content(), /value="secret"/);
  const stored = await (await fetch(`${cluster.connectUrl}/connectors/writer/config`)).json();
  assert.equal(stored["db.password"], "secret");
});

scenario("a dead letter shows its error, and is delivered when it is sent again", async (page) => {
  await eventually(async () => {
    await page.goto("/connectors/writer/dead-letters");
    assert.equal(await page.locator(".record").count(), 1);
  });
  await reconfigure(page, { "value.converter\\s": "StringConverter" });
  await page.getByRole("link", { name: "Dead letters" }).click();
  assert.match(await exported(page), /"not json"/);
  await page.locator(".record summary").first().click();
  await see(page.locator(".payload"), "not json");
  await see(page, /orders, partition\s+0, offset 1/);
  await page.getByRole("button", { name: "Send again" }).first().click();
  await submit(page, "Send");
  await see(page, "Sent the record again.");
  await written(/not json/);
  await page.goto("/topics/dead-letters?single=1");
  await see(page, /orders, partition\s+0, offset 1/);
});

scenario("a paused connector builds up lag, and catches up when it is resumed", async (page) => {
  await page.goto("/connectors/writer");
  await click(page, "Pause");
  await see(page.locator("main tbody"), "Paused");
  await cluster.cli("produce orders", "while paused\n".repeat(77));
  await see(page.locator(".stats > div", { hasText: "Lag" }), /7[78]/);
  await click(page, "Resume");
  await written(/while paused/);
  await see(page.locator(".stats > div", { hasText: "Rate" }), /\d\/s/);
});

scenario("a connector is restarted and deleted", async (page) => {
  await page.goto("/connectors/writer");
  await click(page, "Restart");
  await see(page, "Restarting the connector's tasks.");
  await cluster.cli("produce orders", "after the restart");
  await written(/after the restart/);
  await click(page, "Delete connector");
  await submit(page, "Delete connector");
  await see(page, "No connectors yet");
});

scenario("a sink with a pattern that fails at its first record has a lag, and so has its group", async (page) => {
  await cluster.cli("topic create returns --partitions 1");
  await cluster.cli("produce returns", "not json\n".repeat(42));
  await cluster.addFileSink("stuck", { "topics.regex": "ret.*" });
  await page.goto("/connectors/stuck");
  await see(page.locator(".stats > div", { hasText: "Lag" }), "42");
  await page.goto("/groups/connect-stuck");
  await see(page, "lag 42");
});
