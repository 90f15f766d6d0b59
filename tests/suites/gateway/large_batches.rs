//! A broker reads a large batch about once for each reader, however many responses that takes.

use bytes::Bytes;
use odeon_protocol::messages as m;
use odeon_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use odeon_records::BatchBuilder;
use odeon_tests::RawConnection;
use odeon_tests::node::{create_topic, create_topic_request, produce, until_led};
use odeon_tests::process::{ClusterProcess, NodeProcess};

const MIB: usize = 1 << 20;
const LARGE: (&str, &str) = ("max.message.bytes", "20000000");

/// A batch whose checksum shows if its pieces are assembled wrongly.
fn batch_of(value_bytes: usize) -> Bytes {
    let value = (0..=250).collect::<Vec<u8>>().repeat(value_bytes / 251);
    let mut builder = BatchBuilder::new();
    builder.push(1_000, None, Some(&value), &[]).unwrap();
    builder.build().unwrap().into()
}

/// The bytes that the node's process has read from files.
fn read_bytes(node: &NodeProcess) -> usize {
    let io = std::fs::read_to_string(format!("/proc/{}/io", node.pid())).unwrap();
    io.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_leader_reads_a_large_batch_once_for_a_follower() {
    let cluster = ClusterProcess::start(2, &[("broker.session.timeout.ms", "30000")]);
    let leader = &cluster.nodes()[0];
    let connection = &mut RawConnection::open(leader.address()).await;
    let mut request = create_topic_request("t", -1, &[LARGE, ("min.insync.replicas", "2")]);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments =
        vec![CreatableReplicaAssignment { broker_ids: vec![1, 2], ..Default::default() }];
    assert_eq!(connection.call(7, &request).await.topics[0].error_code, 0);
    until_led(connection, "t").await;
    let before = read_bytes(leader);
    // With acks=all, each response shows that the follower has the batch and has checked its CRC.
    for bytes in [100, 8 * MIB, 100, MIB / 4, MIB / 4 + 1_000] {
        assert_eq!(produce(connection, "t", 0, batch_of(bytes)).await.error_code, 0);
    }
    let read = read_bytes(leader) - before;
    assert!((8 * MIB..20 * MIB).contains(&read), "the leader read {read} bytes");
}

#[tokio::test]
async fn a_fetch_does_not_read_the_batches_that_it_cannot_return() {
    const PARTITIONS: i32 = 16;
    let node = NodeProcess::start(&[]);
    let connection = &mut RawConnection::open(node.address()).await;
    create_topic(connection, "t", PARTITIONS, &[LARGE]).await;
    let batch = batch_of(MIB / 2);
    for partition in 0..PARTITIONS {
        assert_eq!(produce(connection, "t", partition, batch.clone()).await.error_code, 0);
    }
    let partitions = (0..PARTITIONS).map(|partition| m::fetch_request::FetchPartition {
        partition,
        partition_max_bytes: 400_000,
        ..Default::default()
    });
    let request = m::FetchRequest {
        topics: vec![m::fetch_request::FetchTopic {
            topic: "t".to_owned(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let before = read_bytes(&node);
    let response = connection.call(12, &request).await;
    let records = response.responses[0].partitions.iter().flat_map(|one| &one.records);
    assert_eq!(records.map(Bytes::len).sum::<usize>(), batch.len());
    let read = read_bytes(&node) - before;
    assert!(read < 4 * batch.len(), "the broker read {read} bytes");
}
