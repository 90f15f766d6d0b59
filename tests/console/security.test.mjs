// A cluster with logins and ACLs: managing them, and what a user without rights gets.

import assert from "node:assert/strict";

import { click, fill, logIn, row, see, submit, suite } from "./support/browser.mjs";
import { eventually } from "./support/cluster.mjs";

const { cluster, scenario } = await suite({ secure: true });

const ALICE = { username: "alice", password: "a long pässword" };

await cluster.cli("topic create salaries --partitions 1");
await cluster.cli("produce salaries", "confidential");
await cluster.cli("consume salaries --group payroll --from beginning --until-end");
await cluster.addFileSink("exporter", { topics: "salaries" });

scenario("every page needs a login, which lasts until the user logs out", async (page) => {
  assert.equal((await page.goto("/topics/salaries")).status(), 401);
  await fill(page, { User: "admin", Password: "wrong" });
  await click(page, "Log in");
  await see(page.getByRole("alert"), /\w/);
  await fill(page, { Password: cluster.admin.password });
  await click(page, "Log in");
  await see(page, "confidential");
  await click(page, "Log out");
  await see(page, "Log in to Odeon");
  assert.equal((await page.goto("/topics/salaries")).status(), 401);
});

scenario("a user is added once, and gets a new password", async (page) => {
  await logIn(page, cluster.admin, "/users");
  await click(page, "Add user");
  await submit(page, "Add", { Name: "admin", Password: "taken over" });
  await see(page, "The user admin already exists.");
  await submit(page, "Add", { Name: "alice", Password: "the first one" });
  await click(row(page, "alice"), "Set password");
  await submit(page, "Save", { Password: ALICE.password });
  await see(page, "Changed the password of alice.");
});

scenario("a user without rights sees and changes nothing", async (page) => {
  await logIn(page, ALICE, "/topics");
  const lists = ["/topics?internal=true", "/groups", "/connectors", "/users", "/acls"];
  for (const path of ["/", "/nodes/1", "/actors", ...lists]) {
    await page.goto(path);
    assert.doesNotMatch(await page.content(), /salaries|payroll|exporter|admin|__consumer_offsets|odeon-data/, path);
    await see(page, /Not allowed|No .* yet/);
  }
  const topic = ["", "/partitions", "/consumers", "/configs"].map((tab) => `/topics/salaries${tab}`);
  for (const path of [...topic, "/groups/payroll", "/connectors/exporter", "/connectors/exporter/dead-letters"]) {
    assert.ok([403, 404].includes((await page.goto(path)).status()), path);
    assert.equal(await page.locator("main :is([data-url], [data-open], table, .record)").count(), 0, path);
  }

  const acl = { principal: "User:alice", operation: "all", resource_type: "topic", name: "*" };
  for (const [method, path, body] of [
    ["POST", "/topics", { name: "own" }],
    ["DELETE", "/topics/salaries"],
    ["POST", "/topics/salaries/records", { records: [{ value: "raise" }] }],
    ["PATCH", "/topics/salaries/configs", { configs: { "retention.ms": "1" } }],
    ["POST", "/groups/payroll/reset", { to: "beginning" }],
    ["POST", "/connectors/exporter/pause", {}],
    ["PUT", "/users/admin", { password: "taken over" }],
    ["POST", "/acls", { acls: [acl] }],
  ]) {
    const request = { method, headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
    const send = async ([url, request]) => (await fetch(url, request)).status;
    const url = `${cluster.url()}/api/v1${path}`;
    assert.equal(await page.evaluate(send, [url, request]), 403, `${method} ${path}`);
  }
  assert.equal(await cluster.cli("consume salaries --from beginning --until-end"), "confidential\n");
  assert.doesNotMatch(await cluster.cli("acl list"), /alice/);
});

scenario("a denial is explained, and the proposed ACL lifts it", async (page) => {
  await logIn(page, cluster.admin, "/acls/explain");
  await fill(page, { User: "alice", Operation: "Read", Name: "salaries" });
  await click(page, "Explain");
  await see(page, /^Denied$/);
  await click(page, "Add the ACL");
  await see(page, /^Allowed$/);
  await see(page, "The ACL that decides");
});

scenario("a user who may read a topic gets its records and no action", async (page) => {
  await logIn(page, ALICE, "/topics/salaries");
  await see(page, "confidential");
  assert.equal(await page.locator("main :is([data-url], [data-open])").count(), 0);
  await page.getByRole("link", { name: "Configuration" }).click();
  await see(page, "Not allowed");
});

scenario("an ordinary user lands on the topics, and is offered only pages that are allowed", async (page) => {
  await logIn(page, ALICE, "/");
  assert.equal(page.url(), `${cluster.url()}/topics`);
  const sections = page.getByRole("navigation", { name: "Sections" }).getByRole("link");
  assert.deepEqual(await sections.allInnerTexts(), ["Topics", "Groups", "Calls", "Connectors", "Security"]);
  for (const url of await sections.evaluateAll((links) => links.map((link) => link.href))) {
    await page.goto(url);
    assert.doesNotMatch(await page.content(), /Not allowed/, url);
  }
  await page.goto("/topics/salaries/consumers");
  await see(page, "No group was found");
});

scenario("ACLs are added and deleted, and HTML in them stays text", async (page) => {
  const name = "<img src=x onerror=alert(1)>";
  await logIn(page, cluster.admin, "/acls");
  await click(page, "Add ACLs");
  const values = { User: "alice", Permission: "Deny", "Resource type": "Group", Name: name, Match: "Prefix" };
  await submit(page, "Add", values);
  await see(page, "Choose at least one operation.");
  await submit(page, "Add", { Read: true, Delete: true });
  await eventually(async () => assert.equal(await row(page, name).count(), 2));
  await click(row(page, /Deny\s+Read/), "Delete");
  await submit(page, "Delete");
  await eventually(async () => assert.equal((await cluster.cli("acl list")).split(name).length, 2));
});

scenario("a deleted user cannot log in", async (page) => {
  await logIn(page, cluster.admin, "/users");
  await click(row(page, "alice"), "Delete");
  await submit(page, "Delete");
  await row(page, "alice").waitFor({ state: "detached" });
  await click(page, "Log out");
  await fill(page, { User: ALICE.username, Password: ALICE.password });
  await click(page, "Log in");
  await see(page.getByRole("alert"), /\w/);
});
