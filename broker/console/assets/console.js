// The entry point: the theme button, keyboard shortcuts and small controls.

import { toast } from "./actions.js";
import { find, on } from "./dom.js";
import "./forms.js";
import "./records.js";

on("click", "#theme", HTMLButtonElement, () => {
  const root = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  root.dataset.theme = (root.dataset.theme ?? system) === "dark" ? "light" : "dark";
  localStorage.setItem("odeon-theme", root.dataset.theme);
});

let previousKey = "";

document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const keys = previousKey === "g" ? `g ${event.key}` : event.key;
  previousKey = keys;
  const target = document.querySelector(`[data-shortcut="${CSS.escape(keys)}"]`);
  if (!(target instanceof HTMLElement)) return;
  event.preventDefault();
  if (target instanceof HTMLInputElement) target.focus();
  else target.click();
});

on("click", "[data-expand]", HTMLButtonElement, (button) => {
  for (const branch of find(document, "#trees", HTMLElement).querySelectorAll("details")) {
    branch.open = button.dataset.expand === "all";
  }
});

on("click", "[data-copy]", HTMLButtonElement, async (button) => {
  const text = button.dataset.copy ?? "";
  // Browsers offer the clipboard only to pages on loopback or with TLS.
  const copied = navigator.clipboard?.writeText(text).then(() => true, () => false);
  toast((await copied) ? "Copied." : "The browser does not allow copying here. Select the text instead.");
});

/** @param {HTMLFormElement} form Shows the fields whose `data-when="NAME:VALUE ..."` matches the form's choice. */
function showRelevantFields(form) {
  for (const field of form.querySelectorAll("[data-when]")) {
    const [name, values] = (field.getAttribute("data-when") ?? "").split(":");
    const isRelevant = values.split(" ").includes(find(form, `select[name="${name}"]`, HTMLSelectElement).value);
    field.toggleAttribute("hidden", !isRelevant);
    for (const input of field.querySelectorAll("input, select, textarea")) {
      input.toggleAttribute("disabled", !isRelevant);
    }
  }
}

on("change", "form", HTMLFormElement, showRelevantFields);
for (const form of document.forms) showRelevantFields(form);
