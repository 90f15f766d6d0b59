//! The table of metrics in `docs/reference/monitoring.md`, from the metrics of a running node.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_client::{ConsumerConfig, GroupConfig, OffsetReset};
use odeon_connect::{Request, json};

use super::page;
use crate::{ActorSpec, Node};

/// The metrics that have series only with TLS or with a tiered topic, and their label.
const WITHOUT_SERIES: [(&str, &str); 4] = [
    ("odeon_tls_certificate_expiry_timestamp_seconds", "listener"),
    ("odeon_tls_reload_failed", "listener"),
    ("odeon_topic_remote_size_bytes", "topic"),
    ("odeon_topic_upload_lag_bytes", "topic"),
];

struct Idle;

impl actix::Actor for Idle {
    type Context = actix::Context<Self>;
}

/// The metrics of a node with ACLs and an actor, in which a group has read what a connector has written.
async fn scrape() -> String {
    let files = tempfile::tempdir().unwrap();
    #[expect(clippy::disallowed_methods, reason = "the connector's input")]
    std::fs::write(files.path().join("in.log"), "a line\n").unwrap();
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node = Node::builder()
        .actor(ActorSpec::actix("idle", |_| Ok(Idle)))
        .set("authorizer.class.name", authorizer)
        .set("super.users", "User:ANONYMOUS")
        .set("odeon.connect.file.dirs", files.path().to_str().unwrap());
    let node = node.start().await.unwrap();
    let config = json!({"connector.class": "FileSource", "path": "*.log", "topic": "lines"});
    let request = Request::new("PUT", "/connectors/reader/config").json(&config);
    let response = node.connect().unwrap().request(request).await;
    assert_eq!(response.status, 201, "{}", response.body);
    let client = odeon_client::Client::connect(&node.bootstrap()).await;
    let mut consumer = client
        .unwrap()
        .consumer(ConsumerConfig { reset: OffsetReset::Earliest, ..Default::default() });
    consumer.subscribe(GroupConfig::new("readers", vec!["lines".to_owned()]));
    let expected = ["odeon_group_lag_records{", "odeon_connector_source_lag{"];
    let mut text = String::new();
    for _ in 0..600 {
        consumer.poll(Duration::from_millis(100)).await.unwrap();
        // It fails until the consumer has joined its group.
        let _ = consumer.commit().await;
        text = node.metrics().await;
        if expected.iter().all(|series| text.contains(series)) {
            break;
        }
    }
    consumer.close().await.unwrap();
    node.stop().await;
    text
}

/// The label names of a family's first series, or `None` if it has no series.
fn labels<'a>(text: &'a str, name: &str, kind: &str) -> Option<Vec<&'a str>> {
    let suffix = if kind == "histogram" { "_count" } else { "" };
    let rest = |line: &'a str| line.strip_prefix(name)?.strip_prefix(suffix);
    let mut series = text.lines().filter_map(rest);
    let pairs = series.find(|rest| rest.starts_with(['{', ' ']))?;
    let names = pairs.split(['{', ',']).filter_map(|pair| pair.split_once("=\""));
    Some(names.map(|(name, _)| name).collect())
}

#[test]
fn the_metrics_reference_is_current() {
    let text = tokio::runtime::Runtime::new().unwrap().block_on(Box::pin(scrape()));
    let mut seen = BTreeSet::new();
    let rows = text.lines().filter_map(|line| {
        let (name, help) = line.strip_prefix("# HELP ")?.split_once(' ')?;
        assert!(seen.insert(name), "{name} appears twice");
        let prefix = format!("# TYPE {name} ");
        let kind = text.lines().find_map(|line| line.strip_prefix(&prefix));
        let kind = kind.expect("every metric has a type");
        let known = WITHOUT_SERIES.iter().find(|(metric, _)| *metric == name);
        let labels = labels(&text, name, kind).or_else(|| known.map(|(_, label)| vec![*label]));
        let labels = match labels {
            Some(labels) => labels.iter().map(|label| format!("`{label}`")).collect(),
            None if name.starts_with("odeon_copy_") => vec!["`copy`, `table`".to_owned()],
            // Only a node with tiered storage has series of these.
            None if name.starts_with("odeon_remote_") => Vec::new(),
            None if name.starts_with("process_") && !cfg!(target_os = "linux") => Vec::new(),
            None => panic!("{name} has no series"),
        };
        Some(vec![format!("`{name}`"), kind.to_owned(), labels.join(", "), help.to_owned()])
    });
    let table = page::table(&["Metric", "Type", "Labels", "Description"], rows);
    page::assert_current("docs/reference/monitoring.md", &[("metrics", table)]);
}
