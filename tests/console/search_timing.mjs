// Finds one record in a topic of one node, in the console and with `kcat | grep`. Both search the whole topic.
// Usage: ODEON_BINARY=FILE node search_timing.mjs RECORDS

import assert from "node:assert/strict";
import { exec } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";

import { click, fill, launch, openTab } from "./support/browser.mjs";
import { Cluster } from "./support/cluster.mjs";

const RUNS = 3;
const SEARCH_MS = 600_000;
const PRODUCER = "bench --rate 1000 --duration 10s --partitions 1 --json";
/** By default, librdkafka pauses its fetches whenever 100,000 records are queued. */
const LARGE_QUEUE = "-X queued.min.messages=10000000 -X queued.max.messages.kbytes=1000000 -X fetch.wait.max.ms=10";

const count = Number(process.argv[2]);
assert.ok(Number.isSafeInteger(count) && count > 0, "the argument is the number of records");
const wanted = Math.floor(count / 2);
const email = (id) => `customer-${id}@example.com`;

function* lines() {
  for (let first = 0; first < count; first += 1000) {
    yield Array.from({ length: Math.min(1000, count - first) }, (_, index) => {
      const id = first + index;
      const items = [{ sku: `sku-${id % 9973}`, quantity: 1 + (id % 5), cents: (id * 7919) % 100_000 }];
      return `order-${id}\t${JSON.stringify({ id, state: "paid", customer: { email: email(id) }, items })}\n`;
    }).join("");
  }
}

async function seconds(work) {
  const start = performance.now();
  await work();
  return (performance.now() - start) / 1000;
}

async function report(name, measure) {
  const runs = [];
  for (let run = 0; run < RUNS; run++) runs.push(await measure());
  const sorted = runs.toSorted((a, b) => a - b).map((one) => one.toFixed(2));
  console.log(`${name.padEnd(28)} ${sorted[RUNS >> 1]} s (${sorted[0]} to ${sorted.at(-1)})`);
}

const [cluster, browser] = await Promise.all([Cluster.start({ ids: [1] }), launch()]);
try {
  await cluster.cli("topic create orders --partitions 6");
  const loader = cluster.background("produce orders -K \\t");
  const [[status]] = await Promise.all([once(loader, "exit"), pipeline(lines, loader.stdin)]);
  assert.equal(status, 0, "odeon produce failed");

  const page = await openTab(browser, { baseURL: cluster.url() });
  const { size_bytes: bytes } = await (await page.request.get("/api/v1/topics/orders")).json();
  console.log(`${count} records in 6 partitions, ${Math.round(bytes / 2 ** 20)} MiB; the median of ${RUNS} runs`);
  const search = async (values) => {
    await page.goto("/topics/orders");
    await fill(page, values);
    const isDone = (text) => document.getElementById("progress")?.textContent === text;
    const done = `1 record of ${count.toLocaleString("en-US")} searched`;
    const time = await seconds(async () => {
      await click(page, "Show");
      await page.waitForFunction(isDone, done, { polling: 20, timeout: SEARCH_MS });
    });
    assert.ok((await page.locator(".record summary").innerText()).includes(email(wanted)));
    return time;
  };
  const kcat = (options) => seconds(async () => {
    const command = `kcat -C -b ${cluster.addresses} -t orders -e -q ${options} | grep -F ${email(wanted)}`;
    assert.equal(JSON.parse((await promisify(exec)(command)).stdout).id, wanted);
  });
  const memory = (field) => {
    const [, kib] = fs.readFileSync(`/proc/${cluster.pid(1)}/status`, "utf8").match(`${field}:\\s*(\\d+)`);
    return Math.round(kib / 1024);
  };
  const p99 = async () => JSON.parse(await cluster.cli(PRODUCER)).produce.latency_ms.p99;

  // The first run may overlap the writing of the loaded records to disk.
  await p99();
  const [p99Before, memoryBefore] = [await p99(), memory("VmRSS")];
  // Resets the peak.
  fs.writeFileSync(`/proc/${cluster.pid(1)}/clear_refs`, "5");
  await report("console, by text", () => search({ Filter: email(wanted) }));
  await report("console, by key", () => search({ "Exact key": `order-${wanted}` }));
  await report("console, by field", () => search({ Field: `customer.email=${email(wanted)}` }));
  console.log(`the node's memory: ${memoryBefore} MiB before, at most ${memory("VmHWM")} MiB while searching`);
  await report("kcat | grep", () => kcat(""));
  await report("kcat | grep, large queue", () => kcat(LARGE_QUEUE));

  const p99During = async (work) => {
    let isProducing = true;
    const result = p99().finally(() => (isProducing = false));
    while (isProducing) await work();
    return result;
  };
  console.log(`a producer's p99 at 1,000 records a second: ${p99Before} ms before`);
  console.log(`  ${await p99During(() => search({ Filter: email(wanted) }))} ms while the console searches`);
  console.log(`  ${await p99During(() => kcat(""))} ms while kcat reads`);
} finally {
  await Promise.all([browser.close(), cluster.stop()]);
}
