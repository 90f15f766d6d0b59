// Use without a mouse, labels, themes and small screens.

import assert from "node:assert/strict";

import { PHONE, click, row, see, suite } from "./support/browser.mjs";

const { cluster, scenario } = await suite();

const press = async (page, ...keys) => {
  for (const key of keys) await page.keyboard.press(key);
};

/** Presses Tab until the focus is on the element with this text, and checks that the focus is visible there. */
async function tabTo(page, text) {
  for (let step = 0; step < 40; step++) {
    await press(page, "Tab");
    const focused = page.locator(":focus-visible");
    if ((await focused.allInnerTexts())[0]?.includes(text)) {
      return assert.equal(await focused.evaluate((element) => getComputedStyle(element).outlineStyle), "solid");
    }
  }
  assert.fail(`Tab does not reach "${text}"`);
}

scenario("a topic is created and a record is produced and opened with the keyboard alone", async (page) => {
  await page.goto("/");
  await press(page, "g", "t");
  await page.waitForURL(`${cluster.url()}/topics`);
  await press(page, "Tab", "Enter");
  await tabTo(page, "Create topic");
  await press(page, "Enter", "Escape");
  assert.equal(await page.locator(":focus").innerText(), "Create topic");
  await press(page, "Enter");
  await page.keyboard.type("orders\n");
  await page.waitForURL(`${cluster.url()}/topics/orders`);

  await tabTo(page, "Produce a record");
  await press(page, "Enter", "Tab", "Tab", "Tab", "Tab");
  await page.keyboard.type("typed");
  await tabTo(page, "Produce");
  await press(page, "Enter");
  await see(page.locator(".record"), "typed");
  await tabTo(page, "typed");
  await press(page, "Space");
  await see(page.locator(".payload"), "typed");
});

scenario("shortcuts search and turn pages, and a live update keeps focus and scroll position", async (page) => {
  for (let index = 10; index < 65; index++) {
    const data = { name: `topic-${index}`, partitions: 1, replication_factor: 1 };
    assert.ok((await page.request.post(`${cluster.url()}/api/v1/topics`, { data })).ok());
  }
  await page.goto("/topics");
  await press(page, "]");
  await page.waitForURL(/page=2/);
  await press(page, "/");
  await page.keyboard.type("topic-");
  await see(page, "55 topics");
  await see(page, "Page 1 of 2");

  const link = page.getByRole("link", { name: "topic-50" });
  await link.focus();
  const before = await link.boundingBox();
  await cluster.cli("topic create topic-0");
  await row(page, "topic-0").waitFor();
  assert.equal(await page.locator(":focus").innerText(), "topic-50");
  assert.ok(Math.abs((await link.boundingBox()).y - before.y) < 2);
});

scenario("an unknown address has a page that leads back to the start", async (page) => {
  for (const path of ["/nothing", "/topics/", "/topics/orders/no/such/tab"]) {
    assert.equal((await page.goto(path)).status(), 404);
    await page.getByRole("link", { name: "Go to the start page" }).click();
    await see(page.locator("h1"), "Overview");
  }
  await page.goto(cluster.url());
  await see(page.locator("h1"), "Overview");
});

scenario("the theme follows the system until one is chosen", { colorScheme: "dark" }, async (page) => {
  const red = () => page.evaluate(() => Number(getComputedStyle(document.body).backgroundColor.match(/\d+/)[0]));
  await page.goto("/");
  assert.ok((await red()) < 50);
  await click(page, "Switch the theme");
  await page.goto("/topics");
  assert.ok((await red()) > 200);
});

scenario("on a phone, every page fits the width, and every control has a name", { viewport: PHONE }, async (page) => {
  await cluster.cli("consume orders --group billing --from beginning --until-end");
  await cluster.addFileSink("writer", { topics: "orders" });
  const topic = ["", "/partitions", "/consumers", "/configs"].map((tab) => `/topics/orders${tab}`);
  const connector = ["", "/config", "/dead-letters"].map((tab) => `/connectors/writer${tab}`);
  const lists = ["/topics", "/groups", "/connectors", "/plugins", "/users", "/acls", "/actors", "/calls"];
  const others = ["/", "/nodes/1", "/groups/billing", "/plugins/FileSource", "/acls/explain"];
  for (const path of [...topic, ...connector, ...lists, ...others]) {
    assert.ok((await page.goto(path)).ok(), path);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), PHONE.width, path);
    const unnamed = await page.locator("input:not([type=hidden]), select, textarea, main button").evaluateAll((all) => {
      const hasName = (one) => one.ariaLabel || one.labels.length || (one.matches("button") && one.textContent);
      return all.filter((one) => !hasName(one)).map((one) => one.name);
    });
    assert.deepEqual(unnamed, [], path);
  }
});
