//! The Balancer's decisions. Pure.
//!
//! A round first ends the moves that have finished or should not continue. It then works on the most urgent of these:
//! repairing replicas, relieving full disks, restoring racks, evening out replicas, and evening out leaders. Each
//! goal keeps those before it, so the moves end. Repairs are planned again in each round. The other plans are queued,
//! and each of their moves is checked again when it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_metadata::{MetadataDelta, MetadataImage};
use odeon_model::{BalancerStatus, NodeId, Offset};

use super::cluster::Cluster;
use super::plan::{Moves, list};
use super::settings::{Mode, Settings};
use super::survey::Surveys;
use crate::balancer_moves::{self, BalancerRequest, Key, Move, Reason, Step};
use crate::restrictions::Restrictions;

mod goals;
mod moves;
mod reassignments;
mod repairs;

/// A move whose replica comes no closer to its leader for this long is cancelled, and retried as long after.
pub(super) const STALL: Duration = Duration::from_secs(300);
/// How long evening out leaves a partition that an operator has moved, and adds nothing to a relieved node.
pub(super) const HOLD: Duration = Duration::from_secs(3_600);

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
    pub(super) status: BalancerStatus,
}

/// A round in progress.
struct Round<'a> {
    inputs: &'a Inputs,
    cluster: Cluster<'a>,
    requests: Vec<BalancerRequest>,
    /// The moves that are in progress after the requests.
    running: Moves,
    /// The repairs that wait for their turn.
    waiting_repairs: usize,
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
    /// The moves that the last round ended. Cancelling a move also removes its record.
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

    /// Whether the interval has passed, the settings have changed, or a move has finished.
    pub(super) fn is_due(&self, image: &MetadataImage, settings: &Settings, now: Duration) -> bool {
        let has_finished = |key| balancer_moves::in_progress(image, key).is_none();
        !self.has_used(settings)
            || self.term.last.as_ref().is_some_and(|(_, at)| now >= *at + settings.interval)
            || balancer_moves::recorded(image).into_iter().any(has_finished)
    }

    /// Leaves a partition alone for a while, so that the others continue, and reports why.
    pub(super) fn postpone(&mut self, key: Key, cause: String, now: Duration) {
        self.term.postponed.insert(key, (cause, now));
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
        if settings.mode == Mode::Off && balancer_moves::recorded(&inputs.image).is_empty() {
            self.term.image = None;
            self.term.stranded_at.clear();
            return Decision {
                requests: Vec::new(),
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
        let summary = match settings.mode {
            Mode::Off => off(),
            Mode::Repair | Mode::Balance => self.pursue_goals(&mut round),
        };
        let ends = round.requests.iter().filter(|one| one.step == Step::End);
        self.term.ended = ends.map(|one| one.key).collect();
        problems.append(&mut round.problems);
        problems.extend(self.term.postponements(&round.cluster));
        let status = BalancerStatus {
            moves: round.running.iter().map(|(key, one)| round.describe(*key, *one)).collect(),
            planned: round.waiting_repairs + self.term.queue.len(),
            problems,
            ..settings.status(summary)
        };
        Decision { requests: round.requests, status }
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
                if balancer_moves::record_of(image, key).is_none() && !self.ended.contains(&key) {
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
}

impl<'a> Round<'a> {
    fn new(inputs: &'a Inputs) -> Self {
        Self {
            inputs,
            cluster: Cluster::new(inputs),
            requests: Vec::new(),
            running: Moves::new(),
            waiting_repairs: 0,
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
}
