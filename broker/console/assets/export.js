// Saves records as a CSV or JSON Lines file, by paging through the API. If any part cannot be read, nothing is saved.

import { openDialog, send, toast } from "./actions.js";
import { find, on } from "./dom.js";

/** @import { Fields } from "./fields.js" */
/** @typedef {{text?: string, base64?: string} | null} Data */

const PAGE_RECORDS = 1000;
const MAX_MIB = 256;
const COLUMNS = "partition,offset,time,transaction,key,key_encoding,value,value_encoding,headers";
/**
 * The places where a spreadsheet may start a formula. One that splits at semicolons or tabs does not see the quotes of
 * a field, so a cell can also start after such a character or a line end.
 */
const FORMULA_START = /^(?=[\t\r\n])|(?<=^|[;\t\r\n])(?=(?:[^\S\t\r\n]|["\0])*[-=+@－＝＋＠])/g;

/** @param {string} text */
function cell(text) {
  return `"${text.replace(FORMULA_START, "'").replaceAll('"', '""')}"`;
}

/** @param {Data} data Becomes its content and its encoding. */
function dataCells(data) {
  if (!data) return ["", "null"];
  return data.base64 ? [data.base64, "base64"] : [data.text, "text"];
}

/** @param {any} record As the API returns it. */
function csvLine(record) {
  const time = record.timestamp_ms < 0 ? "" : (new Date(record.timestamp_ms).toJSON() ?? `${record.timestamp_ms}`);
  /** @type {{key: string, value: Data}[]} */
  const headers = record.headers;
  const pairs = headers.map(({ key, value }) => [key, value && (value.text ?? { base64: value.base64 })]);
  const texts = [time, record.transaction, ...dataCells(record.key), ...dataCells(record.value), JSON.stringify(pairs)];
  return `${[record.partition, record.offset, ...texts.map((text) => cell(text ?? ""))].join(",")}\r\n`;
}

/**
 * @param {Blob} file
 * @param {string} name
 */
function save(file, name) {
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(file), download: name });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** @param {Fields} fields */
export async function exportRecords(fields) {
  const dialog = find(document, "#export", HTMLDialogElement);
  const [path, query] = (fields.form.dataset.url ?? "").split("?");
  const parameters = new URLSearchParams(query);
  const isCsv = fields.text("type") === "csv";
  if (fields.data.get("decode") !== "") parameters.set("decode", "true");
  if (!isCsv) parameters.set("export", "true");
  const limit = Number(fields.text("count"));
  // Excel reads a file as UTF-8 only if it starts with a byte order mark.
  let file = new Blob(isCsv ? [`\ufeff${COLUMNS}\r\n`] : []);
  let [count, scanned, undecoded, hasMore, isCancelled] = [0, 0, 0, true, false];
  let [uncommitted, withoutJson] = [0, 0];
  dialog.addEventListener("close", () => (isCancelled = true), { once: true });
  while (hasMore && count < limit) {
    parameters.set("limit", String(Math.min(limit - count, PAGE_RECORDS)));
    const page = await send("GET", `${path}?${parameters}`);
    if (isCancelled) return;
    if (page.warnings.length > 0) throw new Error(`The export would be incomplete: ${page.warnings.join("; ")}.`);
    // An import would commit these records, and in the reverse order it would make a key's oldest value its latest.
    const isKept = (/** @type {any} */ record) => isCsv || !["aborted", "pending"].includes(record.transaction);
    /** @type {any[]} */
    const records = page.records.filter(isKept);
    const lines = records.map((record) => (isCsv ? csvLine(record) : `${record.line}\n`));
    file = new Blob(!isCsv && page.next?.startsWith("b") ? [lines.reverse().join(""), file] : [file, lines.join("")]);
    uncommitted += page.records.length - records.length;
    withoutJson += records.filter((record) => !isCsv && record.value?.decode_error).length;
    if (file.size > MAX_MIB << 20) throw new Error(`The file exceeds ${MAX_MIB} MiB. The first ${count} records fit.`);
    [count, scanned, hasMore] = [count + records.length, scanned + page.scanned, page.more];
    undecoded += page.undecoded?.records ?? 0;
    find(dialog, "output", HTMLOutputElement).value = `Found ${count} of ${scanned} records searched.`;
    for (const name of ["from", "partition"]) parameters.delete(name);
    parameters.set("cursor", page.next);
  }
  save(file, `${fields.text("topic")}.${fields.text("type")}`);
  dialog.close();
  const sentences = [
    `Exported ${count} record${count === 1 ? "" : "s"}.`,
    withoutJson && `${withoutJson} could not be decoded, and have only their bytes.`,
    undecoded && `The filter could not decode ${undecoded} of the others.`,
    uncommitted && `Left out ${uncommitted} of aborted or open transactions.`,
    hasMore && "The topic has more.",
  ];
  toast(sentences.filter(Boolean).join(" "));
}

on("click", "#open-export", HTMLButtonElement, () => openDialog("export"));
