// Resets a group's offsets in two steps: the first submission previews, and the second applies.

import { finish } from "./actions.js";
import { create, find, on } from "./dom.js";

/** @import { Fields } from "./fields.js" */
/** @typedef {{topic: string, partition: number, old_offset: number | null, new_offset: number}} Change */

const ROWS_SHOWN = 200;

/** The request whose preview is shown, as JSON. */
let previewed = "";

/**
 * @param {HTMLFormElement} form
 * @param {string} request
 * @param {...Node} preview
 */
function showPreview(form, request, ...preview) {
  previewed = request;
  find(form, "output", HTMLOutputElement).replaceChildren(...preview);
  const button = find(form, "[type=submit]", HTMLButtonElement);
  button.textContent = request ? "Apply" : "Preview";
  button.classList.toggle("danger", request !== "");
}

/** @param {number | null} number */
const format = (number) => number?.toLocaleString("en-US") ?? "–";

/** @param {Change[]} changes */
function describe(changes) {
  /** @type {(tag: string, cells: string[]) => HTMLElement} */
  const row = (tag, cells) => create("tr", "", ...cells.map((text, at) => create(tag, at ? "number" : "name", text)));
  const rows = changes.slice(0, ROWS_SHOWN).map((change) => {
    return row("td", [change.topic, `${change.partition}`, format(change.old_offset), format(change.new_offset)]);
  });
  const head = create("thead", "", row("th", ["Topic", "Partition", "Committed", "New"]));
  const moves = changes.map((change) => change.new_offset - (change.old_offset ?? change.new_offset));
  /** @param {number} sign */
  const total = (sign) => format(moves.reduce((sum, move) => sum + Math.max(sign * move, 0), 0));
  const omitted = changes.length > ROWS_SHOWN ? ` Only ${ROWS_SHOWN} of ${changes.length} partitions are shown.` : "";
  return [
    create("div", "card scroll", create("table", "", head, create("tbody", "", ...rows))),
    create("p", "", `Records to read again: ${total(-1)}. Records to skip: ${total(1)}.${omitted}`),
  ];
}

/** @param {Fields} fields */
function target(fields) {
  const to = fields.text("to");
  if (to === "shift") return { shift: fields.number("shift") };
  if (to === "time") return { to: `@${Date.parse(`${fields.text("time")}Z`)}` };
  return { to: to === "offset" ? fields.text("offset") : to };
}

/** @param {Fields} fields */
export async function resetOffsets(fields) {
  const request = { ...target(fields), topic: fields.optional("topic"), partitions: fields.numbers("partitions") };
  const isPreview = JSON.stringify(request) !== previewed;
  const plan = await fields.send({ ...request, dry_run: isPreview });
  if (!isPreview) return finish("Reset the offsets.");
  const isPossible = plan.active_members === 0;
  const warnings = plan.warnings.map((/** @type {string} */ text) => create("p", "notice warn", `Warning: ${text}.`));
  showPreview(fields.form, isPossible ? JSON.stringify(request) : "", ...warnings, ...describe(plan.changes));
  if (!isPossible) throw new Error("The group has active members. Stop its consumers to apply this reset.");
}

on("input", "form[data-form=reset-offsets]", HTMLFormElement, (form) => showPreview(form, ""));
