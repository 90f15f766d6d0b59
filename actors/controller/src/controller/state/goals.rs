//! Sets, overrides and ends [goals](crate::goals), and keeps the rates of moves. The Balancer plans their steps.

use std::collections::BTreeSet;

use odeon_metadata::{MetadataImage, OPERATIONS_VERSION_FEATURE};
use odeon_model::goal::{Goal, GoalRequest, Goals, PendingGoal};
use odeon_model::{BalancerStatus, ErrorCode, NodeId};

use super::{Decisions, Draft};
use crate::balancer_moves::{self, Key};
use crate::controller::message::{Reassignment, Refusal};
use crate::goals::{self, CANCELLED, Terms, moves_of};
use crate::restrictions::{DECOMMISSIONED_NODES, listed_nodes};
use crate::table::Table;

/// The most goals that can be pending. With the next two limits, their list fits in a message between nodes.
const MAX_GOALS: usize = 64;
const MAX_NAME_BYTES: usize = 8_000;
const MAX_EXCLUDED: usize = 500;

/// The setting that lists the node of a goal, and that node.
fn listing(goal: &Goal) -> Option<(&'static str, NodeId)> {
    match goal {
        Goal::Drain(node) => Some((BalancerStatus::EXCLUDED_NODES, *node)),
        Goal::Decommission(node) => Some((DECOMMISSIONED_NODES, *node)),
        Goal::ReplicationFactor { .. } | Goal::Rebalance { .. } => None,
    }
}

/// The replicas of a partition once its reassignment has finished.
pub(super) fn target(image: &MetadataImage, request: &Reassignment) -> Vec<NodeId> {
    let Some(one) = image.partition(&request.topic, request.partition) else {
        return Vec::new();
    };
    one.replicas.iter().copied().filter(|id| !one.removing_replicas.contains(id)).collect()
}

impl Draft {
    /// Rejects what nodes of an older release would ignore.
    fn require_goals(&self) -> Result<(), Refusal> {
        if self.image.feature(OPERATIONS_VERSION_FEATURE) >= 1 {
            return Ok(());
        }
        let message = format!(
            "Goals need {OPERATIONS_VERSION_FEATURE}=1: upgrade all nodes, and then run `odeon cluster upgrade`"
        );
        Err(Refusal::new(ErrorCode::InvalidRequest, message))
    }

    fn is_moving(&self, key: Key) -> bool {
        self.image.partition_by_id(key.0, key.1).is_some_and(|one| one.is_reassigning())
    }

    /// Changes the terms of a partition's reassignment, or removes them if it has none.
    pub(super) fn edit_terms(&mut self, key: Key, edit: impl FnOnce(Terms) -> Terms) {
        let old = Terms::of(&self.image, key);
        let new = if self.is_moving(key) { edit(old) } else { Terms::default() };
        if new != old {
            self.push(new.record(key));
        }
    }

    pub(super) fn throttle(&mut self, key: Key, rate: u64) {
        self.edit_terms(key, |old| Terms { rate: Some(rate), ..old });
    }

    fn throttle_all(&mut self, rate: u64) {
        let sequence = goals::list(&self.image).last_throttle.map_or(0, |(last, _)| last + 1);
        for (key, value) in [("sequence", sequence), ("rate", rate)] {
            self.push(Table::LastThrottle.record(key, Some(value.to_string())));
        }
        let image = self.image.clone();
        for one in goals::list(&image).pending {
            self.push(goals::record(&one.goal, Some(rate)));
        }
        for topic in image.topics() {
            for (index, _) in topic.partitions.iter().filter(|(_, one)| one.is_reassigning()) {
                self.throttle((topic.id, *index), rate);
            }
        }
    }

    fn clear_overrides(&mut self, goal: &Goal) {
        let overrides = Table::GoalOverrides(goals::id(goal));
        for key in goals::overridden(&self.image, goal) {
            self.push(overrides.record(balancer_moves::name(key), None));
        }
    }

    /// Removes a goal that the Balancer has reached, unless it has been changed meanwhile.
    pub(in crate::controller) fn finish_goal(&mut self, goal: &Goal) {
        if goals::find(&self.image, goal).is_some_and(|stored| stored.goal == *goal) {
            self.clear_overrides(goal);
            self.push(Table::Goals.record(goal.name(), None));
        }
    }

