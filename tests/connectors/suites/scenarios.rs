//! Runs the scripts in `fixtures/scenarios`. Most cause a problem, apply its advice, and compare the data.
//!
//! A scenario starts with `# TITLE`, and `ODEON_SCENARIO` selects titles. Each line is a step, which an indented line
//! continues. `@` is the scenario's name for its connector, topic and table. `KIND` and `PORT` are the server's,
//! `FREE` is a free port, and `FILES` an allowed directory. `<<3*c%,>>` is `c0,c1,c2,`. A step or title after
//! `[postgresql mysql]` applies only to those servers. A step that ends with `=> LINE ; LINE` is repeated until that is
//! its output. `%40` is a literal `@`.
//!
//! | Step | Effect |
//! |---|---|
//! | `defaults`, `set KEY=VALUE...` | Configures the following scenarios, or this one. `~` is a space. |
//! | `start`, `commits` | Submits the configuration; also waits until the sink has no lag. |
//! | `says`, `advises TEXT` | Submits it, and waits for the text in the response, the status or the log. |
//! | `follow [KEY=VALUE...]` | Submits settings that the message names: by default those in the text. |
//! | `execute WORD` | Runs the message as SQL from that word on, and restarts the connector. |
//! | `produce KEY VALUE ; ...` | Produces JSON. `typed KEY TYPE LOGICAL VALUE` gives the field `v` a schema. |
//! | `sql`, `sh`, `request METHOD PATH [BODY]` | Runs SQL, a shell command, or a request to the server. |
//! | `rest METHOD PATH [BODY]` | Calls Connect's API, and outputs the status and any error. |
//! | `values`, `stored [NAME]`, `problems` | Outputs the topic, an index or bucket, or the number of problems. |
//! | `node [OPTION...]`, `offline COMMAND` | Restarts the node with more options, or around a shell command. |
//! | `released`, `upgrade`, `server [COMMAND]` | Starts release 0.1.0; upgrades it; restarts the server. |

use std::panic::AssertUnwindSafe;
use std::process::Command;
use std::time::Duration;

use futures_util::FutureExt;
use serde_json::{Value, json};

use crate::harness::{
    self, Minio, Mosquitto, Odeon, OpenSearch, Scratch, SourceDatabase, USER, merged, wait_within,
};

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) enum Server {
    None,
    Sql(SourceDatabase),
    Search(&'static OpenSearch),
    S3(Box<Minio>),
    Mqtt(Mosquitto),
}

impl Server {
    fn kind_and_port(&self) -> (String, u16) {
        match self {
            Self::None => (String::new(), 0),
            Self::Sql(SourceDatabase::Postgres(server)) => ("postgresql".into(), server.port),
            Self::Sql(SourceDatabase::MySql(server)) => {
                (format!("{:?}", server.flavor).to_lowercase(), server.port)
            }
            Self::Search(server) => (String::new(), server.port),
            Self::S3(server) => (String::new(), server.port),
            Self::Mqtt(server) => (String::new(), server.port),
        }
    }

    /// Runs `command` in the directory of the stopped server.
    async fn restart(&mut self, command: &str) {
        macro_rules! restart {
            ($server:ident) => {{
                $server.process.stop().await;
                harness::run(
                    Command::new("sh").args(["-ec", command]).current_dir($server.directory.path()),
                );
                $server.restart().await;
            }};
        }
        match self {
            Self::Sql(SourceDatabase::Postgres(server)) => restart!(server),
            Self::Sql(SourceDatabase::MySql(server)) => restart!(server),
            Self::Mqtt(server) => restart!(server),
            _ => panic!("this server cannot restart"),
        }
    }
}

struct Runner {
    odeon: Odeon,
    server: Server,
    files: Scratch,
    name: String,
    config: Value,
    /// The last expected text, and the whole message that had it.
    said: (String, String),
    /// The length of the log that earlier steps have read.
    log_start: usize,
}

/// Runs all scenarios of a script, and then fails if one has.
pub(crate) fn run(script: &str, server: Server) -> impl Future<Output = ()> {
    let path = format!("{}/fixtures/scenarios/{script}.txt", env!("CARGO_MANIFEST_DIR"));
    Box::pin(async move {
        let ((kind, port), files) = (server.kind_and_port(), Scratch::new());
        let script = expand(&std::fs::read_to_string(path).unwrap().replace("\n  ", " "));
        let script = script.replace("PORT", &port.to_string()).replace("KIND", &kind);
        let script = script.replace("FREE", &harness::free_port().to_string());
        let script = script.replace("FILES", files.path().to_str().unwrap());
        let (name, config, said, log_start) = Default::default();
        let mut runner =
            Runner { odeon: Odeon::start().await, server, files, name, config, said, log_start };
        let filter = std::env::var("ODEON_SCENARIO").unwrap_or_default();
        let (mut defaults, mut failed) = ("", Vec::new());
        for (number, block) in script.split("\n\n").enumerate() {
            defaults = block.strip_prefix("defaults ").unwrap_or(defaults);
            let mut lines = block.lines().map(|line| for_server(line, &kind));
            let is_selected = |title: &&str| {
                title.starts_with('#') && filter.split('|').any(|part| title.contains(part))
            };
            let Some(title) = lines.next().flatten().filter(is_selected) else {
                continue;
            };
            let name = format!("case{number}");
            runner.config = merged(json!({}), settings(&defaults.replace('@', &name)));
            (runner.name, runner.log_start) = (name.clone(), runner.odeon.log().len());
            for line in lines.flatten().map(|line| line.replace('@', &name).replace("%40", "@")) {
                if AssertUnwindSafe(Box::pin(runner.step(&line))).catch_unwind().await.is_err() {
                    failed.push(format!("{title}: {line:.100}"));
                    break;
                }
            }
            runner.odeon.rest("DELETE", &format!("/connectors/{name}"), None).await;
        }
        assert!(failed.is_empty(), "{failed:#?}");
    })
}

fn for_server<'a>(line: &'a str, kind: &str) -> Option<&'a str> {
    match line.strip_prefix('[').and_then(|rest| rest.split_once("] ")) {
        Some((kinds, line)) => kinds.contains(kind).then_some(line),
        None => Some(line),
    }
}

