//! Formats the records of `__consumer_offsets` as text, for log inspection.

use bytes::Bytes;
use odeon_schema::DecodeError;

use super::consumer::ConsumerRecord;
use super::record::{GroupRecord, decode};

/// Returns a description of a record, or `None` if its type is unknown.
///
/// # Errors
/// The key or the value is malformed.
pub fn describe_record(key: &Bytes, value: Option<&Bytes>) -> Result<Option<String>, DecodeError> {
    let text = match decode(key, value)? {
        None => return Ok(None),
        Some(GroupRecord::Offset { group, topic, partition, value: None }) => {
            format!("group={group} {topic}-{partition}: offset deleted")
        }
        Some(GroupRecord::Offset { group, topic, partition, value: Some(committed) }) => format!(
            "group={group} {topic}-{partition}: offset={} leaderEpoch={} committed={} metadata={:?}",
            committed.offset,
            committed.leader_epoch,
            committed.commit_timestamp_ms,
            committed.metadata
        ),
        Some(GroupRecord::Group { group, value: None }) => {
            format!("group={group}: group deleted")
        }
        Some(GroupRecord::Group { group, value: Some(value) }) => {
            let members = value.members.iter().map(|member| &*member.member_id);
            format!(
                "group={group}: generation={} type={} protocol={} leader={} members=[{}]",
                value.generation,
                value.protocol_type,
                value.protocol.as_deref().unwrap_or("-"),
                value.leader.as_deref().unwrap_or("-"),
                members.collect::<Vec<_>>().join(",")
            )
        }
        Some(GroupRecord::Share { group, record }) => format!("group={group}: {record}"),
        Some(GroupRecord::Streams { group, record }) => {
            format!("group={group}: streams {record:?}")
        }
        Some(GroupRecord::Consumer { group, record }) => {
            format!("group={group}: {}", describe_consumer(&record))
        }
    };
    Ok(Some(text))
}

fn describe_consumer(record: &ConsumerRecord) -> String {
    match record {
        ConsumerRecord::Epoch(Some(value)) => format!("epoch={}", value.epoch),
        ConsumerRecord::Epoch(None) => "consumer group deleted".to_owned(),
        ConsumerRecord::PartitionMetadata => "partition metadata deleted".to_owned(),
        ConsumerRecord::TargetEpoch(value) => match value {
            Some(value) => format!("target epoch={}", value.assignment_epoch),
            None => "target assignment deleted".to_owned(),
        },
        ConsumerRecord::Member(id, value) => match value {
            Some(value) => format!(
                "member={id} subscribes to {:?} {:?}",
                value.subscribed_topic_names,
                value.subscribed_topic_regex.as_deref().unwrap_or_default()
            ),
            None => format!("member={id} removed"),
        },
        ConsumerRecord::Target(id, value) => {
            let topics = value.iter().flat_map(|value| &value.topic_partitions);
            let count: usize = topics.map(|topic| topic.partitions.len()).sum();
            format!("member={id} has a target of {count} partitions")
        }
        ConsumerRecord::Current(id, value) => match value {
            Some(value) => {
                let topics = value.assigned_partitions.iter();
                let count: usize = topics.map(|topic| topic.partitions.len()).sum();
                format!("member={id} has {count} partitions, epoch={}", value.member_epoch)
            }
            None => format!("member={id} assignment deleted"),
        },
        ConsumerRecord::Pattern(pattern, value) => match value {
            Some(value) => format!("{pattern:?} matches {:?}", value.topics),
            None => format!("pattern {pattern:?} deleted"),
        },
    }
}
