//! A live group changes its protocol: members keep what they have.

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
    /// The records that make a consumer group of a classic one whose members stay.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, as Kafka says, if a member's assignment is of another kind than ours.
    pub(crate) fn upgrade(
        image: &MetadataImage,
        classic: &ClassicGroup,
    ) -> Result<Vec<ConsumerRecord>, ErrorCode> {
        let epoch = classic.generation();
        let (mut members, mut targets, mut currents) = (Vec::new(), Vec::new(), Vec::new());
        for (id, member) in classic.members() {
            let assigned =
                partitions(image, &member.assignment).ok_or(ErrorCode::GroupIdNotFound)?;
            let said = taken_over(member).ok_or(ErrorCode::GroupIdNotFound)?;
            let current = CurrentAssignment {
                epoch,
                previous_epoch: epoch,
                assigned: held_since(&assigned, epoch),
                ..CurrentAssignment::default()
            };
            members.push(ConsumerRecord::member(id, said));
            targets.push(ConsumerRecord::target(id, &assigned));
            currents.push(ConsumerRecord::current(id, &current));
        }
        members.push(ConsumerRecord::epoch(epoch, 0));
        targets.push(ConsumerRecord::target_epoch(epoch, 0));
        Ok([members, targets, currents].concat())
    }

    /// A group of these records.
    pub(crate) fn begin(id: Arc<str>, turn: &mut Turn<'_>, records: Vec<ConsumerRecord>) -> Self {
        let mut group = Self::new(id);
        for record in records {
            // Together they fitted in one record.
            let _ = group.write(turn, record);
        }
        group.loaded(turn);
        group
    }

    /// Whether there are members, and none that speaks the consumer protocol.
    pub(crate) fn is_all_classic(&self) -> bool {
        !self.is_empty() && self.members.values().all(Member::is_classic)
    }

    /// How many members there are.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// What the log has of a classic group of the same members. They have joined it already, and
    /// share anew.
    pub(crate) fn downgraded(&self, turn: &Turn<'_>) -> GroupMetadataValue {
        let classic = || {
            self.members
                .values()
                .filter_map(|m| m.subscription.classic.as_ref())
        };
        let known = |name: &str| {
            classic().all(|client| client.protocols.iter().any(|(other, _)| other == name))
        };
        let names = classic()
            .flat_map(|client| &client.protocols)
            .map(|(name, _)| name);
        let protocol = names
            .into_iter()
            .find(|name| known(name))
            .cloned()
            .unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| {
            let Subscription {
                instance_id,
                client_id,
                client_host,
                classic,
                ..
            } = member.subscription.clone();
            let client = classic.unwrap_or_default();
            let metadata = client
                .protocols
                .into_iter()
                .find(|(name, _)| *name == protocol);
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
            // What members that had followed know: they are told to join, and not that they are out.
            generation: self.target_epoch,
            protocol: Some(protocol),
            leader: None,
            current_state_timestamp: turn.now.wall_ms,
            members,
            ..GroupMetadataValue::default()
        }
    }
}

/// What a classic member is in a consumer group.
fn taken_over(member: &ClassicMember) -> Option<Subscription> {
    let (_, metadata) = member.protocols.first()?;
    let said = subscription(metadata)?;
    Some(Subscription {
        instance_id: member.instance_id.clone(),
        rack_id: said.rack_id.filter(|rack| !rack.is_empty()),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: said.topics.into_iter().collect(),
        pattern: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicClient {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
    })
}

/// The partitions of a classic assignment, without those of topics that are gone; none if it is no
/// consumer's, or has data of an assignor's own, which would be lost.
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
    let topics = decoded
        .assigned_partitions
        .into_iter()
        .filter_map(|assigned| {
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

/// Partitions as a classic member reads them, in the version that it speaks.
pub(super) fn assignment(image: &MetadataImage, partitions: &Partitions, member: &Member) -> Bytes {
    let topics = partitions.iter().filter_map(|(id, indexes)| {
        Some(TopicPartition {
            topic: image.topic_by_id(*id)?.name.to_string(),
            partitions: indexes.iter().copied().collect(),
        })
    });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        user_data: None,
    };
    let mut metadata = member.protocol().map_or(&[][..], |(_, metadata)| metadata);
    let version = metadata
        .try_get_i16()
        .unwrap_or(0)
        .clamp(0, NEWEST_PROTOCOL_VERSION);
    versioned(version, &assignment, version).unwrap_or_default()
}
