//! Builds a member's heartbeats and applies their responses. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use odeon_model::{ErrorCode, PartitionId, TopicId, TopicPartition};
use odeon_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use odeon_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use crate::consumer::group::{GroupConfig, MemberAssignment, MemberState};
use crate::metadata::by_topic;
use crate::retry::millis;
use crate::{ClientError, Cluster};

/// The epochs with which a member leaves: permanently, or to return under its instance id.
const LEAVING: i32 = -1;
const LEAVING_TEMPORARILY: i32 = -2;

/// The coordinator's view of a member.
#[derive(Debug)]
pub(super) struct Member {
    /// The state that is published to the consumer, with topics by name.
    pub(super) state: MemberState,
    /// The target assignment once it is known, with topics by id.
    assigned: Option<BTreeMap<TopicId, BTreeSet<PartitionId>>>,
    /// The topic ids by name.
    ids: HashMap<Arc<str>, TopicId>,
}

impl Member {
    /// Creates a member that has not joined yet.
    pub(super) fn new(state: MemberState) -> Self {
        Self { state, assigned: None, ids: HashMap::new() }
    }

    pub(super) fn reset(&mut self) {
        self.state.reset();
        self.assigned = None;
    }

    /// Builds the next heartbeat. Each has the full state, so that a lost one does no harm.
    pub(super) fn heartbeat(
        &self,
        config: &GroupConfig,
        held: &MemberAssignment,
    ) -> ConsumerGroupHeartbeatRequest {
        let is_own = held.incarnation == self.state.share.incarnation;
        let held = held.partitions.iter().flatten().filter(|_| is_own);
        let held = by_topic(held.map(|one| (one, one.partition))).into_iter();
        let topics = held.filter_map(|(name, partitions)| {
            Some(TopicPartitions {
                topic_id: *self.ids.get(name)?,
                partitions,
                ..Default::default()
            })
        });
        ConsumerGroupHeartbeatRequest {
            group_id: config.group_id.clone(),
            member_id: self.state.member_id.clone(),
            member_epoch: self.state.epoch,
            instance_id: config.instance_id.clone(),
            rebalance_timeout_ms: millis(config.rebalance_timeout),
            subscribed_topic_names: Some(config.topics.clone()),
            subscribed_topic_regex: config.topic_pattern.clone(),
            server_assignor: config.server_assignor.clone(),
            topic_partitions: Some(topics.collect()),
            ..Default::default()
        }
    }

    /// Applies a heartbeat's response.
    pub(super) fn apply(&mut self, answer: ConsumerGroupHeartbeatResponse, group_id: &str) {
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => return self.reset(),
            code => {
                let what = format!("send a heartbeat to group '{group_id}'");
                let error = ClientError::refused(what, code.code(), answer.error_message);
                self.state.failure = Some(error);
                return;
            }
        }
        self.state.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let topics =
                topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()));
            self.assigned = Some(topics.collect());
        }
    }

    /// Updates the consumer's target assignment with the topics whose names are known, from `cluster` or from before.
    pub(super) fn name_topics(&mut self, cluster: &Cluster) {
        if !self.unnamed().is_empty() {
            let topics = cluster.topics().into_iter();
            let topics = topics.map(|topic| (Arc::clone(&topic.name), topic.id));
            self.ids.extend(topics);
        }
        let names: HashMap<_, _> = self.ids.iter().map(|(name, id)| (id, name)).collect();
        self.state.share.partitions = self.assigned.as_ref().map(|assigned| {
            let known = assigned.iter().filter_map(|(id, all)| Some((*names.get(id)?, all)));
            let partitions = known.flat_map(|(name, partitions)| {
                let partitions = partitions.iter();
                partitions.map(|one| TopicPartition::new(Arc::clone(name), *one))
            });
            partitions.collect()
        });
    }

    /// The assigned topics whose names are not known yet.
    pub(super) fn unnamed(&self) -> Vec<TopicId> {
        let known: HashSet<_> = self.ids.values().collect();
        let topics = self.assigned.iter().flat_map(BTreeMap::keys);
        topics.filter(|id| !known.contains(id)).copied().collect()
    }
}

