//! Plans the next steps of the operators' goals from the current state, in every mode.
//!
//! A partition takes one step at a time, so goals combine. Only a rebalance keeps a plan, because sizes keep changing
//! and it would never end. That plan is dropped as soon as the nodes or one of its partitions differ from its basis.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_model::goal::Goal;
use odeon_model::{NodeId, TopicPartition};

use super::Round;
use crate::balancer::cluster::Obstacle;
use crate::balancer::plan::{explain, explain_shortage, list};
use crate::balancer_moves::{Key, Step};
use crate::goals;
use crate::impaired_disks::prevents_election;
use crate::placement::{
    self, DECOMMISSION_MAX_PERCENT, Level, Nodes, Placement, REBALANCE_MAX_PERCENT, Shortage,
};

/// How many partitions one goal copies at a time.
const MAX_MOVES: usize = 100;
/// The most steps of one goal in one round.
const MAX_STEPS: usize = 1_000;
/// A step that has had no effect for this long blocks its goal. It is also the longest backoff.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// What the goals remember between rounds. A new controller starts without it.
#[derive(Debug, Default)]
pub(super) struct Memory {
    attempts: BTreeMap<Key, Attempt>,
    rebalance: Option<Rebalance>,
}

/// A step that was requested and is still needed.
#[derive(Debug)]
struct Attempt {
    step: Step,
    first_at: Duration,
    retry_at: Duration,
    rejection: Option<String>,
}

#[derive(Debug)]
struct Rebalance {
    goal: Goal,
    nodes: BTreeSet<NodeId>,
    /// The old and the new replicas of each partition.
    changes: BTreeMap<Key, [Vec<NodeId>; 2]>,
}

/// What a partition needs for a goal.
enum Need {
    /// These replicas.
    Assign(Vec<NodeId>),
    Step(Step),
    /// A reassignment in progress must end first.
    Wait,
    /// The cause and the remedy.
    Blocked(String),
}

/// By the partition's index in the round's cluster. A goal without needs is reached.
type Needs = BTreeMap<usize, Need>;

impl Memory {
    pub(super) fn reject(&mut self, key: Key, cause: String) {
        if let Some(attempt) = self.attempts.get_mut(&key) {
            attempt.rejection = Some(cause);
        }
    }

    /// Requests the next steps, and notes the goals that are reached or blocked. Returns whether any goal advances.
    pub(super) fn pursue(&mut self, round: &mut Round<'_>, pending: &[Goal]) -> bool {
        let mut earlier = std::mem::take(&mut self.attempts);
        self.rebalance.take_if(|plan| !pending.contains(&plan.goal));
        let mut ordered = Vec::from_iter(pending);
        // A drain copies nothing, and a rebalance builds on the results of the others.
        ordered.sort_by_key(|goal| match goal {
            Goal::Drain(_) => 0,
            Goal::Decommission(_) | Goal::ReplicationFactor { .. } => 1,
            Goal::Rebalance { .. } => 2,
        });
        let mut advances = false;
        for goal in ordered {
            let overridden = BTreeSet::from_iter(goals::overridden(&round.inputs.image, goal));
            let mut needs = match goal {
                Goal::Drain(node) => round.drain(*node, &overridden),
                Goal::Decommission(node) => round.decommission(*node, &overridden),
                Goal::ReplicationFactor { topic, factor } => {
                    round.resize(topic, *factor, &overridden)
                }
                Goal::Rebalance { .. } if advances => continue,
                Goal::Rebalance { topics, exclude } => {
                    self.rebalance(round, goal, topics, exclude, &overridden)
                }
            };
            let slots = MAX_MOVES.saturating_sub(round.review(goal, &mut needs));
            if needs.is_empty() {
                self.rebalance.take_if(|plan| plan.goal == *goal);
                round.reached.push(goal.clone());
            }
            advances |= self.advance(round, goal, needs, slots, &mut earlier);
        }
        advances
    }

