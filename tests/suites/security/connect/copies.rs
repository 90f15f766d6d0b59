//! What the worker does for the connectors of `odeon copy`.

use odeon_client::AclOperation::{AlterConfigs, Delete};
use odeon_client::AclResourceType::{Group, Topic};
use odeon_client::{Acl, NewTopic};
use odeon_connect::copies::{TableState, TableStatus};
use odeon_connect::{ConnectError, Plugin, Result, Sink, SinkRecord, TaskContext};
use serde_json::{Value, json};

use super::site::{Site, with_worker};
use super::{sink, source};
use crate::security::http::Http;
use crate::security::pki::until;

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Config {}

/// Reports three tables, and fails at each record with the outcome of a signal.
struct Signaller(TaskContext);

impl Sink for Signaller {
    const NAME: &'static str = "Signaller";
    type Config = Config;

    async fn open(_: Config, task: &TaskContext) -> Result<Self> {
        let table = |name: &str, state, last_equal_ms| TableStatus {
            table: name.into(),
            state,
            last_equal_ms,
            ..TableStatus::default()
        };
        task.set_tables(vec![
            table("s.equal", TableState::Equal, Some(86_400_000)),
            table("s.<new>", TableState::Loading, None),
            table("s.dropped", TableState::Excluded, None),
        ]);
        Ok(Self(task.clone()))
    }

    async fn put(&mut self, _: &[SinkRecord]) -> Result<()> {
        self.0.signal_source("{}".into()).await?;
        Err(ConnectError::fatal("the signal was queued"))
    }
}

fn signaller(topic: &str) -> Value {
    json!({"connector.class": "Signaller", "topics": topic, "copy.id": "1"})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sink_signals_only_its_own_source() {
    let site = Site::start(with_worker().plugin(Plugin::sink::<Signaller>()), 1).await;
    for (copy, owner, id, expected) in [
        ("own", "alice", "1", "the signal was queued"),
        ("other", "alice", "2", "has no source connector"),
        ("foreign", "worker", "1", "does not own the connector"),
        ("denied", "alice", "1", "lacks AlterConfigs"),
    ] {
        let (from, to) = (format!("copy-{copy}-source"), format!("copy-{copy}-sink"));
        assert_eq!(site.put(owner, &from, source(json!({"copy.id": id}))).await, 201);
        if copy == "denied" {
            let acl = Acl::allow("User:alice", AlterConfigs, Group, "connect-copy-denied-source");
            site.admin.create_acls(&[acl.denied()]).await.unwrap();
        }
        assert_eq!(site.put("alice", &to, signaller("alice-in")).await, 201);
        site.until_trace_has(&to, expected).await;
    }
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_the_topics_of_a_copy_needs_its_stopped_connector_and_the_right() {
    let site = Site::start(with_worker(), 1).await;
    let topics = ["copy.c.1.t.a", "copy.c.12.t.a"];
    site.admin.create_topics(&topics.map(NewTopic::named), false).await.unwrap();
    let config = sink(json!({"topics": "alice-in", "copy.id": "1"}));
    assert_eq!(site.put("alice", "copy-c-sink", config).await, 201);
    let send = async |user: &str, method: &str, route: &str| {
        site.http
            .user(user)
            .send(method, &format!("/connectors/copy-c-sink/{route}"), Value::Null)
            .await
            .status
    };
    assert_eq!(send("alice", "DELETE", "copy-topics").await, 409);
    send("alice", "PUT", "stop").await;
    until("the connector stops", async || send("alice", "DELETE", "copy-topics").await != 409)
        .await;
    assert_eq!(send("alice", "DELETE", "copy-topics").await, 403);
    site.admin
        .create_acls(&[Acl::allow("User:*", Delete, Topic, "copy.").prefixed()])
        .await
        .unwrap();
    assert_eq!(send("bob", "DELETE", "copy-topics").await, 403);
    assert_eq!(send("alice", "DELETE", "copy-topics").await, 204);
    until("only the other copy's topic is left", async || {
        let all = site.admin.cluster().await.unwrap().topics();
        topics.map(|name| all.iter().any(|topic| &*topic.name == name)) == [false, true]
    })
    .await;
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metric_and_the_console_show_when_each_table_was_equal() {
    let site = Site::start(with_worker().plugin(Plugin::sink::<Signaller>()).console(0), 1).await;
    assert_eq!(site.put("alice", "copy-c-sink", signaller("alice-out")).await, 201);
    let name = "odeon_copy_last_equal_timestamp_seconds";
    until("the metric", async || site.nodes[0].metrics().await.contains("s.equal")).await;
    let metrics = site.nodes[0].metrics().await;
    assert_eq!(
        Vec::from_iter(metrics.lines().filter_map(|line| line.strip_prefix(name))),
        [r#"{copy="c",table="s.equal"} 86400"#, r#"{copy="c",table="s.<new>"} 0"#]
    );
    let console = Http::to(site.nodes[0].console().unwrap()).user("worker");
    let page = console.get("/connectors/copy-c-sink").await.text;
    assert!(page.contains("1970-01-02 00:00:00") && page.contains("s.&lt;new&gt;"), "{page}");
    site.stop().await;
}
