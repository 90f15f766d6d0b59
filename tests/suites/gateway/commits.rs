//! Pipelined offset commits.

use odeon_actors::node::OFFSETS_TOPIC;
use odeon_protocol::messages as m;
use odeon_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use odeon_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use odeon_records::split_batches;
use odeon_tests::{RawConnection, TestNode, frame_of};

/// A commit of `offset` for group `g` in the only partition of `t`.
pub(super) fn commit(offset: i64, metadata_bytes: usize) -> m::OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
        committed_metadata: Some("m".repeat(metadata_bytes)),
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: "t".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    m::OffsetCommitRequest {
        group_id: "g".to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

/// The committed offset of group `g`.
pub(super) async fn committed(connection: &mut RawConnection) -> i64 {
    let topic = OffsetFetchRequestTopics {
        name: "t".to_owned(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: "g".to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = m::OffsetFetchRequest { groups: vec![group], ..Default::default() };
    let response = connection.call(9, &request).await;
    response.groups[0].topics[0].partitions[0].committed_offset
}

/// How many batches the coordinators have written.
fn written(node: &TestNode) -> usize {
    let logs = node.node.handle().logs.logs();
    let of_groups = logs.iter().filter(|log| &*log.partition().topic == OFFSETS_TOPIC);
    let batches = of_groups.map(|log| {
        let read = log.reader().read(0, 1 << 20, i64::MAX, true).unwrap();
        split_batches(read.records).count()
    });
    batches.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_keep_their_order_and_share_their_writes() {
    const COMMITS: i32 = 300;
    let node = TestNode::start().await;
    node.create_topic("t", 1, &[]).await;
    node.create_group_coordinators().await;
    let mut connection = node.connect().await;
    let frames = (0..COMMITS).map(|id| frame_of(id, 9, &commit(id.into(), 1)));
    let bytes: Vec<u8> = frames.flatten().collect();
    connection.send_bytes(&bytes).await;
    for id in 0..COMMITS {
        let (answered, response) = connection.answer::<m::OffsetCommitRequest>(9).await;
        let code = response.topics[0].partitions[0].error_code;
        assert_eq!((answered, code), (id, 0));
    }
    assert_eq!(committed(&mut connection).await, i64::from(COMMITS) - 1);
    let batches = written(&node);
    assert!(batches < 100, "{batches} batches, each of which waited for the disk");
    node.stop().await;
}
