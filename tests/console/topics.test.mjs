// The topic list, and creating, changing and deleting a topic. The command line confirms each change.

import assert from "node:assert/strict";

import { click, fill, row, see, seeHealthy, submit, suite } from "./support/browser.mjs";
import { eventually } from "./support/cluster.mjs";

const { cluster, scenario } = await suite();

function described(pattern) {
  return eventually(async () => assert.match(await cluster.cli("topic describe orders"), pattern));
}

scenario("an empty cluster says how to start", async (page) => {
  await page.goto("/");
  await seeHealthy(page);
  for (const [path, text] of [
    ["/topics", "No topics yet"],
    ["/groups", "No consumer groups yet"],
    ["/connectors", "No connectors yet"],
    ["/users", "No users yet"],
    ["/acls", "ACLs are not enforced"],
    ["/topics/missing", "Not found"],
  ]) {
    await page.goto(path);
    await see(page, text);
  }
});

scenario("a topic is created after the form's error is corrected", async (page) => {
  await page.goto("/topics");
  await click(page, "Create topic");
  await submit(page, "Create", { Name: "orders", Partitions: "3", Replicas: "4", Retention: "1 day" });
  await see(page.getByRole("dialog").getByRole("alert"), /replica/i);
  await submit(page, "Create", { Replicas: "3", "Other configs": "max.message.bytes = 500000\n" });
  await see(page, "Created the topic orders.");
  await see(page, "This topic has no records");
  await described(/retention\.ms\W+86400000/);
  await described(/max\.message\.bytes\W+500000/);
});

scenario("a config is changed and reset", async (page) => {
  await page.goto("/topics/orders/configs?search=retention.ms");
  await click(page, "Edit retention.ms");
  await submit(page, "Save", { Value: "soon" });
  await see(page.getByRole("dialog").getByRole("alert"), "soon");
  await submit(page, "Save", { Value: "7200000" });
  await see(row(page, "7200000"), "2 h");
  await described(/retention\.ms\W+7200000/);
  await click(row(page, "7200000"), "Reset");
  await submit(page, "Reset");
  await see(page, "604800000");
});

scenario("partitions are added, and shown in pages", async (page) => {
  await page.goto("/topics/orders/partitions");
  await click(page, "Add partitions");
  await submit(page, "Add", { "New total": "52" });
  await see(page, "Page 1 of 2");
  await page.getByRole("link", { name: "Next" }).click();
  await see(page, "Page 2 of 2");
  assert.equal(await row(page, "Node").count(), 2);
  assert.equal(await page.locator(".replica").count(), 6);
});

scenario("the list follows the search as it is typed, and shows a new topic without a reload", async (page) => {
  await page.goto("/topics");
  await fill(page, { "Search topics": "PAY" });
  await see(page, "No topics match");
  await cluster.cli("topic create payments");
  await row(page, "payments").waitFor();
  assert.equal(await row(page, "orders").count(), 0);
  assert.match(page.url(), /search=PAY/);
});

scenario("a topic is deleted only after its name is typed", async (page) => {
  await page.goto("/topics/orders");
  await click(page, "Delete topic");
  await submit(page, "Delete topic", { "Type the name": "order" });
  await see(page, "Type orders to confirm.");
  assert.match(await cluster.cli("topic list"), /orders/);
  await submit(page, "Delete topic", { "Type the name": "orders" });
  await see(page, "Deleted the topic orders.");
  await eventually(async () => assert.doesNotMatch(await cluster.cli("topic list"), /orders/));
});

scenario("the console and the CLI agree on internal topics, and lists sort numbers by value", async (page) => {
  const names = (selector) => page.locator(selector).allInnerTexts();
  await cluster.cli("topic delete payments");
  await cluster.cli("topic create t10 t2 --partitions 11");
  await cluster.cli("produce t2", "record");
  for (const group of ["g10", "g2"]) await cluster.cli(`consume t2 --group ${group} --from beginning --max 1`);
  await cluster.cli("topic create connect-offsets --config cleanup.policy=compact");
  await cluster.addFileSink("sink", { topics: "t10" });

  const listed = async (options) => JSON.parse(await cluster.cli(`topic list --json${options}`));
  assert.match(await cluster.cli("topic list"), /^TOPIC.*\nt10 .*\nt2 .*\n?$/);
  const internal = (await listed(" --internal")).slice(2);
  assert.deepEqual(internal.filter((one) => one.user_topic), []);
  assert.ok(internal.some((one) => one.topic.startsWith("odeon-connect-") && !one.internal));
  assert.deepEqual((await listed("")).slice(2), internal.filter((one) => !one.internal));
  const health = await cluster.cli("cluster health --ignore disk_almost_full --wait 1m");
  assert.match(health, /22 partitions and \d+ internal/);
  assert.match(await cluster.cli("cluster status"), /partitions +22 and \d+ internal/);

  const { items } = await (await page.request.get("/api/v1/topics")).json();
  assert.deepEqual(items.map((one) => one.name), ["t2", "t10", "connect-offsets"]);

  await page.goto("/");
  await see(page.locator(".stats"), /^2 \+ \d internal/);
  await see(page.locator(".stats"), /^22 \+ \d+ internal/);
  await page.goto("/topics");
  assert.deepEqual(await names("td.name a"), ["t2", "t10"]);
  await page.goto("/topics?internal=true");
  assert.deepEqual((await names("td.name a")).slice(0, 3), ["t2", "t10", "__consumer_offsets"]);
  await page.goto("/groups?search=g");
  assert.deepEqual(await names("td:first-child a"), ["g2", "g10"]);
  await page.goto("/actors?node=1&search=Replicas");
  const replicas = ["t2", "t10"].flatMap((topic) => Array.from({ length: 11 }, (_, index) => `${topic}-${index}`));
  const actors = (await names("li[data-key=Replicas] li .name")).filter((name) => !name.startsWith("ReplicaFetcher"));
  assert.deepEqual(actors.slice(0, 22), replicas);
});
