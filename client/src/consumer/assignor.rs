//! The range assignor, and the consumer protocol's encoding of subscriptions and assignments.
//!
//! Source: `org.apache.kafka.clients.consumer.RangeAssignor`,
//! `org.apache.kafka.clients.consumer.internals.ConsumerProtocol`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use odeon_model::{PartitionId, TopicPartition};
use odeon_schema::consumer_protocol::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use odeon_schema::consumer_protocol::consumer_protocol_subscription::TopicPartition as OwnedTopic;
use odeon_schema::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use odeon_schema::{DecodeError, Decoder, EncodeError, Encoder, Message};

use crate::metadata::by_topic;

mod sticky;

pub(super) use sticky::assign_cooperatively;

/// The names of the assignors in the group protocol.
pub(super) const RANGE: &str = "range";
pub(super) const COOPERATIVE: &str = "cooperative-sticky";
/// The protocol type of consumer groups.
pub(crate) const PROTOCOL_TYPE: &str = "consumer";

/// A member of a group and the topics it wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Subscriber {
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) topics: Vec<String>,
    /// The partitions that it owns until they are revoked, and their generation, or -1.
    pub(super) owned: BTreeSet<TopicPartition>,
    pub(super) generation: i32,
}

impl Subscriber {
    /// Decodes a member's subscription (see [`encode_subscription`]).
    pub(super) fn read(
        member_id: String,
        instance_id: Option<String>,
        metadata: Bytes,
    ) -> Result<Self, DecodeError> {
        let subscription: ConsumerProtocolSubscription = decode(metadata)?;
        let owned = subscription.owned_partitions.into_iter();
        let owned = owned.map(|one| (one.topic, one.partitions));
        Ok(Self {
            member_id,
            instance_id,
            topics: subscription.topics,
            owned: partitions(owned).collect(),
            generation: subscription.generation_id,
        })
    }

    /// Static members come first, by their instance ids; the others by their member ids.
    fn rank(&self) -> (bool, &str, &str) {
        match &self.instance_id {
            Some(instance_id) => (false, instance_id, &self.member_id),
            None => (true, &self.member_id, ""),
        }
    }
}

/// The partitions of each member.
pub(super) type Assignment = BTreeMap<String, Vec<TopicPartition>>;

/// Gives each topic's partitions, in consecutive runs, to the members that want the topic; the
/// first members get one more when the numbers do not divide. `partitions` has their numbers by topic;
/// topics that do not exist are left out.
pub(super) fn assign(subscribers: &[Subscriber], partitions: &BTreeMap<String, u32>) -> Assignment {
    let mut ranked: Vec<_> = subscribers.iter().collect();
    ranked.sort_by_key(|one| one.rank());
    let mut assignment: Assignment =
        ranked.iter().map(|one| (one.member_id.clone(), Vec::new())).collect();
    for (topic, count) in partitions {
        let wanting: Vec<_> = ranked.iter().filter(|one| one.topics.contains(topic)).collect();
        let Ok(members) = u32::try_from(wanting.len()) else {
            continue;
        };
        if members == 0 {
            continue;
        }
        let (each, extra) = (count / members, count % members);
        let mut next = 0;
        for (place, member) in (0..members).zip(wanting) {
            let run = each + u32::from(place < extra);
            let partitions = (next..next + run).map(u32::cast_signed);
            next += run;
            let name: Arc<str> = topic.as_str().into();
            let assigned = assignment.entry(member.member_id.clone()).or_default();
            assigned.extend(partitions.map(|index| TopicPartition::new(name.clone(), index)));
        }
    }
    assignment
}

/// Encodes a joining member's topics, and the partitions that it owns in `generation`.
pub(super) fn encode_subscription(
    topics: &[String],
    owned: &BTreeSet<TopicPartition>,
    generation: i32,
) -> Result<Bytes, EncodeError> {
    let mut topics = topics.to_vec();
    topics.sort_unstable();
    let owned = by_topic(owned.iter().map(|one| (one, one.partition))).into_iter();
    let owned = owned.map(|(name, partitions)| OwnedTopic { topic: name.to_string(), partitions });
    let mut subscription = ConsumerProtocolSubscription {
        topics,
        owned_partitions: owned.collect(),
        ..Default::default()
    };
    if generation > 0 {
        subscription.generation_id = generation;
        // Leaders before Kafka 3.2 look for it there.
        let user_data = Bytes::copy_from_slice(&generation.to_be_bytes());
        subscription.user_data = Some(user_data);
    }
    encode(&subscription, ConsumerProtocolSubscription::MAX_VERSION)
}

