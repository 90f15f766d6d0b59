//! Odeon nodes or Connect workers, and their REST API.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::process::target_directory;
use super::{Process, Scratch, free_port, http_client, request_json, wait_for};

/// `base` with the keys of `changes`. A null removes its key.
pub(crate) fn merged(mut base: Value, changes: Value) -> Value {
    let keys = base.as_object_mut().unwrap();
    keys.extend(changes.as_object().unwrap().clone());
    keys.retain(|_, value| !value.is_null());
    base
}

/// The setting that allows files in every scratch directory.
fn file_dirs(directory: &Scratch) -> String {
    let parent = directory.path().parent().unwrap();
    format!("odeon.connect.file.dirs={}", parent.display())
}

/// One node or a cluster. Each node is a Connect worker, and a broker unless [`Self::start_workers`] started it.
pub(crate) struct Odeon {
    pub(crate) nodes: Vec<Process>,
    /// The REST API of each node, as `http://HOST:PORT`.
    pub(crate) urls: Vec<String>,
    pub(crate) bootstrap: String,
    pub(crate) http: reqwest::Client,
    /// The nodes' working directory.
    pub(crate) directory: Scratch,
}

impl Odeon {
    pub(crate) async fn start() -> Self {
        Self::start_with(1, &[]).await
    }

    /// `settings` are of the form `KEY=VALUE`. Connectors may open files in every [`Scratch`] directory.
    pub(crate) async fn start_with(count: usize, settings: &[&str]) -> Self {
        Self::start_binary(&Self::binary(), count, settings).await
    }

    /// One node of the release that `ODEON_RELEASED_BINARY` names.
    pub(crate) async fn start_released() -> Self {
        let binary = std::env::var("ODEON_RELEASED_BINARY");
        Self::start_binary(&binary.expect("ODEON_RELEASED_BINARY is not set"), 1, &[]).await
    }

    /// Kills each node if it runs, and starts the current binary on its data.
    pub(crate) async fn upgrade(&mut self) {
        for node in 0..self.nodes.len() {
            self.nodes[node].program = Self::binary();
            self.restart(node).await;
        }
    }

    async fn start_binary(binary: &str, count: usize, settings: &[&str]) -> Self {
        let directory = Scratch::new();
        let address = |_| format!("127.0.0.1:{}", free_port());
        let bootstrap = (0..count).map(address).collect::<Vec<_>>().join(",");
        let files = file_dirs(&directory);
        let (mut nodes, mut urls) = (Vec::new(), Vec::new());
        for index in 0..count {
            let (mut node, rest) = (Process::new(binary, directory.path()), address(index));
            match count {
                1 => node.add_args(["--listen", &bootstrap]),
                _ => node.add_args(["--cluster", &bootstrap, "--node", &(index + 1).to_string()]),
            };
            node.add_args([
                "--console",
                "off",
                "--connect",
                &rest,
                "--data",
                &format!("data-{index}"),
            ]);
            for setting in [&*files].iter().chain(settings) {
                node.add_args(["--set", setting]);
            }
            node.spawn();
            nodes.push(node);
            urls.push(format!("http://{rest}"));
        }
        Self::ready(nodes, urls, bootstrap, directory).await
    }

    /// Workers without a broker: Kafka Connect's if `jars` names its directory, or else Odeon's. `settings` are lines
    /// of their properties files.
    pub(crate) async fn start_workers(
        count: usize,
        bootstrap: &str,
        group: &str,
        jars: Option<&str>,
        settings: &str,
    ) -> Self {
        let (directory, mut nodes, mut urls) = (Scratch::new(), Vec::new(), Vec::new());
        let mut lines = format!("bootstrap.servers={bootstrap}\ngroup.id={group}\n{settings}\n");
        lines += &format!("plugin.discovery=service_load\n{}\n", file_dirs(&directory));
        for part in ["config", "offset", "status"] {
            lines += &format!("{part}.storage.topic={group}-{part}\n");
            lines += &format!("{part}.storage.replication.factor=1\n");
        }
        for part in ["key", "value"] {
            lines += &format!("{part}.converter=org.apache.kafka.connect.json.JsonConverter\n");
        }
        for index in 0..count {
            let url = format!("http://127.0.0.1:{}", free_port());
            let own = format!("{lines}listeners={url}\n");
            let file = directory.write(&format!("{index}.properties"), own);
            let program = jars.map_or_else(Self::binary, |_| "java".to_owned());
            let mut node = Process::new(&program, directory.path());
            match jars {
                // The heap and the collector are those of Kafka's start script.
                Some(jars) => node
                    .add_args(["-Xms256M", "-Xmx2G", "-XX:+UseG1GC"])
                    .add_args(["-cp", &format!("{jars}/*")])
                    .add_args(["org.apache.kafka.connect.cli.ConnectDistributed"]),
                None => node.add_args(["connect", "--config"]),
            };
            node.add_args([file]).spawn();
            nodes.push(node);
            urls.push(url);
        }
        Self::ready(nodes, urls, bootstrap.to_owned(), directory).await
    }

    async fn ready(
        nodes: Vec<Process>,
        urls: Vec<String>,
        bootstrap: String,
        directory: Scratch,
    ) -> Self {
        let mut odeon = Self { nodes, urls, bootstrap, http: http_client(None), directory };
        for index in 0..odeon.nodes.len() {
            odeon.wait_ready(index).await;
        }
        odeon
    }

    /// `ODEON_BINARY`, or the debug build.
    pub(crate) fn binary() -> String {
        let default = || target_directory().join("debug/odeon");
        let path = std::env::var_os("ODEON_BINARY").map_or_else(default, PathBuf::from);
        let found = path.canonicalize();
        let found = found.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        found.to_str().unwrap().to_owned()
    }

