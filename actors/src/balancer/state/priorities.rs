//! Chooses what the mode works on. Each step returns the status's summary if it has something to do or to wait for.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_model::{BalancerStatus, NodeId};

use super::{Round, State};
use crate::balancer::cluster::Obstacle;
use crate::balancer::settings::Mode;
use crate::balancer_moves::{Key, Reason, Step};

/// Evening out is planned only after this many intervals without a disturbance or an earlier plan.
const CALM_INTERVALS: u32 = 3;
/// The most preferred leaders that one round changes.
const MAX_LEADER_CHANGES: usize = 1_000;

impl State {
    pub(super) fn follow_mode(&mut self, round: &mut Round<'_>) -> String {
        let settings = &round.inputs.settings;
        // A repair may take a disk just below the limit before its relief begins.
        let full = round.cluster.full_nodes().into_keys();
        self.term.full_at.extend(full.map(|node| (node, round.inputs.now)));
        let lost = Vec::from_iter(round.cluster.down.difference(&settings.excluded).copied());
        if let Some(problem) = pause(round, &lost) {
            self.unsettle(round);
            self.term.queue.clear();
            let is_early = lost.iter().all(|node| !self.until_lost(round, *node).is_zero());
            if settings.mode == Mode::Repair && is_early && !settings.has_invalid_exclusion {
                // The pause holds nothing back yet.
                return problem;
            }
            round.problems.push(problem);
            return "The Balancer has paused.".to_owned();
        }
        let repair = self.repair(round, lost.first().copied());
        if round.runs(Reason::Repair) || settings.mode == Mode::Repair {
            self.unsettle(round);
            self.term.queue.clear();
            let returned = round.runs(Reason::Repair).then(|| "Finishing repairs.".to_owned());
            let spreading = self.restore_racks(round);
            return repair.or(returned).or(spreading).unwrap_or_else(|| self.idle(round));
        }
        let relief = self.relieve(round);
        let evening = self.even_out(round);
        self.start_queued(round);
        repair.or(relief).unwrap_or(evening)
    }

    /// Finishes the repairs that had to give up a rack.
    fn restore_racks(&mut self, round: &mut Round<'_>) -> Option<String> {
        if !round.runs(Reason::Repair) && !round.has_active_goal {
            let held = self.term.held.keys().chain(self.term.postponed.keys()).copied().collect();
            self.term.queue = round.cluster.spreading(&held);
            self.start_queued(round);
        }
        round.runs(Reason::Rack).then(|| "Spreading partitions over more racks.".to_owned())
    }

    fn unsettle(&mut self, round: &Round<'_>) {
        self.term.unsettled_at = round.inputs.now;
        self.term.queue.retain(|(_, one)| one.reason == Reason::Disk);
    }

    fn idle(&self, round: &Round<'_>) -> String {
        if let Some(node) = round.cluster.down.first() {
            return format!(
                "Node {node} is down and drained, so its replicas stay where they are."
            );
        }
        let fenced = round.inputs.image.brokers().filter(|broker| broker.fenced);
        let mut ids = fenced.map(|broker| broker.id);
        let is_empty = |id| round.inputs.image.replica_count(id) == 0;
        match ids.find(|id| is_empty(*id) && self.until_lost(round, *id).is_zero()) {
            Some(node) => format!(
                "Nothing needs to move. Node {node} is down and has no replicas; `odeon node decommission {node}` \
                 removes it."
            ),
            None => "Nothing needs to move.".to_owned(),
        }
    }

    fn relieve(&mut self, round: &mut Round<'_>) -> Option<String> {
        let (inputs, term) = (round.inputs, &mut self.term);
        for node in term.full_at.keys() {
            round.cluster.nodes.space.close(*node);
        }
        let summary = |node| format!("Moving replicas off node {node}, whose disk is too full.");
        let mut pending = round.running.iter().chain(&term.queue);
        if let Some((_, one)) = pending.find(|(_, one)| one.reason == Reason::Disk) {
            return Some(summary(one.from));
        }
        // The files of a replica that has left are deleted later, and must not cause another move until then.
        let delay = inputs.settings.delete_delay(&inputs.image) + inputs.settings.interval;
        let mut full = round.cluster.full_nodes();
        let first = *full.keys().next()?;
        full.retain(|node, _| {
            inputs.now >= *term.left_at.get(node).unwrap_or(&term.began_at) + delay
        });
        if full.is_empty() {
            return Some(format!(
                "A disk of node {first} is too full. Waiting for deleted files to free their space."
            ));
        }
        let mut moves = round.cluster.relief();
        moves
            .retain(|(key, one)| full.contains_key(&one.from) && !term.postponed.contains_key(key));
        full.retain(|node, _| {
            term.full_at.get(node) == Some(&inputs.now)
                && moves.iter().all(|(_, one)| one.from != *node)
        });
        if let Some((node, percent)) = full.first_key_value() {
            round.problems.push(format!(
                "The Balancer cannot relieve {} with a disk over {} % full, such as node {node} at {percent} %. {}.",
                if full.len() == 1 { "1 node".to_owned() } else { format!("{} nodes", full.len()) },
                inputs.settings.max_percent,
                round.cluster.explain_no_relief(*node)
            ));
        }
        let (_, first) = *moves.first()?;
        term.queue = moves;
        Some(summary(first.from))
    }

