//! One topic's problem stays with that topic, and no missed record goes unreported.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use odeon_client::{ConfigChange, NewTopic};
use odeon_connect::{
    ConnectError, Obstacle, Offsets, Sink, SinkRecord, Source, SourceBatch, TaskContext,
};

use super::*;

const CHANGE: &str = r#"{"op":"u","source":{},"after":{}}"#;

fn json_sink(topics: &str) -> Value {
    json!({
        "connector.class": "FileStreamSink", "topics": topics, "file": "out", "key.converter": "StringConverter",
        "value.converter": "JsonConverter", "value.converter.schemas.enable": false,
    })
}

async fn until_committed(bench: &Bench, topic: &str, offset: i64) {
    until(async || {
        let all = bench.client.admin().group_offsets("connect-s").await.unwrap();
        let found = all.get(&TopicPartition::new(topic, 0)).map(|one| one.offset);
        if found == Some(offset) { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn until_problems(bench: &Bench, expected: &[&str]) {
    let matches = |task: &Value| {
        task["state"] == "RUNNING"
            && task["problems"].as_array().map(Vec::len) == Some(expected.len())
            && expected.iter().all(|text| task["problems"].to_string().contains(text))
    };
    bench.api.until_task("s", matches).await;
}

async fn set_state(bench: &Bench, action: &str, state: &str) {
    bench.api.send("PUT", &format!("/connectors/s/{action}"), Value::Null).await;
    bench.api.until_task("s", |task| task["state"] == state).await;
}

async fn expire(bench: &Bench, topic: &str, before: i64) {
    let before = [(TopicPartition::new(topic, 0), before)].into();
    bench.client.admin().delete_records(&before).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sinks_gaps_are_reported_until_they_are_acknowledged() {
    let bench = Bench::start(Node::builder()).await;
    for topic in ["expired", "recreated", "healthy"] {
        bench.produce(topic, &["1", "2"]).await;
    }
    bench.produce("changes", &[CHANGE; 2]).await;
    expire(&bench, "changes", 1).await;
    expire(&bench, "healthy", 1).await;
    bench.api.put("s", json_sink("expired,recreated,healthy,changes")).await;
    bench
        .api
        .until("s", |details| details["lag"] == 0 && details["tasks"][0]["records"] == 6)
        .await;
    set_state(&bench, "pause", "PAUSED").await;
    bench.produce("expired", &["3", "4"]).await;
    expire(&bench, "expired", 4).await;
    expire(&bench, "healthy", 2).await;
    bench.client.admin().delete_topics(&["recreated"]).await.unwrap();
    bench.client.admin().create_topics(&[NewTopic::named("recreated")], false).await.unwrap();
    set_state(&bench, "resume", "RUNNING").await;
    let problems = ["offset 2 of expired-0", "topic recreated was deleted", "initial snapshot"];
    until_problems(&bench, &problems).await;
    bench.api.until("s", |details| details["lag"] == 0).await;
    set_state(&bench, "pause", "PAUSED").await;
    set_state(&bench, "resume", "RUNNING").await;
    until_problems(&bench, &problems).await;

    for (topics, status, left) in
        [(json!(["healthy"]), 400, 0), (json!(["expired"]), 200, 1), (json!([]), 200, 3)]
    {
        let signal = json!({"type": "acknowledge-problems", "data": {"data-collections": topics}});
        assert_eq!(bench.api.send("POST", "/connectors/s/signals", signal).await.status, status);
        until_problems(&bench, &problems[left..]).await;
    }
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_starts_at_the_end_reports_a_lost_or_expired_offset() {
    let bench = Bench::start(Node::builder()).await;
    let (admin, topics) = (bench.client.admin(), ["lost", "expired"]);
    for topic in topics {
        bench.produce(topic, &["1"]).await;
    }
    let mut config = json_sink("lost,expired");
    config["consumer.override.auto.offset.reset"] = json!("latest");
    bench.api.put("s", config).await;
    for topic in topics {
        until_committed(&bench, topic, 1).await;
        bench.produce(topic, &["2"]).await;
        until_committed(&bench, topic, 2).await;
    }
    until_problems(&bench, &[]).await;
    set_state(&bench, "pause", "PAUSED").await;
    until(async || {
        admin.remove_static_members("connect-s", &["s-0"]).await?;
        admin.delete_group_offsets("connect-s", &[TopicPartition::new("lost", 0)]).await
    })
    .await;
    for topic in topics {
        bench.produce(topic, &["3", "4"]).await;
    }
    expire(&bench, "expired", 3).await;
    set_state(&bench, "resume", "RUNNING").await;
    until_problems(&bench, &["no offset for lost-0", "offset 2 of expired-0"]).await;
    for topic in topics {
        until_committed(&bench, topic, 4).await;
    }
    bench.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_tombstones_and_moved_keys_are_reported() {
    let bench = Bench::start(Node::builder().set("log.cleaner.backoff.ms", "10")).await;
    let (admin, producer) =
        (bench.client.admin(), bench.client.producer(Default::default()).unwrap());
    let configs = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "1"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    admin
        .create_topics(&[NewTopic { configs, ..NewTopic::named("compacted") }], false)
        .await
        .unwrap();
    let change = |topic: &str, key: u8| Record::to(topic).key(key.to_string()).value(CHANGE);
    for topic in ["compacted", "grown"] {
        producer.send(change(topic, 0)).await.unwrap();
    }
    bench.api.put("s", json_sink("compacted,grown")).await;
    bench.api.until_task("s", |task| task["records"] == 2).await;
    set_state(&bench, "pause", "PAUSED").await;
    producer.send(Record::to("compacted").key("0")).await.unwrap();
    until(async || {
        producer.send(change("compacted", 1)).await.unwrap();
        let first = consume(&bench.client, "compacted", 1).await[0].offset;
        if first > 1 { Ok(()) } else { Err(first) }
    })
    .await;
    for key in 0..10 {
        producer.send(change("grown", key)).await.unwrap();
    }
    admin.create_partitions("grown", 2).await.unwrap();
    producer.send(change("grown", 0).partition(1)).await.unwrap();
    set_state(&bench, "resume", "RUNNING").await;
    until_problems(&bench, &["unread records of compacted-0", "keys of topic grown"]).await;
    // A new sink needs none of the compacted records.
    bench.api.put("new", json_sink("compacted")).await;
    let task = bench.api.until_task("new", |task| task["records"].as_u64() > Some(0)).await;
    assert_eq!(task["problems"], json!([]));
    bench.node.stop().await;
}

/// Has stored offset 1 for each partition.
struct Resuming;

impl Sink for Resuming {
    const NAME: &str = "Resuming";
    type Config = NoKeys;

    async fn open(_: NoKeys, _: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(Self)
    }

    async fn assigned(&mut self, partitions: &[TopicPartition]) -> odeon_connect::Result<Offsets> {
        Ok(partitions.iter().map(|one| (one.clone(), 1)).collect())
    }

    async fn put(&mut self, _: &[SinkRecord]) -> odeon_connect::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sinks_own_offset_is_reported_if_it_has_expired() {
    let bench = Bench::start(Node::builder().plugin(Plugin::sink::<Resuming>())).await;
    for (topic, start) in [("healthy", 1), ("expired", 2)] {
        bench.produce(topic, &["1", "2", "3"]).await;
        expire(&bench, topic, start).await;
    }
    bench.api.put("s", json!({"connector.class": "Resuming", "topics": "healthy,expired"})).await;
    bench.api.until_task("s", |task| task["records"] == 3).await;
    until_problems(&bench, &["offset 1 of expired-0"]).await;
    bench.node.stop().await;
}

static IS_SNAPSHOT_DUE: AtomicBool = AtomicBool::new(true);

/// Writes a snapshot of one row whenever `IS_SNAPSHOT_DUE` is set, and stores its obstacle as its position.
struct Snapshotting(TaskContext);

impl Source for Snapshotting {
    const NAME: &str = "Snapshotting";
    type Config = NoKeys;

    async fn open(_: NoKeys, task: &TaskContext) -> odeon_connect::Result<Self> {
        task.on_unwritable(|found, batch| {
            batch.set_position(json!({}), json!(found[0].obstacle));
            true
        });
        Ok(Self(task.clone()))
    }

    async fn poll(&mut self) -> odeon_connect::Result<SourceBatch> {
        let mut batch = SourceBatch::new();
        if IS_SNAPSHOT_DUE.swap(false, Ordering::SeqCst) {
            self.0.note_snapshot("t", false);
            batch.push(odeon_connect::Record::to("t").value(CHANGE));
            self.0.note_snapshot("t", true);
        }
        Ok(batch)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_snapshot_replaces_an_expired_one_and_its_source_notices_a_deleted_topic() {
    let bench = Bench::start(Node::builder().plugin(Plugin::source::<Snapshotting>())).await;
    bench.produce("t", &[CHANGE; 2]).await;
    expire(&bench, "t", 1).await;
    bench.api.put("s", json_sink("t")).await;
    until_problems(&bench, &["initial snapshot"]).await;
    bench.api.put("source", json!({"connector.class": "Snapshotting"})).await;
    until_problems(&bench, &[]).await;
    bench.api.put("new", json_sink("t")).await;
    assert_eq!(
        bench.api.until_task("new", |task| task["records"] == 2).await["problems"],
        json!([])
    );

    bench.client.admin().delete_topics(&["t"]).await.unwrap();
    IS_SNAPSHOT_DUE.store(true, Ordering::SeqCst);
    bench.api.until_task("source", |task| task["records"] == 2).await;
    let offsets = bench.api.get("/connectors/source/offsets").await;
    assert_eq!(offsets["offsets"][0]["offset"], json!({"recreated": {"topic": "t"}}));
    until_problems(&bench, &["topic t was deleted"]).await;
    bench.node.stop().await;
}

static IS_LOCKED: AtomicBool = AtomicBool::new(true);
static WRITTEN: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Cannot write the value `locked` while `IS_LOCKED` is set.
struct Locking(TaskContext);

impl Sink for Locking {
    const NAME: &str = "Locking";
    type Config = NoKeys;

    async fn open(_: NoKeys, task: &TaskContext) -> odeon_connect::Result<Self> {
        Ok(Self(task.clone()))
    }

    async fn put(&mut self, records: &[SinkRecord]) -> odeon_connect::Result<()> {
        for record in records {
            let (at, value) = (record.original(), text(record.original().value.as_ref()));
            if value == "locked" && IS_LOCKED.load(Ordering::SeqCst) {
                return self.0.set_aside(&at.partition, at.offset, ConnectError::fatal("a lock"));
            }
            if self.0.connector() == "s" {
                WRITTEN.lock().unwrap().push(value);
            }
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_set_aside_and_resumes_unless_it_is_the_last_or_tolerance_is_none() {
    let bench = Bench::start(Node::builder().plugin(Plugin::sink::<Locking>())).await;
    bench.produce("a", &["first", "locked", "last"]).await;
    bench.client.topic("b", true).await.unwrap();
    let mut config = json!({"connector.class": "Locking", "topics": "a,b"});
    bench.api.put("s", config.clone()).await;
    config["errors.tolerance"] = json!("none");
    bench.api.put("strict", config).await;
    bench.api.put("single", json!({"connector.class": "Locking", "topics": "a"})).await;
    for name in ["strict", "single"] {
        bench
            .api
            .until_task(name, |task| task["state"] == "FAILED" && task["trace"] == "a lock")
            .await;
    }
    until_problems(&bench, &["a-0 waits at offset 1"]).await;
    bench.produce("b", &["other"]).await;
    bench
        .api
        .until("s", |details| details["lag"] == 2 && details["tasks"][0]["records"] == 2)
        .await;
    IS_LOCKED.store(false, Ordering::SeqCst);
    until_problems(&bench, &[]).await;
    assert_eq!(*WRITTEN.lock().unwrap(), ["first", "other", "locked", "last"]);
    bench.node.stop().await;
}

/// Writes a record without a key to each of three topics, and again when a topic's obstacle has ended.
struct Repeating {
    task: TaskContext,
    due: Vec<Arc<str>>,
    blocked: Arc<Mutex<Vec<odeon_connect::Unwritable>>>,
}

impl Source for Repeating {
    const NAME: &str = "Repeating";
    type Config = NoKeys;

    async fn open(_: NoKeys, task: &TaskContext) -> odeon_connect::Result<Self> {
        let due = ["compacted", "small", "plain"].map(Arc::<str>::from).to_vec();
        let source = Self { task: task.clone(), due, blocked: Arc::default() };
        let blocked = Arc::clone(&source.blocked);
        task.on_unwritable(move |found, batch| {
            blocked.lock().unwrap().extend_from_slice(found);
            batch
                .set_position(json!({}), json!({"first": found[0].obstacle, "count": found.len()}));
            true
        });
        Ok(source)
    }

    async fn poll(&mut self) -> odeon_connect::Result<SourceBatch> {
        let (mut batch, mut blocked) = (SourceBatch::new(), self.blocked.lock().unwrap());
        let ended = blocked.extract_if(.., |one| self.task.has_ended(&one.obstacle));
        for topic in self.due.drain(..).chain(ended.map(|one| one.topic)) {
            batch.push(odeon_connect::Record::to(topic).value("x".repeat(2_000)));
        }
        Ok(batch)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_commits_its_report_of_unwritable_records_and_learns_of_the_remedy() {
    let bench = Bench::start(Node::builder().plugin(Plugin::source::<Repeating>())).await;
    let admin = bench.client.admin();
    let topics = [
        ("compacted", "cleanup.policy", "compact", "delete"),
        ("small", "max.message.bytes", "1000", "3000"),
    ];
    for (name, key, value, _) in topics {
        let topic = NewTopic {
            configs: [(key.to_owned(), value.to_owned())].into(),
            ..NewTopic::named(name)
        };
        admin.create_topics(&[topic], false).await.unwrap();
    }
    bench
        .api
        .put("s", json!({"connector.class": "Repeating", "key.converter": "StringConverter"}))
        .await;
    consume(&bench.client, "plain", 1).await;
    let first = Obstacle::Keyless { topic: "compacted".into() };
    let offsets = bench.api.get("/connectors/s/offsets").await;
    assert_eq!(offsets["offsets"][0]["offset"], json!({"first": first, "count": 2}));
    for (name, key, _, value) in topics {
        admin
            .alter_topic_configs(name, &[ConfigChange::Set(key.into(), value.into())])
            .await
            .unwrap();
    }
    for (name, ..) in topics {
        assert_eq!(consume(&bench.client, name, 1).await.len(), 1);
    }
    bench.node.stop().await;
}