    /// Kills a node with `SIGKILL` if it runs, starts it, and waits until its REST API responds.
    pub(crate) async fn restart(&mut self, node: usize) {
        self.nodes[node].spawn();
        self.wait_ready(node).await;
    }

    async fn wait_ready(&mut self, node: usize) {
        let is_kafka = self.nodes[node].program == "java";
        let path = if is_kafka { "health" } else { "connectors" };
        let (http, url) = (&self.http, format!("{}/{path}", self.urls[node]));
        self.nodes[node].wait_ready(async || http.get(&url).send().await?.error_for_status()).await;
    }

    /// The logs of all nodes.
    pub(crate) fn log(&self) -> String {
        self.nodes.iter().map(Process::log).collect()
    }

    /// Sends a request to the first node that responds, and returns the status and the body.
    pub(crate) async fn rest(&self, method: &str, path: &str, body: Option<Value>) -> (u16, Value) {
        wait_for(&format!("a response to {method} {path}"), async || {
            let mut failures = Vec::new();
            for url in &self.urls {
                match request_json(&self.http, method, &format!("{url}{path}"), body.as_ref()).await
                {
                    Ok((503, body)) => failures.push(body.to_string()),
                    Ok(response) => return Ok(response),
                    Err(error) => failures.push(error.to_string()),
                }
            }
            Err(failures)
        })
        .await
    }

    /// Sends a request that must succeed, and returns the body of the response.
    pub(crate) async fn expect(&self, method: &str, path: &str, body: Option<Value>) -> Value {
        let (status, body) = self.rest(method, path, body).await;
        assert!(status < 300, "{method} {path}: {status} {body}");
        body
    }

    /// Creates a connector, or replaces its configuration.
    pub(crate) async fn create(&self, name: &str, config: Value) {
        self.expect("PUT", &format!("/connectors/{name}/config"), Some(config)).await;
    }

    pub(crate) async fn delete(&self, name: &str) {
        self.expect("DELETE", &format!("/connectors/{name}"), None).await;
    }

    /// Validates a configuration. Returns a line `KEY: MESSAGE` for each error, so nothing if it is valid.
    pub(crate) async fn validate(&self, config: Value) -> String {
        let class = config["connector.class"].as_str().unwrap();
        let path = format!("/connector-plugins/{class}/config/validate");
        let result =
            self.expect("PUT", &path, Some(merged(json!({"name": "validated"}), config))).await;
        let mut lines = String::new();
        for value in result["configs"].as_array().unwrap().iter().map(|key| &key["value"]) {
            for error in value["errors"].as_array().into_iter().flatten() {
                lines +=
                    &format!("{}: {}\n", value["name"].as_str().unwrap(), error.as_str().unwrap());
            }
        }
        lines
    }

    /// Kafka Connect's status of a connector.
    pub(crate) async fn status(&self, name: &str) -> Value {
        self.rest("GET", &format!("/connectors/{name}/status"), None).await.1
    }

    /// What `odeon connector describe` shows: the lag, the counters, the warnings and the last error.
    pub(crate) async fn describe(&self, name: &str) -> Value {
        self.rest("GET", &format!("/odeon/connectors/{name}"), None).await.1
    }

    /// Waits until the connector has tasks, and all are in `state`. Returns the first task's trace, if any.
    pub(crate) async fn wait_state(&self, name: &str, state: &str) -> String {
        wait_for(&format!("the tasks of {name} to be {state}"), async || {
            let status = self.status(name).await;
            match status["tasks"].as_array().map(Vec::as_slice) {
                Some(tasks @ [first, ..]) if tasks.iter().all(|task| task["state"] == state) => {
                    Ok(first["trace"].as_str().unwrap_or_default().to_owned())
                }
                _ => Err(status.to_string()),
            }
        })
        .await
    }

    /// Waits until a task has failed and is not retried. Returns its trace.
    pub(crate) async fn wait_fatal(&self, name: &str) -> String {
        wait_for(&format!("a task of {name} to fail permanently"), async || {
            let details = self.describe(name).await;
            let mut tasks = details["tasks"].as_array().into_iter().flatten();
            let failed = tasks.find(|task| task["state"] == "FAILED" && task["retrying"] == false);
            let trace = failed.and_then(|task| task["trace"].as_str());
            trace.map(str::to_owned).ok_or_else(|| details["tasks"].to_string())
        })
        .await
    }

    /// Waits until a sink has committed all the records of its topics.
    pub(crate) async fn wait_caught_up(&self, name: &str) {
        wait_for(&format!("{name} to have no lag"), async || {
            let details = self.describe(name).await;
            (details["lag"] == 0)
                .then_some(())
                .ok_or_else(|| format!("lag {}, {}", details["lag"], details["tasks"]))
        })
        .await;
    }

    /// The committed offsets, each as `{"partition": ..., "offset": ...}`.
    pub(crate) async fn offsets(&self, name: &str) -> Vec<Value> {
        let offsets = self.expect("GET", &format!("/connectors/{name}/offsets"), None).await;
        offsets["offsets"].as_array().unwrap().clone()
    }

    /// Stops a connector, so that its offsets can be changed, and waits until its tasks are gone.
    pub(crate) async fn stop_connector(&self, name: &str) {
        self.expect("PUT", &format!("/connectors/{name}/stop"), None).await;
        wait_for(&format!("{name} to stop"), async || {
            let status = self.status(name).await;
            let is_stopped =
                status["connector"]["state"] == "STOPPED" && status["tasks"] == json!([]);
            is_stopped.then_some(()).ok_or_else(|| status.to_string())
        })
        .await;
    }

    pub(crate) async fn resume_connector(&self, name: &str) {
        self.expect("PUT", &format!("/connectors/{name}/resume"), None).await;
    }
}