    /// Requests the steps that are due, with at most `slots` new copies. Returns false if the goal can do nothing.
    fn advance(
        &mut self,
        round: &mut Round<'_>,
        goal: &Goal,
        needs: Needs,
        mut slots: usize,
        earlier: &mut BTreeMap<Key, Attempt>,
    ) -> bool {
        let now = round.inputs.now;
        let busy = BTreeSet::from_iter(round.requests.iter().map(|one| one.key));
        let mut blocked: BTreeMap<String, Vec<TopicPartition>> = BTreeMap::new();
        let max_attempts = self.attempts.len() + MAX_STEPS;
        let mut count = needs.len();
        for (index, need) in needs {
            let key = round.cluster.partitions[index].key;
            let name = round.cluster.placements[index].name();
            let copies = matches!(&need, Need::Assign(new) if !round.added(index, new).is_empty());
            let is_queued = copies && slots == 0 || self.attempts.len() >= max_attempts;
            let step = match need {
                Need::Wait => continue,
                Need::Blocked(cause) => {
                    blocked.entry(cause).or_default().push(name);
                    continue;
                }
                _ if is_queued || busy.contains(&key) || self.attempts.contains_key(&key) => {
                    // A queued step advances only if one before it does.
                    count -= usize::from(is_queued);
                    round.waiting += 1;
                    continue;
                }
                Need::Assign(replicas) => Step::Assign(goal.clone(), replicas),
                Need::Step(step) => step,
            };
            slots -= usize::from(copies);
            let repeated = earlier.remove(&key).filter(|one| one.step == step);
            let mut attempt =
                repeated.unwrap_or(Attempt { step, first_at: now, retry_at: now, rejection: None });
            let age = now.saturating_sub(attempt.first_at);
            if now >= attempt.retry_at {
                attempt.retry_at = now + (age * 2).min(STEP_TIMEOUT);
                round.take_step(index, attempt.step.clone());
            }
            if age >= STEP_TIMEOUT {
                let silent = "The change does not take effect. Check that their replicas keep up with the leaders";
                let cause = attempt.rejection.as_deref().unwrap_or(silent);
                blocked.entry(cause.to_owned()).or_default().push(name);
            }
            self.attempts.insert(key, attempt);
        }
        let advances = blocked.values().map(Vec::len).sum::<usize>() < count;
        if let Some((cause, names)) = blocked.pop_first().filter(|_| !advances) {
            round.problems.push(goal.encode_problem(&format!(
                "It waits for {}. {cause}. `odeon cluster goals --cancel {}` gives it up.",
                list(names),
                goal.name()
            )));
        }
        advances
    }

    fn rebalance(
        &mut self,
        round: &Round<'_>,
        goal: &Goal,
        topics: &[String],
        exclude: &[NodeId],
        overridden: &BTreeSet<Key>,
    ) -> Needs {
        let cluster = &round.cluster;
        let names = BTreeSet::from_iter(topics.iter().map(String::as_str));
        let is_named = |one: &Placement| {
            names.contains(&*one.topic)
                || names.contains(format!("{}:{}", one.topic, one.partition).as_str())
        };
        let mut indexes = Vec::from_iter(0..cluster.placements.len());
        indexes.retain(|index| topics.is_empty() || is_named(&cluster.placements[*index]));
        let block_all = |cause: String| -> Needs {
            indexes.iter().map(|&index| (index, Need::Blocked(cause.clone()))).collect()
        };
        let mut surveys = round.inputs.surveys.iter().filter(|(id, _)| !exclude.contains(id));
        if let Some(error) = surveys.find_map(|(_, survey)| survey.as_ref().err()) {
            return block_all(format!("Their sizes are unknown, because {error}. Check that node"));
        }
        let mut nodes = round.targets(REBALANCE_MAX_PERCENT);
        nodes.ids.retain(|id| !exclude.contains(id));
        let holds = |(key, [old, new]): (&Key, &[Vec<NodeId>; 2])| {
            cluster.indexes.get(key).is_none_or(|&index| {
                let one = &cluster.placements[index];
                let fits = |id: NodeId| {
                    nodes.can_serve(one, id) && nodes.space.fits(id, one.bytes, Level::Emergency)
                };
                one.replicas == *new
                    || one.replicas == *old
                        && !overridden.contains(key)
                        && round.added(index, new).into_iter().all(fits)
            })
        };
        self.rebalance.take_if(|plan| {
            plan.goal != *goal || plan.nodes != nodes.ids || !plan.changes.iter().all(holds)
        });
        let plan = self.rebalance.get_or_insert_with(|| {
            let mut plan = Vec::from_iter(indexes.iter().map(|&index| Placement {
                is_fixed: overridden.contains(&cluster.partitions[index].key),
                lagging: Vec::new(),
                ..cluster.placements[index].clone()
            }));
            placement::rebalance(&mut plan, &mut nodes);
            let changes = indexes.iter().zip(plan).filter_map(|(&index, new)| {
                let old = &cluster.placements[index].replicas;
                (*old != new.replicas)
                    .then(|| (cluster.partitions[index].key, [old.clone(), new.replicas]))
            });
            Rebalance { goal: goal.clone(), nodes: nodes.ids.clone(), changes: changes.collect() }
        });
        let need = |index: usize| {
            let partition = &cluster.partitions[index];
            let replicas = &cluster.placements[index].replicas;
            match plan.changes.get(&partition.key) {
                _ if overridden.contains(&partition.key) => None,
                Some([_, new]) if new != replicas => {
                    round.hindrance(index).or_else(|| Some(Need::Assign(new.clone())))
                }
                _ if partition.image.is_reassigning() => round.hindrance(index),
                _ => (round.can_elect(index) && plan.nodes.contains(&replicas[0]))
                    .then_some(Need::Step(Step::Elect)),
            }
        };
        let needs: Needs =
            indexes.iter().filter_map(|&index| Some((index, need(index)?))).collect();
        // A node that restarts must still get its share.
        let restrictions = &round.inputs.restrictions;
        let absent = round.inputs.image.brokers().find(|one| {
            !one.is_active()
                && !exclude.contains(&one.id)
                && !restrictions.drained.contains(&one.id)
                && !restrictions.decommissioned.contains(&one.id)
        });
        match absent.filter(|_| needs.is_empty()) {
            Some(one) => {
                block_all(format!("Node {} is down. Start, drain or decommission it", one.id))
            }
            None => needs,
        }
    }
}

