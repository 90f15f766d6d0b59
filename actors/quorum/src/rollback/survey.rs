//! Derives from the other voters' reports what a restarted replica may have promised. Pure.
//!
//! There is a result once each voter has responded or timed out. A voter's timeout runs only while the quorum could
//! work without it, so a replica that starts long before the others still waits for the last of them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{LogId, ReplicaId};

/// The terms that are skipped before an election without an absent voter, which may have led in the next ones.
const SKIPPED_TERMS: u64 = 1_000;
/// How many times longer the timeout is for a voter that is loading its partition logs.
const LOADING_FACTOR: u32 = 6;

/// The state of another node's replica.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) term: u64,
    /// Its last entry. `None` for a learner: no candidate may ever get a learner's uncommitted entries.
    pub(crate) last: Option<LogId>,
    /// The voters in its log, which an older log may not know.
    pub(crate) voters: Vec<i32>,
}

/// The upper bound of what the replica may have promised.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Promised {
    pub(super) term: u64,
    pub(super) last: Option<LogId>,
    /// The voters that timed out, and whose logs `last` does not cover.
    pub(super) absent: Vec<i32>,
}

#[derive(Debug, Default)]
struct Peer {
    has_responded: bool,
    last: Option<LogId>,
    unresponsive_for: Duration,
}

#[derive(Debug)]
pub(super) struct Survey {
    own: i32,
    is_voter: bool,
    majority: usize,
    timeout: Duration,
    term: u64,
    peers: BTreeMap<i32, Peer>,
    /// The nodes that are loading their partition logs in this round.
    pub(super) loading: Vec<i32>,
}

impl Survey {
    /// Starts with the term and the voters in the replica's own files.
    pub(super) fn new(own: ReplicaId, term: u64, voters: &[ReplicaId], timeout: Duration) -> Self {
        let others = voters.iter().filter(|voter| voter.node_id != own.node_id);
        let peers: BTreeMap<_, _> = others.map(|voter| (voter.node_id, Peer::default())).collect();
        let is_voter = voters.contains(&own);
        Self {
            own: own.node_id,
            is_voter,
            majority: (peers.len() + usize::from(is_voter)) / 2 + 1,
            timeout,
            term,
            peers,
            loading: Vec::new(),
        }
    }

    /// Returns the nodes to query.
    pub(super) fn nodes(&self) -> Vec<i32> {
        self.peers.keys().copied().collect()
    }

    /// Returns the newest reported entry, including those of voters that have timed out since.
    pub(super) fn newest(&self) -> Option<LogId> {
        self.peers.values().filter_map(|peer| peer.last).max()
    }

    /// Records a round of queries that took `elapsed`. `has_leader` is whether a leader is contacting the replica.
    pub(super) fn record(
        &mut self,
        reports: Vec<(i32, Report)>,
        has_leader: bool,
        elapsed: Duration,
    ) -> Option<Promised> {
        if has_leader || reports.len() + usize::from(self.is_voter) >= self.majority {
            for (node, peer) in &mut self.peers {
                let factor = if self.loading.contains(node) { LOADING_FACTOR } else { 1 };
                peer.unresponsive_for += elapsed / factor;
            }
        }
        // A leader that has no majority without this replica may have been replaced with its forgotten vote.
        let needs_election = !has_leader || (1..self.majority).contains(&reports.len());
        for (node, report) in reports {
            let peer = self.peers.entry(node).or_default();
            peer.unresponsive_for = Duration::ZERO;
            if std::mem::replace(&mut peer.has_responded, true) {
                // Entries after the first report were not promised, and entries that are gone cannot be required.
                peer.last = peer.last.min(report.last);
                continue;
            }
            peer.last = report.last;
            self.term = self.term.max(report.term);
            for voter in report.voters.into_iter().filter(|voter| *voter != self.own) {
                self.peers.entry(voter).or_default();
            }
        }
        let (mut term, mut last, mut absent) = (self.term, None, Vec::new());
        for (node, peer) in &self.peers {
            if peer.unresponsive_for >= self.timeout {
                absent.push(*node);
            } else if peer.has_responded {
                last = last.max(peer.last);
            } else {
                return None;
            }
        }
        if self.is_voter && needs_election && !absent.is_empty() {
            term = term.saturating_add(SKIPPED_TERMS);
        }
        Some(Promised { term, last, absent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    const TIMEOUT: Duration = Duration::from_secs(5);

    fn survey() -> Survey {
        Survey::new(1.into(), 1, &[1.into(), 2.into(), 3.into()], TIMEOUT)
    }

    fn report(node: i32, index: u64, voters: &[i32]) -> (i32, Report) {
        let (term, last, voters) = (2, Some(log_id(2, index)), voters.to_vec());
        (node, Report { term, last, voters })
    }

    #[test]
    fn a_voter_that_only_a_newer_log_names_is_awaited() {
        let mut survey = survey();
        let reports = vec![report(2, 5, &[1, 2, 3, 4]), report(3, 5, &[])];
        assert_eq!(survey.record(reports, false, Duration::ZERO), None);
        let result = survey.record(vec![report(4, 9, &[])], false, Duration::ZERO);
        assert_eq!(result.unwrap().last, Some(log_id(2, 9)));
    }

    #[test]
    fn an_entry_is_required_only_while_a_responsive_voter_has_it() {
        let mut survey = survey();
        for (reported, required) in [(Some(8), 8), (Some(9), 8), (Some(7), 7), (None, 5)] {
            let mut reports = vec![report(2, 5, &[])];
            reports.extend(reported.map(|index| report(3, index, &[])));
            let result = survey.record(reports, false, TIMEOUT).unwrap();
            assert_eq!(result.last, Some(log_id(2, required)));
        }
    }

    #[test]
    fn a_replica_whose_voters_were_all_replaced_follows_their_leader_without_deposing_it() {
        let mut survey = survey();
        assert_eq!(survey.record(Vec::new(), false, TIMEOUT), None);
        let result = survey.record(Vec::new(), true, TIMEOUT).unwrap();
        assert_eq!((result.term, result.absent), (1, vec![2, 3]));
    }
}
