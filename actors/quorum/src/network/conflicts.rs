//! Detects an acknowledgement that arrives after the follower has reported the loss of that entry. Pure.
//!
//! Heartbeats and appends are concurrent, so a response from before a follower's rollback can arrive after one from
//! its next incarnation. The engine would count the lost entries towards a majority again.

use std::collections::BTreeMap;

use crate::types::LogId;

/// The entry that each node last reported as missing.
#[derive(Debug, Default)]
pub(crate) struct Conflicts {
    count: u64,
    /// The conflict's sequence number and the missing entry, by node id.
    latest: BTreeMap<i32, (u64, Option<LogId>)>,
}

impl Conflicts {
    /// Returns the number of conflicts so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn record(&mut self, node: i32, missing: Option<LogId>) {
        self.count += 1;
        self.latest.insert(node, (self.count, missing));
    }

    /// Returns whether `node` has reported an entry up to `acknowledged` as missing since the count was `since`.
    pub(super) fn contradict(&self, node: i32, acknowledged: Option<LogId>, since: u64) -> bool {
        let latest = self.latest.get(&node);
        latest.is_some_and(|(number, missing)| *number > since && *missing <= acknowledged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn only_a_concurrent_conflict_of_the_same_node_contradicts_an_acknowledgement() {
        let entry = |index| Some(log_id(1, index));
        let mut conflicts = Conflicts::default();
        let before = conflicts.count();
        conflicts.record(2, entry(5));
        let contradicted = [4, 5, 6].map(|index| conflicts.contradict(2, entry(index), before));
        assert_eq!(contradicted, [false, true, true]);
        assert!(!conflicts.contradict(3, entry(5), before));
        assert!(!conflicts.contradict(2, entry(5), conflicts.count()));
    }
}
