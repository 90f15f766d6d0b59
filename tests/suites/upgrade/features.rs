//! The part of the sample that 2be55e4 cannot store: a tiered topic and a queue.

use std::path::PathBuf;

use odeon_client::{Client, Isolation, Record};
use odeon_tests::process::ClusterProcess;

use super::contents::{eventually, read_partition};
use crate::share_groups::{fill_queue, work};

pub const SETTINGS: [(&str, &str); 4] = [
    ("remote.log.storage.system.enable", "true"),
    ("rsm.config.storage.root", "store"),
    ("remote.log.manager.task.interval.ms", "50"),
    ("log.retention.check.interval.ms", "200"),
];

const VALUES: [&str; 6] = ["old-0", "old-1", "old-2", "new-3", "new-4", "new-5"];

pub fn store(cluster: &ClusterProcess) -> PathBuf {
    cluster.nodes()[0].home().join("store")
}

/// Creates the store in the first node's directory, and links to it in the others.
pub fn create_store(cluster: &ClusterProcess) {
    std::fs::create_dir(store(cluster)).unwrap();
    for node in &cluster.nodes()[1..] {
        std::os::unix::fs::symlink(store(cluster), node.home().join("store")).unwrap();
    }
}

pub async fn populate(cluster: &ClusterProcess, client: &Client) {
    // Each batch fills a segment.
    let tiered = "history -c remote.storage.enable=true -c internal.segment.bytes=120 -c local.retention.bytes=1";
    for topic in [tiered, "jobs"] {
        let create = format!("topic create {topic} --partitions=1 --replication-factor=3");
        cluster.run_json(&create.split(' ').collect::<Vec<_>>());
    }
    fill_queue(&cluster.bootstrap());
    work(&cluster.bootstrap(), 10, &[2, 7]).await;
    append_history(cluster, client, 0..3).await;
}

/// Checks that the queue has only the released records, and that the tiered topic is whole and continues.
pub async fn check(cluster: &ClusterProcess, client: &Client) {
    assert_eq!(work(&cluster.bootstrap(), 2, &[]).await, [2, 7]);
    append_history(cluster, client, 3..6).await;
}

/// Appends records, and reads the topic once all but the last are only in the store.
async fn append_history(cluster: &ClusterProcess, client: &Client, range: std::ops::Range<usize>) {
    let producer = client.producer(Default::default()).unwrap();
    for value in &VALUES[range.clone()] {
        let record = Record::to("history").value(*value);
        producer.send(record).await.unwrap();
    }
    eventually("the deletion of local segments", async || {
        let topics = cluster.run_json(&["topic", "describe", "history"]);
        let start = topics[0]["partitions"][0]["tiered"]["local_start_offset"].as_u64()?;
        (start + 1 >= range.end as u64).then_some(())
    })
    .await;
    let records = read_partition(client, "history", 0, Isolation::ReadCommitted).await;
    let values: Vec<_> = records.into_iter().filter_map(|one| one.value).collect();
    assert_eq!(values, VALUES[..range.end]);
}
