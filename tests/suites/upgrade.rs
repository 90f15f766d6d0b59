//! This build opens the data that the released commit wrote.
//!
//! `upgrade/df8bc90/data.tar.gz` holds the log directories of three nodes. `contents.txt` is what the released
//! binary served from them. `cargo xtask upgrade --write-fixture` writes both. They stand for clusters in
//! production: if a change fails this test, fix the change and keep the fixture.

// Processes are real, and so are their files.
#![allow(clippy::disallowed_methods)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use odeon_client::{Client, Isolation, Record, TransactionalConfig};
use odeon_tests::process::{ClusterProcess, Surroundings};
use tokio::runtime::Runtime;

use crate::crash::rolling::until_whole;

mod contents;
mod sample;

pub use contents::{describe, read_partition};
pub use sample::populate;

const SETTINGS: [(&str, &str); 8] = [
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    // The fixture ages: nothing in it may expire.
    ("offsets.retention.minutes", "2147483647"),
    ("log.retention.ms", "-1"),
    ("log.cleaner.backoff.ms", "50"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    // The metadata log then has a snapshot as well as entries.
    ("metadata.log.max.record.bytes.between.snapshots", "1000"),
];

fn fixture(file: &str) -> PathBuf {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/suites/upgrade/df8bc90");
    Path::new(directory).join(file)
}

fn prepare() -> ClusterProcess {
    ClusterProcess::prepare(Surroundings::SHARED, 3, &SETTINGS).unwrap()
}

/// The released binary, which `cargo xtask upgrade` provides.
pub fn released_binary() -> PathBuf {
    let binary = std::env::var_os("ODEON_RELEASED_BINARY");
    binary.expect("run by `cargo xtask upgrade`").into()
}

/// Starts three nodes of the released binary.
pub fn start_released_cluster() -> ClusterProcess {
    let mut cluster = prepare();
    for id in 1..=3 {
        cluster.node(id).set_binary(&released_binary());
    }
    cluster.start_all();
    cluster
}

/// Connects once all replicas are in sync.
pub async fn connect(cluster: &ClusterProcess) -> Client {
    until_whole(cluster);
    Client::connect(&cluster.bootstrap()).await.unwrap()
}

fn run(command: &mut Command) {
    let status = command.status().unwrap();
    assert!(status.success(), "{command:?}: {status}");
}

#[test]
fn a_cluster_opens_the_data_of_the_released_commit() {
    let mut cluster = prepare();
    for node in cluster.nodes() {
        fs::create_dir_all(node.data()).unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(fixture("data.tar.gz"));
        tar.arg("-C").arg(node.data()).arg("--strip-components=1");
        run(tar.arg(format!("node-{}", node.id())));
    }
    cluster.start_all();
    Runtime::new().unwrap().block_on(async {
        let client = connect(&cluster).await;
        let expected = fs::read_to_string(fixture("contents.txt")).unwrap();
        let found = describe(&client).await;
        for (found, expected) in found.iter().zip(expected.lines()) {
            assert_eq!(found, expected);
        }
        assert_eq!(found.len(), expected.lines().count());
        continue_writing(&client).await;
    });
    for node in cluster.nodes() {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}

/// Checks that the logs continue at their old ends, and that the transaction left open is aborted.
async fn continue_writing(client: &Client) {
    let producer = client.producer(Default::default()).unwrap();
    let written = producer
        .send(Record::to("orders").partition(0).value("new"))
        .await;
    assert_eq!(written.unwrap().offset, sample::ORDERS);

    let config = TransactionalConfig::new(sample::TRANSACTIONAL_ID);
    let mut producer = client.transactional_producer(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let record = Record::to("payments").partition(0).value("new");
    transaction.send(record).await.unwrap();
    transaction.commit().await.unwrap();
    let values = contents::eventually("the commit marker", async || {
        let records = read_partition(client, "payments", 0, Isolation::ReadCommitted).await;
        let values: Vec<_> = records
            .into_iter()
            .filter_map(|record| record.value)
            .collect();
        values
            .last()
            .is_some_and(|last| last == "new")
            .then_some(values)
    });
    assert_eq!(values.await, ["committed-1", "committed-2", "new"]);
}

#[test]
#[ignore = "overwrites the fixture: cargo xtask upgrade --write-fixture"]
fn write_fixture() {
    let mut cluster = start_released_cluster();
    let runtime = Runtime::new().unwrap();
    let contents = runtime.block_on(async {
        let client = connect(&cluster).await;
        populate(&client).await;
        describe(&client).await
    });
    // One directory is shut down cleanly; the other two need recovery.
    assert!(cluster.node(1).stop("TERM").0.success());
    cluster.node(2).kill();
    cluster.node(3).kill();

    fs::create_dir_all(fixture("")).unwrap();
    fs::write(fixture("contents.txt"), contents.join("\n") + "\n").unwrap();
    let staging = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args([
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--sparse",
        "-czf",
    ]);
    tar.arg(fixture("data.tar.gz")).current_dir(staging.path());
    for node in cluster.nodes() {
        let name = format!("node-{}", node.id());
        fs::rename(node.data(), staging.path().join(&name)).unwrap();
        tar.arg(name);
    }
    run(&mut tar);
}
