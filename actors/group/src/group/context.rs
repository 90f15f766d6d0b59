//! The context of one decision: the time, the settings, the timers and the collected effects.

use odeon_metadata::MetadataImage;
use odeon_records::ControlRecord;

use super::config::GroupConfig;
use super::message::{JoinReply, SyncReply};
use super::timers::Timers;
use crate::coordinators::CoordinatorRecord;
use crate::producer_ids::Producer;

pub use crate::coordinators::Now;

/// Identifies a request whose reply may be deferred.
pub type Token = u64;

/// The I/O that the actor must perform for a decision. A reply may be sent once the records of its decision, and of all
/// earlier ones, are committed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Records to append, in this order.
    pub records: Vec<CoordinatorRecord>,
    /// The producer, if the records are part of its transaction.
    pub producer: Option<Producer>,
    /// The end of a producer's transaction, to append.
    pub marker: Option<(Producer, ControlRecord)>,
    /// Replies to parked and new JoinGroups.
    pub joins: Vec<(Token, JoinReply)>,
    /// Replies to parked and new SyncGroups.
    pub syncs: Vec<(Token, SyncReply)>,
}

/// The context of one decision.
#[derive(Debug)]
pub(crate) struct DecisionContext<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a GroupConfig,
    /// The cluster's current metadata.
    pub(crate) image: &'a MetadataImage,
    pub(crate) timers: &'a mut Timers,
    pub(crate) effects: &'a mut Effects,
}

impl DecisionContext<'_> {
    /// Monotonic time `delay_ms` from now.
    pub(crate) fn after_ms(&self, delay_ms: i64) -> i64 {
        self.now.monotonic_ms.saturating_add(delay_ms)
    }
}
