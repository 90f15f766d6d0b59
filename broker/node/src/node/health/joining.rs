//! Reports the nodes that keep failing to join the metadata quorum as stalled operations.
//!
//! Such a node usually serves no clients, so a health check cannot query it. The other nodes report it too.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_kernel::{SharedClock, Stall, StallKind, Stalls};
use odeon_model::NodeId;
use odeon_quorum::Quorum;

const INTERVAL: Duration = Duration::from_secs(2);

static JOINING: StallKind = StallKind {
    symptom: "found that a node cannot join the metadata quorum",
    remedy: "Check that node's log, the free space of its metadata directory, and the network between it and the \
             voters. Stop the node if it should not join.",
};

/// Runs until it is dropped.
pub(in crate::node) async fn monitor(quorum: Quorum, stalls: Stalls, clock: SharedClock) {
    let mut failing: BTreeMap<NodeId, Stall> = BTreeMap::new();
    loop {
        clock.sleep(INTERVAL).await;
        let status = quorum.status();
        let mut failures = status.join_failures;
        // A node joins as an observer. A leader that does not respond is a problem of its own.
        if !status.observers.is_empty()
            && let Ok(leader) = quorum.describe().await
        {
            failures.extend(leader.join_failures);
        }
        failing.retain(|node, _| failures.contains_key(node));
        for (node, cause) in failures {
            let stall = failing.entry(node).or_insert_with(|| stalls.track(&JOINING));
            stall.fail(format_args!("node {node}"), cause);
        }
    }
}
