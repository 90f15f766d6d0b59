// Three nodes of the binary that ODEON_BINARY names, on free loopback ports.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import readline from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";

import { PREFIX, USES_PROXY, startProxy } from "./proxy.mjs";

const BINARY = process.env.ODEON_BINARY;
if (!BINARY) throw new Error("ODEON_BINARY is not set; run this through `cargo xtask console`");

export const TIMEOUT_MS = 60_000;
export const NODES = [1, 2, 3];

/** Repeats `check` until it does not throw, and returns its result. */
export async function eventually(check, timeout = TIMEOUT_MS) {
  const deadline = Date.now() + timeout;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await delay(200);
    }
  }
}

/** The first of `count` consecutive free ports, below the ephemeral range so that a killed node gets them back. */
function freePorts(count) {
  return eventually(async () => {
    const first = 20_000 + Math.floor(Math.random() * 12_000);
    for (let port = first; port < first + count; port++) {
      const server = net.createServer().listen(port, "127.0.0.1");
      await once(server, "listening");
      await once(server.close(), "close");
    }
    return first;
  });
}

export class Cluster {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), "odeon-console-"));
  /** The super user of a secured cluster. */
  admin;
  /** The address of Connect's REST API on node 1. */
  connectUrl;
  /** The address of the schema registry on node 1. */
  registryUrl;
  #firstPort;
  #ids;
  #nodes = new Map();
  #clients = [];
  #settings;

  /** With `secure`, the cluster is that of `odeon secure init`: it has logins and ACLs. */
  static async start({ secure = false, settings = [], ids = NODES } = {}) {
    const cluster = new Cluster();
    cluster.#ids = ids;
    process.on("exit", () => cluster.stop());
    for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
    cluster.#settings = ["offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", ...settings];
    cluster.#firstPort = await freePorts(12);
    fs.mkdirSync(cluster.file(""));
    if (secure) {
      await cluster.#run(["secure", "init", "--hosts", cluster.addresses]);
      const client = fs.readFileSync(path.join(cluster.directory, "odeon-secure/admin.properties"), "utf8");
      cluster.admin = { username: "admin", password: client.match(/password="([^"]+)"/)[1] };
    }
    if (USES_PROXY) {
      if (!secure) cluster.#settings.push("odeon.http.console.open=true");
      const ports = ids.map((id) => [cluster.#port(id, 3), cluster.#port(id, 2)]);
      cluster.#clients.push(startProxy(cluster.directory, ports));
      await eventually(() => fetch(cluster.url()));
    }
    await Promise.all(ids.map((id) => cluster.startNode(id)));
    return cluster;
  }

  #port(id, offset) {
    return this.#firstPort + (id - 1) * 4 + offset;
  }

  get addresses() {
    return this.#ids.map((id) => `127.0.0.1:${this.#port(id, 0)}`).join(",");
  }

  /** The address of a node's console. */
  url(id = 1) {
    return `http://127.0.0.1:${this.#port(id, USES_PROXY ? 3 : 2)}${PREFIX}`;
  }

  /** The path of a file that connectors may use. */
  file(name) {
    return path.join(this.directory, "odeon-files", name);
  }

  /** Starts a node with these `KEY=VALUE` settings, and waits until it is ready. */
  async startNode(id, ...settings) {
    const identity = this.admin
      ? ["--config", `odeon-secure/node-${id}/server.properties`]
      : ["--cluster", this.addresses, "--node", `${id}`];
    const ports = ["--console", `127.0.0.1:${this.#port(id, 2)}`, "--connect", "127.0.0.1:0"];
    if (id === 1) ports.push("--registry", "127.0.0.1:0");
    const overrides = [...this.#settings, ...settings].flatMap((setting) => ["--set", setting]);
    const log = path.join(this.directory, `${id}.log`);
    const node = spawn(BINARY, ["start", "--json", ...identity, ...ports, ...overrides], {
      cwd: this.directory,
      stdio: ["ignore", "pipe", fs.openSync(log, "a")],
    });
    this.#nodes.set(id, node);
    for await (const line of readline.createInterface(node.stdout)) {
      const { connect, registry } = JSON.parse(line);
      if (id === 1) [this.connectUrl, this.registryUrl] = [`http://${connect}`, `http://${registry}`];
      return;
    }
    throw new Error(`node ${id} did not start:\n${fs.readFileSync(log, "utf8")}`);
  }

  pid(id) {
    return this.#nodes.get(id).pid;
  }

  async kill(id) {
    const node = this.#nodes.get(id);
    this.#nodes.delete(id);
    if (node.kill("SIGKILL")) await once(node, "exit");
  }

  async #run(command, input = "") {
    const running = promisify(execFile)(BINARY, command, { cwd: this.directory, maxBuffer: 1 << 26 });
    running.child.stdin.on("error", () => {}).end(input);
    return (await running).stdout;
  }

  #withConnection(command) {
    if (command[0] === "dump-log") return command;
    const address = command[0] === "connector" ? ["--url", this.connectUrl] : ["--bootstrap", this.addresses];
    return [...command, ...address, ...(this.admin ? ["--command-config", "odeon-secure/admin.properties"] : [])];
  }

  /** Runs the command line against the cluster. `command` is a list of arguments, or a string of words. */
  cli(command, input) {
    return this.#run(this.#withConnection(Array.isArray(command) ? command : command.split(" ")), input);
  }

  /** Creates a connector that writes to `NAME.txt`. By default, it fails at a record that is not JSON. */
  async addFileSink(name, config) {
    const defaults = {
      "connector.class": "FileStreamSink",
      file: `${name}.txt`,
      "value.converter": "JsonConverter",
      "value.converter.schemas.enable": "false",
    };
    const body = JSON.stringify({ name, config: { ...defaults, ...config } });
    const headers = { "content-type": "application/json" };
    if (this.admin) headers.authorization = `Basic ${btoa(`${this.admin.username}:${this.admin.password}`)}`;
    const response = await fetch(`${this.connectUrl}/connectors`, { method: "POST", headers, body });
    if (!response.ok) throw new Error(await response.text());
  }

  /** Starts a command that runs until it is killed or the cluster stops. */
  background(command, stdout = "ignore") {
    const options = { cwd: this.directory, stdio: ["pipe", stdout, "ignore"] };
    const client = spawn(BINARY, this.#withConnection(command.split(" ")), options);
    client.stdin.on("error", () => {});
    this.#clients.push(client);
    return client;
  }

  /** Ends all processes and deletes the data. */
  stop() {
    for (const child of [...this.#clients, ...this.#nodes.values()]) child.kill("SIGKILL");
    fs.rmSync(this.directory, { recursive: true, force: true, maxRetries: 10 });
  }
}
