//! Copies topics from Kafka or Odeon (the source) into Odeon (the target) at the same offsets. This is the library of
//! `odeon mirror`, and not a stable API. The design is in `docs/internals/mirroring.md`.
//!
//! ```text
//! mirror (supervisor)
//! ├─ copier     fetches batches from the source and appends them to the target
//! ├─ topics     creates the copies, keeps their settings, and assigns them to the copier
//! ├─ compaction finds how far the source is compacted, which is how far the copies may be
//! ├─ positions  copies the positions of groups and connectors, in rounds
//! ├─ access     copies ACLs and client quotas, if the configuration says so
//! └─ reporter   writes the report to the target
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_client::{Client, ClientError};
use odeon_kernel::SharedClock;
use odeon_model::mirror::MirrorProblem;
use odeon_model::{Offset, TopicPartition};

mod access;
mod comparison;
mod config;
mod copier;
mod endpoint;
pub mod failback;
pub mod failover;
mod known_stop;
mod positions;
mod progress;
pub mod promote;
mod remedy;
mod run;
pub mod status;
mod target;
mod topics;

pub use config::{MirrorConfig, Selection};
pub use run::RunningMirror;
pub use target::{MirroredTopic, Target};

use endpoint::Endpoint;

/// The topic of a schema registry.
const SCHEMAS: &str = "_schemas";

/// An offset for each partition.
type Offsets = BTreeMap<TopicPartition, Offset>;

/// Why an operation of a mirror failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MirrorError {
    /// A request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The configuration or the state of a cluster does not permit the operation.
    #[error("{0}")]
    Rejected(String),
}

/// Two clusters, and what is mirrored between them. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Mirror {
    source: Endpoint,
    target: Target,
    config: Arc<MirrorConfig>,
}

impl Mirror {
    /// Pairs two connected clients. Time comes from the clock of `target`.
    ///
    /// # Errors
    /// Both lead to the same cluster, or the target does not support mirroring.
    pub async fn new(
        source: Client,
        target: Client,
        config: MirrorConfig,
    ) -> Result<Self, MirrorError> {
        let (source, target) = (Endpoint::new(source)?, Target::new(target).await?);
        if source.id == target.endpoint.id {
            return Err(MirrorError::Rejected(format!(
                "the source and the target have the same cluster id, {}",
                source.id
            )));
        }
        let config = Arc::new(config);
        Ok(Self { source, target, config })
    }

    /// The id of the source cluster.
    pub fn source_id(&self) -> &str {
        &self.source.id
    }

    /// The target cluster.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// The target's topics that are or were copied from this source, sorted by name. It includes those of other
    /// selections.
    async fn copies(&self) -> Result<Vec<MirroredTopic>, MirrorError> {
        let mut copies = self.target.topics(&self.config).await?;
        copies.retain(|copy| copy.source.cluster_id == self.source.id);
        if copies.iter().any(|copy| copy.partition_count == 0) {
            // A new topic needs a copy, also if an earlier one with its name was promoted and deleted.
            let source = self.source.cluster().await?;
            copies.retain(|copy| {
                let id = source.topic(&copy.name).map(|topic| topic.id);
                copy.partition_count > 0 || id.is_none_or(|id| id == copy.source.topic_id)
            });
        }
        Ok(copies)
    }

    fn clock(&self) -> &SharedClock {
        self.target.endpoint.clock()
    }
}

/// Describes a problem. [`progress::Progress`] adds the time at which it was first seen.
fn problem(topic: Option<&str>, cause: impl ToString, remedy: &str) -> MirrorProblem {
    MirrorProblem {
        topic: topic.map(str::to_owned),
        cause: cause.to_string(),
        remedy: remedy.to_owned(),
        since_ms: 0,
    }
}