fn expand(script: &str) -> String {
    let Some((before, rest)) = script.split_once("<<") else {
        return script.into();
    };
    let (repeated, after) = rest.split_once(">>").unwrap();
    let (count, text) = repeated.split_once('*').unwrap();
    let copies =
        (0..count.parse().unwrap()).map(|index: u32| text.replace('%', &index.to_string()));
    format!("{before}{}{}", String::from_iter(copies), expand(after))
}

/// The words `KEY=VALUE` of a text. An empty value removes its key.
fn settings(text: &str) -> Value {
    let pairs = text.split_whitespace().filter_map(|word| word.split_once('='));
    pairs.map(|(key, value)| (key, (!value.is_empty()).then(|| value.replace('~', " ")))).collect()
}

/// All strings of a JSON value.
fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(entries) => entries.values().flat_map(strings).collect(),
        other => Vec::from_iter(other.as_str()),
    }
}

impl Runner {
    async fn step(&mut self, line: &str) {
        if let Some((line, expected)) = line.split_once(" => ") {
            let compare = async || match self.output(line).await {
                Ok(lines) if lines.join(" ; ") == expected => Ok(()),
                other => Err(format!("{other:?} {}", self.odeon.status(&self.name).await)),
            };
            return wait_within(TIMEOUT, expected, compare).await;
        }
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        match verb {
            "set" => self.config = merged(self.config.take(), settings(rest)),
            "start" => self.start().await,
            "commits" => {
                self.start().await;
                self.odeon.wait_caught_up(&self.name).await;
            }
            "says" | "advises" => self.wait_message(rest).await,
            "follow" => {
                let changes = settings(if rest.is_empty() { &self.said.0 } else { rest });
                assert!(
                    changes.as_object().unwrap().keys().all(|key| self.said.1.contains(key)),
                    "{:?}",
                    self.said
                );
                self.config = merged(self.config.take(), changes);
                self.start().await;
            }
            "execute" => {
                let advice = &self.said.1[self.said.1.find(rest).unwrap()..];
                self.output(&format!("sql {}", advice.split(". ").next().unwrap())).await.unwrap();
                self.start().await;
                self.shell(&format!("odeon connector restart {}", self.name)).unwrap();
            }
            "produce" => {
                let pairs = rest.split(" ; ").map(|pair| pair.split_once(' ').unwrap());
                let records =
                    pairs.map(|(key, value)| (key.parse().unwrap(), value.parse().unwrap()));
                self.odeon.produce(&self.name, records).await;
            }
            "typed" => {
                let words: Vec<_> = rest.splitn(4, ' ').collect();
                let field = json!({"field": "v", "type": words[1], "name": format!("io.debezium.{}", words[2])});
                let payload = json!({"v": words[3].parse::<Value>().unwrap()});
                let value =
                    json!({"schema": {"type": "struct", "fields": [field]}, "payload": payload});
                self.odeon.produce(&self.name, [(words[0].parse().unwrap(), value)]).await;
            }
            "node" | "offline" => {
                self.odeon.nodes[0].stop().await;
                if verb == "offline" {
                    self.shell(rest).unwrap();
                } else {
                    self.odeon.nodes[0].add_args(rest.split_whitespace());
                }
                self.odeon.restart(0).await;
            }
            "released" => (self.odeon, self.log_start) = (Odeon::start_released().await, 0),
            "upgrade" => self.odeon.upgrade().await,
            "server" => self.server.restart(rest).await,
            _ => drop(self.output(line).await.unwrap()),
        }
    }

