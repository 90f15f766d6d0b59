//! Requests that fetch and acknowledge the records of a share group.

use odeon_model::Uuid;
use odeon_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use odeon_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use odeon_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};

use super::{Samples, World, name_and_id};

pub(super) fn add(samples: &mut Samples, world: &World) {
    samples.add(|_, label| {
        let topic_id = name_and_id(world, true, label).1;
        let forgotten = ForgottenTopic { topic_id, partitions: vec![1], ..Default::default() };
        ShareFetchRequest {
            forgotten_topics_data: vec![forgotten],
            ..fetch("fetching", "a", topic_id)
        }
    });
    samples.add(|_, label| {
        acknowledge("fetching", "a", name_and_id(world, true, label).1, (0, 0), &[1])
    });
}

/// Opens a session for partition 0, without waiting for records.
pub fn fetch(group: &str, member: &str, topic_id: Uuid) -> ShareFetchRequest {
    ShareFetchRequest {
        group_id: Some(group.to_owned()),
        member_id: Some(member.to_owned()),
        max_records: 500,
        batch_size: 500,
        topics: vec![FetchTopic {
            topic_id,
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// The second request of a session, which acknowledges offsets of partition 0.
pub fn acknowledge(
    group: &str,
    member: &str,
    topic_id: Uuid,
    (first_offset, last_offset): (i64, i64),
    types: &[i8],
) -> ShareAcknowledgeRequest {
    let batch = AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: types.to_vec(),
        ..Default::default()
    };
    let partition =
        AcknowledgePartition { acknowledgement_batches: vec![batch], ..Default::default() };
    ShareAcknowledgeRequest {
        group_id: Some(group.to_owned()),
        member_id: Some(member.to_owned()),
        share_session_epoch: 1,
        is_renew_ack: types.contains(&4),
        topics: vec![AcknowledgeTopic {
            topic_id,
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}
