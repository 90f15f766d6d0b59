//! The Balancer's decisions. Pure.
//!
//! A round first ends the moves that have finished or should not continue. It then takes the next steps of the
//! operators' goals, and works on the most urgent of these that the mode includes:
//! repairing replicas, relieving full disks, restoring racks, evening out replicas, and evening out leaders. Each
//! one keeps those before it, so the moves end. Repairs are planned again in each round. The other plans are queued,
//! and each of their moves is checked again when it starts.
//!
//! Operators' reassignments that do not advance are reported in any mode. The Balancer never changes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::stalls::STALLED_AFTER;
use odeon_metadata::{MetadataDelta, MetadataImage};
use odeon_model::goal::Goal;
use odeon_model::{BalancerMove, BalancerStatus, NodeId, Offset, TopicPartition};

use super::cluster::{Cluster, Obstacle};
use super::plan::{Moves, list};
use super::settings::{Mode, Settings};
use super::survey::Surveys;
use crate::balancer_moves::{self, BalancerRequest, Key, Move, Reason, Step};
use crate::goals::Terms;
use crate::placement::Level;
use crate::restrictions::Restrictions;

mod goals;
mod priorities;

/// A move whose replica comes no closer to its leader for this long is cancelled, and retried as long after.
pub(super) const STALL: Duration = Duration::from_secs(300);
/// How long evening out leaves a partition that an operator has moved, and adds nothing to a relieved node.
pub(super) const HOLD: Duration = Duration::from_secs(3_600);
/// Per partition of the cluster, the time until blocked goals are planned again. They may stay blocked for days.
const BLOCKED_BACKOFF: Duration = Duration::from_micros(100);

/// What a round decides on.
#[derive(Debug)]
pub(super) struct Inputs {
    pub(super) image: Arc<MetadataImage>,
    pub(super) surveys: Surveys,
    pub(super) restrictions: Restrictions,
    pub(super) settings: Settings,
    pub(super) now: Duration,
}

/// The result of a round.
#[derive(Debug)]
pub(super) struct Decision {
    pub(super) requests: Vec<BalancerRequest>,
    pub(super) reached: Vec<Goal>,
    pub(super) status: BalancerStatus,
}

/// A round in progress.
struct Round<'a> {
    inputs: &'a Inputs,
    cluster: Cluster<'a>,
    requests: Vec<BalancerRequest>,
    /// The moves that are in progress after the requests.
    running: Moves,
    /// The repairs and the steps of goals that wait for their turn.
    waiting: usize,
    reached: Vec<Goal>,
    has_active_goal: bool,
    problems: Vec<String>,
}

/// All times are monotonic.
#[derive(Debug, Default)]
pub(super) struct State {
    started_at: Duration,
    /// When each broker was last seen up. A standby keeps this too, so that a failover does not delay a repair.
    up_at: BTreeMap<NodeId, Duration>,
    term: Term,
}

/// What the Balancer has learned since its node became the active controller.
#[derive(Debug, Default)]
struct Term {
    began_at: Duration,
    /// The settings and the time of the last round.
    last: Option<(Settings, Duration)>,
    /// The image of the last round, unless the Balancer was off.
    image: Option<Arc<MetadataImage>>,
    queue: Moves,
    goals: goals::Memory,
    /// When the next round is due, if the last one had goals.
    goals_due_at: Option<Duration>,
    /// When something last kept evening out from being planned.
    unsettled_at: Duration,
    /// Whether the last plan found no move, although the nodes are uneven.
    is_stuck: bool,
    /// The smallest lag of each new replica, and when it was reached.
    progress: BTreeMap<Key, (Offset, Duration)>,
    /// The same for the replicas that operators' reassignments wait for.
    awaited: BTreeMap<(NodeId, Key), (Offset, Duration)>,
    /// Why and when moves were given up.
    postponed: BTreeMap<Key, (String, Duration)>,
    /// When the copy of a partition to a node was given up.
    failed_at: BTreeMap<(NodeId, Key), Duration>,
    /// Since when each replica has been out of sync on a failed or full disk.
    stranded_at: BTreeMap<(NodeId, Key), Duration>,
    /// The moves that the last round ended, or started for a goal. The next round may find no record of them.
    ended: BTreeSet<Key>,
    /// When an operator changed the replicas of a partition.
    held: BTreeMap<Key, Duration>,
    /// When a replica last left each node.
    left_at: BTreeMap<NodeId, Duration>,
    /// When each node last had a disk above the limit.
    full_at: BTreeMap<NodeId, Duration>,
}

