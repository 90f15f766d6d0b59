// Sends changes to the JSON API, from buttons and from forms.
//
// A button with `data-url` sends `data-method` with `data-body` to that path of the API. Then it shows `data-done`, and
// goes to `data-then` or updates the page. With `data-question` and `data-consequence` it asks first, and with
// `data-typed` the user must also type that text. A button with `data-open` opens that dialog with `data-fields`.

import { find, on, reveal } from "./dom.js";
import { isProxyError, refresh } from "./live.js";

/** The address of the console, which a proxy may serve under any path. It has no slash at its end. */
const ROOT = new URL("../..", import.meta.url).href.slice(0, -1);
const TOAST_MS = 6000;
const TOAST_KEY = "odeon-toast";

let toastTimer = 0;

/** @param {string} message */
export function toast(message) {
  const element = document.getElementById("toast");
  element?.replaceChildren(reveal(message));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => element?.replaceChildren(), TOAST_MS);
}

/** @param {unknown} error */
export function messageOf(error) {
  const message = error instanceof Error ? error.message : String(error);
  return reveal(message.replace(/^[a-z]+ /, (word) => word[0].toUpperCase() + word.slice(1)));
}

export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {{error?: string, records?: {error?: string}[]} | null} body
   */
  constructor(status, body) {
    super(body?.error ?? `The node responded with status ${status}.`);
    this.status = status;
    this.records = body?.records ?? [];
  }
}

/**
 * Calls the API. Throws an error with its message if the call fails.
 * @param {string} method
 * @param {string} path The part after `/api/v1`.
 * @param {unknown} [body] A string is sent as it is.
 * @returns {Promise<any>}
 */
export async function send(method, path, body = {}) {
  const json = typeof body === "string" ? body : JSON.stringify(body);
  const headers = { "content-type": "application/json" };
  const content = ["GET", "DELETE"].includes(method) ? {} : { headers, body: json };
  const response = await fetch(`${ROOT}/api/v1${path}`, { method, ...content }).catch(() => null);
  if (!response || isProxyError(response)) {
    throw new Error("The node is unreachable. If the request arrived, it may still take effect.");
  }
  const result = await response.json().catch(() => null);
  if (!response.ok) throw new ApiError(response.status, result);
  if (!result) throw new Error("The response is incomplete, or is a proxy's own page. Reload this page.");
  return result;
}

/**
 * Reports a successful change.
 * @param {string | undefined} message
 * @param {string} [destination] The page to go to. Without it, this page is updated.
 */
export async function finish(message, destination) {
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  if (destination) {
    if (message) sessionStorage.setItem(TOAST_KEY, message);
    location.assign(ROOT + destination);
  } else {
    if (message) toast(message);
    await refresh();
  }
}

const carriedOver = sessionStorage.getItem(TOAST_KEY);
sessionStorage.removeItem(TOAST_KEY);
if (carriedOver) toast(carriedOver);

/**
 * Runs `work` unless the element is already busy, so that a double click sends one request.
 * @param {Element} element
 * @param {() => Promise<unknown>} work
 */
export async function once(element, work) {
  if (element.ariaBusy) return;
  element.ariaBusy = "true";
  await work().finally(() => (element.ariaBusy = null));
}

/** @param {DOMStringMap} action */
async function perform(action) {
  await send(action.method ?? "POST", action.url ?? "", action.body);
  await finish(action.done, action.then);
}

/** @type {DOMStringMap} A copy of the button's data, because a live update may change the button. */
let unconfirmed = {};

/** @param {string} typed What the user has typed into the confirmation. */
export async function confirmAction(typed) {
  if (unconfirmed.typed && typed.trim() !== unconfirmed.typed) throw new Error(`Type ${unconfirmed.typed} to confirm.`);
  await perform(unconfirmed);
}

/**
 * @param {string} id
 * @param {Record<string, string>} [fields]
 */
export function openDialog(id, fields = {}) {
  const dialog = find(document, `#${id}`, HTMLDialogElement);
  const form = dialog.querySelector("form");
  if (form) {
    form.reset();
    find(form, ".form-error", HTMLElement).replaceChildren();
    for (const [name, value] of Object.entries(fields)) Object.assign(form.elements.namedItem(name) ?? {}, { value });
    for (const type of ["input", "change"]) form.dispatchEvent(new Event(type, { bubbles: true }));
  }
  dialog.showModal();
}

on("click", "button[data-url]", HTMLButtonElement, (button) => {
  const action = { ...button.dataset };
  if (!action.question) return once(button, () => perform(action).catch((error) => toast(messageOf(error))));
  unconfirmed = action;
  const dialog = find(document, "#confirm", HTMLDialogElement);
  find(dialog, "h2", HTMLElement).textContent = action.question;
  find(dialog, "p", HTMLElement).textContent = action.consequence ?? "";
  find(dialog, "label", HTMLElement).hidden = !action.typed;
  find(dialog, "[type=submit]", HTMLElement).textContent = button.textContent;
  openDialog("confirm");
});

on("click", "[data-open]", HTMLButtonElement, (button) => {
  openDialog(button.dataset.open ?? "", JSON.parse(button.dataset.fields ?? "{}"));
});

on("click", "[data-close]", HTMLButtonElement, (button) => button.closest("dialog")?.close());
