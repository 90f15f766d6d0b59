//! What a node's directories say about its cluster, before anything in them is changed.
//!
//! There is no format step, so an empty directory is a new one. But missing state must never be taken for a fresh
//! start: the node would bootstrap a second cluster and set all its partitions aside, or vote twice in a term.
//!
//! ```text
//! survey.rs   reads what each directory holds
//! check.rs    decides whether the node is new, a member, has lost its metadata log, or must not start; pure
//! roster.rs   the file that lists a node's directories, by which an unmounted disk differs from a new one
//! ```

use std::path::{Path, PathBuf};

use odeon_kernel::{Rng, SharedDisk};
use odeon_log::{LogError, MetaProperties};
use odeon_model::Uuid;
use odeon_model::config::BrokerConfig;
use odeon_quorum::StartError;

use super::NodeError;

mod check;
mod roster;
mod survey;
#[cfg(test)]
mod tests;

pub(super) use roster::record;

/// The name of the metadata log's directory, in Odeon and in Apache Kafka.
pub(super) const METADATA_LOG: &str = "__cluster_metadata-0";

const CLUSTER_ID: &str = "odeon.cluster.id";
const MAX_CLUSTER_ID_BYTES: usize = 255;

/// What a node has stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stored {
    /// The cluster that the directories or the configuration name, if any.
    pub(super) cluster_id: Option<String>,
    pub(super) state: State,
}

/// Whether a node has been part of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum State {
    /// It has no data.
    New,
    /// Its metadata log has entries.
    Member,
    /// It has been a member, but its metadata log is gone. The text says what was found.
    LostMetadata(String),
}

/// Inspects the directories without changing them. Blocks.
pub(super) fn inspect(config: &BrokerConfig, disk: &SharedDisk) -> Result<Stored, NodeError> {
    let configured = configured_cluster_id(config)?;
    let found = survey::all(config, disk)?;
    let stored = check::check(config.node_id, configured, &found);
    stored.map_err(NodeError::ExistingCluster)
}

fn configured_cluster_id(config: &BrokerConfig) -> Result<Option<&str>, NodeError> {
    let id = config.properties.get(CLUSTER_ID).map_or("", |id| id.trim());
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b'\\';
    if id.len() > MAX_CLUSTER_ID_BYTES || !id.bytes().all(is_plain) {
        return Err(NodeError::Unsupported(format!(
            "{CLUSTER_ID} must be at most {MAX_CLUSTER_ID_BYTES} printable ASCII characters, without spaces or \
             backslashes"
        )));
    }
    Ok(Some(id).filter(|id| !id.is_empty()))
}

/// Where the metadata log is, or will be.
pub(super) fn metadata_log(config: &BrokerConfig) -> PathBuf {
    Path::new(&config.metadata_log_dir).join(METADATA_LOG)
}

/// Gives the metadata directory a new id, before a node that lost its metadata log rejoins its cluster. A vote
/// belongs to a directory id, and the old replica has forgotten what it voted for and acknowledged. Blocks.
pub(super) fn renew_identity(
    config: &BrokerConfig,
    disk: &SharedDisk,
    rng: &Rng,
) -> Result<(), NodeError> {
    let dir = Path::new(&config.metadata_log_dir);
    let Some(mut meta) = MetaProperties::read(disk, dir)? else {
        return Ok(());
    };
    let _lock = disk
        .lock(&dir.join(".lock"))
        .map_err(|error| match error.kind() {
            std::io::ErrorKind::WouldBlock => NodeError::Log(LogError::Locked {
                dir: dir.to_owned(),
            }),
            _ => StartError::Log(error).into(),
        })?;
    // It has no entries, or the node would not be here, but it may name the old id.
    let log = metadata_log(config);
    if disk.exists(&log) {
        let removed = disk.remove_dir_all(&log).and_then(|()| disk.sync_dir(dir));
        removed.map_err(StartError::Log)?;
    }
    meta.directory_id = Uuid::from_random(rng.bytes16());
    Ok(meta.write(disk, dir)?)
}