impl State {
    pub(super) fn new(now: Duration) -> Self {
        Self { started_at: now, ..Self::default() }
    }

    /// Notes which brokers are up.
    pub(super) fn observe(&mut self, image: &MetadataImage, now: Duration) {
        let live = image.brokers().filter(|broker| broker.is_active());
        self.up_at.extend(live.map(|broker| (broker.id, now)));
    }

    /// Discards what another controller may have outdated.
    pub(super) fn begin_term(&mut self, now: Duration) {
        self.term = Term { began_at: now, unsettled_at: now, ..Term::default() };
    }

    /// Whether the last round had these settings.
    pub(super) fn has_used(&self, settings: &Settings) -> bool {
        self.term.last.as_ref().is_some_and(|(used, _)| used == settings)
    }

    /// Whether the interval has passed, the settings have changed, a move has finished, or there are goals.
    pub(super) fn is_due(&self, image: &MetadataImage, settings: &Settings, now: Duration) -> bool {
        let has_finished = |key| balancer_moves::in_progress(image, key).is_none();
        let has_goals = || !crate::goals::list(image).pending.is_empty();
        !self.has_used(settings)
            || self.term.goals_due_at.map_or_else(has_goals, |at| now >= at)
            || self.term.last.as_ref().is_some_and(|(_, at)| now >= *at + settings.interval)
            || balancer_moves::recorded(image).into_iter().any(has_finished)
    }

    /// Leaves a partition alone for a while, so that the others continue, and reports why.
    pub(super) fn postpone(&mut self, key: Key, cause: String, now: Duration) {
        self.term.postponed.insert(key, (cause, now));
    }

    /// Notes why the step of a goal has failed.
    pub(super) fn reject(&mut self, key: Key, cause: String) {
        self.term.goals.reject(key, cause);
    }

    pub(super) fn decide(&mut self, inputs: &Inputs) -> Decision {
        let settings = &inputs.settings;
        if !self.has_used(settings) {
            self.term.postponed.clear();
            self.term.queue.clear();
        }
        self.term.last = Some((settings.clone(), inputs.now));
        let mut problems = self.term.stuck_reassignments(inputs);
        let off = || "The Balancer is off.".to_owned();
        let pending = Vec::from_iter(
            crate::goals::list(&inputs.image).pending.into_iter().map(|one| one.goal),
        );
        self.term.goals_due_at = (!pending.is_empty()).then_some(inputs.now);
        if settings.mode == Mode::Off
            && pending.is_empty()
            && balancer_moves::recorded(&inputs.image).is_empty()
        {
            self.term.goals = goals::Memory::default();
            self.term.image = None;
            self.term.stranded_at.clear();
            return Decision {
                requests: Vec::new(),
                reached: Vec::new(),
                status: BalancerStatus { problems, ..settings.status(off()) },
            };
        }
        self.term.follow(inputs);
        let mut round = Round::new(inputs);
        self.follow_stranded(&round);
        for (node, _) in self.term.failed_at.keys() {
            *round.cluster.nodes.failed_copies.entry(*node).or_default() += 1;
        }
        self.review_moves(&mut round);
        round.has_active_goal = self.term.goals.pursue(&mut round, &pending);
        if !pending.is_empty() && !round.has_active_goal && round.reached.is_empty() {
            let backoff = BLOCKED_BACKOFF * round.cluster.partitions.len() as u32;
            self.term.goals_due_at = Some(inputs.now + backoff);
        }
        let mut summary = match settings.mode {
            Mode::Off => off(),
            Mode::Repair | Mode::Balance => self.follow_mode(&mut round),
        };
        if pending.len() > round.reached.len() && round.running.is_empty() {
            summary = "Working on the goals that `odeon cluster goals` lists.".to_owned();
        }
        let ends =
            round.requests.iter().filter(|one| matches!(one.step, Step::End | Step::Assign(..)));
        self.term.ended = ends.map(|one| one.key).collect();
        problems.append(&mut round.problems);
        problems.extend(self.term.postponements(&round.cluster));
        let status = BalancerStatus {
            moves: round.running.iter().map(|(key, one)| round.describe(*key, *one)).collect(),
            planned: round.waiting + self.term.queue.len(),
            problems,
            ..settings.status(summary)
        };
        Decision { requests: round.requests, reached: round.reached, status }
    }

