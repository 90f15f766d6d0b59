// Follows a topic: adds its new records to the top of the list.

import { find, flash, on } from "./dom.js";
import { fetchPage } from "./live.js";
import { addWarnings, endSearch } from "./search.js";

const ROWS_KEPT = 300;
const BATCH = 200;
const WAIT_MS = 5000;
const INTERVAL_MS = 700;

/** Counts starts and stops, so that the loop of an earlier start ends. */
let generation = 0;

/** @param {Iterable<Element>} arrived Oldest first. */
function addRows(arrived) {
  const rows = find(document, "#rows", HTMLElement);
  for (const row of arrived) {
    // After the user produces a record, the whole list is loaded again.
    if (rows.querySelector(`[data-key="${row.getAttribute("data-key")}"]`)) continue;
    document.querySelector("#records .empty")?.remove();
    rows.prepend(row);
    flash(row);
  }
  for (const row of [...rows.children].slice(ROWS_KEPT)) {
    if (!row.matches("[open], :focus-within")) row.remove();
    // The link to older records would now skip the removed ones.
    find(document, "#pages", HTMLElement).hidden = true;
  }
}

/** @param {HTMLButtonElement} button */
async function toggle(button) {
  endSearch();
  const own = ++generation;
  const isFollowing = button.ariaPressed !== "true";
  const list = find(document, "#records", HTMLElement);
  const progress = find(list, "#progress", HTMLElement);
  button.ariaPressed = String(isFollowing);
  progress.textContent = isFollowing ? "Following." : "Stopped following.";
  while (isFollowing && own === generation) {
    const url = new URL(location.href);
    url.searchParams.set("cursor", list.dataset.follow ?? "");
    url.searchParams.set("limit", String(BATCH));
    url.searchParams.set("wait_ms", String(WAIT_MS));
    const page = document.hidden ? null : await fetchPage(url);
    const next = page?.querySelector("#records");
    if (own !== generation) return;
    if (next instanceof HTMLElement && next.dataset.next) {
      const isBehind = next.dataset.more === "true";
      list.dataset.follow = isBehind ? next.dataset.follow : next.dataset.next;
      addWarnings(list, next);
      addRows(next.querySelectorAll(".record"));
      progress.textContent = "Following.";
      find(document, "#skipped", HTMLElement).hidden &&= !isBehind;
    } else if (next) {
      progress.textContent = `Retrying. ${next.querySelector("#reason")?.textContent}`;
    }
    await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
  }
}

on("click", "#follow", HTMLButtonElement, toggle);

const requested = document.querySelector("#follow[data-start]");
if (requested instanceof HTMLButtonElement) toggle(requested);
