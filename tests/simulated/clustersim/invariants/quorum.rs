//! A serving leader of the quorum has every entry that was applied or acknowledged before its term. It stops serving
//! soon after its successor starts.

use std::time::Duration;

use odeon_model::NodeId;

use crate::clustersim::known::Known;
use crate::clustersim::monitor::Seen;

/// A node's own view of its role.
#[derive(Debug, Clone, Copy)]
pub struct Role {
    pub id: NodeId,
    pub term: u64,
    /// It leads, and serves.
    pub is_ready: bool,
    /// How far it has applied the metadata log.
    pub applied: u64,
}

/// `lease` is how long a deposed leader may take to notice.
pub fn check(known: &mut Known, seen: &mut Seen, role: Role, now: Duration, lease: Duration) {
    let (newest, since) = seen.ready;
    let Role { id, term, applied, .. } = role;
    let others = seen.applied.max(known.acknowledged_index);
    if role.is_ready && term > newest {
        seen.ready = (term, now);
        known.fast_checks_until = now;
        if applied < others {
            known.wrong(format!(
                "node {id} is ready in term {term} at {applied}, others are at {others}"
            ));
        }
    } else if role.is_ready && term < newest && now.saturating_sub(since) > lease {
        known.wrong(format!(
            "node {id} still leads in term {term}, and term {newest} began at {since:?}"
        ));
    }
    seen.applied = others.max(applied);
}