    /// Ends the moves that have finished or should not continue, and lists the others as running.
    fn review_moves(&mut self, round: &mut Round<'_>) {
        let inputs = round.inputs;
        for key in balancer_moves::recorded(&inputs.image) {
            match balancer_moves::in_progress(&inputs.image, key) {
                // The election of a leader must be free to choose among all replicas.
                Some(one) if !round.has_leader(key) => round.running.push((key, one)),
                Some(one) if round.is_wanted(key, one) && !self.has_stalled(round, key, one) => {
                    round.running.push((key, one));
                }
                Some(_) => round.request(key, Step::End),
                None => {
                    if let Some(target) = round.finished_target(key) {
                        self.term.failed_at.retain(|(node, _), _| *node != target);
                    }
                    round.request(key, Step::End);
                }
            }
        }
        let is_copying = |key: &Key| round.is_moving(*key) && round.has_leader(*key);
        self.term.progress.retain(|key, _| is_copying(key));
    }

    /// Follows a move's progress, and gives it up if it has stalled. It is postponed, unless it is a repair that can
    /// try another node.
    fn has_stalled(&mut self, round: &Round<'_>, key: Key, one: Move) -> bool {
        let (inputs, now) = (round.inputs, round.inputs.now);
        let leader = round.cluster.partitions[round.cluster.indexes[&key]].image.leader;
        let ends = inputs.replica(leader, key).zip(inputs.replica(one.to, key));
        let lag = ends.map_or(Offset::MAX, |(leader, new)| leader.end - new.end);
        let progress = self.term.progress.entry(key).or_insert((lag, now));
        if lag < progress.0 {
            *progress = (lag, now);
        }
        let (nodes, partition) =
            (&round.cluster.nodes, &round.cluster.placements[round.cluster.indexes[&key]]);
        let has_alternative = nodes.ids.iter().any(|&id| {
            id != one.from
                && nodes.can_serve(partition, id)
                && nodes.space.fits(id, partition.bytes, Level::Emergency)
                && !nodes.failing.contains(&id)
                && !self.term.failed_at.contains_key(&(id, key))
        });
        let is_repair = one.reason == Reason::Repair;
        let is_futile = nodes.failing.contains(&one.to) && (has_alternative || !is_repair);
        if now < progress.1 + if is_futile { STALLED_AFTER } else { STALL } {
            return false;
        }
        let is_first = self.term.failed_at.insert((one.to, key), now).is_none();
        if is_repair && is_first && has_alternative {
            return true;
        }
        let cause = format!(
            "the copy on node {} did not catch up. Check that node, or raise odeon.balancer.bytes.per.second above \
             what producers write",
            one.to
        );
        self.postpone(key, cause, now);
        true
    }

