//! The lease that identifies the current writer of a log.

use std::fmt;

use odeon_model::LeaderEpoch;

/// The right to write: a newer one fences all older ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease {
    /// The leader epoch the writer acts in.
    pub leader_epoch: LeaderEpoch,
    /// Counts the writers within an epoch.
    pub incarnation: u64,
}

impl fmt::Display for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {} incarnation {}", self.leader_epoch, self.incarnation)
    }
}
