//! Computes a partition's next leader, ISR and eligible leader replicas (ELR). Kafka: `PartitionChangeBuilder`.
//!
//! The high watermark does not advance while the ISR is smaller than `min.insync.replicas`. A replica whose removal
//! leaves the ISR below that size therefore has every committed record. It joins the ELR (KIP-966), and can be elected
//! when no in-sync replica is available. With ELR disabled, the last member of an ISR never leaves it.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_metadata::{LeaderRecoveryState, NO_LEADER, PartitionImage};
use odeon_model::{NodeId, PartitionId, TopicId};
use odeon_schema::metadata::PartitionChangeRecord;

use super::reassignments::Assignment;

/// The value of a change record's leader field that leaves the leader unchanged.
pub(super) const SAME_LEADER: NodeId = -2;

/// Which replicas an election may choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ElectionScope {
    /// The first replica, if it is eligible; otherwise the current leader stays.
    Preferred,
    /// Any eligible replica.
    Online,
    /// Any live replica that is not being added.
    Unclean,
    /// The replica that a comparison of the logs has chosen.
    Chosen { leader: NodeId, is_unclean: bool },
}

/// The inputs of a partition change.
#[derive(Debug)]
pub(super) struct PartitionChange<'a, F> {
    pub(super) current: &'a PartitionImage,
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionId,
    /// The target replicas.
    pub(super) assignment: Assignment,
    pub(super) target_isr: Vec<NodeId>,
    pub(super) election_scope: ElectionScope,
    /// Whether a broker may lead now.
    pub(super) may_lead: F,
    /// The replicas of a tiered partition that cannot read its remote log.
    pub(super) without_store: Vec<NodeId>,
    /// The drained brokers.
    pub(super) drained: Arc<BTreeSet<NodeId>>,
    /// The replicas on slow or full disks.
    pub(super) impaired: Vec<NodeId>,
    /// `min.insync.replicas`, or `None` if ELR is disabled.
    pub(super) elr_min_isr: Option<usize>,
    /// Whether a partition without a live in-sync replica stays offline until its logs have been compared.
    pub(super) compares_logs: bool,
    /// Whether a reassignment removes a working leader only at that leader's request.
    pub(super) awaits_leader: bool,
    /// Whether the leader has requested that a reassignment does not complete yet.
    pub(super) defers_completion: bool,
    /// Replicas that lost records and are no longer eligible.
    pub(super) lost: &'a [NodeId],
    /// The recovery state that the leader has reported.
    pub(super) recovery: Option<LeaderRecoveryState>,
}

struct Eligible {
    elr: Vec<NodeId>,
    last_known: Vec<NodeId>,
}

