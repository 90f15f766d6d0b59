//! What one decision has at hand: the time, the settings, the timers, and where effects go.

use odeon_metadata::MetadataImage;
use odeon_records::ControlRecord;

use super::config::GroupConfig;
use super::message::{JoinReply, SyncReply};
use super::timers::Timers;
use crate::coordinators::CoordinatorRecord;
use crate::producer_ids::Producer;

pub use crate::coordinators::Now;

/// Names a request that may be answered later.
pub type Token = u64;

/// What a decision wants done. A reply may be given once the records of its decision, and of all
/// decisions before it, are committed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Records to append, in this order.
    pub records: Vec<CoordinatorRecord>,
    /// In whose transaction they are written, if in one.
    pub producer: Option<Producer>,
    /// The end of a producer's transaction, to append.
    pub marker: Option<(Producer, ControlRecord)>,
    /// Answers to parked and new JoinGroups.
    pub joins: Vec<(Token, JoinReply)>,
    /// Answers to parked and new SyncGroups.
    pub syncs: Vec<(Token, SyncReply)>,
}

/// What one decision has at hand.
#[derive(Debug)]
pub(crate) struct DecisionContext<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a GroupConfig,
    /// The cluster's metadata: the topics there are.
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
