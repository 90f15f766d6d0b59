// Headless Chromium, and the setup that the suites share.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";
import { createRequire } from "node:module";
import { after, test } from "node:test";

import { Cluster, eventually, TIMEOUT_MS } from "./cluster.mjs";
import { PREFIX } from "./proxy.mjs";

// Only `require` searches NODE_PATH.
const { chromium } = createRequire(import.meta.url)("playwright-core");

export const LAPTOP = { width: 1366, height: 800 };
export const PHONE = { width: 390, height: 800 };

export function launch() {
  const executablePath = process.env.CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"]).toString().trim();
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
}

/**
 * Opens a tab, whose `goto` takes paths of the console. Its `faults` are script errors, violations of the content
 * security policy, alerts, and links that leave the console.
 */
export async function openTab(browser, options) {
  const page = await browser.newPage({ viewport: LAPTOP, ...options });
  page.setDefaultTimeout(TIMEOUT_MS);
  page.faults = [];
  const goto = page.goto.bind(page);
  page.goto = async (path) => {
    if (!PREFIX || !path.startsWith("/")) return goto(path);
    const response = await goto(PREFIX + path);
    const links = await page.locator("[href], [src]").evaluateAll((all) => all.map((one) => one.href ?? one.src));
    page.faults.push(...links.filter((link) => !link.startsWith(`${options.baseURL}/`)));
    return response;
  };
  page.on("pageerror", (error) => page.faults.push(error.message));
  page.on("console", (line) => line.text().includes("Content Security Policy") && page.faults.push(line.text()));
  page.on("dialog", (dialog) => {
    page.faults.push(`alert: ${dialog.message()}`);
    dialog.dismiss();
  });
  return page;
}

/**
 * Starts a cluster and a browser for the tests of a file. `scenario(name, options?, body)` defines a test that gets a
 * new tab on node 1, and fails if the tab has faults.
 */
export async function suite(clusterOptions) {
  const [cluster, browser] = await Promise.all([Cluster.start(clusterOptions), launch()]);
  const scenario = (name, ...rest) =>
    test(name, async () => {
      const body = rest.pop();
      const page = await openTab(browser, { baseURL: cluster.url(), ...rest[0] });
      try {
        await body(page);
        assert.deepEqual(page.faults, []);
      } catch (error) {
        console.log(`${page.url()} shows:\n${await page.locator("body").innerText()}\n`, page.faults);
        throw error;
      } finally {
        await page.close();
      }
    });
  after(() => Promise.all([browser.close(), cluster.stop()]));
  return { cluster, scenario };
}

/** Waits until the text is visible in a page or a part of it. */
export function see(scope, text) {
  return scope.getByText(text).filter({ visible: true }).first().waitFor();
}

/** Asserts that the overview reports no problem, except that this machine's disk may be almost full. */
export async function assertHealthy(page) {
  const text = await page.locator("#health").innerText();
  const [heading, ...lines] = text.split("\n").filter(Boolean);
  const isOnlyDiskSpace = lines.length > 0 && lines.every((line) => line.includes("is almost full"));
  assert.equal(heading, `The cluster is ${isOnlyDiskSpace ? "degraded" : "healthy"}`, text);
}

/** Waits until `assertHealthy` holds. */
export function seeHealthy(page) {
  return eventually(() => assertHealthy(page));
}

export function click(scope, name) {
  return scope.getByRole("button", { name, exact: true }).click();
}

/** The table rows that contain the text. */
export function row(page, hasText) {
  return page.locator("main tbody tr", { hasText }).filter({ visible: true });
}

/** Fills a form's fields, which are named by the start of their labels. */
export async function fill(scope, values) {
  for (const [label, value] of Object.entries(values)) {
    const field = scope.getByLabel(new RegExp(`^\\s*${label}`)).filter({ visible: true }).first();
    if (typeof value === "boolean") await field.setChecked(value);
    else if (await field.evaluate((element) => element.tagName === "SELECT")) await field.selectOption(value);
    else await field.fill(value);
  }
}

/** Fills the open dialog and presses one of its buttons. */
export async function submit(page, button, values = {}) {
  const dialog = page.getByRole("dialog");
  await fill(dialog, values);
  await click(dialog, button);
}

/** Exports the page's records with these values in the dialog, and returns the file's text. */
export async function exported(page, values) {
  await page.waitForLoadState();
  await click(page, "Export");
  const [download] = await Promise.all([page.waitForEvent("download"), submit(page, "Download", values)]);
  return fs.readFileSync(await download.path(), "utf8");
}

/** Opens a page of a secured cluster through the login form. */
export async function logIn(page, { username, password }, path) {
  await page.goto(path);
  await fill(page, { User: username, Password: password });
  await click(page, "Log in");
  await see(page, "Log out");
  await page.waitForLoadState();
}
