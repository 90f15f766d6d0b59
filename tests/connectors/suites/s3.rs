//! The S3 sink against MinIO. Every configuration that reaches a server has MinIO's address and keys.

mod access;
mod exactly_once;
mod limits;
mod parquet;
mod validation;

use std::collections::BTreeMap;
use std::io::Read;
use std::time::Duration;

use odeon_client::Record;
use serde_json::{Value, json};

use crate::harness::*;

pub(crate) const BUCKET: &str = "lake";

/// MinIO with an empty bucket, and a node.
async fn start() -> (Minio, Odeon) {
    let (minio, odeon) = tokio::join!(Minio::start(), Odeon::start());
    minio.create_bucket(BUCKET).await;
    (minio, odeon)
}

/// A sink of plain JSON from the topic `t`, with `changes`.
pub(crate) fn config(url: &str, changes: Value) -> Value {
    let base = json!({
        "connector.class": "io.confluent.connect.s3.S3SinkConnector",
        "topics": "t",
        "store.url": url,
        "s3.region": Minio::REGION,
        "s3.bucket.name": BUCKET,
        "aws.access.key.id": Minio::ACCESS_KEY,
        "aws.secret.access.key": Minio::SECRET_KEY,
        "storage.class": "io.confluent.connect.s3.storage.S3Storage",
        "format.class": "io.confluent.connect.s3.format.json.JsonFormat",
        "schema.compatibility": "NONE",
        "flush.size": "3",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter.schemas.enable": "false",
    });
    merged(base, changes)
}

/// Records whose key and field `id` are the same number, in three groups.
pub(crate) fn numbered(ids: impl IntoIterator<Item = u64>) -> impl Iterator<Item = (Value, Value)> {
    ids.into_iter().map(|id| (json!(id), json!({"id": id, "group": id % 3})))
}

/// The text of each object by its key, after decompression.
async fn texts(minio: &Minio) -> BTreeMap<String, String> {
    let mut texts = BTreeMap::new();
    for (key, bytes) in minio.objects(BUCKET).await {
        let mut text = String::new();
        match key.ends_with(".gz") {
            true => flate2::read::GzDecoder::new(&*bytes).read_to_string(&mut text),
            false => (&*bytes).read_to_string(&mut text),
        }
        .unwrap();
        texts.insert(key, text);
    }
    texts
}

fn ids_in(text: &str) -> Vec<u64> {
    let id = |line| serde_json::from_str::<Value>(line).unwrap()["id"].as_u64().unwrap();
    text.lines().map(id).collect()
}

/// The field `id` of all stored values, sorted.
pub(crate) async fn stored_ids(minio: &Minio) -> Vec<u64> {
    let values = texts(minio).await.into_iter().filter(|(key, _)| !key.contains(".keys."));
    let mut ids: Vec<_> = values.flat_map(|(_, text)| ids_in(&text)).collect();
    ids.sort_unstable();
    ids
}

/// Waits until the offsets that a sink has committed add up to `total` or more.
async fn wait_committed(odeon: &Odeon, name: &str, total: i64) {
    wait_within(Duration::from_secs(400), &format!("{name} to commit {total}"), async || {
        let offsets = odeon.offsets(name).await;
        let committed: i64 =
            offsets.iter().filter_map(|it| it["offset"]["kafka_offset"].as_i64()).sum();
        match committed >= total {
            true => Ok(()),
            false => Err(format!("{committed}, {}", odeon.describe(name).await["tasks"])),
        }
    })
    .await;
}

fn assert_objects(objects: &BTreeMap<String, String>, expected: &[(&str, &str)]) {
    let objects: BTreeMap<_, _> = objects.iter().map(|(key, text)| (&**key, &**text)).collect();
    assert_eq!(objects, expected.iter().copied().collect());
}

