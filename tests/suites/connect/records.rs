//! Converters, transforms, bad records and config providers, through running tasks.

use std::collections::BTreeMap;

use odeon_connect::{Sink, SinkRecord, TaskContext};

use super::*;

fn headers(record: &ConsumedRecord) -> BTreeMap<String, String> {
    let name = |key| text(Some(key)).trim_start_matches("__connect.errors.").to_owned();
    record.headers.iter().map(|header| (name(&header.key), text(header.value.as_ref()))).collect()
}

fn tolerant(topic: &str) -> Value {
    json!({
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": topic,
        "errors.deadletterqueue.context.headers.enable": true,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sinks_bad_record_fails_the_task_or_becomes_a_dead_letter() {
    let bench = Bench::start(Node::builder()).await;
    bench.produce("t", &[r#"{"a":1}"#, "no json", r#"{"a":3}"#]).await;
    let config = json!({
        "connector.class": "FileStreamSink", "topics": "t", "file": "out",
        "value.converter": "JsonConverter", "value.converter.schemas.enable": false,
    });
    bench.api.put("s", config).await;
    let task = bench.api.until_task("s", |task| task["state"] == "FAILED").await;
    let trace = task["trace"].as_str().unwrap();
    assert!(
        trace.starts_with("the record at offset 1 of t-0 failed in stage VALUE_CONVERTER"),
        "{trace}"
    );
    assert_eq!(task["retrying"], false);
    assert_eq!(
        bench.api.get("/connectors/s/offsets").await["offsets"][0]["offset"]["kafka_offset"],
        1
    );

    bench.api.send("PATCH", "/connectors/s/config", tolerant("dead")).await;
    bench.until_file_is("out", "{\"a\":1}\n{\"a\":3}\n").await;
    let letters = consume(&bench.client, "dead", 1).await;
    assert_eq!(values(&letters), ["no json"]);
    let context = headers(&letters[0]);
    let fields = ["topic", "partition", "offset", "connector.name", "task.id", "stage"]
        .map(|name| &*context[name]);
    assert_eq!(fields, ["t", "0", "1", "s", "0", "VALUE_CONVERTER"]);
    bench
        .api
        .until("s", |details| details["lag"] == 0 && details["tasks"][0]["skipped"] == 1)
        .await;
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_applies_transforms_by_predicate_and_has_a_dead_letter_queue() {
    let bench = Bench::start(Node::builder()).await;
    let large = format!(r#"{{"to":"a","text":"{}"}}"#, "x".repeat(5000));
    let lines = [r#"{"to":"a"}"#, "{broken", &large, "7", r#"{"to":"b"}"#];
    std::fs::write(bench.path("in.jsonl"), lines.join("\n") + "\n").unwrap();
    let mut config = json!({
        "connector.class": "FileSource", "path": "*.jsonl", "format": "jsonl", "topic": "raw",
        "value.converter": "JsonConverter", "value.converter.schemas.enable": false,
        "producer.override.max.request.size": 4000,
        "topic.creation.default.partitions": 1, "topic.creation.default.retention.ms": 123_456_789,
        "transforms": "mark,route,never",
        "transforms.mark.type": "InsertField$Value", "transforms.mark.static.field": "by", "transforms.mark.static.value": "me",
        "transforms.route.type": "RegexRouter", "transforms.route.regex": "(.*)", "transforms.route.replacement": "$1-routed",
        "transforms.never.type": "Filter", "transforms.never.predicate": "routed", "transforms.never.negate": true,
        "predicates": "routed", "predicates.routed.type": "TopicNameMatches", "predicates.routed.pattern": ".*-routed",
    });
    config.as_object_mut().unwrap().append(tolerant("dead").as_object_mut().unwrap());
    bench.api.put("in", config).await;
    bench.api.until_task("in", |task| task["skipped"] == 3).await;
    let parsed = |value: &String| serde_json::from_str::<Value>(value).unwrap();
    let written: Vec<_> =
        values(&consume(&bench.client, "raw-routed", 2).await).iter().map(parsed).collect();
    assert_eq!(written, [json!({"to": "a", "by": "me"}), json!({"to": "b", "by": "me"})]);
    let letters = consume(&bench.client, "dead", 3).await;
    let stages: Vec<_> = letters.iter().map(|letter| headers(letter)["stage"].clone()).collect();
    assert_eq!(stages, ["TASK_POLL", "KAFKA_PRODUCE", "TRANSFORMATION"]);
    assert_eq!(values(&letters)[0], "{broken");
    assert_eq!(headers(&letters[1])["truncated.from.bytes"], large.len().to_string());
    let configs = bench.client.admin().topic_configs("raw-routed").await.unwrap();
    assert!(configs.iter().any(
        |config| config.name == "retention.ms" && config.value.as_deref() == Some("123456789")
    ));
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_cannot_write_to_the_control_topic() {
    let bench = Bench::start(Node::builder()).await;
    std::fs::write(bench.path("in"), "x\n").unwrap();
    let config = json!({"connector.class": "FileStreamSource", "file": "in", "topic": "odeon-connect-connect-cluster"});
    bench.api.put("in", config).await;
    let task = bench.api.until_task("in", |task| task["state"] == "FAILED").await;
    assert!(
        task["trace"].as_str().unwrap().contains("Connect keeps its own state in that topic"),
        "{task}"
    );
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_null_survives_a_converter_a_transform_and_a_sink() {
    let bench = Bench::start(Node::builder()).await;
    let field = json!({"field": "n", "type": "int32", "optional": true, "default": 7});
    let record = json!({"schema": {"type": "struct", "fields": [field]}, "payload": {"n": null}});
    bench.produce("t", &[&record.to_string()]).await;
    let config = json!({
        "connector.class": "FileStreamSink", "topics": "t", "file": "out",
        "value.converter": "JsonConverter", "value.converter.replace.null.with.default": false,
        "transforms": "r", "transforms.r.type": "ReplaceField$Value", "transforms.r.renames": "n:m",
        "transforms.r.replace.null.with.default": false,
    });
    bench.api.put("s", config).await;
    bench.until_file_is("out", "{\"m\":null}\n").await;
    bench.node.stop().await;
}

/// Starts at offset 1, and rejects records that contain its password.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Picky {
    word: odeon_connect::Password,
}

impl Sink for Picky {
    const NAME: &str = "Picky";
    type Config = Self;

    async fn open(config: Self, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(config)
    }

    async fn assigned(
        &mut self,
        partitions: &[TopicPartition],
    ) -> odeon_connect::Result<odeon_connect::Offsets> {
        Ok(partitions.iter().map(|partition| (partition.clone(), 1)).collect())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> odeon_connect::Result<()> {
        for record in
            records.iter().filter(|record| record.value.to_string().contains(self.word.expose()))
        {
            record.reject(format!("it says {}", self.word.expose()));
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_rejects_a_record_and_a_provided_secret_is_neither_stored_nor_shown() {
    let secrets = TempDir::new().unwrap();
    let dir = secrets.path().to_str().unwrap();
    std::fs::write(secrets.path().join("db.properties"), "word=hunter2\n").unwrap();
    let builder = Node::builder()
        .plugin(Plugin::sink::<Picky>())
        .set("odeon.connect.config.providers", "file")
        .set(
            "odeon.connect.config.providers.file.class",
            "org.apache.kafka.common.config.provider.FileConfigProvider",
        )
        .set("odeon.connect.config.providers.file.param.allowed.paths", dir);
    let bench = Bench::start(builder).await;
    bench.produce("t", &["hunter2 before the start", "fine", "hunter2"]).await;
    let config = |word: &str| json!({"connector.class": "Picky", "topics": "t", "word": word});
    let outside =
        bench.api.send("PUT", "/connectors/s/config", config("${file:/etc/passwd:root}")).await;
    assert_eq!(outside.status, 400, "{}", outside.body);
    bench.api.put("s", config(&format!("${{file:{dir}/db.properties:word}}"))).await;
    let task = bench.api.until_task("s", |task| task["state"] == "FAILED").await;
    let trace = task["trace"].as_str().unwrap();
    assert!(
        trace.contains("offset 2 of t-0 failed in stage TASK_PUT (Picky): it says [hidden]"),
        "{trace}"
    );
    bench.api.send("PATCH", "/connectors/s/config", tolerant("dead")).await;
    assert_eq!(values(&consume(&bench.client, "dead", 1).await), ["hunter2"]);
    let control = values(&consume(&bench.client, "odeon-connect-connect-cluster", 1).await);
    assert!(!control.concat().contains("hunter2"));
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_finds_topics_and_partitions_that_appear_while_it_is_paused() {
    let bench = Bench::start(Node::builder()).await;
    bench.produce("log-a", &["a"]).await;
    bench.produce("other-log-a", &["not matched"]).await;
    bench
        .api
        .put(
            "s",
            json!({"connector.class": "FileStreamSink", "topics.regex": "log-.*", "file": "out"}),
        )
        .await;
    bench.until_file_is("out", "a\n").await;
    bench.api.send("PUT", "/connectors/s/pause", Value::Null).await;
    bench.api.until_task("s", |task| task["state"] == "PAUSED").await;
    bench.produce("log-b", &["b"]).await;
    bench.api.send("PUT", "/connectors/s/resume", Value::Null).await;
    bench.until_file_is("out", "a\nb\n").await;
    bench.node.stop().await;
}