/// Encodes the assignment that the leader sends to a member.
pub(super) fn encode_assignment(partitions: &[TopicPartition]) -> Result<Bytes, EncodeError> {
    let indexes = partitions.iter().map(|one| (one, one.partition));
    let topics = by_topic(indexes).into_iter();
    let topics =
        topics.map(|(name, partitions)| AssignedTopic { topic: name.to_string(), partitions });
    let assignment =
        ConsumerProtocolAssignment { assigned_partitions: topics.collect(), ..Default::default() };
    encode(&assignment, 1)
}

/// Decodes a member's assignment.
pub(crate) fn decode_assignment(bytes: Bytes) -> Result<Vec<TopicPartition>, DecodeError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let assignment: ConsumerProtocolAssignment = decode(bytes)?;
    let topics = assignment.assigned_partitions.into_iter();
    let topics = topics.map(|topic| (topic.topic, topic.partitions));
    Ok(partitions(topics).collect())
}

pub(crate) fn partitions(
    topics: impl Iterator<Item = (String, Vec<PartitionId>)>,
) -> impl Iterator<Item = TopicPartition> {
    topics.flat_map(|(name, partitions)| {
        let name: Arc<str> = name.into();
        let partitions = partitions.into_iter();
        partitions.map(move |index| TopicPartition::new(Arc::clone(&name), index))
    })
}

/// The version stands before the message.
pub(crate) fn encode<M: Message>(message: &M, version: i16) -> Result<Bytes, EncodeError> {
    let mut encoder = Encoder::new();
    encoder.i16(version);
    message.encode(&mut encoder, version)?;
    let mut bytes = BytesMut::new();
    encoder.finish().iter().for_each(|segment| bytes.extend_from_slice(segment));
    Ok(bytes.freeze())
}

/// Reads a message of any version; one that is newer than ours begins like our newest.
pub(crate) fn decode<M: Message>(bytes: Bytes) -> Result<M, DecodeError> {
    let mut decoder = Decoder::new(bytes);
    let version = decoder.i16()?.min(M::MAX_VERSION);
    M::decode(&mut decoder, version)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, instance: Option<&str>, topics: &[&str]) -> Subscriber {
        Subscriber {
            member_id: id.to_owned(),
            instance_id: instance.map(str::to_owned),
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
            owned: BTreeSet::new(),
            generation: -1,
        }
    }

    fn shown(assignment: &Assignment) -> Vec<(String, String)> {
        let show = |partitions: &Vec<TopicPartition>| {
            let texts: Vec<_> = partitions.iter().map(ToString::to_string).collect();
            texts.join(" ")
        };
        assignment.iter().map(|(id, partitions)| (id.clone(), show(partitions))).collect()
    }

    #[test]
    fn the_first_members_get_what_does_not_divide() {
        let members = [member("b", None, &["t", "u"]), member("a", None, &["t", "u"])];
        let partitions = [("t".to_owned(), 3), ("u".to_owned(), 2)].into();
        let expected = [("a", "t-0 t-1 u-0"), ("b", "t-2 u-1")];
        let expected = expected.map(|(id, assigned)| (id.to_owned(), assigned.to_owned()));
        assert_eq!(shown(&assign(&members, &partitions)), expected);
    }

    #[test]
    fn members_without_a_share_are_listed_with_nothing() {
        let members =
            [member("a", None, &["t"]), member("b", None, &["t"]), member("c", None, &[])];
        let assignment = assign(&members, &[("t".to_owned(), 1)].into());
        let sizes: Vec<_> = assignment.values().map(Vec::len).collect();
        assert_eq!(sizes, [1, 0, 0]);
    }

    #[test]
    fn static_members_come_first() {
        let members = [member("a", None, &["t"]), member("z", Some("i"), &["t"])];
        let assignment = assign(&members, &[("t".to_owned(), 1)].into());
        assert_eq!(assignment["z"].len(), 1);
    }

    #[test]
    fn the_wrapping_reads_back() {
        let topics = ["b".to_owned(), "a".to_owned()];
        let partitions = [0, 1].map(|index| TopicPartition::new("t", index));
        let owned = partitions.iter().cloned().collect();
        let bytes = encode_subscription(&topics, &owned, 7).unwrap();
        let read = Subscriber::read("m".to_owned(), None, bytes).unwrap();
        assert_eq!((read.generation, read.owned), (7, owned));
        assert_eq!(read.topics, ["a", "b"]);
        let bytes = encode_assignment(&partitions).unwrap();
        assert_eq!(decode_assignment(bytes).unwrap(), partitions);
        assert!(decode_assignment(Bytes::new()).unwrap().is_empty());
        assert!(decode_assignment(Bytes::from_static(&[0, 1, 9])).is_err());
    }
}