    /// Starts the queued moves that are still possible, as far as the limit allows, and drops those that are not.
    fn start_queued(&mut self, round: &mut Round<'_>) {
        let postponed = &self.term.postponed;
        self.term.queue.retain(|&(key, one)| {
            let Some(&index) = round.cluster.indexes.get(&key) else {
                return false;
            };
            let is_busy = round.is_moving(key)
                || round.cluster.partitions[index].obstacle == Some(Obstacle::OwnMove);
            if is_busy || round.free_slots() == 0 {
                return true;
            }
            let (nodes, placement) = (&mut round.cluster.nodes, &round.cluster.placements[index]);
            let level = match one.reason {
                Reason::Disk => Level::Relief,
                _ => Level::Spare,
            };
            if nodes.allow(placement, one.from, one.to, level) && !postponed.contains_key(&key) {
                nodes.space.take(one.to, placement.bytes);
                round.start(key, one);
            }
            false
        });
    }
}

impl Term {
    /// Notes the replicas that have moved since the last round, and forgets what has expired.
    fn follow(&mut self, inputs: &Inputs) {
        let (image, now) = (&inputs.image, inputs.now);
        self.held.retain(|_, at| now < *at + HOLD);
        self.full_at.retain(|_, at| now < *at + HOLD);
        self.failed_at.retain(|_, at| now < *at + HOLD);
        self.postponed.retain(|_, (_, at)| now < *at + STALL);
        let Some(before) = self.image.replace(Arc::clone(image)) else {
            return;
        };
        for changed in MetadataDelta::between(&before, image).topics {
            for index in changed.partitions {
                let key = (changed.topic.id, index);
                let [old, new] = [&before, image].map(|image| {
                    let partition = image.partition_by_id(key.0, key.1)?;
                    Some(BTreeSet::from_iter(partition.replicas.iter().copied()))
                });
                let Some((old, new)) = old.zip(new).filter(|(old, new)| old != new) else {
                    continue;
                };
                self.left_at.extend(old.difference(&new).map(|node| (*node, now)));
                let is_goal = [&before, image].iter().any(|one| Terms::of(one, key).goal.is_some());
                if balancer_moves::record_of(image, key).is_none()
                    && !self.ended.contains(&key)
                    && !is_goal
                {
                    self.held.insert(key, now);
                }
            }
        }
    }

    /// One problem for all postponed moves, with the cause of the first.
    fn postponements(&self, cluster: &Cluster<'_>) -> Option<String> {
        let name = |key| Some(cluster.placements[*cluster.indexes.get(key)?].name());
        let mut all = self.postponed.iter();
        let (first, cause) = all.find_map(|(key, (cause, _))| Some((name(key)?, cause)))?;
        Some(format!(
            "The Balancer has postponed moving {}, and retries within {} minutes. For {first}, {cause}.",
            list(self.postponed.keys().filter_map(name).collect()),
            STALL.as_secs() / 60
        ))
    }

    /// Returns a problem for each target that is down, or has come no closer to its leader for [`STALL`].
    fn stuck_reassignments(&mut self, inputs: &Inputs) -> Vec<String> {
        let (image, now) = (&inputs.image, inputs.now);
        let before = std::mem::take(&mut self.awaited);
        let mut stuck: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
        for topic in image.topics() {
            for (index, one) in &topic.partitions {
                let key = (topic.id, *index);
                if !one.is_reassigning()
                    || !one.has_leader()
                    || balancer_moves::in_progress(image, key).is_some()
                {
                    continue;
                }
                let is_awaited =
                    |id: &&NodeId| !one.isr.contains(id) && !one.removing_replicas.contains(id);
                for &node in one.adding_replicas.iter().filter(is_awaited) {
                    if image.is_active(node) {
                        let ends = inputs.replica(one.leader, key).zip(inputs.replica(node, key));
                        let lag = ends.map_or(Offset::MAX, |(leader, new)| leader.end - new.end);
                        let best = before
                            .get(&(node, key))
                            .map_or((lag, now), |best| (lag, now).min(*best));
                        self.awaited.insert((node, key), best);
                        if now < best.1 + STALL {
                            continue;
                        }
                    }
                    stuck
                        .entry(node)
                        .or_default()
                        .push(TopicPartition::new(topic.name.clone(), *index));
                }
            }
        }
        let describe = |(node, partitions)| {
            let cause = match image.is_active(node) {
                false => "is down. Start it".to_owned(),
                true => format!(
                    "has come no closer to the leader for {} minutes. Check that node, raise the rate with \
                     `odeon partition reassignments --throttle`",
                    STALL.as_secs() / 60
                ),
            };
            format!(
                "The reassignment of {} waits for node {node}, which {cause}, or run `odeon partition cancel`.",
                list(partitions)
            )
        };
        stuck.into_iter().map(describe).collect()
    }
}

