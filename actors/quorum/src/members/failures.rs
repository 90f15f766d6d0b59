//! Remembers why nodes fail to join the quorum. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

/// A node that has not failed again for this long has joined or stopped. It retries after at most 7 s.
const LAPSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct JoinFailures {
    /// Why this node's last attempt failed.
    pub(super) own: Option<String>,
    /// The last failure of each node that has sent its request here, and its monotonic time.
    others: BTreeMap<i32, (String, Duration)>,
}

impl JoinFailures {
    pub(super) fn note(&mut self, node: i32, cause: String, now: Duration) {
        self.others.retain(|_, (_, at)| now < *at + LAPSE);
        self.others.insert(node, (cause, now));
    }

    pub(super) fn current(&self, own_id: i32, now: Duration) -> BTreeMap<i32, String> {
        let recent = self.others.iter().filter(|(_, (_, at))| now < *at + LAPSE);
        let recent = recent.map(|(node, (cause, _))| (*node, cause.clone()));
        recent.chain(self.own.clone().map(|cause| (own_id, cause))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_failure_of_another_node_lapses_and_this_nodes_does_not() {
        let mut failures = JoinFailures::default();
        failures.note(4, "behind".to_owned(), Duration::ZERO);
        failures.own = Some("no leader".to_owned());
        let nodes = |now| Vec::from_iter(failures.current(1, now).into_keys());
        assert_eq!(nodes(LAPSE / 2), [1, 4]);
        assert_eq!(nodes(LAPSE), [1]);
    }
}
