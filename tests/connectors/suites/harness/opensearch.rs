//! A single node without TLS or users: OpenSearch, or the major version of Elasticsearch in `ODEON_ELASTICSEARCH`.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::{Process, Scratch, free_port, http_client, installed, request_json};

pub(crate) struct OpenSearch {
    pub(crate) process: Process,
    pub(crate) port: u16,
    pub(crate) url: String,
    /// The major version, if the server is Elasticsearch.
    pub(crate) elasticsearch: Option<u8>,
    _directory: Scratch,
}

impl OpenSearch {
    /// Small, so that a test can exceed it.
    pub(crate) const MAX_REQUEST_BYTES: usize = 512 << 10;

    /// One server for all tests, because it is slow to start. Each test must use indices of its own.
    pub(crate) async fn shared() -> &'static Self {
        static SHARED: OnceCell<OpenSearch> = OnceCell::const_new();
        SHARED.get_or_init(Self::start).await
    }

    pub(crate) async fn start() -> Self {
        let (directory, port) = (Scratch::new(), free_port());
        let elasticsearch =
            std::env::var("ODEON_ELASTICSEARCH").ok().map(|major| major.parse().unwrap());
        let (program, env, prefix, home) = match elasticsearch {
            Some(major) => ("elasticsearch", "ES", format!("elasticsearch-{major}"), "server"),
            None => ("opensearch", "OPENSEARCH", "opensearch".to_owned(), "libexec/opensearch"),
        };
        let home = installed(&format!("{prefix}/{home}"));
        for name in ["config", "tmp"] {
            fs::create_dir(directory.file(name)).unwrap();
        }
        for name in ["jvm.options", "log4j2.properties", &format!("{program}.yml")] {
            let text = fs::read_to_string(format!("{home}/config/{name}")).unwrap();
            // The JVM's own logs would go into the installation, which is read-only.
            let lines: Vec<_> = text.lines().filter(|line| !line.contains("logs/")).collect();
            let lines = lines.into_iter().filter(|line| !line.contains("G1"));
            directory.write(&format!("config/{name}"), lines.collect::<Vec<_>>().join("\n"));
        }
        directory.give_to_server();
        let mut process = Process::server(&format!("{home}/bin/{program}"), &directory);
        process.set_env(&format!("{env}_JAVA_HOME"), &installed(&format!("{prefix}/lib/jvm")));
        process.set_env(&format!("{env}_PATH_CONF"), &directory.file("config"));
        process.set_env(&format!("{env}_TMPDIR"), &directory.file("tmp"));
        // A short-lived JVM uses much less CPU time without the optimizing compiler and with the simplest collector.
        let options = "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC";
        process.set_env(&format!("{env}_JAVA_OPTS"), options);
        process.add_args([
            format!("-Ehttp.port={port}"),
            format!("-Ehttp.max_content_length={}b", Self::MAX_REQUEST_BYTES),
            format!("-Etransport.port={}", port + 1),
            format!("-Epath.data={}", directory.file("data")),
            format!("-Epath.logs={}", directory.file("logs")),
        ]);
        process.add_args(["-Ediscovery.type=single-node", "-Enetwork.host=127.0.0.1"]);
        process.add_args(["-Ecluster.routing.allocation.disk.threshold_enabled=false"]);
        if elasticsearch.is_some() {
            process.set_env("CLI_JAVA_OPTS", "-XX:TieredStopAtLevel=1");
            process.add_args([
                "-Expack.security.enabled=false",
                "-Eindices.id_field_data.enabled=true",
            ]);
        }
        let url = format!("http://127.0.0.1:{port}");
        let mut server = Self { process, port, url, elasticsearch, _directory: directory };
        server.restart().await;
        server
    }

    /// Kills the server if it runs, starts it, and waits until its indices are available.
    pub(crate) async fn restart(&mut self) {
        self.process.spawn();
        let url = format!("{}/_cluster/health?wait_for_status=yellow", self.url);
        let http = http_client(None);
        self.process.wait_ready(async || http.get(&url).send().await?.error_for_status()).await;
    }

    /// Returns the status and the body of the response.
    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> (u16, Value) {
        let url = format!("{}{path}", self.url);
        request_json(&http_client(None), method, &url, body.as_ref()).await.unwrap()
    }

    /// Sends a request that must succeed, and returns the body of the response.
    pub(crate) async fn expect(&self, method: &str, path: &str, body: Option<Value>) -> Value {
        let (status, body) = self.request(method, path, body).await;
        assert!(status < 300, "{method} {path}: {status} {body}");
        body
    }

    /// The documents of an index by their ids. A missing index has none.
    pub(crate) async fn documents(&self, index: &str) -> BTreeMap<String, Value> {
        self.request("POST", &format!("/{index}/_refresh"), None).await;
        let mut documents = BTreeMap::new();
        let mut query = json!({"size": 5000, "sort": ["_id"]});
        loop {
            let path = format!("/{index}/_search");
            let (_, found) = self.request("POST", &path, Some(query.clone())).await;
            let Some(hits @ [.., last]) = found["hits"]["hits"].as_array().map(Vec::as_slice)
            else {
                return documents;
            };
            query["search_after"] = last["sort"].clone();
            let entry =
                |hit: &Value| (hit["_id"].as_str().unwrap().to_owned(), hit["_source"].clone());
            documents.extend(hits.iter().map(entry));
        }
    }
}
