//! Wraps the caller's user data in the consumer protocol's subscription and assignment.

use bytes::Bytes;
use odeon_schema::consumer_protocol::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use odeon_schema::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};

use super::{Assignment, Subscriber};
use crate::ClientError;
use crate::consumer::assignor::{decode, encode, partitions};
use crate::metadata::by_topic;

const VERSION: i16 = 1;

pub(super) fn encode_subscription(
    topics: &[String],
    user_data: Bytes,
) -> Result<Bytes, ClientError> {
    let subscription = ConsumerProtocolSubscription {
        topics: topics.to_vec(),
        user_data: Some(user_data),
        ..Default::default()
    };
    Ok(encode(&subscription, VERSION)?)
}

pub(super) fn decode_subscriber(
    member_id: String,
    bytes: Bytes,
) -> Result<Subscriber, ClientError> {
    let subscription: ConsumerProtocolSubscription = decode(bytes)
        .map_err(|error| ClientError::malformed(&"a group's member".into(), &error))?;
    Ok(Subscriber { member_id, user_data: subscription.user_data.unwrap_or_default() })
}

pub(super) fn encode_assignment(assignment: Assignment) -> Result<Bytes, ClientError> {
    let topics = by_topic(assignment.partitions.iter().map(|one| (one, one.partition))).into_iter();
    let topics =
        topics.map(|(name, partitions)| AssignedTopic { topic: name.to_string(), partitions });
    let message = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        user_data: Some(assignment.user_data),
    };
    Ok(encode(&message, VERSION)?)
}

/// The bytes are empty for a member that the leader left out.
pub(super) fn decode_assignment(bytes: Bytes) -> Result<Assignment, ClientError> {
    if bytes.is_empty() {
        return Ok(Assignment::default());
    }
    let message: ConsumerProtocolAssignment = decode(bytes)
        .map_err(|error| ClientError::malformed(&"the group's leader".into(), &error))?;
    let topics = message.assigned_partitions.into_iter().map(|one| (one.topic, one.partitions));
    Ok(Assignment::new(partitions(topics).collect(), message.user_data.unwrap_or_default()))
}
