//! The handle through which other components send messages to a PartitionFollower. It outlives the actor's restarts.

use std::sync::Arc;

use odeon_kernel::Slot;
use odeon_model::config::TopicConfig;
use ractor::ActorRef;

use super::message::FollowerMsg;
use crate::partition::batching::Ticket;
use crate::partition::newest::Settings;
use crate::partition::replication::fetcher::{FetcherHandle, Reporting};
use crate::partition::replication::wire::Part;

/// A handle to the current incarnation of a follower. Cheap to clone.
#[derive(Debug, Clone)]
pub struct FollowerHandle {
    slot: Slot<FollowerMsg>,
    settings: Settings,
}

impl FollowerHandle {
    pub(super) fn new(slot: Slot<FollowerMsg>, settings: Settings) -> Self {
        Self { slot, settings }
    }

    /// Directs all further messages to a new incarnation.
    pub(super) fn attach(&self, follower: ActorRef<FollowerMsg>) {
        self.slot.publish(follower);
    }

    /// Delivers a part of a fetch response. Returns false if no follower is running.
    pub(crate) fn fetched(&self, part: Part, reporting: Reporting, ticket: Option<Ticket>) -> bool {
        let part = Box::new(part);
        self.slot.cast(FollowerMsg::Fetched(part, reporting, ticket)).is_ok()
    }

    /// Makes the follower register with a fetcher that has just started.
    pub(crate) fn report(&self, to: FetcherHandle) {
        let _ = self.slot.cast(FollowerMsg::Report(to));
    }

    /// Makes the follower report its position, for example after corruption was found in its log.
    pub(crate) fn report_position(&self) {
        let _ = self.slot.cast(FollowerMsg::TryAgain);
    }

    /// Requests a report that waits for a sync, so that fetching continues during that sync.
    pub(crate) fn report_deferred(&self) {
        let _ = self.slot.cast(FollowerMsg::ReportDeferred);
    }

    /// Applies changed settings, which also hold after a restart of the actor.
    pub fn configure(&self, config: Arc<TopicConfig>, producer_id_expiration_ms: i64) {
        self.settings.put(config.clone(), producer_id_expiration_ms);
        let _ = self.slot.cast(FollowerMsg::Configure { config, producer_id_expiration_ms });
    }

    /// Requests log maintenance.
    pub(crate) fn maintain(&self) {
        let _ = self.slot.cast(FollowerMsg::Maintain);
    }
}
