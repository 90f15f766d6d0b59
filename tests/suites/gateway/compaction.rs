//! A compacted topic's size depends only on its keys.

use std::time::Duration;

use bytes::Bytes;
use odeon_actors::node::OFFSETS_TOPIC;
use odeon_records::BatchBuilder;
use odeon_tests::TestNode;
use odeon_tests::node::NodeBuilder;

use super::commits::{commit, committed};

const MIB: u64 = 1 << 20;

/// Bytes of the largest log of a topic.
fn largest(node: &TestNode, topic: &str) -> u64 {
    let logs = node.node.handle().logs.logs();
    let of_topic = logs.iter().filter(|log| &*log.partition().topic == topic);
    of_topic.map(|log| log.reader().size_bytes()).max().unwrap()
}

async fn until_small(node: &TestNode, topic: &str, bytes: u64) {
    for _ in 0..500 {
        if largest(node, topic) < bytes {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("{topic} still takes {} bytes", largest(node, topic));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_of_few_keys_stays_small() {
    let builder = NodeBuilder::default()
        .set("log.cleaner.backoff.ms", "10")
        .set("offsets.topic.segment.bytes", "1048576");
    let node = builder.start().await;
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    node.create_topic("t", 1, &configs).await;
    node.create_group_coordinators().await;
    let mut connection = node.connect().await;
    let value = vec![b'v'; 60_000];
    for round in 0..3 {
        for number in 0..500 {
            let response = connection.call(9, &commit(round * 500 + number, 4_000)).await;
            assert_eq!(response.topics[0].partitions[0].error_code, 0);
        }
        for key in 0..60u8 {
            let mut batch = BatchBuilder::new();
            batch.push(1_000, Some(&[key % 3]), Some(&value), &[]).unwrap();
            let batch = Bytes::from(batch.build().unwrap());
            assert_eq!(node.produce("t", 0, batch).await.error_code, 0);
        }
        // The active segment is never cleaned, and the last closed one may be below the dirty ratio.
        until_small(&node, OFFSETS_TOPIC, 2 * MIB + MIB / 2).await;
        until_small(&node, "t", 2 * MIB + MIB / 2).await;
    }
    assert_eq!(committed(&mut connection).await, 1_499);
    drop(connection);
    let node = node.restart().await;
    node.create_group_coordinators().await;
    assert_eq!(committed(&mut node.connect().await).await, 1_499);
    node.stop().await;
}
