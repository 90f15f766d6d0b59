// What open pages show while nodes and actors are killed and return. No test reloads a page.

import assert from "node:assert/strict";

import { row, see, seeHealthy, suite } from "./support/browser.mjs";
import { eventually } from "./support/cluster.mjs";

const { cluster, scenario } = await suite({ settings: ["odeon.developer.kill.actors=true"] });
await cluster.cli("topic create orders --partitions 3");

/** Opens a page, and makes any further load of a document a fault. */
async function watch(page, url) {
  await page.goto(url);
  page.on("framenavigated", () => page.faults.push("the page was loaded again"));
}

scenario("the overview shows a killed node and its recovery", async (page) => {
  await watch(page, "/");
  await seeHealthy(page);
  await cluster.kill(3);
  await see(row(page, "Node 3"), "Down");
  await see(page, "The cluster is degraded");
  await see(page.locator("#health"), "Show the affected topics");
  await cluster.startNode(3);
  await see(row(page, "Node 3"), /^Up$/);
  await seeHealthy(page);
});

scenario("the actor tree shows a restart and a failover, and keeps its branches and focus", async (page) => {
  await watch(page, "/actors");
  const node = (id) => page.getByRole("region", { name: `Node ${id}` });
  const edge = node(1).locator("summary", { hasText: "Edge" });
  await edge.click();
  await see(node(1).locator("summary", { hasText: "Roles" }), /\d\/s/);

  const request = { method: "POST", headers: { "content-type": "application/json" } };
  const killed = await fetch(`${cluster.url(1)}/kill`, { ...request, body: '{"actor": "Ground/Cleaner"}' });
  assert.equal(killed.status, 200);
  await see(node(1).locator("li[data-key=Cleaner]"), "1 restart");
  await see(node(1).locator("li[data-key=Cleaner]"), "Last failure");

  const leaders = () => page.locator(".actor", { hasText: /orders-\d\s+leader/ }).count();
  await eventually(async () => assert.equal(await leaders(), 3));
  await cluster.kill(2);
  await see(node(2), "The node does not respond");
  await eventually(async () => assert.equal(await leaders(), 3));
  await cluster.startNode(2);
  await see(node(2), "orders");
  assert.ok(await edge.evaluate((summary) => summary === document.activeElement && !summary.parentElement.open));
});

scenario("a page says that its own node is unreachable, until the node is back", async (page) => {
  await watch(page, `${cluster.url(3)}/topics/orders/partitions`);
  await cluster.kill(3);
  await see(page.getByRole("alert"), "Node 3 is unreachable");
  await cluster.startNode(3);
  await page.getByText("is unreachable").waitFor({ state: "detached" });
});

scenario("a node's page has its directory and its settings", async (page) => {
  await page.goto("/nodes/2");
  await row(page, "odeon-data-2").first().waitFor();
  await page.getByLabel("Search keys").fill("num.io.threads");
  await row(page, "num.io.threads").waitFor();
});
