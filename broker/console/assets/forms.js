// What each form does when it is submitted. A form names its handler in `data-form`.

import { confirmAction, finish, messageOf, once, send } from "./actions.js";
import { createConnector, editConnector } from "./connector_form.js";
import { find, on } from "./dom.js";
import { exportRecords } from "./export.js";
import { Fields, pathOf } from "./fields.js";
import { resetOffsets } from "./offset_reset.js";
import { produce, resend } from "./record_form.js";

/**
 * @param {Fields} fields
 * @param {string} name
 */
function setPassword(fields, name) {
  return send("PUT", pathOf("/users", name), { password: fields.text("password") });
}

/** @type {Record<string, (fields: Fields) => Promise<unknown>>} */
const HANDLERS = {
  confirm: (fields) => confirmAction(fields.text("typed")),
  "create-connector": createConnector,
  "edit-connector": editConnector,
  "edit-letter": resend,
  "edit-record": produce,
  export: exportRecords,
  produce,
  resend,
  "reset-offsets": resetOffsets,

  async login(fields) {
    const token = fields.optional("token");
    await fields.send(token ? { token } : { user: fields.text("user"), password: fields.text("password") });
    location.reload();
  },

  async "delete-offsets"(fields) {
    const [url, topic] = [fields.form.dataset.url ?? "", fields.text("topic")];
    await send("DELETE", `${url}${url.includes("?") ? "&" : "?"}topic=${encodeURIComponent(topic)}`);
    // A group without offsets may disappear.
    return finish(`Deleted the offsets in ${topic}.`, "/groups");
  },

  async "create-topic"(fields) {
    const name = fields.text("name").trim();
    const chosen = ["cleanup.policy", "retention.ms"].map((key) => [key, fields.optional(key)]);
    const configs = Object.fromEntries([...chosen, ...fields.pairs("configs")]);
    const sizes = { partitions: fields.number("partitions"), replication_factor: fields.number("replicas") };
    await fields.send({ name, configs, ...sizes });
    await finish(`Created the topic ${name}.`, pathOf("/topics", name));
  },

  async "add-partitions"(fields) {
    await fields.send({ count: fields.number("count") });
    await finish(`The topic now has ${fields.number("count")} partitions.`);
  },

  async "edit-config"(fields) {
    await fields.send({ configs: { [fields.text("key")]: fields.text("value").trim() } });
    await finish(`Changed ${fields.text("key")}.`);
  },

  async "add-user"(fields) {
    const name = fields.text("name").trim();
    // The same request sets the password of an existing user, which must not happen by accident.
    /** @type {{items: {name: string}[]}} */
    const similar = await send("GET", `/users?${new URLSearchParams({ search: name, per_page: "1000" })}`);
    if (similar.items.some((user) => user.name === name)) throw new Error(`The user ${name} already exists.`);
    await setPassword(fields, name);
    await finish(`Added the user ${name}.`);
  },

  async "set-password"(fields) {
    await setPassword(fields, fields.text("name"));
    await finish(`Changed the password of ${fields.text("name")}.`);
  },

  async "add-acls"(fields) {
    const user = fields.text("principal").trim();
    const keys = ["permission", "resource_type", "name", "pattern_type", "host"];
    const common = Object.fromEntries(keys.map((key) => [key, fields.optional(key)]));
    const principal = user.includes(":") ? user : `User:${user}`;
    const acls = fields.data.getAll("operation").map((operation) => ({ ...common, principal, operation }));
    if (acls.length === 0) throw new Error("Choose at least one operation.");
    await fields.send({ acls });
    await finish(acls.length === 1 ? "Added the ACL." : `Added ${acls.length} ACLs.`);
  },
};

on("submit", "form[data-form]", HTMLFormElement, (form, event) => {
  event.preventDefault();
  const button = (event instanceof SubmitEvent && event.submitter?.getAttribute("value")) || "";
  const problem = find(form, ".form-error", HTMLElement);
  problem.replaceChildren();
  const handle = () => HANDLERS[form.dataset.form ?? ""](new Fields(form, button));
  once(form, () => handle().catch((error) => problem.replaceChildren(messageOf(error))));
});
