//! Rebuilds the replicas of a broker that stays down, and those on a disk that stays failed or full.

use std::time::Duration;

use odeon_model::NodeId;

use super::{Round, State};
use crate::balancer_moves::Reason;

impl State {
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
        round.waiting_repairs = repair.moves.len().saturating_sub(slots);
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

impl Round<'_> {
    fn until_repair(&self, failed_at: Duration) -> Duration {
        (failed_at + self.inputs.settings.repair_after).saturating_sub(self.inputs.now)
    }
}