impl<'a> Round<'a> {
    fn new(inputs: &'a Inputs) -> Self {
        Self {
            inputs,
            cluster: Cluster::new(inputs),
            requests: Vec::new(),
            running: Moves::new(),
            waiting: 0,
            reached: Vec::new(),
            has_active_goal: false,
            problems: Vec::new(),
        }
    }

    fn request(&mut self, key: Key, step: Step) {
        let partition = self.inputs.image.partition_by_id(key.0, key.1);
        self.requests.push(BalancerRequest {
            key,
            // Only the record of a finished move can outlive its partition.
            partition_epoch: partition.map_or(-1, |one| one.partition_epoch),
            step,
        });
    }

    fn start(&mut self, key: Key, one: Move) {
        self.request(key, Step::Start(one));
        self.running.push((key, one));
    }

    fn runs(&self, reason: Reason) -> bool {
        self.running.iter().any(|(_, one)| one.reason == reason)
    }

    fn has_leader(&self, key: Key) -> bool {
        let partition = self.inputs.image.partition_by_id(key.0, key.1);
        partition.is_some_and(|one| one.has_leader())
    }

    /// The target of a partition's recorded move, if its copy is in sync.
    fn finished_target(&self, key: Key) -> Option<NodeId> {
        let image = &self.inputs.image;
        let target = balancer_moves::record_of(image, key)?.to;
        image.partition_by_id(key.0, key.1)?.isr.contains(&target).then_some(target)
    }

    fn is_moving(&self, key: Key) -> bool {
        self.running.iter().any(|(running, _)| *running == key)
    }

    /// How many more moves may start. One without a leader copies nothing, and does not count.
    fn free_slots(&self) -> usize {
        let copying = self.running.iter().filter(|(key, _)| self.has_leader(*key));
        self.inputs.settings.max_moves.saturating_sub(copying.count())
    }

    fn is_wanted(&self, key: Key, one: Move) -> bool {
        let (settings, image) = (&self.inputs.settings, &self.inputs.image);
        let index = self.cluster.indexes[&key];
        let partition = self.cluster.partitions[index].image;
        let has_purpose = match one.reason {
            // A broker that has recovered keeps its replica once that is in sync.
            Reason::Repair
                if partition.isr.contains(&one.from) && partition.replication_factor() > 1 =>
            {
                false
            }
            Reason::Repair | Reason::Rack => settings.mode != Mode::Off,
            Reason::Disk | Reason::Balance => settings.mode == Mode::Balance,
        };
        has_purpose
            && image.is_active(one.to)
            && !self.cluster.placements[index].unfit.contains(&one.to)
            && !settings.excluded.contains(&one.to)
            && self.cluster.nodes.space.stays_below(one.to, 0, Level::Emergency)
    }

    /// Cancels the moves that are not repairs, to make room for those.
    fn yield_to_repairs(&mut self) {
        for (key, one) in std::mem::take(&mut self.running) {
            if one.reason == Reason::Repair || !self.has_leader(key) {
                self.running.push((key, one));
            } else {
                self.request(key, Step::End);
            }
        }
    }

    fn describe(&self, key: Key, one: Move) -> BalancerMove {
        let index = self.cluster.indexes[&key];
        let bytes = |node| Some(self.inputs.replica(node, key)?.bytes);
        BalancerMove {
            topic: self.cluster.placements[index].topic.to_string(),
            partition: key.1,
            from: one.from,
            to: one.to,
            reason: one.reason.name().to_owned(),
            copied_bytes: bytes(one.to),
            total_bytes: bytes(self.cluster.partitions[index].image.leader),
        }
    }
}