    fn even_out(&mut self, round: &mut Round<'_>) -> String {
        if let Some(reason) = disturbance(round) {
            self.unsettle(round);
            return format!("Evening out the nodes waits, because {reason}.");
        }
        let (inputs, term) = (round.inputs, &mut self.term);
        let is_calm = inputs.now >= term.unsettled_at + inputs.settings.interval * CALM_INTERVALS;
        let is_busy =
            !round.running.is_empty() || !round.requests.is_empty() || !term.queue.is_empty();
        if is_busy || is_calm {
            term.unsettled_at = inputs.now;
        }
        if is_calm && !is_busy {
            let held: BTreeSet<Key> =
                term.held.keys().chain(term.postponed.keys()).copied().collect();
            term.queue = round.cluster.evening(&held);
            if term.queue.is_empty() {
                for (key, node) in round.cluster.leaders(&held).into_iter().take(MAX_LEADER_CHANGES)
                {
                    round.request(key, Step::Prefer(node));
                }
            }
            term.is_stuck = term.queue.is_empty() && round.cluster.is_uneven(|replicas| replicas);
        }
        let next = round.running.iter().chain(&self.term.queue).next();
        match next.map(|(_, one)| one.reason) {
            Some(Reason::Rack) => "Spreading partitions over more racks.".to_owned(),
            Some(_) => "Evening out the nodes' replicas.".to_owned(),
            None if !round.cluster.is_uneven(|replicas| replicas) => self.idle(round),
            None if self.term.is_stuck => {
                "The nodes are as even as racks, free space, their faults and the last hour's reassignments allow."
                    .to_owned()
            }
            None => "The nodes are uneven. Planning starts once the cluster has been calm for a moment.".to_owned(),
        }
    }

    /// Notes since when replicas have been stranded. A survey that is missing does not restart their wait.
    pub(super) fn follow_stranded(&mut self, round: &Round<'_>) {
        let (inputs, stranded) = (round.inputs, &round.cluster.stranded);
        let is_silent = |node| inputs.surveys.get(&node).is_some_and(Result::is_err);
        self.term.stranded_at.retain(|one, _| stranded.contains(one) || is_silent(one.0));
        for one in stranded {
            self.term.stranded_at.entry(*one).or_insert(inputs.now);
        }
    }

    /// How much longer a broker must stay down to count as lost.
    pub(super) fn until_lost(&self, round: &Round<'_>, node: NodeId) -> Duration {
        round.until_repair(self.up_at.get(&node).copied().unwrap_or(self.started_at))
    }

    /// Starts the repairs that are due. Returns the status's summary if any is due or awaited.
    pub(super) fn repair(&self, round: &mut Round<'_>, down: Option<NodeId>) -> Option<String> {
        let stranded = &round.cluster.stranded;
        let until_due = |one| round.until_repair(self.term.stranded_at[&one]);
        let mut waits = Vec::from_iter(down.map(|node| (self.until_lost(round, node), node)));
        waits.extend(stranded.iter().map(|one| (until_due(*one), one.0)));
        waits.retain(|(_, node)| !round.inputs.settings.excluded.contains(node));
        let (wait, node) = *waits.iter().min_by_key(|(wait, _)| *wait)?;
        let (state, recovers) = match down == Some(node) {
            true => ("is down", "returns"),
            false => ("has a failed or full disk", "recovers"),
        };
        if !wait.is_zero() {
            return Some(format!(
                "Node {node} {state}. Its replicas are rebuilt in {} s, unless it {recovers} or is drained.",
                wait.as_millis().div_ceil(1_000)
            ));
        }
        waits.retain(|(wait, _)| wait.is_zero());
        waits.dedup();
        let sources = Vec::from_iter(waits.into_iter().map(|(_, node)| node));
        let repair = round.cluster.repair(&sources, |node, key| {
            let is_due = down == Some(node)
                || stranded.contains(&(node, key)) && until_due((node, key)).is_zero();
            is_due && !self.term.postponed.contains_key(&key)
        });
        round.problems.extend(repair.problems);
        if !repair.moves.is_empty() {
            round.yield_to_repairs();
        }
        let slots = round.free_slots();
        round.waiting += repair.moves.len().saturating_sub(slots);
        for (key, one) in repair.moves.into_iter().take(slots) {
            round.start(key, one);
        }
        Some(match round.runs(Reason::Repair) {
            true => format!("Rebuilding the replicas of node {node}, which {state}."),
            false => {
                format!("Node {node} {state}, and its remaining replicas cannot be rebuilt now.")
            }
        })
    }
}

/// Why no move may start.
fn pause(round: &Round<'_>, lost: &[NodeId]) -> Option<String> {
    if round.inputs.settings.has_invalid_exclusion {
        let key = BalancerStatus::EXCLUDED_NODES;
        return Some(format!(
            "The Balancer has paused, because {key} has an entry that is not a node id."
        ));
    }
    let nodes: Vec<_> = lost.iter().map(ToString::to_string).collect();
    (nodes.len() > 1).then(|| {
        format!(
            "The Balancer has paused, because nodes {} are down together, which suggests a fault of a network or a \
             rack. Start them, or run `odeon node decommission` for each that is lost.",
            nodes.join(", ")
        )
    })
}

/// Why a plan for evening out would be based on a passing state.
fn disturbance(round: &Round<'_>) -> Option<String> {
    if round.has_active_goal {
        return Some("a goal is in progress".to_owned());
    }
    if let Some(node) = round.cluster.down.first() {
        return Some(format!("node {node} is down"));
    }
    let mut surveys = round.inputs.surveys.values();
    if let Some(error) = surveys.find_map(|survey| survey.as_ref().err()) {
        return Some(error.clone());
    }
    let mut partitions = round.cluster.partitions.iter();
    let has_reassignment = partitions.any(|one| one.obstacle == Some(Obstacle::Reassignment));
    has_reassignment.then(|| "an operator's reassignment is in progress".to_owned())
}

impl Round<'_> {
    fn until_repair(&self, failed_at: Duration) -> Duration {
        (failed_at + self.inputs.settings.repair_after).saturating_sub(self.inputs.now)
    }
}
