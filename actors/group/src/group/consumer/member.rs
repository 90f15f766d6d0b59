//! A consumer group member's metadata: how heartbeats update it, and how it is restored from records.

use std::collections::BTreeSet;

use bytes::Bytes;
use odeon_schema::group::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
};

use super::partitions::{Held, with_epochs};
use crate::group::message::ConsumerHeartbeatRequest;
use crate::group::reconciled::{self, CurrentAssignment, MemberMetadata, MemberState};

/// The metadata that a member sends in its requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Subscription {
    pub(crate) instance_id: Option<String>,
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) topics: BTreeSet<String>,
    /// The subscribed regular expression; never an empty string.
    pub(crate) pattern: Option<String>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub(crate) classic: Option<ClassicClient>,
}

/// The metadata of a member that uses the classic protocol.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ClassicClient {
    pub(crate) session_timeout_ms: i32,
    /// The supported assignment strategies in order of preference, each with its subscription metadata.
    pub(crate) protocols: Vec<(String, Bytes)>,
}

pub(crate) type Member = reconciled::Member<super::Consumers>;

impl MemberMetadata for Subscription {
    fn instance_id(&self) -> Option<&str> {
        self.instance_id.as_deref()
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        self.rebalance_timeout_ms
    }

    fn classic_session_timeout_ms(&self) -> Option<i32> {
        self.classic.as_ref().map(|client| client.session_timeout_ms)
    }
}

impl Subscription {
    /// The metadata after a heartbeat, or `None` if it is unchanged.
    pub(crate) fn updated(&self, reported: &ConsumerHeartbeatRequest) -> Option<Self> {
        fn differs<T: PartialEq>(known: &Option<T>, reported: &Option<T>) -> bool {
            reported.is_some() && reported != known
        }
        let topics_changed =
            reported.topics.as_ref().is_some_and(|reported| *reported != self.topics);
        let pattern = match reported.pattern.as_deref() {
            Some("") => &None,
            Some(_) => &reported.pattern,
            None => &self.pattern,
        };
        let changed = topics_changed
            || *pattern != self.pattern
            || differs(&self.instance_id, &reported.instance_id)
            || differs(&self.rack_id, &reported.rack_id)
            || differs(&self.assignor, &reported.assignor)
            || reported.rebalance_timeout_ms.unwrap_or(self.rebalance_timeout_ms)
                != self.rebalance_timeout_ms
            || reported.client_id != self.client_id
            || reported.client_host != self.client_host
            || self.classic.is_some();
        changed.then(|| Self {
            instance_id: reported.instance_id.clone().or(self.instance_id.clone()),
            rack_id: reported.rack_id.clone().or(self.rack_id.clone()),
            client_id: reported.client_id.clone(),
            client_host: reported.client_host.clone(),
            topics: reported.topics.clone().unwrap_or_else(|| self.topics.clone()),
            pattern: pattern.clone(),
            rebalance_timeout_ms: reported
                .rebalance_timeout_ms
                .unwrap_or(self.rebalance_timeout_ms),
            assignor: reported.assignor.clone().or(self.assignor.clone()),
            classic: None,
        })
    }

    /// Whether both subscribe to the same topic names and pattern.
    pub(crate) fn has_same_topics(&self, other: &Self) -> bool {
        self.pattern == other.pattern && self.topics == other.topics
    }
}

impl From<ConsumerGroupMemberMetadataValue> for Subscription {
    fn from(value: ConsumerGroupMemberMetadataValue) -> Self {
        // A copy does not keep the record's whole batch in memory.
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        Self {
            instance_id: value.instance_id,
            rack_id: value.rack_id,
            client_id: value.client_id,
            client_host: value.client_host,
            topics: value.subscribed_topic_names.into_iter().collect(),
            pattern: value.subscribed_topic_regex.filter(|text| !text.is_empty()),
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            assignor: value.server_assignor,
            classic: value.classic_member_metadata.map(|classic| ClassicClient {
                session_timeout_ms: classic.session_timeout_ms,
                protocols: classic
                    .supported_protocols
                    .iter()
                    .map(|protocol| (protocol.name.clone(), copy(&protocol.metadata)))
                    .collect(),
            }),
        }
    }
}

impl From<ConsumerGroupCurrentMemberAssignmentValue> for CurrentAssignment {
    fn from(value: ConsumerGroupCurrentMemberAssignmentValue) -> Self {
        use odeon_schema::group::consumer_group_current_member_assignment_value::TopicPartitions;
        let held = |topics: Vec<TopicPartitions>| -> Held {
            let topics = topics.into_iter().map(|topic| {
                let partitions =
                    with_epochs(topic.partitions, topic.assignment_epochs, value.member_epoch);
                (topic.topic_id, partitions)
            });
            topics.collect()
        };
        Self {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            state: match value.state {
                0 => MemberState::Stable,
                1 => MemberState::UnrevokedPartitions,
                2 => MemberState::UnreleasedPartitions,
                _ => MemberState::Unknown,
            },
            assigned: held(value.assigned_partitions),
            revoking: held(value.partitions_pending_revocation),
        }
    }
}
