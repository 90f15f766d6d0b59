//! The coordinators' topics stay small for a few groups and producers, regardless of the number of commits.

use odeon_actors::node::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use odeon_model::NodeId;
use odeon_tests::cluster::Protocol;
use odeon_tests::requests::committed_request;
use odeon_tests::{ClusterBuilder, TestCluster};

use super::{PAUSE, producer};
use crate::durability::simulate;

const NODE: NodeId = 1;
const ROUNDS: i64 = 3;
/// Transactions of a round. They write more than 15 kB to either log.
const TRANSACTIONS: i64 = 60;
const SETTINGS: [(&str, &str); 2] =
    [("cleanup.policy", "compact"), ("internal.segment.bytes", "2000")];
/// The size limit after any number of rounds. It covers the active segment, which is never compacted, and the markers
/// of one round, which the next compaction drops.
const LEFT_BYTES: u64 = 10_000;

/// Bytes of all logs of a topic.
fn size_bytes(cluster: &TestCluster, topic: &str) -> u64 {
    let size_bytes = cluster.with_node(NODE, |node| {
        let logs = node.handle().logs.logs();
        let of_topic = logs.iter().filter(|log| &*log.partition().topic == topic);
        of_topic.map(|log| log.reader().size_bytes()).sum()
    });
    size_bytes.unwrap()
}

async fn until_small(cluster: &TestCluster, topic: &str) {
    for _ in 0..2_000 {
        if size_bytes(cluster, topic) < LEFT_BYTES {
            return;
        }
        cluster.clock().sleep(PAUSE).await;
    }
    let size_bytes = size_bytes(cluster, topic);
    panic!("{topic} still takes {size_bytes} bytes");
}

async fn committed(cluster: &TestCluster) -> i64 {
    let mut client = cluster.client("reader");
    let request = committed_request("g", ("t", 0));
    loop {
        if client.find_coordinator(NODE, "g").await.is_ok()
            && let Ok(response) = client.call(NODE, 7, &request).await
            && response.error_code == 0
        {
            return response.topics[0].partitions[0].committed_offset;
        }
        cluster.clock().sleep(PAUSE).await;
    }
}

#[test]
fn the_logs_of_coordinators_stay_small_under_endless_commits_and_transactions() {
    let builder = ClusterBuilder::new(NODE)
        .set("log.flush.offset.checkpoint.interval.ms", "50")
        .set("log.cleaner.backoff.ms", "10")
        // The markers among the offsets stay as long as tombstones.
        .set("log.cleaner.delete.retention.ms", "10");
    simulate(builder, |cluster| async move {
        cluster.create_topic("t", 1, 1).await;
        for topic in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC] {
            cluster.create_topic_with(topic, 3, 1, &SETTINGS).await;
        }
        let mut producer = producer(&cluster, "endless", Protocol::Second).await;
        for offset in 1..=ROUNDS * TRANSACTIONS {
            producer.commit_offset("g", ("t", 0), offset).await.unwrap();
            producer.end(true).await.unwrap();
            if offset % TRANSACTIONS == 0 {
                until_small(&cluster, TRANSACTIONS_TOPIC).await;
                until_small(&cluster, OFFSETS_TOPIC).await;
            }
        }
        let newest = ROUNDS * TRANSACTIONS;
        while committed(&cluster).await != newest {
            cluster.clock().sleep(PAUSE).await;
        }
        // The next coordinator recovers its state from the compacted logs.
        cluster.kill(NODE);
        cluster.restart(NODE).await;
        assert_eq!(committed(&cluster).await, newest);
        producer.commit_offset("g", ("t", 0), 0).await.unwrap();
        producer.end(false).await.unwrap();
        assert_eq!(committed(&cluster).await, newest);
        cluster.shutdown().await;
    });
}
