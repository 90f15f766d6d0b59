//! Chooses a leader by comparing the logs of a partition's replicas. Pure.
//!
//! The metadata says which replicas *should* have every committed record: the eligible ones. A replica that was
//! restored from an older copy does not know it, so only the other logs can show that it is behind.
//!
//! An election is clean only if the leader's log contains that of an eligible replica which no other log contradicts.
//! The most recent log is not always right: an ineligible replica can have uncommitted records of a newer epoch at
//! the offsets of committed ones.

use odeon_metadata::PartitionImage;
use odeon_model::NodeId;

use crate::controller::LogReport;

/// A live replica and its log.
pub(super) type Candidate<'a> = (NodeId, &'a LogReport);

/// How long an election with a [`Choice`] has to wait for the replicas that have not reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// The leader is known to have every committed record.
    No,
    /// The leader has them unless it was rolled back.
    UntilTimeout,
    /// The leader is corrupt or may lack records.
    Indefinitely,
}

/// The best leader among the replicas that have reported.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) leader: NodeId,
    pub(super) is_unclean: bool,
    pub(super) wait: Wait,
    /// Replicas that must not remain eligible.
    pub(super) lost: Vec<NodeId>,
}

/// Chooses among `candidates`, which are in the order of preference. Returns `None` if there are none.
pub(super) fn choose(partition: &PartitionImage, candidates: &[Candidate<'_>]) -> Option<Choice> {
    let all = || candidates.iter().copied();
    // An unclean election may have discarded what was committed before it.
    let current = || all().filter(|(_, log)| log.last_epoch() >= partition.unclean_epoch);
    let is_short = |log: &LogReport| {
        log.lost_tail || current().any(|(_, other)| other.has_committed_more_than(log))
    };
    let choice = |leader, is_unclean, wait| {
        let lost = all().filter(|(_, log)| log.is_corrupt || is_short(log));
        let lost = lost.map(|(id, _)| id).collect();
        Some(Choice { leader, is_unclean, wait, lost })
    };
    let eligible = || all().filter(|(id, log)| partition.is_eligible(*id) && !is_short(log));
    let intact = || eligible().filter(|(_, log)| log.is_whole());
    if let Some((leader, _)) = intact().find(|(_, log)| log.is_verified) {
        return choice(leader, false, Wait::No);
    }
    let Some(reference) = best(intact()).or_else(|| best(eligible())) else {
        return choice(best(all())?.0, true, Wait::Indefinitely);
    };
    // A lower start offset would bring deleted records back.
    let supersets = current().filter(|(_, log)| {
        log.is_whole() && log.contains(reference.1) && log.start >= reference.1.start
    });
    match best([reference].into_iter().chain(supersets))? {
        (leader, log) if log.is_corrupt => choice(leader, false, Wait::Indefinitely),
        (leader, _) => choice(leader, false, Wait::UntilTimeout),
    }
}

/// The most recent log. Among equal ones, the first that is whole and has applied the most deletions.
fn best<'a>(candidates: impl Iterator<Item = Candidate<'a>>) -> Option<Candidate<'a>> {
    let quality = |log: &LogReport| (log.is_whole(), log.start);
    candidates.reduce(|best, next| {
        let wins_tie = !best.1.is_ahead_of(next.1) && quality(next.1) > quality(best.1);
        if next.1.is_ahead_of(best.1) || wins_tie { next } else { best }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn log(epochs: &[(i32, i64)], high_watermark: i64) -> LogReport {
        let end = epochs.first().map_or(0, |(_, end)| *end);
        LogReport { epochs: epochs.to_vec(), high_watermark, end, ..Default::default() }
    }

    /// The logs belong to brokers 0, 1 and so on.
    fn elect(elr: &[NodeId], logs: &[LogReport]) -> (NodeId, bool, Wait) {
        let partition = PartitionImage { elr: elr.to_vec(), ..Default::default() };
        let choice = choose(&partition, &Vec::from_iter((0..).zip(logs))).unwrap();
        (choice.leader, choice.is_unclean, choice.wait)
    }

    #[test]
    fn an_ineligible_log_wins_only_if_it_contains_the_eligible_one() {
        let eligible = log(&[(1, 5)], 4);
        let (divergent, longer) = (log(&[(2, 9), (1, 4)], 4), log(&[(2, 9), (1, 5)], 4));
        assert_eq!(elect(&[1], &[divergent, eligible.clone()]), (1, false, Wait::UntilTimeout));
        assert_eq!(elect(&[1], &[longer, eligible]), (0, false, Wait::UntilTimeout));
    }

    #[test]
    fn a_replica_that_kept_running_leads_immediately_unless_it_is_corrupt() {
        let running = LogReport { is_verified: true, ..log(&[(1, 5)], 5) };
        let corrupt = LogReport { is_corrupt: true, ..running.clone() };
        assert_eq!(elect(&[0], &[running]), (0, false, Wait::No));
        assert_eq!(
            elect(&[0], &[corrupt.clone(), log(&[(1, 4)], 4)]),
            (0, false, Wait::Indefinitely)
        );
        assert_eq!(elect(&[0], &[corrupt, log(&[(1, 5)], 4)]), (1, false, Wait::UntilTimeout));
    }

    #[test]
    fn committed_records_win_against_a_longer_tail_of_an_older_epoch() {
        let logs = [log(&[(1, 100)], 90), log(&[(2, 95), (1, 90)], 95)];
        assert_eq!(elect(&[0], &logs), (1, true, Wait::Indefinitely));
    }

    proptest! {
        #[test]
        fn the_longest_copy_of_one_history_leads_whichever_replicas_are_eligible(
            copies in prop::collection::vec((0..20i64, 0..20i64, any::<bool>()), 1..6),
        ) {
            // Each epoch has four records.
            let prefix = |(end, committed, _): &(i64, i64, bool)| {
                let epochs = (0..(end + 3) / 4).rev().map(|epoch| (epoch as i32, (*end).min(epoch * 4 + 4)));
                log(&Vec::from_iter(epochs), *committed.min(end))
            };
            let logs = Vec::from_iter(copies.iter().map(prefix));
            let elr = Vec::from_iter((0..).zip(&copies).filter(|(_, copy)| copy.2).map(|(id, _)| id));
            let leader = &logs[elect(&elr, &logs).0 as usize];
            prop_assert!(logs.iter().all(|other| other.end <= leader.end));
        }
    }
}