#[tokio::test]
#[ignore = "needs servers"]
async fn formats_and_partitioners_give_the_usual_objects() {
    let (minio, odeon) = start().await;
    let values = [
        r#"{"city":"../a b+é"}"#,
        r#"{"city":"Oslo"}"#,
        r#"{"city":"Oslo"}"#,
        r#"{"city":"open"}"#,
    ];
    // 2026-01-31T08:30:00Z, and every 20 minutes after it.
    let record = |(index, value): (i64, &'static str)| Record {
        timestamp_ms: Some(1_769_848_200_000 + index * 1_200_000),
        value: Some(value.into()),
        ..Record::to("t")
    };
    odeon.create_topic("t", 1).await;
    odeon.produce_records((0..).zip(values).map(record)).await;
    let sinks = [
        ("plain", json!({"s3.object.tagging": "true", "s3.acl.canned": "private"})),
        (
            "field",
            json!({
                "topics.dir": "by/field",
                "s3.compression.type": "gzip",
                "partitioner.class": "io.confluent.connect.storage.partitioner.FieldPartitioner",
                "partition.field.name": "city",
            }),
        ),
        (
            "time",
            json!({
                "topics.dir": "",
                "format.class": "io.confluent.connect.s3.format.bytearray.ByteArrayFormat",
                "format.bytearray.separator": "\t",
                "value.converter": "org.apache.kafka.connect.converters.ByteArrayConverter",
                "value.converter.schemas.enable": null,
                "partitioner.class": "io.confluent.connect.storage.partitioner.TimeBasedPartitioner",
                "path.format": "'day'=YYYY-MM-dd/'hour'=HH",
                "partition.duration.ms": "3600000",
                "timestamp.extractor": "Record",
                "timezone": "Europe/Berlin",
                "locale": "en-US",
            }),
        ),
    ];
    for (name, changes) in &sinks {
        odeon.create(name, config(&minio.url, changes.clone())).await;
    }
    for (name, _) in sinks {
        wait_committed(&odeon, name, 3).await;
        assert_eq!(
            odeon.offsets(name).await[0]["offset"]["kafka_offset"],
            3,
            "the fourth record is in no object"
        );
    }
    let [first, oslo, ..] = values;
    assert_objects(
        &texts(&minio).await,
        &[
            ("topics/t/partition=0/t+0+0000000000.json", &format!("{first}\n{oslo}\n{oslo}\n")),
            ("by/field/t/city=..%2Fa b+é/t+0+0000000000.json.gz", &format!("{first}\n")),
            ("by/field/t/city=Oslo/t+0+0000000001.json.gz", &format!("{oslo}\n{oslo}\n")),
            ("t/day=2026-01-31/hour=09/t+0+0000000000.bin", &format!("{first}\t{oslo}\t")),
            ("t/day=2026-01-31/hour=10/t+0+0000000002.bin", &format!("{oslo}\t")),
        ],
    );
    let tags = minio
        .request("s3", "GET", "/lake/topics/t/partition%3D0/t%2B0%2B0000000000.json?tagging=", "")
        .await;
    assert!(tags.contains("<Key>endOffset</Key><Value>2</Value>"), "{tags}");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_null_with_a_default_stays_null_and_a_new_schema_starts_an_object() {
    let (minio, odeon) = start().await;
    let row = |field: &str| {
        let fields = json!([{"field": field, "type": "int32", "optional": true, "default": 7}]);
        (
            Value::Null,
            json!({"schema": {"type": "struct", "fields": fields}, "payload": {field: null}}),
        )
    };
    odeon.create_topic("t", 1).await;
    odeon.produce("t", ["a", "b", "b", "b"].map(row)).await;
    for (name, replaces) in [("kept", "false"), ("replaced", "true")] {
        let changes = json!({
            "topics.dir": name,
            "value.converter.schemas.enable": "true",
            "value.converter.replace.null.with.default": replaces,
        });
        odeon.create(name, config(&minio.url, changes)).await;
        wait_committed(&odeon, name, 4).await;
    }
    assert_objects(
        &texts(&minio).await,
        &[
            ("kept/t/partition=0/t+0+0000000000.json", "{\"a\":null}\n"),
            ("kept/t/partition=0/t+0+0000000001.json", &"{\"b\":null}\n".repeat(3)),
            ("replaced/t/partition=0/t+0+0000000000.json", "{\"a\":7}\n"),
            ("replaced/t/partition=0/t+0+0000000001.json", &"{\"b\":7}\n".repeat(3)),
        ],
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn tombstones_fail_are_ignored_or_are_written() {
    let (minio, odeon) = start().await;
    odeon.create_topic("t", 1).await;
    odeon
        .produce("t", [(json!(1), json!(10)), (json!(1), Value::Null), (json!(2), json!(20))])
        .await;
    let ignore =
        json!({"topics.dir": "ignore", "behavior.on.null.values": "ignore", "flush.size": "2"});
    let write = json!({
        "topics.dir": "write",
        "behavior.on.null.values": "write",
        "store.kafka.keys": "true",
        "keys.format.class": "io.confluent.connect.s3.format.json.JsonFormat",
    });
    for (name, changes) in [("fail", json!({})), ("ignore", ignore), ("write", write)] {
        odeon.create(name, config(&minio.url, changes)).await;
    }
    let trace = odeon.wait_fatal("fail").await;
    assert!(
        trace.contains("offset 1 of t-0") && trace.contains("behavior.on.null.values"),
        "{trace}"
    );
    wait_committed(&odeon, "ignore", 3).await;
    wait_committed(&odeon, "write", 3).await;
    assert_objects(
        &texts(&minio).await,
        &[
            ("ignore/t/partition=0/t+0+0000000000.json", "10\n20\n"),
            ("write/t/partition=0/t+0+0000000000.json", "10\n20\n"),
            ("write/t/partition=0/t+0+0000000000.keys.json", "\"1\"\n\"2\"\n"),
            ("write/t/tombstone/t+0+0000000001.keys.json", "\"1\"\n"),
        ],
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_record_without_a_path_fails_the_task_or_becomes_a_dead_letter() {
    let (minio, odeon) = start().await;
    odeon.create_topic("t", 1).await;
    let bad = (Value::Null, json!({"id": 99, "group": "x".repeat(2_000)}));
    odeon.produce("t", numbered(0..1).chain([bad]).chain(numbered(1..3))).await;
    let strict = config(
        &minio.url,
        json!({"partitioner.class": "FieldPartitioner", "partition.field.name": "group"}),
    );
    odeon.create("sink", strict.clone()).await;
    let trace = odeon.wait_fatal("sink").await;
    assert!(trace.contains("at most 1024 bytes"), "{trace}");
    assert_objects(&texts(&minio).await, &[]);

    let tolerant = json!({
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "dead",
        "errors.deadletterqueue.topic.replication.factor": "1",
    });
    odeon.create("sink", merged(strict, tolerant)).await;
    wait_committed(&odeon, "sink", 4).await;
    assert_eq!(stored_ids(&minio).await, [0, 1, 2]);
    assert_eq!(odeon.consume("dead", 1).await[0].value["id"], 99);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_task_that_cannot_write_is_failed_and_resumes_by_itself() {
    let (mut minio, odeon) = start().await;
    odeon.create_topic("t", 1).await;
    odeon.create("sink", config(&minio.url, json!({}))).await;
    odeon.produce("t", numbered(0..3)).await;
    wait_committed(&odeon, "sink", 3).await;

    minio.process.kill();
    odeon.produce("t", numbered(3..9)).await;
    let trace = odeon.wait_state("sink", "FAILED").await;
    assert!(trace.contains("cannot reach S3"), "{trace}");
    let task = wait_for("two restarts", async || {
        let task = odeon.describe("sink").await["tasks"][0].take();
        if task["restarts"].as_u64() >= Some(2) { Ok(task) } else { Err(task) }
    });
    assert_eq!(task.await["state"], "FAILED");

    minio.restart().await;
    wait_committed(&odeon, "sink", 9).await;
    odeon.wait_state("sink", "RUNNING").await;
    assert_eq!(stored_ids(&minio).await, Vec::from_iter(0..9));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn s3_scenarios() {
    use crate::scenarios::{Server, run};
    run("s3", Server::S3(Box::new(Minio::start().await))).await;
}
