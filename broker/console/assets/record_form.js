// Produces a record, edits one, and sends dead letters again. What the user does not edit keeps its bytes.

import { ApiError, finish, messageOf, once, openDialog, send, toast } from "./actions.js";
import { find, on } from "./dom.js";
import { pairOf, pathOf } from "./fields.js";

/** @type {{partition: number, offset: number}[]} Those that this page has sent. An update restores their buttons. */
const markedLetters = [];

/** @import { Fields } from "./fields.js" */
/** @typedef {{text?: string, base64?: string, decoded?: {text?: string, format: string}} | null} Data */

const LETTERS_PER_REQUEST = 100;
const MAX_HEADERS = 1000;
const UNMARKED = "No mark was written, for lack of rights or transactions, so sending again would make duplicates.";

/** @type {any} The record that is being edited, as the API returns it. */
let original = null;

/** @param {Data} data */
function stored(data) {
  return data && (data.text ?? { base64: data.base64 });
}

/**
 * The format and the text in which a form shows data. A field drops CR, and that of the key also LF.
 * @param {Data} data
 * @param {string} part
 */
function editable(data, part) {
  if (!data) return [part === "key" ? "auto" : "null", ""];
  const dropped = part === "key" ? /[\r\n]/g : /\r/g;
  // The encoder writes the schema's id before the data, and only the first message of a Protobuf schema.
  const prefix = atob(data.base64?.slice(0, 8) ?? "");
  const isEncodable = data.decoded?.format !== "PROTOBUF" || (prefix[0] === "\0" && prefix[5] === "\0");
  if (data.decoded?.text && isEncodable) return ["own", data.decoded.text.replace(dropped, "")];
  if (data.text === undefined) return ["base64", data.base64 ?? ""];
  if (!data.text.match(dropped)) return [part === "key" ? "text" : "auto", data.text];
  const bytes = new TextEncoder().encode(data.text);
  return ["base64", btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""))];
}

