//! The PartitionFollower's messages.

use std::sync::Arc;

use odeon_model::config::TopicConfig;

use crate::partition::batching::Ticket;
use crate::partition::replication::fetcher::{FetcherHandle, Reporting};
use crate::partition::replication::wire::Part;
use crate::partition::syncing::IoEvent;

/// The actor sends `Sync` and `TryAgain` to itself.
#[derive(Debug)]
pub(super) enum FollowerMsg {
    /// The leader's response.
    Fetched(Box<Part>, Reporting, Option<Ticket>),
    /// Report the position to a fetcher that has just started.
    Report(FetcherHandle),
    /// Report the last append now, if that report waits for a sync.
    ReportDeferred,
    /// An event from the log's background I/O.
    Sync(IoEvent),
    /// Retry saving the log start offset, and report the position so that fetching resumes.
    TryAgain,
    /// The topic's or the broker's settings have changed.
    Configure { config: Arc<TopicConfig>, producer_id_expiration_ms: i64 },
    /// Run log maintenance: roll segments, apply retention and release preallocated space.
    Maintain,
}

impl ractor::Message for FollowerMsg {}

impl From<IoEvent> for FollowerMsg {
    fn from(event: IoEvent) -> Self {
        Self::Sync(event)
    }
}
