// Writes a screenshot of every page to a directory: empty and with sample data, on a laptop and on a phone.

import path from "node:path";

import { LAPTOP, PHONE, click, launch, logIn, openTab, see, submit } from "./support/browser.mjs";
import { Cluster } from "./support/cluster.mjs";
import { addSampleData } from "./support/sample.mjs";

const LISTS = ["/", "/topics", "/groups", "/connectors", "/users", "/acls", "/acls/explain", "/actors"];

const openRecord = (page) => page.locator(".record summary").first().click();

/** A name, a path, and what to do on the page first. */
const DETAILS = [
  ["node", "/nodes/1"],
  ["create-topic", "/topics", (page) => click(page, "Create topic")],
  ["records", "/topics/orders", openRecord],
  ["binary", "/topics/thumbnails", openRecord],
  ["no-records", "/topics/returns"],
  ["search", "/topics/orders?filter=e&limit=2"],
  ["produce", "/topics/orders", (page) => click(page, "Produce a record")],
  ["delete-topic", "/topics/orders", (page) => click(page, "Delete topic")],
  ["partitions", "/topics/orders/partitions"],
  ["consumers", "/topics/orders/consumers?sort=lag"],
  ["export", "/topics/orders", (page) => click(page, "Export")],
  ["configs", "/topics/orders/configs"],
  ["group", "/groups/billing"],
  ["reset", "/groups/fraud-review", async (page) => {
    await click(page, "Reset offsets");
    await submit(page, "Preview");
    await see(page, "Records to read again");
  }],
  ["connector", "/connectors/orders-archive"],
  ["failed-connector", "/connectors/payments-export"],
  ["connector-config", "/connectors/orders-archive/config"],
  ["dead-letters", "/connectors/orders-archive/dead-letters", openRecord],
  ["plugins", "/plugins"],
  ["plugin", "/plugins/FileSource"],
  ["add-acls", "/acls", (page) => click(page, "Add ACLs")],
  ["denial", "/acls/explain?principal=checkout&operation=read&resource_type=topic&name=orders"],
  ["no-page", "/no/such/page"],
  ["not-found", "/topics/missing"],
];

const [cluster, browser] = await Promise.all([Cluster.start({ secure: true }), launch()]);
const page = await openTab(browser, { baseURL: cluster.url() });

async function shoot(stage, shots) {
  for (const [name, url, prepare] of shots) {
    await page.goto(url);
    await prepare?.(page);
    for (const [device, viewport, colorScheme] of [["laptop", LAPTOP, "light"], ["phone", PHONE, "dark"]]) {
      await page.setViewportSize(viewport);
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: path.join(process.argv[2], `${device}-${stage}-${name}.png`) });
    }
  }
}

try {
  const lists = LISTS.map((url) => [url.split("/").at(-1) || "overview", url]);
  await shoot("empty", [["login", "/"]]);
  await logIn(page, cluster.admin, "/");
  await shoot("empty", lists);
  await addSampleData(cluster, page);
  const showRates = (page) => see(page.locator(".rate"), "/s");
  await shoot("data", [...DETAILS, ...lists, ["actor-search", "/actors?search=orders", showRates]]);
  await cluster.kill(3);
  await page.goto("/");
  await see(page, "Show the affected topics");
  await shoot("failover", [...lists.slice(0, 2), lists.at(-1), ["partitions", "/topics/orders/partitions"]]);
  console.log(`wrote the screenshots to ${process.argv[2]}`);
} finally {
  await Promise.all([browser.close(), cluster.stop()]);
}
