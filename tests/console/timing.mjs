// Times every page on three nodes with a given number of partitions, and fails if one misses the goal.

import assert from "node:assert/strict";

import { assertHealthy, launch, openTab } from "./support/browser.mjs";
import { Cluster, eventually } from "./support/cluster.mjs";

const GOAL_MS = 300;
const RUNS = 7;
const SETUP_MS = 240_000;

// A tenth of the partitions are in one topic, which a group reads. The others are in topics of five.
const partitions = Number(process.argv[2]);
const wide = Math.ceil(partitions / 10);
const topics = Math.ceil((partitions - wide) / 5);

const [cluster, browser] = await Promise.all([Cluster.start(), launch()]);
try {
  const page = await openTab(browser, { baseURL: cluster.url() });
  const create = async (name, partitions) => {
    const response = await page.request.post("/api/v1/topics", { data: { name, partitions } });
    assert.ok(response.ok() || response.status() === 409, await response.text());
  };
  console.log(`creating ${topics + 1} topics with ${wide + topics * 5} partitions of three replicas`);
  await create("wide", wide);
  for (let first = 0; first < topics; first += 50) {
    const names = Array.from({ length: Math.min(50, topics - first) }, (_, index) => `topic-${first + index}`);
    await Promise.all(names.map((name) => eventually(() => create(name, 5))));
  }
  console.log("waiting for the replicas, and adding records, a group and a connector");
  await eventually(() => page.goto("/").then(() => assertHealthy(page)), SETUP_MS);
  const note = "x".repeat(200);
  const lines = Array.from({ length: partitions }, (_, id) => `${id}\t${JSON.stringify({ id, note })}`);
  await cluster.cli("produce wide -K \\t --timeout 120", lines.join("\n"));
  await cluster.cli("produce topic-0 -K \\t", lines.join("\n"));
  await cluster.cli("consume wide --group readers --from beginning --until-end --timeout 120");
  // The records have no schema, so all of them become dead letters.
  await cluster.addFileSink("writer", {
    topics: "topic-0",
    "value.converter.schemas.enable": "true",
    "errors.tolerance": "all",
    "errors.deadletterqueue.topic.name": "dead-letters",
  });
  await eventually(() => cluster.cli("consume dead-letters --from beginning --max 50"));

  const paths = [
    ...["/", "/nodes/1", "/topics", "/topics?sort=size", "/topics?search=topic-17", "/topics/topic-0", "/topics/wide"],
    ...["/topics/wide/partitions", "/topics/wide/configs", "/groups", "/groups/readers", "/connectors"],
    ...["/connectors/writer", "/connectors/writer/config", "/connectors/writer/dead-letters", "/plugins"],
    ...["/plugins/FileSource", "/users", "/acls", "/acls/explain", "/actors", "/actors?search=topic-17"],
  ];
  const median = (values) => Math.round(values.toSorted((a, b) => a - b)[values.length >> 1]);
  const table = {};
  for (const path of paths) {
    const runs = [];
    for (let run = 0; run < RUNS; run++) {
      assert.ok((await page.goto(path)).ok(), path);
      assert.equal(await page.locator("#reason").count(), 0, path);
      runs.push(await page.evaluate(() => performance.getEntriesByType("navigation")[0].toJSON()));
    }
    const loads = runs.map((run) => run.domComplete);
    table[path] = {
      "response ms": median(runs.map((run) => run.responseEnd - run.requestStart)),
      "loaded ms": median(loads),
      "slowest ms": Math.round(Math.max(...loads)),
    };
    console.log(path, JSON.stringify(table[path]));
  }
  const slow = paths.filter((path) => table[path]["loaded ms"] > GOAL_MS);
  assert.deepEqual(slow, [], `the median time to load a page must be at most ${GOAL_MS} ms`);
} finally {
  await Promise.all([browser.close(), cluster.stop()]);
}