    /// Keeps the pending goals from undoing an operator's reassignment, which has replaced the target `old`.
    pub(super) fn override_goals(
        &mut self,
        pending: &[PendingGoal],
        old: &[NodeId],
        request: &Reassignment,
    ) {
        let Some(key) = self.image.topic(&request.topic).map(|topic| (topic.id, request.partition))
        else {
            return;
        };
        let new = target(&self.image, request);
        let sets_replicas = old == new || BTreeSet::from_iter(old) != BTreeSet::from_iter(&new);
        if sets_replicas {
            self.edit_terms(key, |terms| Terms {
                rate: terms.rate.filter(|_| old == new),
                goal: None,
            });
        }
        for one in pending {
            let conflicts = match &one.goal {
                Goal::Drain(node) => request.replicas.is_some() && new.first() == Some(node),
                Goal::Decommission(node) => sets_replicas && new.contains(node),
                Goal::ReplicationFactor { topic, .. } => sets_replicas && *topic == request.topic,
                Goal::Rebalance { topics, .. } => {
                    let mut names = topics.iter().filter_map(|name| name.split(':').next());
                    topics.is_empty() || names.any(|name| name == request.topic)
                }
            };
            if conflicts {
                let overrides = Table::GoalOverrides(goals::id(&one.goal));
                self.push(overrides.record(balancer_moves::name(key), Some(String::new())));
            }
        }
    }
}

impl Decisions {
    /// Decides an operator's request, and returns the resulting goals.
    pub(in crate::controller) fn alter_goals(
        &self,
        draft: &mut Draft,
        request: &GoalRequest,
    ) -> Result<Goals, Refusal> {
        draft.require_goals()?;
        match request {
            GoalRequest::List => {}
            GoalRequest::Set(goal, rate) => self.set_goal(draft, goal, *rate)?,
            GoalRequest::Cancel(goal) => {
                self.cancel_goal(draft, goal);
                if let Some((setting, node)) = listing(goal) {
                    self.set_listed(draft, setting, node, false);
                }
            }
            GoalRequest::Throttle(rate) => draft.throttle_all(*rate),
        }
        Ok(goals::list(&draft.image))
    }

    /// Starts reassignments together with their rate, if they have one.
    pub(in crate::controller) fn reassign_at(
        &self,
        draft: &mut Draft,
        requests: &[Reassignment],
        may_change_factor: bool,
        rate: Option<u64>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        if rate.is_some() {
            draft.require_goals()?;
        }
        let results = self.alter_reassignments(draft, requests, may_change_factor);
        for (request, result) in requests.iter().zip(&results) {
            if let Some(rate) = rate.filter(|_| result.is_ok())
                && let Some(id) = draft.image.topic(&request.topic).map(|topic| topic.id)
            {
                draft.throttle((id, request.partition), rate);
            }
        }
        Ok(results)
    }

