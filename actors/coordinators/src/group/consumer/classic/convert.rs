//! Converts a live group between the classic and consumer protocols, without removing members.
//!
//! An upgrade preserves the members' assignments. A downgrade is followed by a rebalance.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use odeon_metadata::MetadataImage;
use odeon_model::ErrorCode;
use odeon_schema::consumer_protocol::ConsumerProtocolAssignment;
use odeon_schema::consumer_protocol::consumer_protocol_assignment::TopicPartition;
use odeon_schema::group::{GroupMetadataValue, MemberMetadata};
use odeon_schema::{Decoder, Message};

use super::{ClassicClient, NEWEST_PROTOCOL_VERSION, subscription};
use crate::coordinators::record::versioned;
use crate::group::classic::{CONSUMER, ClassicGroup};
use crate::group::consumer::member::{Member, Subscription};
use crate::group::consumer::partitions::{Partitions, held_since};
use crate::group::consumer::{ConsumerGroup, ConsumerRecord};
use crate::group::managed::ManagedGroup;
use crate::group::member::Member as ClassicMember;
use crate::group::reconciled::CurrentAssignment;
use crate::group::turn::Turn;

impl ConsumerGroup {
    /// Returns the records that convert a classic group and its members to a consumer group.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, as in Kafka, if a member's subscription or assignment cannot be converted.
    pub(crate) fn upgrade(
        image: &MetadataImage,
        classic: &ClassicGroup,
    ) -> Result<Vec<ConsumerRecord>, ErrorCode> {
        let epoch = classic.generation();
        let (mut members, mut targets, mut currents) = (Vec::new(), Vec::new(), Vec::new());
        for (id, member) in classic.members() {
            let assigned =
                partitions(image, &member.assignment).ok_or(ErrorCode::GroupIdNotFound)?;
            let reported = convert_member(member).ok_or(ErrorCode::GroupIdNotFound)?;
            let current = CurrentAssignment {
                epoch,
                previous_epoch: epoch,
                assigned: held_since(&assigned, epoch),
                ..CurrentAssignment::default()
            };
            members.push(ConsumerRecord::member(id, reported));
            targets.push(ConsumerRecord::target(id, &assigned));
            currents.push(ConsumerRecord::current(id, &current));
        }
        members.push(ConsumerRecord::epoch(epoch, 0));
        targets.push(ConsumerRecord::target_epoch(epoch, 0));
        Ok([members, targets, currents].concat())
    }

    /// Creates a group by writing and applying these records.
    pub(crate) fn begin(id: Arc<str>, turn: &mut Turn<'_>, records: Vec<ConsumerRecord>) -> Self {
        let mut group = Self::new(id);
        for record in records {
            // Each record fits, because the whole classic group fitted in one.
            let _ = group.write(turn, record);
        }
        group.loaded(turn);
        group
    }

    /// Whether the group has members and all of them use the classic protocol.
    pub(crate) fn is_all_classic(&self) -> bool {
        !self.is_empty() && self.members.values().all(Member::is_classic)
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns the record value of a classic group with the same members. That group rebalances when it is loaded.
    pub(crate) fn downgraded(&self, turn: &Turn<'_>) -> GroupMetadataValue {
        let classic = || self.members.values().filter_map(|m| m.subscription.classic.as_ref());
        let known = |name: &str| {
            classic().all(|client| client.protocols.iter().any(|(other, _)| other == name))
        };
        let names = classic().flat_map(|client| &client.protocols).map(|(name, _)| name);
        let protocol = names.into_iter().find(|name| known(name)).cloned().unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| {
            let Subscription { instance_id, client_id, client_host, classic, .. } =
                member.subscription.clone();
            let client = classic.unwrap_or_default();
            let metadata = client.protocols.into_iter().find(|(name, _)| *name == protocol);
            MemberMetadata {
                member_id: id.to_string(),
                group_instance_id: instance_id,
                client_id,
                client_host,
                rebalance_timeout: member.subscription.rebalance_timeout_ms,
                session_timeout: client.session_timeout_ms,
                subscription: metadata.map(|(_, metadata)| metadata).unwrap_or_default(),
                assignment: assignment(turn.image, &member.target, member),
                ..MemberMetadata::default()
            }
        });
        let members = members.collect();
        GroupMetadataValue {
            protocol_type: CONSUMER.to_owned(),
            // Reconciled members have this generation, so they are asked to rejoin instead of being fenced.
            generation: self.target_epoch,
            protocol: Some(protocol),
            leader: None,
            current_state_timestamp: turn.now.wall_ms,
            members,
            ..GroupMetadataValue::default()
        }
    }
}

/// Converts a classic member's metadata; `None` if its subscription cannot be decoded.
fn convert_member(member: &ClassicMember) -> Option<Subscription> {
    let (_, metadata) = member.protocols.first()?;
    let reported = subscription(metadata)?;
    Some(Subscription {
        instance_id: member.instance_id.clone(),
        rack_id: reported.rack_id.filter(|rack| !rack.is_empty()),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: reported.topics.into_iter().collect(),
        pattern: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicClient {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
    })
}

/// Decodes a classic assignment, omitting deleted topics. Returns `None` if it is not a consumer assignment, or if it
/// has assignor user data, which the conversion would lose.
fn partitions(image: &MetadataImage, assignment: &Bytes) -> Option<Partitions> {
    if assignment.is_empty() {
        return Some(Partitions::new());
    }
    let mut rest = assignment.clone();
    let version = rest.try_get_i16().ok()?.clamp(0, NEWEST_PROTOCOL_VERSION);
    let decoded = ConsumerProtocolAssignment::decode(&mut Decoder::new(rest), version).ok()?;
    if decoded.user_data.is_some_and(|data| !data.is_empty()) {
        return None;
    }
    let topics = decoded.assigned_partitions.into_iter().filter_map(|assigned| {
        let topic = image.topic(&assigned.topic)?;
        let indexes = assigned.partitions.into_iter().collect();
        Some((topic.id, indexes))
    });
    Some(
        topics
            .filter(|(_, indexes): &(_, std::collections::BTreeSet<i32>)| !indexes.is_empty())
            .collect(),
    )
}

/// Encodes an assignment for a classic member, in the version of the member's subscription.
pub(super) fn assignment(image: &MetadataImage, partitions: &Partitions, member: &Member) -> Bytes {
    let topics = partitions.iter().filter_map(|(id, indexes)| {
        Some(TopicPartition {
            topic: image.topic_by_id(*id)?.name.to_string(),
            partitions: indexes.iter().copied().collect(),
        })
    });
    let assignment =
        ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    let mut metadata = member.protocol().map_or(&[][..], |(_, metadata)| metadata);
    let version = metadata.try_get_i16().unwrap_or(0).clamp(0, NEWEST_PROTOCOL_VERSION);
    versioned(version, &assignment, version).unwrap_or_default()
}
