// Creates and changes connectors, and shows each error of a configuration at its field.

import { finish, send, toast } from "./actions.js";
import { create, reveal } from "./dom.js";
import { pathOf } from "./fields.js";

/** @import { Fields } from "./fields.js" */

/** What the name of a field has before its key. */
const PREFIX = "config:";

const editor = document.querySelector("form[data-form=edit-connector]");
/** The values that the page came with. Only changes are sent, so a hidden secret stays as it is. */
const original = editor instanceof HTMLFormElement ? new FormData(editor) : new FormData();

/**
 * The fields that have changed, with null for one that was cleared, and the other properties.
 * @param {Fields} fields
 */
function changes(fields) {
  const changed = [...fields.data]
    .filter(([name, value]) => name.startsWith(PREFIX) && value !== (original.get(name) ?? ""))
    .map(([name, value]) => [name.slice(PREFIX.length), value || null]);
  return Object.fromEntries([...changed, ...fields.pairs("others")]);
}

/**
 * Marks the fields of `errors`, and throws if there are any.
 * @param {HTMLFormElement} form
 * @param {{key: string, message: string}[]} errors
 */
function showErrors(form, errors) {
  for (const note of form.querySelectorAll("small.bad")) note.remove();
  for (const field of form.querySelectorAll("[aria-invalid]")) field.ariaInvalid = null;
  const unplaced = [];
  for (const { key, message } of errors) {
    const field = form.elements.namedItem(PREFIX + key);
    if (field instanceof HTMLElement && field.closest(".field")) {
      field.ariaInvalid = "true";
      field.after(create("small", "bad", reveal(message)));
      field.closest("details")?.setAttribute("open", "");
    } else {
      unplaced.push(`${key}: ${message}`);
    }
  }
  const first = form.querySelector("[aria-invalid]");
  if (first instanceof HTMLElement) first.focus();
  if (errors.length > 0) throw new Error([...(first ? ["Correct the marked fields."] : []), ...unplaced].join("\n"));
}

/** @param {Fields} fields */
export async function createConnector(fields) {
  const { name, ...config } = changes(fields);
  const connector = { name: name.trim(), config };
  const validation = await send("POST", `${pathOf("/plugins", config["connector.class"])}/validate`, connector);
  showErrors(fields.form, validation.errors);
  if (fields.button === "validate") return toast("The configuration is valid.");
  await fields.send(connector);
  await finish(`Created the connector ${connector.name}.`, pathOf("/connectors", connector.name));
}

/** @param {Fields} fields */
export async function editConnector(fields) {
  const config = changes(fields);
  if (Object.keys(config).length === 0) return toast("Nothing has changed.");
  await fields.send({ config });
  await finish("Saved the configuration.", fields.form.dataset.url);
}