    fn set_goal(&self, draft: &mut Draft, goal: &Goal, rate: Option<u64>) -> Result<(), Refusal> {
        let earlier = goals::find(&draft.image, goal);
        let all = goals::list(&draft.image);
        let is_full = earlier.is_none() && all.pending.len() >= MAX_GOALS;
        let excess = is_full.then(|| format!("At most {MAX_GOALS} goals can be pending."));
        if let Some(message) = excess.or_else(|| self.goal_problem(&draft.image, goal)) {
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if all.pending.len() + all.cancelled.len() >= MAX_GOALS {
            for name in all.cancelled {
                draft.push(Table::Goals.record(name, None));
            }
        }
        if earlier.as_ref().is_some_and(|one| one.goal != *goal) {
            self.cancel_goal(draft, goal);
        }
        let rate = rate.or(earlier.and_then(|one| one.rate));
        draft.clear_overrides(goal);
        draft.push(goals::record(goal, rate));
        for key in moves_of(&draft.image, goal) {
            draft.edit_terms(key, |old| Terms { rate, ..old });
        }
        if let Some((setting, node)) = listing(goal) {
            self.set_listed(draft, setting, node, true);
        }
        Ok(())
    }

    /// Why a goal is invalid.
    fn goal_problem(&self, image: &MetadataImage, goal: &Goal) -> Option<String> {
        if goal.name().len() > MAX_NAME_BYTES {
            return Some(format!("The topics of a goal can take at most {MAX_NAME_BYTES} bytes."));
        }
        let missing = |topic: &str| {
            image.topic(topic).is_none().then(|| format!("Topic {topic} does not exist."))
        };
        match goal {
            Goal::Drain(node) | Goal::Decommission(node) => {
                image.broker(*node).is_none().then(|| format!("Broker {node} is not registered."))
            }
            Goal::ReplicationFactor { topic, factor } => missing(topic).or_else(|| {
                let leaving = listed_nodes(image, &self.settings.properties, DECOMMISSIONED_NODES);
                let brokers = image.brokers().filter(|one| !leaving.contains(&one.id)).count();
                (!(1..=brokers).contains(factor)).then(|| {
                    format!(
                        "The replication factor must be from 1 to {brokers}, the number of brokers."
                    )
                })
            }),
            Goal::Rebalance { exclude, .. } if exclude.len() > MAX_EXCLUDED => {
                Some(format!("A goal can exclude at most {MAX_EXCLUDED} nodes."))
            }
            Goal::Rebalance { topics, .. } => {
                topics.iter().find_map(|name| match name.split_once(':') {
                    Some((topic, index)) if index.parse::<u32>().is_ok() => missing(topic),
                    _ => missing(name),
                })
            }
        }
    }

    fn cancel_goal(&self, draft: &mut Draft, goal: &Goal) {
        if goals::find(&draft.image, goal).is_none() {
            return;
        }
        for key in moves_of(&draft.image, goal) {
            // A move whose new replicas have the only complete log cannot be taken back, and finishes.
            let _ = self.reassign_key(draft, key, None);
            draft.edit_terms(key, |old| Terms { goal: None, ..old });
        }
        draft.clear_overrides(goal);
        draft.push(Table::Goals.record(goal.name(), Some(CANCELLED.to_owned())));
    }

    /// Cancels the goals whose topic or node is gone, or whose node has been taken off its list.
    pub(in crate::controller) fn cancel_obsolete_goals(&self, draft: &mut Draft) {
        let image = draft.image.clone();
        for one in goals::list(&image).pending {
            let lacks_node = listing(&one.goal).is_some_and(|(setting, node)| {
                image.broker(node).is_none()
                    || !listed_nodes(&image, &self.settings.properties, setting).contains(&node)
            });
            let lacks_topic = match &one.goal {
                Goal::ReplicationFactor { topic, .. } => image.topic(topic).is_none(),
                _ => false,
            };
            if lacks_node || lacks_topic {
                self.cancel_goal(draft, &one.goal);
            }
        }
        for key in goals::moves(&image) {
            draft.edit_terms(key, |terms| terms);
        }
    }

    /// Carries out a step that the Balancer has planned for a goal.
    pub(super) fn assign_for(
        &self,
        draft: &mut Draft,
        goal: &Goal,
        key: Key,
        replicas: &[NodeId],
    ) -> Result<(), Refusal> {
        let overrides = Table::GoalOverrides(goals::id(goal));
        let is_overridden = overrides.get(&draft.image, &balancer_moves::name(key)).is_some();
        let Some(stored) =
            goals::find(&draft.image, goal).filter(|one| one.goal == *goal && !is_overridden)
        else {
            return Err(ErrorCode::InvalidUpdateVersion.into());
        };
        // A move that is only reordered or redirected keeps its rate and its owner.
        let was_moving = draft.is_moving(key);
        self.reassign_key(draft, key, Some(replicas.to_vec()))?;
        if !was_moving {
            draft.edit_terms(key, |_| Terms { rate: stored.rate, goal: Some(goals::id(goal)) });
        }
        Ok(())
    }

    pub(super) fn reassign_key(
        &self,
        draft: &mut Draft,
        key: Key,
        replicas: Option<Vec<NodeId>>,
    ) -> Result<(), Refusal> {
        let Some(topic) = draft.image.topic_by_id(key.0).map(|topic| topic.name.to_string()) else {
            return Err(ErrorCode::UnknownTopicOrPartition.into());
        };
        self.reassign(draft, &Reassignment { topic, partition: key.1, replicas }, true)
    }
}
