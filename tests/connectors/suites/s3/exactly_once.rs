//! Kills, replays and competing writers.

use object_store::ObjectStoreExt;
use object_store::path::Path;
use odeon_client::TransactionalConfig;

use super::*;

/// Three open directories in each partition, with a second object for the keys.
fn by_group(url: &str, changes: Value) -> Value {
    let keys = json!({
        "partitioner.class": "FieldPartitioner",
        "partition.field.name": "group",
        "store.kafka.keys": "true",
        "keys.format.class": "ByteArrayFormat",
    });
    merged(config(url, keys), changes)
}

/// Checks that each of `ids` is stored once, and that each object of values has an object with the same keys.
async fn assert_stored_once(minio: &Minio, ids: impl IntoIterator<Item = u64>) {
    assert_eq!(stored_ids(minio).await, Vec::from_iter(ids));
    let objects = texts(minio).await;
    let (keys, values): (Vec<_>, Vec<_>) =
        objects.iter().partition(|(key, _)| key.contains(".keys."));
    assert_eq!(keys.len(), values.len());
    for (key, text) in values {
        let keys = objects[&key.replace(".json", ".keys.bin")].lines();
        assert_eq!(keys.map(|id| id.parse().unwrap()).collect::<Vec<u64>>(), ids_in(text), "{key}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_idle_partition_is_written_by_either_interval_despite_transaction_markers() {
    let (minio, odeon) = start().await;
    odeon.create_topic("t", 1).await;
    let client = odeon.client().await;
    let mut producer =
        client.transactional_producer(TransactionalConfig::new("writer")).await.unwrap();
    for (ids, commits) in [(0..2, true), (50..52, false), (2..4, true)] {
        let transaction = producer.begin().await.unwrap();
        for (_, value) in numbered(ids) {
            let record = Record { value: Some(value.to_string().into()), ..Record::to("t") };
            transaction.send(record).await.unwrap();
        }
        match commits {
            true => transaction.commit().await.unwrap(),
            false => transaction.abort().await.unwrap(),
        }
    }
    for key in ["rotate.interval.ms", "rotate.schedule.interval.ms"] {
        odeon
            .create(
                key,
                config(&minio.url, json!({"flush.size": "1000", "topics.dir": key, key: "500"})),
            )
            .await;
        wait_committed(&odeon, key, 8).await;
    }
    assert_eq!(stored_ids(&minio).await, [0, 0, 1, 1, 2, 2, 3, 3]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn kills_between_an_upload_and_its_commit_cause_no_duplicates_with_timed_rotation() {
    let (minio, mut odeon) = start().await;
    let proxy = Proxy::to(minio.port).await;
    odeon.create_topic("t", 2).await;
    let changes = json!({"flush.size": "1000", "rotate.interval.ms": "300"});
    odeon.create("sink", by_group(&format!("http://127.0.0.1:{}", proxy.port), changes)).await;
    for start in [0, 40, 80] {
        odeon.produce("t", numbered(start..start + 10)).await;
        wait_committed(&odeon, "sink", start as i64 + 10).await;
        // The store creates objects, and the task never finishes its rotation.
        proxy.block_responses();
        odeon.produce("t", numbered(start + 10..start + 25)).await;
        wait_until("an uncommitted object", async || {
            let is_stored = stored_ids(&minio).await.len() as u64 > start + 10;
            if !is_stored {
                // Each upload follows a lookup, which needs its response.
                proxy.allow_responses(1);
            }
            is_stored
        })
        .await;
        // These make the replay end its objects elsewhere.
        odeon.produce("t", numbered(start + 25..start + 40)).await;
        odeon.nodes[0].kill();
        proxy.heal();
        odeon.restart(0).await;
    }
    wait_committed(&odeon, "sink", 120).await;
    assert_stored_once(&minio, 0..120).await;
}

/// A second connector with the same directory does what a zombie task does, for as long as the test likes.
#[tokio::test]
#[ignore = "needs servers"]
async fn writers_with_different_boundaries_neither_duplicate_nor_overwrite() {
    let (minio, odeon) = start().await;
    odeon.create_topic("t", 1).await;
    let sink =
        |size| by_group(&minio.url, json!({"flush.size": size, "rotate.interval.ms": "300"}));
    for (name, size) in [("short", "7"), ("long", "23")] {
        odeon.create(name, sink(size)).await;
        odeon.wait_state(name, "RUNNING").await;
    }
    odeon.produce("t", numbered(0..150)).await;
    wait_committed(&odeon, "short", 150).await;
    wait_committed(&odeon, "long", 150).await;
    assert_stored_once(&minio, 0..150).await;

    // A replay from the start writes only what is missing, even if that ends after its own boundary.
    let before = texts(&minio).await;
    for key in before.keys().filter(|key| key.contains(".keys.")).step_by(2) {
        minio.store(BUCKET).delete(&Path::parse(key).unwrap()).await.unwrap();
    }
    odeon.create("replay", sink("2")).await;
    wait_committed(&odeon, "replay", 150).await;
    assert_eq!(texts(&minio).await, before);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_object_with_other_records_fails_the_task_and_is_kept() {
    let (minio, odeon) = start().await;
    let foreign = Path::parse("foreign/t/partition=0/t+0+0000000000.json").unwrap();
    minio.store(BUCKET).put(&foreign, "{\"id\":77}\n".into()).await.unwrap();
    odeon.create_topic("t", 1).await;
    odeon.produce("t", numbered(0..3)).await;
    odeon.create("migrated", config(&minio.url, json!({"topics.dir": "foreign"}))).await;
    odeon.create("old", config(&minio.url, json!({}))).await;
    let trace = odeon.wait_fatal("migrated").await;
    assert!(trace.contains("another program wrote it"), "{trace}");
    wait_committed(&odeon, "old", 3).await;

    // Another cluster has a topic of the same name, as after the topic is recreated.
    let other = Odeon::start().await;
    other.create_topic("t", 1).await;
    other.produce("t", numbered(10..13)).await;
    other.create("new", config(&minio.url, json!({}))).await;
    let trace = other.wait_fatal("new").await;
    assert!(trace.contains("t+0+0000000000.json") && trace.contains("recreated"), "{trace}");
    assert_eq!(stored_ids(&minio).await, [0, 1, 2, 77]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn open_objects_are_written_once_after_their_partitions_move() {
    let (minio, odeon) = start().await;
    odeon.create_topic("t", 4).await;
    let record = |(index, (key, value)): (i32, (Value, Value))| {
        Record::to("t").partition(index % 4).key(key.to_string()).value(value.to_string())
    };
    // Each partition commits 10 records, and then has 5 in open objects.
    odeon.produce_records((0..).zip(numbered(0..60)).map(record)).await;
    let sink = |tasks| by_group(&minio.url, json!({"flush.size": "10", "tasks.max": tasks}));
    odeon.create("sink", sink("1")).await;
    wait_committed(&odeon, "sink", 40).await;
    odeon.create("sink", sink("3")).await;
    odeon.produce_records((0..).zip(numbered(60..80)).map(record)).await;
    wait_committed(&odeon, "sink", 80).await;
    assert_stored_once(&minio, 0..80).await;
}
