//! The PartitionFollower's messages.

use std::sync::Arc;

use odeon_model::config::TopicConfig;

use crate::partition::batching::Ticket;
use crate::partition::replication::fetcher::{FetcherHandle, Reporting};
use crate::partition::replication::wire::Part;
use crate::partition::syncing::SyncNews;

/// The actor sends `Sync` and `TryAgain` to itself.
#[derive(Debug)]
pub(super) enum FollowerMsg {
    /// The leader's response.
    Fetched(Box<Part>, Reporting, Option<Ticket>),
    /// Report the position to a fetcher that has just started.
    Report(FetcherHandle),
    /// Report the last append now, if that report waits for a sync.
    ReportDeferred,
    /// News of a sync.
    Sync(SyncNews),
    /// What could not be written may be now.
    TryAgain,
    /// The topic's configuration changed, or the broker's.
    Configure {
        /// The topic's settings.
        config: Arc<TopicConfig>,
        /// `producer.id.expiration.ms`.
        producer_id_expiration_ms: i64,
    },
    /// Roll, delete and trim what is due.
    Maintain,
}

impl ractor::Message for FollowerMsg {}

impl From<SyncNews> for FollowerMsg {
    fn from(news: SyncNews) -> Self {
        Self::Sync(news)
    }
}