impl Round<'_> {
    /// The nodes that may get replicas, with disks that count as full above `max_percent`.
    fn targets(&self, max_percent: i64) -> Nodes {
        let mut nodes = self.cluster.nodes.clone();
        nodes.ids.retain(|id| !self.inputs.restrictions.drained.contains(id));
        nodes.space.max_percent = max_percent;
        nodes
    }

    fn added(&self, index: usize, replicas: &[NodeId]) -> Vec<NodeId> {
        let old = &self.cluster.placements[index].replicas;
        replicas.iter().copied().filter(|id| !old.contains(id)).collect()
    }

    /// Requests a step, and lets the rest of the round plan with its result.
    fn take_step(&mut self, index: usize, step: Step) {
        if let Step::Assign(_, replicas) = &step {
            for node in self.added(index, replicas) {
                self.cluster.nodes.space.take(node, self.cluster.placements[index].bytes);
            }
            self.cluster.placements[index].replicas.clone_from(replicas);
        }
        self.cluster.placements[index].is_fixed = true;
        self.cluster.placements[index].lagging.clear();
        self.cluster.partitions[index].obstacle = Some(Obstacle::OwnMove);
        self.request(self.cluster.partitions[index].key, step);
    }

    /// Why no move of a partition can start now.
    fn hindrance(&self, index: usize) -> Option<Need> {
        let partition = &self.cluster.partitions[index];
        let image = partition.image;
        if !image.has_leader() {
            return explain(Obstacle::NoLeader).map(|cause| Need::Blocked(cause.to_owned()));
        }
        if !image.is_reassigning() {
            return (partition.obstacle == Some(Obstacle::OwnMove)).then_some(Need::Wait);
        }
        let target = &self.cluster.placements[index].replicas;
        let is_copied = image.adding_replicas.iter().all(|id| image.isr.contains(id));
        let mut awaited =
            target.iter().filter(|id| is_copied || image.adding_replicas.contains(id));
        let can_complete = image.replica_changes().can_complete(image.replicas.len(), &image.isr);
        Some(match awaited.find(|id| !can_complete && !self.inputs.image.is_active(**id)) {
            Some(node) => Need::Blocked(format!(
                "They are being reassigned to node {node}, which is down. Start it"
            )),
            None => Need::Wait,
        })
    }

    /// Whether the preferred replica should take over the leadership.
    fn can_elect(&self, index: usize) -> bool {
        let image = self.cluster.partitions[index].image;
        let (topic, drained) =
            (&self.cluster.placements[index].topic, &self.inputs.restrictions.drained);
        image.replicas.first().is_some_and(|id| {
            image.has_leader()
                && *id != image.leader
                && image.isr.contains(id)
                && self.is_usable(index, *id)
                && !prevents_election(&self.inputs.image, topic, image, *id, drained)
        })
    }

    fn is_usable(&self, index: usize, node: NodeId) -> bool {
        self.inputs.image.is_active(node)
            && !self.inputs.restrictions.drained.contains(&node)
            && !self.cluster.placements[index].unfit.contains(&node)
    }

    /// Adds a goal's moves in progress to its needs, and takes back those whose target has become unusable. Returns
    /// the number of those that are copying.
    fn review(&self, goal: &Goal, needs: &mut Needs) -> usize {
        let own = goals::moves_of(&self.inputs.image, goal);
        let mut copying = 0;
        for index in own.iter().filter_map(|key| self.cluster.indexes.get(key).copied()) {
            let one = self.cluster.partitions[index].image;
            let is_futile =
                |node: &NodeId| !one.isr.contains(node) && !self.is_usable(index, *node);
            let need = match one.has_leader() && one.adding_replicas.iter().any(is_futile) {
                true => Need::Step(Step::Revert),
                false => self.hindrance(index).unwrap_or(Need::Wait),
            };
            copying += usize::from(matches!(need, Need::Wait));
            needs.insert(index, need);
        }
        copying
    }

    fn drain(&self, node: NodeId, overridden: &BTreeSet<Key>) -> Needs {
        let drained = Vec::from_iter(self.inputs.restrictions.drained.iter().copied());
        let mut needs = Needs::new();
        for (index, partition) in self.cluster.partitions.iter().enumerate() {
            let image = partition.image;
            let old = &self.cluster.placements[index];
            let is_concerned = image.leader == node || old.replicas.first() == Some(&node);
            if !is_concerned || !image.has_leader() || overridden.contains(&partition.key) {
                continue;
            }
            let mut plan = [old.clone()];
            placement::drain(&mut plan, &drained, |_| (Some(image.leader), &image.isr[..]));
            let [new] = plan;
            let need = if new.replicas != old.replicas {
                Need::Assign(new.replicas)
            } else if image.leader != node {
                continue;
            } else if image.replicas.first() != old.replicas.first() {
                // Another drain has reordered the replicas in this round.
                Need::Wait
            } else if self.can_elect(index) {
                Need::Step(Step::Elect)
            } else {
                let cause = "They have no other in-sync replica that can take over. Start or undrain their other \
                             nodes, or add a replica";
                Need::Blocked(cause.to_owned())
            };
            needs.insert(index, need);
        }
        needs
    }

    fn decommission(&self, node: NodeId, overridden: &BTreeSet<Key>) -> Needs {
        let mut plan = self.cluster.placements.clone();
        let mut needs = Needs::new();
        for (index, (one, partition)) in plan.iter_mut().zip(&self.cluster.partitions).enumerate() {
            let image = partition.image;
            let stays = one.replicas.contains(&node);
            // An earlier reassignment to the node gets another target, because it may never finish.
            let is_arriving = stays && image.has_leader() && image.adding_replicas.contains(&node);
            if stays && overridden.contains(&partition.key) {
                let cause = format!(
                    "A later reassignment or cancellation has kept them on the node. Run `odeon node decommission \
                     {node}` again to move them"
                );
                needs.insert(index, Need::Blocked(cause));
            } else if image.replicas.contains(&node) && !is_arriving {
                needs.extend(self.hindrance(index).map(|need| (index, need)));
            }
            one.is_fixed = needs.contains_key(&index);
        }
        let left =
            placement::decommission(&mut plan, node, &mut self.targets(DECOMMISSION_MAX_PERCENT));
        self.add_steps(plan, left, needs)
    }

    fn resize(&self, topic: &str, factor: usize, overridden: &BTreeSet<Key>) -> Needs {
        let mut plan = self.cluster.placements.clone();
        let mut needs = Needs::new();
        for (index, (one, partition)) in plan.iter_mut().zip(&self.cluster.partitions).enumerate() {
            one.is_fixed = *one.topic != *topic
                || overridden.contains(&partition.key)
                || one.replicas.len() == factor && partition.image.replication_factor() == factor;
            if one.is_fixed {
                continue;
            }
            let cause = match partition.obstacle.filter(|_| one.replicas.len() > factor) {
                Some(Obstacle::Loss) => Some(
                    "They report lost records, which a removed replica may have. Run `odeon partition accept-loss`",
                ),
                Some(Obstacle::LeaderSilent) => explain(Obstacle::LeaderSilent),
                _ => None,
            };
            let need = cause
                .map(|cause| Need::Blocked(cause.to_owned()))
                .or_else(|| self.hindrance(index));
            one.is_fixed = need.is_some();
            needs.extend(need.map(|need| (index, need)));
        }
        let left =
            placement::resize(&mut plan, factor, &mut self.targets(DECOMMISSION_MAX_PERCENT));
        self.add_steps(plan, left, needs)
    }

    /// Adds the steps towards a plan of all partitions, and the shortages of those that cannot take one.
    fn add_steps(
        &self,
        plan: Vec<Placement>,
        left: Vec<(usize, Shortage)>,
        mut needs: Needs,
    ) -> Needs {
        for (index, shortage) in left {
            needs.insert(index, Need::Blocked(explain_shortage(shortage, &plan[index]).to_owned()));
        }
        for (index, mut new) in plan.into_iter().enumerate() {
            if new.replicas != self.cluster.placements[index].replicas {
                new.replicas.sort_by_key(|id| self.inputs.restrictions.drained.contains(id));
                needs.insert(index, Need::Assign(new.replicas));
            }
        }
        needs
    }
}
