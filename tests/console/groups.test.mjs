// Groups: members, lag, and resetting offsets.

import assert from "node:assert/strict";
import { once } from "node:events";

import { click, fill, row, see, submit, suite } from "./support/browser.mjs";
import { NODES } from "./support/cluster.mjs";

const { cluster, scenario } = await suite();

await cluster.cli("topic create orders --partitions 1");
await cluster.cli("produce orders", "record\n".repeat(100));
await cluster.cli("consume orders --group billing --from beginning --until-end");

const nextOffset = () => cluster.cli("consume orders --group billing --max 1 --format %o");

scenario("the lag grows without a reload, and is drawn over time", async (page) => {
  await page.goto("/groups");
  await see(row(page, "billing"), "Empty");
  await page.getByRole("link", { name: "billing" }).click();
  await see(page, "lag 0");
  await cluster.cli("produce orders", "record\n".repeat(25));
  await see(page, "lag 25");
  await page.getByRole("img", { name: "Lag over time" }).waitFor();
  await see(page.locator(".legend"), "25");
});

scenario("a preview changes nothing, and a changed form needs a new preview", async (page) => {
  await page.goto("/groups/billing");
  await click(page, "Reset offsets");
  await submit(page, "Preview", { "Move to": "The beginning" });
  await see(page, "Records to read again: 100. Records to skip: 0.");
  assert.equal(await nextOffset(), "100");
  await fill(page.getByRole("dialog"), { "Move to": "An offset", Offset: "40" });
  assert.equal(await page.getByRole("button", { name: "Apply" }).count(), 0);
  await submit(page, "Preview");
  await submit(page, "Apply");
  await see(page, "lag 85");
  assert.equal(await nextOffset(), "40");
});

scenario("offsets are shifted, and moved to a time", async (page) => {
  await page.goto("/groups/billing");
  for (const [values, expected] of [
    [{ "Move to": "A time", Time: "2020-01-01T00:00" }, "lag 125"],
    [{ "Move to": "A relative offset", "Shift by": "5", Topic: "orders", Partitions: "0" }, "lag 120"],
  ]) {
    await click(page, "Reset offsets");
    await submit(page, "Preview", values);
    await submit(page, "Apply");
    await see(page, expected);
  }
});

scenario("a group with a member shows it, and is neither reset nor deleted", async (page) => {
  const consumer = cluster.background("consume orders --group billing");
  await page.goto("/groups/billing");
  await see(page.locator("h1"), "Stable");
  await see(row(page, "127.0.0.1"), "orders");
  await click(page, "Reset offsets");
  await submit(page, "Preview");
  await see(page, "The group has active members");
  await submit(page, "Cancel");
  await click(page, "Delete group");
  await submit(page, "Delete group");
  await see(page.getByRole("dialog").getByRole("alert"), /member|empty/i);

  consumer.kill("SIGINT");
  await once(consumer, "exit");
  await see(page.locator("h1"), "Empty");
  await submit(page, "Delete group");
  await see(page, "No consumer groups yet");
});

scenario("a topic lists its consumers, which are sorted by their lag in it", async (page) => {
  await cluster.cli("topic create returns --partitions 1");
  await cluster.cli("produce returns", "record\n".repeat(500));
  const reads = [["orders", "a", 100], ["orders", "b 100%?", 5], ["returns", "a", 1], ["returns", "c", 1]];
  for (const [topic, group, count] of reads) {
    await cluster.cli(["consume", topic, "--group", group, "--from", "beginning", "--max", `${count}`]);
  }
  await page.goto("/topics/orders");
  await page.getByRole("link", { name: "Consumers" }).click();
  await page.getByRole("link", { name: "Lag" }).click();
  await page.waitForURL(/sort=lag/);
  assert.deepEqual(await page.locator("main td:last-child").allInnerTexts(), ["120", "25"]);
  await page.getByRole("link", { name: "b 100%?" }).click();
  await see(page, "lag 120");
});

scenario("records that were deleted unread are marked, and one topic's offsets are deleted", async (page) => {
  await cluster.cli("topic delete-records returns --before 101 --execute");
  await page.goto("/groups/a");
  await see(row(page, "returns"), "100 deleted unread");
  await see(page, "oldest unread");
  await click(page, "Delete offsets");
  await submit(page, "Delete", { "Offsets in": "returns" });
  await see(page, "Deleted the offsets in returns.");
  await page.goto("/groups/a");
  await see(page, "lag 25");
});

scenario("a queue is marked in the list, and its start offset is reset", async (page) => {
  await cluster.cli("topic create jobs --partitions 1");
  await cluster.cli("produce jobs", "job\n".repeat(30));
  await cluster.cli("group reset-offsets workers --topic jobs --to 10 --share --execute");
  await page.goto("/groups");
  await see(row(page, "workers"), "Queue");
  await page.getByRole("link", { name: "workers" }).click();
  await see(page, "Start offset");
  await see(page, "lag 20");
  await click(page, "Reset offsets");
  await submit(page, "Preview", { "Move to": "The beginning" });
  await submit(page, "Apply");
  await see(page, "lag 30");
});

scenario("every node shows a queue's records in flight, its dead letter topic and its settings", async (page) => {
  const stat = (label) => page.locator(".stats > div", { hasText: label }).locator("dd");
  await page.goto("/groups/workers");
  await see(stat("Dead letter topic"), "None");
  await see(stat("Records in flight"), /^\s*0\s*$/);

  await cluster.cli("topic create scans --partitions 1");
  await cluster.cli("topic create dlq.scans --config errors.deadletterqueue.group.enable=true");
  for (const setting of ["errors.deadletterqueue.topic.name=dlq.scans", "share.auto.offset.reset=earliest"]) {
    await cluster.cli(`group config scanners --set ${setting}`);
  }
  // The consumer holds the record while it waits for its output to be read.
  await cluster.cli("produce scans", "x".repeat(900_000));
  const consumer = cluster.background("consume scans --queue scanners", "pipe");
  await once(consumer.stdout, "readable");
  for (const node of NODES) {
    await page.goto(`${cluster.url(node)}/groups/scanners?search=scans`);
    await see(stat("Records in flight"), /^\s*1\s*$/);
    await see(page.locator("#offsets td:nth-last-child(2)"), "1");
    await stat("Dead letter topic").getByRole("link", { name: "dlq.scans" }).waitFor();
    await see(row(page, "share.auto.offset.reset"), /^Set$/);
  }
  consumer.stdout.resume();
  await see(stat("Records in flight"), /^\s*0\s*$/);
});