    async fn start(&self) {
        self.odeon.create(&self.name, self.config.clone()).await;
    }

    async fn wait_message(&mut self, text: &str) {
        let path = format!("/connectors/{}/config", self.name);
        let (status, response) = self.odeon.rest("PUT", &path, Some(self.config.clone())).await;
        let message = wait_within(TIMEOUT, text, async || {
            let details = self.odeon.describe(&self.name).await;
            let log = self.odeon.log();
            // A failure is taken from the status, which does not escape it.
            let warnings = log[self.log_start..].lines().filter(|line| {
                ["task failed", "actor failed", "cannot write a partition"]
                    .iter()
                    .all(|it| !line.contains(it))
            });
            let messages = [&response, &details].into_iter().flat_map(strings).flat_map(str::lines);
            let found = messages.chain(warnings).find(|message| message.contains(text));
            assert!(found.is_some() || status < 300, "{text}: {response}");
            found.map(String::from).ok_or_else(|| details["tasks"].to_string())
        });
        self.said = (text.into(), message.await);
        self.log_start = self.odeon.log().len();
    }

    async fn output(&self, line: &str) -> Result<Vec<String>, String> {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, &self.name));
        Ok(match (verb, &self.server) {
            ("sh", _) => self.shell(rest)?,
            ("values", _) => {
                self.odeon
                    .client()
                    .await
                    .topic(rest, false)
                    .await
                    .map_err(|error| error.to_string())?;
                let events = self.odeon.consume_all(rest).await;
                events.iter().map(|event| event.value.to_string()).collect()
            }
            ("rest", _) => {
                let words: Vec<_> = rest.splitn(3, ' ').collect();
                let body = words.get(2).map(|body| body.parse().unwrap());
                let (status, body) = self.odeon.rest(words[0], words[1], body).await;
                let error = body["message"].as_str().filter(|_| status >= 300);
                [status.to_string()].into_iter().chain(error.map(String::from)).collect()
            }
            ("problems", _) => vec![
                strings(&self.odeon.describe(rest).await["tasks"][0]["problems"]).len().to_string(),
            ],
            ("sql", Server::Sql(database)) => {
                let rows = database.session(USER).await.try_sql(rest).await;
                rows.map_err(|error| error.message)?.iter().map(|row| row.join("|")).collect()
            }
            ("request", Server::Search(server)) => {
                let words: Vec<_> = rest.splitn(3, ' ').collect();
                let body = words.get(2).map(|body| body.parse().unwrap());
                vec![server.expect(words[0], words[1], body).await.to_string()]
            }
            ("request", Server::S3(server)) => {
                let words: Vec<_> = rest.splitn(3, ' ').chain([""]).collect();
                vec![server.request("s3", words[0], words[1], words[2]).await]
            }
            ("stored", Server::Search(server)) => {
                self.odeon.wait_caught_up(&self.name).await;
                server.documents(rest).await.values().map(Value::to_string).collect()
            }
            ("stored", Server::S3(server)) => {
                let bytes: Vec<_> = server.objects(rest).await.into_values().flatten().collect();
                String::from_utf8_lossy(&bytes).lines().map(String::from).collect()
            }
            _ => panic!("unknown step: {line}"),
        })
    }

    /// The command has `odeon` for the node, its data directory in `$DATA`, the servers' in `$SERVERS`, and the manual
    /// in `$DOCS`.
    fn shell(&self, command: &str) -> Result<Vec<String>, String> {
        let output = Command::new("sh")
            .args(["-ec", &format!("odeon() {{ \"$BINARY\" \"$@\"; }}; {command}")])
            .current_dir(self.files.path())
            .env("BINARY", Odeon::binary())
            .env("ODEON_BOOTSTRAP", &self.odeon.bootstrap)
            .env("ODEON_CONNECT_URL", &self.odeon.urls[0])
            .env("DATA", self.odeon.directory.file("data-0"))
            .env("SERVERS", harness::installed(""))
            .env("DOCS", concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs"))
            .output()
            .unwrap();
        let lines = String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect();
        output.status.success().then_some(lines).ok_or_else(|| format!("{command}: {output:?}"))
    }
}