/// Builds the heartbeat with which a member leaves.
pub(super) fn leave_request(
    member_id: &str,
    config: &GroupConfig,
) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: config.group_id.clone(),
        member_id: member_id.to_owned(),
        member_epoch: match config.instance_id {
            Some(_) => LEAVING_TEMPORARILY,
            None => LEAVING,
        },
        instance_id: config.instance_id.clone(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use odeon_model::Uuid;
    use odeon_protocol::messages::MetadataResponse;
    use odeon_protocol::messages::consumer_group_heartbeat_response::{
        Assignment, TopicPartitions as Assigned,
    };
    use odeon_protocol::messages::metadata_response::MetadataResponseTopic;

    use super::*;

    const TOPIC: TopicId = Uuid([7; 16]);

    fn config() -> GroupConfig {
        GroupConfig::new("g", vec!["t".to_owned()])
    }

    fn cluster() -> Cluster {
        let response = MetadataResponse {
            topics: vec![MetadataResponseTopic {
                name: Some("t".to_owned()),
                topic_id: TOPIC,
                ..Default::default()
            }],
            ..Default::default()
        };
        Cluster::default().with(response, true, Duration::ZERO).0
    }

    fn answer(epoch: i32, partitions: Option<&[i32]>) -> ConsumerGroupHeartbeatResponse {
        ConsumerGroupHeartbeatResponse {
            member_epoch: epoch,
            assignment: partitions.map(|partitions| Assignment {
                topic_partitions: vec![Assigned {
                    topic_id: TOPIC,
                    partitions: partitions.to_vec(),
                    ..Default::default()
                }],
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn refusal(code: ErrorCode) -> ConsumerGroupHeartbeatResponse {
        ConsumerGroupHeartbeatResponse { error_code: code.code(), ..Default::default() }
    }

    fn apply(member: &mut Member, answer: ConsumerGroupHeartbeatResponse) {
        member.apply(answer, "g");
        member.name_topics(&cluster());
    }

    fn said(member: &Member, held: &MemberAssignment) -> (i32, Vec<i32>) {
        let request = member.heartbeat(&config(), held);
        let topics = request.topic_partitions.unwrap().into_iter();
        let partitions = topics.flat_map(|topic| topic.partitions);
        (request.member_epoch, partitions.collect())
    }

    #[test]
    fn a_member_applies_its_assignment_and_reports_its_partitions() {
        let mut member = Member::new(MemberState::default());
        member.reset();
        let mut held = MemberAssignment::default();
        assert_eq!(said(&member, &held), (0, vec![]));
        apply(&mut member, answer(3, Some(&[0, 1])));
        assert!(!member.state.agrees_with(&held));
        assert_eq!(said(&member, &held), (3, vec![]), "it does not read them");
        held = member.state.share.clone();
        assert_eq!(said(&member, &held), (3, vec![0, 1]));
        apply(&mut member, answer(4, None));
        assert!(member.state.agrees_with(&held), "nothing new");
        apply(&mut member, answer(4, Some(&[1])));
        assert!(!member.state.agrees_with(&held));
        assert_eq!(said(&member, &held), (4, vec![0, 1]), "it still reads both");
    }

    #[test]
    fn a_fenced_member_rejoins_without_partitions() {
        for code in [ErrorCode::FencedMemberEpoch, ErrorCode::UnknownMemberId] {
            let mut member = Member::new(MemberState::default());
            apply(&mut member, answer(3, Some(&[0])));
            let held = member.state.share.clone();
            apply(&mut member, refusal(code));
            assert_eq!(said(&member, &held), (0, vec![]));
            // The same partitions are others' records by now.
            apply(&mut member, answer(5, Some(&[0])));
            assert!(!member.state.agrees_with(&held));
        }
    }

    #[test]
    fn a_topic_without_a_name_is_read_once_it_has_one() {
        let mut member = Member::new(MemberState::default());
        member.apply(answer(3, Some(&[0])), "g");
        member.name_topics(&Cluster::default());
        assert_eq!(member.unnamed(), [TOPIC]);
        assert_eq!(member.state.share.partitions, Some(BTreeSet::new()));
        member.name_topics(&cluster());
        assert_eq!(member.unnamed(), []);
        let partitions = [TopicPartition::new("t", 0)].into();
        assert_eq!(member.state.share.partitions, Some(partitions));
    }

    #[test]
    fn a_permanent_error_is_reported() {
        let mut member = Member::new(MemberState::default());
        apply(&mut member, refusal(ErrorCode::UnsupportedAssignor));
        let error = member.state.failure.clone().unwrap();
        assert_eq!(error.code(), Some(ErrorCode::UnsupportedAssignor));
        assert!(!member.state.agrees_with(&MemberAssignment::default()));
        member.reset();
        assert!(member.state.failure.is_none());
    }

    #[test]
    fn a_static_member_leaves_temporarily() {
        let mut config = config();
        assert_eq!(leave_request("m", &config).member_epoch, LEAVING);
        config.instance_id = Some("i".to_owned());
        assert_eq!(leave_request("m", &config).member_epoch, LEAVING_TEMPORARILY);
    }
}
