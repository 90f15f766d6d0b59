//! Operating share groups: the CLI, deletions, and the import of Kafka's state.

// Processes are real, and so are their files.
#![allow(clippy::disallowed_methods)]

use std::fs;
use std::time::Duration;

use bytes::Bytes;
use odeon_client::{AcquiredRecord, Client, Outcome, QueueConfig, ShareConsumer};
use odeon_model::ErrorCode;
use odeon_records::BatchBuilder;
use odeon_schema::share::share_snapshot_value::StateBatch;
use odeon_schema::share::{ShareSnapshotKey, ShareSnapshotValue};
use odeon_schema::{Encoder, Message};
use odeon_tests::node::create_topic;
use odeon_tests::process::NodeProcess;
use odeon_tests::{RawConnection, TestNode};
use serde_json::Value;

use crate::upgrade::eventually;

/// Runs a command that must succeed, and returns its output.
fn run(line: &str, input: &str) -> String {
    let output = crate::cli::odeon(&line.split(' ').collect::<Vec<_>>(), input);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Produces ten records to partition 0 of `jobs`, and has the group `workers` start at the first.
pub fn fill_queue(at: &str) {
    run(&format!("group config workers --set share.auto.offset.reset=earliest -b {at}"), "");
    run(&format!("produce jobs --partition 0 -b {at}"), &"job\n".repeat(10));
}

async fn acquire(at: &str, count: usize) -> (ShareConsumer, Vec<AcquiredRecord>) {
    let client = Client::connect(at).await.unwrap();
    let mut consumer = client.share_consumer(QueueConfig::new("workers", ["jobs"])).unwrap();
    let mut records = Vec::new();
    while records.len() < count {
        let polled = consumer.poll(Duration::from_secs(60)).await.unwrap();
        assert!(!polled.is_empty(), "received {} of {count} records", records.len());
        records.extend(polled);
    }
    (consumer, records)
}

/// Receives `count` records, accepts all but those at the offsets `released`, and leaves. Returns all their offsets.
pub async fn work(at: &str, count: usize, released: &[i64]) -> Vec<i64> {
    let (consumer, records) = Box::pin(acquire(at, count)).await;
    for one in &records {
        let is_released = released.contains(&one.record.offset);
        consumer.acknowledge(one, if is_released { Outcome::Release } else { Outcome::Accept });
    }
    consumer.close().await.unwrap();
    records.iter().map(|one| one.record.offset).collect()
}

/// The start offset and the lag in partition 0, as the CLI shows them.
pub fn progress(at: &str) -> [Option<i64>; 2] {
    let group: Value =
        serde_json::from_str(&run(&format!("group describe workers --json -b {at}"), "")).unwrap();
    assert_eq!(group["share"], true);
    ["offset", "lag"].map(|field| group["offsets"][0][field].as_i64())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_broker_without_share_settings_runs_a_queue_that_the_cli_manages() {
    let mut node = NodeProcess::start(&[]);
    let at = &node.address().to_string();
    let cli = |line: &str| run(&format!("{line} -b {at}"), "");
    cli("topic create jobs --partitions 1");
    fill_queue(at);
    assert!(cli("group config workers").contains("earliest"));
    work(at, 10, &[2, 7]).await;
    node.kill();
    node.start_again();
    assert_eq!(progress(at), [Some(2), Some(2)]);
    assert!(cli("group list").contains("share"));
    assert_eq!(work(at, 2, &[7]).await, [2, 7]);

    cli("group reset-offsets workers --shift-by -1 --execute");
    assert_eq!(progress(at), [Some(6), Some(4)]);
    assert_eq!(work(at, 4, &[9]).await, [6, 7, 8, 9]);
    let admin = Client::connect(at).await.unwrap().admin();
    admin.delete_share_group_offsets("workers", "jobs").await.unwrap();
    assert_eq!(progress(at), [None, None]);
    assert_eq!(work(at, 10, &[0]).await.len(), 10);
    cli("group delete workers");
    cli("group reset-offsets workers -t jobs --to 8 --share --execute");
    assert_eq!(work(at, 2, &[]).await, [8, 9]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_topic_and_a_group_frees_their_state_actors_and_metrics() {
    let node = TestNode::start().await;
    let at = &node.address().to_string();
    node.create_topic("jobs", 1, &[]).await;
    fill_queue(at);
    let (mut consumer, records) = acquire(at, 10).await;
    let metrics = node.node.metrics().await;
    for line in [
        "odeon_group_lag_records{group=\"workers\",topic=\"jobs\"} 10\n",
        "odeon_share_partitions 1\n",
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    let admin = Client::connect(at).await.unwrap().admin();
    let error = admin.delete_group("workers").await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::NonEmptyGroup));

    run(&format!("topic delete jobs -b {at}"), "");
    consumer.acknowledge(&records[0], Outcome::Accept);
    let committed = tokio::time::timeout(Duration::from_secs(10), consumer.commit()).await;
    assert!(matches!(committed, Ok(Err(_))), "{committed:?}");
    eventually("the topic's actor and series are gone", async || {
        let metrics = node.node.metrics().await;
        (metrics.contains("odeon_share_partitions 0\n") && !metrics.contains("\"jobs\""))
            .then_some(())
    })
    .await;
    assert!(admin.group_status("workers").await.unwrap().offsets.is_empty());

    // The locks on the other records are lost too, which closing may report.
    let _ = consumer.close().await;
    admin.delete_group("workers").await.unwrap();
    eventually("the group's session and series are gone", async || {
        let metrics = node.node.metrics().await;
        (metrics.contains("odeon_share_sessions 0\n") && !metrics.contains("\"workers\""))
            .then_some(())
    })
    .await;
    node.stop().await;
}

/// Encodes the key or value of a snapshot, whose type and version are 0.
fn encode(message: &impl Message) -> Bytes {
    let mut encoder = Encoder::new();
    encoder.i16(0);
    message.encode(&mut encoder, 0).unwrap();
    encoder.finish_contiguous()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_imported_share_group_continues_with_its_backlog() {
    let mut old = NodeProcess::start(&[("odeon.log.journal.bytes", "0")]);
    let topic_id =
        create_topic(&mut RawConnection::open(old.address()).await, "jobs", 1, &[]).await;
    fill_queue(&old.address().to_string());
    old.kill();
    let key = encode(&ShareSnapshotKey { group_id: "workers".to_owned(), topic_id, partition: 0 });
    let accepted =
        StateBatch { first_offset: 5, last_offset: 8, delivery_state: 2, ..Default::default() };
    let value = encode(&ShareSnapshotValue {
        start_offset: 3,
        state_batches: vec![accepted],
        ..Default::default()
    });
    let mut batch = BatchBuilder::new();
    batch.push(1, Some(&key[..]), Some(&value[..]), &[]).unwrap();
    let directory = old.data().join("__share_group_state-0");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("00000000000000000000.log"), batch.build().unwrap()).unwrap();

    let data = old.home().join("imported").display().to_string();
    let adopt = format!(
        "topic adopt {} -d {data} --set offsets.topic.num.partitions=1",
        old.data().display()
    );
    for (selection, expected) in [
        ("-t __share_group_state", "1 belong to topics that must be imported first"),
        ("--all", "workers: imported 1 of 1 partitions"),
        ("-t __share_group_state", "1 already had a start offset"),
    ] {
        let output = run(&format!("{adopt} {selection}"), "");
        assert!(output.contains(expected), "{output}");
    }
    let new = NodeProcess::start(&[("log.dirs", data.as_str())]);
    assert_eq!(work(&new.address().to_string(), 3, &[]).await, [3, 4, 9]);
}
