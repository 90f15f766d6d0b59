//! The wait of a former primary's node for its failback (`odeon start --await-failback`).
//!
//! The node's topic settings are as old as the failover, and its connectors run at the standby. So it removes no
//! records and runs no connectors until it sees a copy being promoted, by when a failback has fenced all its topics.

use std::sync::{Arc, Mutex};

use odeon_kernel::{Stall, StallKind, Stalls, locks};
use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::config::TopicConfig;
use odeon_model::is_internal;
use odeon_model::mirror::{ERROR, MirrorState, STATE};

static WAITING: StallKind = StallKind {
    symptom: "waits for a failback, so its connectors, retention and compaction are idle",
    remedy: "Run `odeon mirror failback` to its end. If no failback is due, restart the node without \
             --await-failback and ODEON_AWAIT_FAILBACK.",
};

/// Whether a node waits for a failback. By default it does not. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct FailbackWait(Arc<Mutex<Option<Stall>>>);

impl FailbackWait {
    /// Begins the wait, and reports it in the log and in health.
    pub fn begin(stalls: &Stalls) -> Self {
        tracing::warn!("this node {}. {}", WAITING.symptom, WAITING.remedy);
        let mut stall = stalls.track(&WAITING);
        stall.fail("--await-failback", "no topic has been promoted since the node started");
        Self(Arc::new(Mutex::new(Some(stall))))
    }

    /// Whether the node still waits.
    pub fn is_waiting(&self) -> bool {
        locks::lock(&self.0).is_some()
    }

    /// Ends the wait if a topic was promoted between two images. Returns whether it did.
    pub(crate) fn end_at_promotion(&self, before: &MetadataImage, after: &MetadataImage) -> bool {
        let is_promoted = |topic: &Arc<str>| {
            before.is_mirror_copy(topic) && state(after, topic) == Some(MirrorState::Promoted)
        };
        let ends = self.is_waiting() && after.topics().any(|topic| is_promoted(&topic.name));
        if ends {
            *locks::lock(&self.0) = None;
            tracing::info!(
                "the wait for a failback is over, so connectors, retention and compaction resume; start the node \
                 without --await-failback next time"
            );
        }
        ends
    }

    /// Turns off the cleanup of a topic that is not being copied. A sealed or stopped copy may have unsaved records.
    pub(crate) fn restrict(
        &self,
        image: &MetadataImage,
        topic: &str,
        mut config: TopicConfig,
    ) -> TopicConfig {
        let is_copied = || {
            state(image, topic) == Some(MirrorState::Copying)
                && image.config_value(&ConfigResource::topic(topic), ERROR).is_none()
        };
        if self.is_waiting() && !is_internal(topic) && !is_copied() {
            (config.retention_ms, config.retention_bytes) = (-1, -1);
            config.compaction_limits = Some(Vec::new().into());
        }
        config
    }
}

fn state(image: &MetadataImage, topic: &str) -> Option<MirrorState> {
    MirrorState::parse(image.config_value(&ConfigResource::topic(topic), STATE)?)
}
