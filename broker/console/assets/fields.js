// Reads a submitted form.

import { send } from "./actions.js";

export class Fields {
  /**
   * @param {HTMLFormElement} form
   * @param {string} button The value of the button that submitted it.
   */
  constructor(form, button) {
    this.form = form;
    this.button = button;
    this.data = new FormData(form);
  }

  /** @param {string} name */
  text(name) {
    return String(this.data.get(name) ?? "");
  }

  /** @param {string} name The field's trimmed text, or undefined if that is empty. */
  optional(name) {
    return this.text(name).trim() || undefined;
  }

  /** @param {string} name */
  number(name) {
    return this.optional(name) === undefined ? undefined : Number(this.text(name));
  }

  /** @param {string} name A field with numbers that are separated by commas. */
  numbers(name) {
    return this.optional(name)?.split(",").map(Number);
  }

  /** @param {string} name Empty lines and comments are skipped. */
  lines(name) {
    return this.text(name).split("\n").map((line) => line.trim()).filter((line) => line && !line.startsWith("#"));
  }

  /** @param {string} name A field with a `key=value` on each line. */
  pairs(name) {
    return this.lines(name).map(pairOf);
  }

  /** @param {unknown} body What to send to the form's `data-url`. */
  send(body) {
    return send(this.form.dataset.method ?? "POST", this.form.dataset.url ?? "", body);
  }
}

/**
 * @param {string} line
 * @returns {[string, string]}
 */
export function pairOf(line) {
  const separator = line.indexOf("=");
  if (separator < 1) throw new Error(`The line "${line}" is not of the form key=value.`);
  return [line.slice(0, separator).trim(), line.slice(separator + 1).trim()];
}

/**
 * The path of a resource in a collection, like the templates' `url`.
 * @param {string} collection
 * @param {string} name
 */
export function pathOf(collection, name) {
  const isSegment = !["", ".", ".."].includes(name) && !name.includes("/");
  return `${collection}/${isSegment ? "" : "-?name="}${encodeURIComponent(name)}`;
}