impl<F: Fn(NodeId) -> bool> PartitionChange<'_, F> {
    /// The record of the change, or `None` if nothing changes.
    pub(super) fn build(mut self) -> Option<PartitionChangeRecord> {
        let current = self.current;
        if !self.defers_completion && !self.keeps_leader() {
            self.assignment.complete(&mut self.target_isr);
        }
        let mut eligible = self.eligible();
        let mut isr = self.target_isr.clone();
        let mut recovery = self.recovery.unwrap_or(current.leader_recovery_state);
        let (leader, is_unclean) = self.elect(&eligible.elr);
        let mut change = PartitionChangeRecord {
            topic_id: self.topic_id,
            partition_id: self.partition,
            leader: SAME_LEADER,
            ..Default::default()
        };
        if leader != current.leader || (leader != NO_LEADER && !isr.contains(&leader)) {
            change.leader = leader;
            if is_unclean {
                recovery = LeaderRecoveryState::Recovering;
            }
            if leader != NO_LEADER && !isr.contains(&leader) {
                // A leader from outside the ISR starts a new one.
                isr = vec![leader];
                eligible.elr.retain(|replica| *replica != leader);
                if is_unclean {
                    // The new leader's log replaces the history that made these replicas eligible.
                    eligible.elr.clear();
                }
                self.assignment.complete(&mut isr);
                let assignment = &self.assignment;
                eligible.elr.retain(|replica| assignment.contains(*replica));
                if !self.is_small(&isr) {
                    // The leader commits records alone from now on.
                    eligible.elr.clear();
                }
            }
        }
        let replicas: Vec<NodeId> = self.assignment.ids().collect();
        let stays = |id: &NodeId| replicas.contains(id);
        if change.leader == SAME_LEADER && !current.replicas.iter().all(stays) {
            // A new leader epoch keeps the leader from counting a removed replica.
            change.leader = leader;
        }
        if leader != NO_LEADER {
            eligible.last_known.clear();
        } else if isr.is_empty() && current.leader != NO_LEADER {
            eligible.last_known = vec![current.leader];
        }
        if (self.elr_min_isr.is_some() || !isr.is_empty()) && isr != current.isr {
            change.isr = Some(isr);
        }
        if eligible.elr != current.elr {
            change.eligible_leader_replicas = Some(eligible.elr);
        }
        if eligible.last_known != current.last_known_elr {
            change.last_known_elr = Some(eligible.last_known);
        }
        self.assign(&mut change, replicas);
        // Every unclean election is recorded, because it permits followers to truncate committed records.
        if recovery != current.leader_recovery_state || is_unclean {
            change.leader_recovery_state = recovery.code();
        }
        let unchanged = PartitionChangeRecord {
            topic_id: self.topic_id,
            partition_id: self.partition,
            ..Default::default()
        };
        (change != unchanged).then_some(change)
    }

    /// Whether the leader is being removed, but may still have the only copy of records written with `acks=1`.
    fn keeps_leader(&self) -> bool {
        let leader = self.current.leader;
        self.awaits_leader
            && self.election_scope != ElectionScope::Preferred
            && self.assignment.changes.removing.contains(&leader)
            && self.target_isr.contains(&leader)
            && (self.may_lead)(leader)
    }

    fn assign(&self, change: &mut PartitionChangeRecord, replicas: Vec<NodeId>) {
        let (current, target) = (self.current, &self.assignment);
        if replicas != current.replicas {
            let directories = target.replicas.iter().map(|(_, directory)| *directory);
            change.directories = Some(directories.collect());
            change.replicas = Some(replicas);
        }
        if target.changes.adding != current.adding_replicas {
            change.adding_replicas = Some(target.changes.adding.clone());
        }
        if target.changes.removing != current.removing_replicas {
            change.removing_replicas = Some(target.changes.removing.clone());
        }
    }

    /// The eligible replicas outside the target ISR.
    fn eligible(&self) -> Eligible {
        let current = self.current;
        let kept = Eligible { elr: Vec::new(), last_known: current.last_known_elr.clone() };
        if !self.is_small(&self.target_isr) {
            return kept;
        }
        let mut elr: Vec<NodeId> = Vec::new();
        for replica in current.elr.iter().chain(&current.isr) {
            let is_out = self.target_isr.contains(replica) || self.lost.contains(replica);
            if !is_out && !elr.contains(replica) && self.assignment.contains(*replica) {
                elr.push(*replica);
            }
        }
        Eligible { elr, ..kept }
    }

    /// Whether this ISR is too small to commit records, so that the replicas that left it stay eligible.
    fn is_small(&self, isr: &[NodeId]) -> bool {
        // The leader caps `min.insync.replicas` at the original replicas, so that starting a reassignment does not
        // block writes. A higher bound here would keep replicas eligible while the leader commits without them.
        let originals = self.assignment.replicas.len() - self.assignment.changes.adding.len();
        match self.elr_min_isr {
            Some(min_isr) => isr.len() < min_isr.min(originals),
            // If the feature was disabled while the ISR was empty, only the remaining ELR can lead.
            None => self.current.isr.is_empty() && isr.is_empty(),
        }
    }

    /// Orders replicas whose logs are equally good. The lowest is the best leader.
    pub(super) fn rank(&self, id: NodeId) -> (bool, bool, bool) {
        (self.without_store.contains(&id), self.drained.contains(&id), self.impaired.contains(&id))
    }

    /// The next leader, and whether it may lack committed records.
    fn elect(&self, elr: &[NodeId]) -> (NodeId, bool) {
        let current = self.current;
        if let ElectionScope::Chosen { leader, is_unclean } = self.election_scope {
            return (leader, is_unclean);
        }
        let isr = match (self.target_isr.is_empty(), self.elr_min_isr) {
            // The ISR will stay as it is.
            (true, None) => &current.isr,
            _ => &self.target_isr,
        };
        let is_replica = |id: NodeId| self.assignment.contains(id);
        let is_able = |id: &NodeId| is_replica(*id) && (self.may_lead)(*id);
        let is_failover = current.has_leader() && isr.iter().any(is_able);
        if self.compares_logs && self.assignment.replicas.len() > 1 && !is_failover {
            return (NO_LEADER, false);
        }
        // In-sync replicas come first, because they also have the records that were written with `acks=1`.
        let elr: &[NodeId] = if isr.iter().any(is_able) { &[] } else { elr };
        let holds_all = |id: NodeId| isr.contains(&id) || elr.contains(&id);
        let valid = |id: NodeId| holds_all(id) && is_able(&id);
        if self.election_scope == ElectionScope::Preferred
            && let Some(preferred) = self.assignment.ids().next().filter(|id| valid(*id))
        {
            return (preferred, false);
        }
        if isr.contains(&current.leader) && valid(current.leader) {
            return (current.leader, false);
        }
        let in_order = || self.assignment.ids();
        let online = in_order()
            .filter(|id| isr.contains(id) && (self.may_lead)(*id))
            .min_by_key(|id| self.rank(*id))
            // A leader that leaves the ISR is the last choice.
            .or_else(|| {
                in_order()
                    .filter(|id| valid(*id))
                    .min_by_key(|id| (*id == current.leader, self.rank(*id)))
            });
        if let Some(leader) = online {
            return (leader, false);
        }
        if self.elr_min_isr.is_some()
            && isr.is_empty()
            && elr.is_empty()
            && let [last] = current.last_known_elr[..]
            && is_replica(last)
            && (self.may_lead)(last)
        {
            // No replica is eligible, and the last leader is the most likely to have all records.
            return (last, true);
        }
        // A replica that is being added may have copied almost nothing, and the others would truncate to its log.
        let is_original = |id: &NodeId| !self.assignment.changes.adding.contains(id);
        if self.election_scope == ElectionScope::Unclean
            && let Some(leader) = in_order()
                .filter(|id| is_original(id) && is_able(id))
                .min_by_key(|id| self.rank(*id))
        {
            return (leader, true);
        }
        (NO_LEADER, false)
    }
}
