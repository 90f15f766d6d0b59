// Keeps the elements with `data-live` current, by fetching the page again and copying what has changed.
// Those with `data-part` are updated with them and after a change, but alone they cause no polling.

import { find, morph, on } from "./dom.js";

const INTERVAL_MS = 2000;
const TIMEOUT_MS = 15_000;
const TYPING_DELAY_MS = 150;

let updatedAt = new Date();
let latestRequest = 0;
let isPaused = false;

/** @param {string} problem Why the page is out of date, or an empty string if it is current. */
function report(problem) {
  const since = updatedAt.toISOString().slice(11, 19);
  const text = problem && `${problem} This page shows the state at ${since} UTC. Retrying…`;
  const banner = find(document, "#connection", HTMLElement);
  if (banner.textContent !== text) banner.textContent = text;
  document.body.classList.toggle("stale", problem !== "");
}

/** @param {Response} response Is a proxy's report that it cannot reach the node. A node never sends these statuses. */
export function isProxyError(response) {
  return [502, 504].includes(response.status);
}

/**
 * Fetches a page of the console. If that fails, shows the reason and returns null.
 * @param {string | URL} url
 */
export async function fetchPage(url) {
  try {
    const response = await fetch(url, { headers: { accept: "text/html" }, signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (isProxyError(response)) throw new Error(response.statusText);
    if (response.redirected) location.reload();
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (response.status === 401 && !document.querySelector("dialog[open]")) location.reload();
    if (!response.ok) {
      report(page.querySelector("#reason")?.textContent ?? `The node responded with status ${response.status}.`);
      return null;
    }
    updatedAt = new Date();
    report("");
    return page;
  } catch {
    report(`Node ${document.body.dataset.node} is unreachable.`);
    return null;
  }
}

/** Updates the live parts now. */
export async function refresh() {
  const request = ++latestRequest;
  const page = await fetchPage(location.href);
  if (!page || request !== latestRequest) return;
  const focused = document.activeElement;
  for (const part of document.querySelectorAll("[data-live], [data-part]")) {
    const next = page.getElementById(part.id);
    if (next) morph(part, next);
  }
  // Moving a row, as in a list sorted by size, takes the focus from it.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

async function poll() {
  if (!document.hidden && !isPaused) await refresh();
  setTimeout(poll, INTERVAL_MS);
}

if (document.querySelector("[data-live]")) setTimeout(poll, INTERVAL_MS);
else document.getElementById("pause")?.remove();

on("click", "#pause", HTMLButtonElement, (button) => {
  isPaused = !isPaused;
  button.ariaPressed = String(isPaused);
});

let typing = 0;

/**
 * Puts the fields of a search form into the address, and shows the first page of its results.
 * @param {HTMLFormElement} form
 * @param {Event} event
 */
function search(form, event) {
  event.preventDefault();
  clearTimeout(typing);
  typing = setTimeout(() => {
    const url = new URL(location.href);
    url.searchParams.delete("page");
    for (const input of [...form.querySelectorAll("input"), ...form.querySelectorAll("select")]) {
      if (input.value && !input.matches("[type=checkbox]:not(:checked)")) url.searchParams.set(input.name, input.value);
      else url.searchParams.delete(input.name);
    }
    history.replaceState(null, "", url);
    refresh();
  }, TYPING_DELAY_MS);
}

on("input", "form[role=search]", HTMLFormElement, search);
on("submit", "form[role=search]", HTMLFormElement, search);
