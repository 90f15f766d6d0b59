// nginx in front of each node's console, with the configuration that the manual gives.

import { spawn } from "node:child_process";
import fs from "node:fs";
import path from "node:path";

/** Whether the tests go through nginx, as `cargo xtask console --proxy` requests. */
export const USES_PROXY = Boolean(process.env.ODEON_TEST_PROXY);
export const PREFIX = USES_PROXY ? "/odeon" : "";

/** Starts nginx. `ports` are pairs of a port to listen on and the port of a console. */
export function startProxy(directory, ports) {
  const manual = fs.readFileSync(new URL("../../../docs/console.md", import.meta.url), "utf8");
  const [, directives] = manual.match(/```nginx\n(.*?)```/s);
  const servers = ports.map(([own, node]) => `server { listen 127.0.0.1:${own};\n${directives.replace("9644", node)}}`);
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`);
  const config = path.join(directory, "nginx.conf");
  fs.writeFileSync(config, `daemon off; master_process off; pid nginx.pid; error_log stderr crit; events {}
    http { access_log off; ${[...temporary, ...servers].join("\n")} }`);
  return spawn("nginx", ["-p", directory, "-c", config], { stdio: ["ignore", "ignore", "inherit"] });
}