/** @param {{key: string, value: Data}} header Is written as in the API if `key=value` would change it. */
function headerLine({ key, value }) {
  const isPlain = /^[^\s={#][^\s=]*$/.test(key) && value?.text !== undefined && !/^\s|\s$|[\r\n]/.test(value.text);
  return isPlain ? `${key}=${value?.text}` : JSON.stringify({ key, value: stored(value) });
}

/** @param {string} subject */
async function hasSchema(subject) {
  try {
    return Boolean(await send("GET", pathOf("/schemas", subject)));
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return false;
    throw new Error(`Choose a format, because ${subject} cannot be looked up. ${messageOf(error)}`, { cause: error });
  }
}

/**
 * @param {Fields} fields
 * @param {string} part
 * @param {any} before The record that the form was filled from, if any.
 */
async function dataOf(fields, part, before) {
  const [format, text] = [fields.text(`${part}_format`), fields.text(part)];
  const isUnchanged = before && editable(before[part], part).join() === [format, text].join();
  if (isUnchanged && format !== "auto") return stored(before[part]);
  if (format === "null" || (part === "key" && !text)) return null;
  if (format === "base64") return { base64: text };
  if (format === "own" || (format === "auto" && (await hasSchema(`${fields.optional("topic")}-${part}`)))) {
    return { encode: text };
  }
  try {
    // Only checked: writing the parsed value would round large numbers.
    if (format === "json") JSON.parse(text);
  } catch (error) {
    throw new Error(`The ${part} is not valid JSON. ${messageOf(error)}`, { cause: error });
  }
  return text;
}

/** @param {Fields} fields */
async function recordOf(fields) {
  const { form } = fields.form.dataset;
  const before = form === "produce" ? null : original;
  const [key, value] = [await dataOf(fields, "key", before), await dataOf(fields, "value", before)];
  const headers = fields.lines("headers").map((line) => {
    if (line.startsWith('{"')) return JSON.parse(line);
    const [key, value] = pairOf(line);
    return { key, value };
  });
  // Producers differ in how they place a key. For a dead letter, the node knows the partition.
  const keepsKey = form === "edit-record" && JSON.stringify(key) === JSON.stringify(stored(before.key));
  const partition = fields.number("partition") ?? (keepsKey ? before.partition : undefined);
  /** @type {Record<string, any>} */
  const record = { key, value, headers, partition };
  for (const part of ["key", "value"]) {
    if (fields.text(`${part}_format`) !== "own" || record[part]?.encode === undefined) continue;
    const id = Number(before[part]?.decoded?.schema_id);
    if (!Number.isInteger(id)) throw new Error(`The record's ${part} has no numeric schema id. Choose another format.`);
    record[`${part}_schema_id`] = id;
  }
  return record;
}

/** @param {Fields} fields */
export async function produce(fields) {
  const [written] = (await fields.send({ records: [await recordOf(fields)] })).records;
  await finish(`Produced to partition ${written.partition} at offset ${written.offset}.`);
}

/** @param {Fields} fields */
export async function resend(fields) {
  const edited = fields.form.dataset.form === "edit-letter" ? await recordOf(fields) : undefined;
  const letters = fields.text("letters").split(",").map((position) => {
    const [partition, offset] = position.split(":").map(Number);
    return { partition, offset, edited };
  });
  const options = { topic: fields.optional("topic"), overwrite: fields.data.has("overwrite") };
  const problems = [];
  const outcomes = [];
  for (let first = 0; first < letters.length; first += LETTERS_PER_REQUEST) {
    const records = letters.slice(first, first + LETTERS_PER_REQUEST);
    try {
      outcomes.push(...(await fields.send({ records, ...options })).records);
    } catch (error) {
      const results = error instanceof ApiError ? error.records : [];
      outcomes.push(...results.filter((one) => !one.error));
      problems.push(messageOf(error), ...results.flatMap((one) => (one.error ? [messageOf(one.error)] : [])));
      if (results.length === 0 || !(error instanceof ApiError) || error.status !== 409) break;
    }
  }
  const sent = outcomes.length;
  const notes = outcomes.some((one) => one.marked === false) ? [UNMARKED] : [];
  if (problems.length > 0) {
    const summary = letters.length > 1 ? [`Sent ${sent} of ${letters.length} letters.`] : [];
    throw new Error([...summary, ...notes, ...new Set(problems)].join("\n"));
  }
  await finish([sent === 1 ? "Sent the record again." : `Sent ${sent} records again.`, ...notes].join(" "));
  if (notes.length === 0) markedLetters.push(...letters);
  for (const { partition, offset } of markedLetters) {
    const button = document.querySelector(`[data-edit][data-partition="${partition}"][data-offset="${offset}"]`);
    button?.parentElement?.replaceChildren("This letter has been sent.");
  }
}

/** @param {DOMStringMap} button The list may have only the start of the record, so it is read again. */
async function edit({ edit: dialog = "", partition, offset }) {
  const path = find(document, "#edit-record form", HTMLFormElement).dataset.url;
  const page = await send("GET", `${path}?partition=${partition}&from=${offset}&limit=1&decode=true`);
  const [record] = page.records;
  if (String(record?.offset) !== offset) throw new Error(page.warnings[0] ?? "The record no longer exists.");
  /** @type {{key: string, value: Data}[]} */
  const headers = record.headers;
  if (headers.length > MAX_HEADERS || headers.some(({ key }) => key.includes("\ufffd"))) {
    throw new Error(`The form takes up to ${MAX_HEADERS} headers with names in UTF-8. Edit an export instead.`);
  }
  original = record;
  /** @type {Record<string, string>} */
  const values = { headers: headers.map(headerLine).join("\n"), letters: `${partition}:${offset}` };
  for (const part of ["key", "value"]) [values[`${part}_format`], values[part]] = editable(record[part], part);
  if (dialog === "edit-letter") values.topic = record.origin?.topic ?? "";
  openDialog(dialog, values);
}

on("click", "[data-edit]", HTMLButtonElement, (button) => {
  return once(button, () => edit(button.dataset).catch((error) => toast(messageOf(error))));
});

on("click", "#resend-listed", HTMLButtonElement, () => {
  // The page lists the newest first, and they are sent in their original order.
  const letters = [...document.querySelectorAll(".record")].map((row) => row.getAttribute("data-key")).reverse();
  if (letters.length > 0) openDialog("resend", { letters: letters.join() });
});
