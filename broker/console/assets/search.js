// Searches a whole range of records. The page has the results of the first request, and this adds the further pages.

import { find, on } from "./dom.js";
import { fetchPage } from "./live.js";

/** The search pauses at this many results, or when they have this much HTML. A link continues on a new page. */
const MAX_ROWS = 500;
const MAX_CHARACTERS = 16 << 20;
const MAX_NOTICES = 10;
const PAGE_ROWS = 50;
const THROTTLED_MS = 1000;

/** @param {number} count */
const number = (count) => count.toLocaleString("en-US");

/** @param {number} count */
const records = (count) => `${number(count)} record${count === 1 ? "" : "s"}`;

/**
 * Adds the warnings of a later page. Earlier ones stay, because the records that were missed do not return.
 * @param {HTMLElement} list
 * @param {HTMLElement} next
 */
export function addWarnings(list, next) {
  for (const notice of next.querySelectorAll(":scope > .notice")) {
    const shown = [...list.querySelectorAll(":scope > .notice")];
    const [sum, added] = [list, notice].map((one) => one.querySelector("data"));
    if (sum && added) {
      sum.value = String(Number(sum.value) + Number(added.value));
      sum.textContent = records(Number(sum.value));
    } else if (added || (shown.length < MAX_NOTICES && !shown.some((one) => one.isEqualNode(notice)))) {
      list.prepend(notice);
    }
    list.querySelector(".empty h2")?.replaceChildren("No match in what could be searched");
  }
}

/** @param {Element} element */
const size = (element) => new XMLSerializer().serializeToString(element).length;

class Search {
  /** Counts starts and stops, so that the loop of an earlier start ends. */
  #generation = 0;
  isRunning = false;

  /** @param {HTMLElement} list */
  constructor(list) {
    this.list = list;
    this.rows = find(list, "#rows", HTMLElement);
    this.button = find(list, "#search button", HTMLButtonElement);
    this.cursor = list.dataset.next ?? "";
    this.remaining = Number(list.dataset.remaining);
    this.scanned = Number(list.dataset.scanned);
    this.total = this.scanned + this.remaining;
    this.characters = size(this.rows);
  }

  get url() {
    const url = new URL(location.href);
    url.searchParams.set("cursor", this.cursor);
    return url;
  }

  /** @param {string} state */
  show(state) {
    const found = `${records(this.rows.children.length)} of ${number(this.scanned)} searched`;
    find(this.list, "#search output", HTMLOutputElement).value = state;
    find(this.list, "#search progress", HTMLProgressElement).value = 1 - this.remaining / this.total;
    const isPartial = !this.isRunning && this.remaining > 0;
    find(this.list, "#progress", HTMLElement).textContent = isPartial ? `${found}; stopped before the end` : found;
    const further = find(this.list, "#further", HTMLAnchorElement);
    Object.assign(further, { href: this.url, hidden: this.isRunning || this.remaining === 0 });
    this.button.textContent = this.isRunning ? "Stop" : "Continue";
  }

  /**
   * @param {string} state
   * @param {boolean} [isFinal]
   */
  stop(state, isFinal = false) {
    this.#generation++;
    this.isRunning = false;
    this.button.hidden = isFinal;
    this.show(state);
  }

  /** @param {Element} row Is placed by its time, but after the earlier results of its partition. */
  insert(row) {
    const time = (/** @type {Element} */ one) => one.querySelector("time")?.textContent ?? "";
    const partition = (/** @type {Element} */ one) => parseInt(one.getAttribute("data-key") ?? "");
    const isBackward = this.cursor.startsWith("b");
    const previous = [...this.rows.children].findLast((one) => {
      return partition(one) === partition(row) || (isBackward ? time(one) >= time(row) : time(one) <= time(row));
    });
    if (previous) previous.after(row);
    else this.rows.prepend(row);
    this.characters += size(row);
    this.list.querySelector(".empty")?.remove();
  }

  /** @param {HTMLElement} next The list of the next page. */
  absorb(next) {
    const isStuck = next.dataset.next === this.cursor;
    this.cursor = next.dataset.next ?? "";
    this.remaining = Number(next.dataset.remaining);
    this.scanned += Number(next.dataset.scanned);
    for (const row of next.querySelectorAll(".record")) this.insert(row);
    addWarnings(this.list, next);
    if (this.remaining > 0) {
      if (isStuck) this.stop("Stopped: the remaining records cannot be read at the moment.");
    } else if (this.list.querySelector(":scope > .notice")) {
      this.stop("The search has ended with warnings, and may have missed records.", true);
    } else {
      this.list.querySelector(".empty")?.replaceWith(...next.querySelectorAll(".empty"));
      this.stop("The search is complete.", true);
    }
  }

  async run() {
    const own = ++this.#generation;
    this.isRunning = true;
    while (own === this.#generation) {
      const room = MAX_ROWS - this.rows.children.length;
      if (room <= 0 || this.characters > MAX_CHARACTERS) {
        return this.stop("This page is full. Narrow the search, or continue below the list.", true);
      }
      this.show(`Searching. At most ${records(this.remaining)} left.`);
      const url = this.url;
      url.searchParams.set("limit", String(Math.min(room, PAGE_ROWS)));
      const page = await fetchPage(url);
      const next = page?.getElementById("records");
      if (own !== this.#generation) return;
      if (next?.dataset.next) this.absorb(next);
      else if (next?.dataset.status === "429") await new Promise((resolve) => setTimeout(resolve, THROTTLED_MS));
      else this.stop(`Stopped. ${page?.querySelector("#reason")?.textContent ?? "A request failed."}`);
    }
  }
}

const search = document.querySelector("#records #search") && new Search(find(document, "#records", HTMLElement));
search?.run();

on("click", "#search button", HTMLButtonElement, () => (search?.isRunning ? search.stop("Stopped.") : search?.run()));

/** Ends the search, because following takes over the list. */
export function endSearch() {
  if (search && !search.button.hidden) search.stop("Stopped.", true);
}
