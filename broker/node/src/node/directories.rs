//! Determines a node's cluster from its directories, before anything in them is changed.
//!
//! There is no format step, so an empty directory is a new one. But missing state must never be taken for a fresh
//! start: the node would bootstrap a second cluster and set all its partitions aside, or vote twice in a term.
//!
//! ```text
//! survey.rs   reads what each directory holds
//! identity.rs decides which `meta.properties` files are damaged and can be rebuilt; pure
//! check.rs    decides whether the node is new, a member, has lost its metadata log, or must not start; pure
//! recovery.rs moves a stopped node to a new cluster after the loss of the quorum
//! roster.rs   the file that lists a node's directories, by which an unmounted disk differs from a new one
//! ```

use std::path::{Path, PathBuf};

use odeon_kernel::disk::DirLock;
use odeon_kernel::{Rng, SharedDisk};
use odeon_log::{LogError, MetaProperties};
use odeon_model::Uuid;
use odeon_model::config::BrokerConfig;
use odeon_quorum::StartError;

use super::NodeError;

mod check;
mod identity;
pub(super) mod recovery;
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
    /// The directories whose `meta.properties` must be rebuilt, and its contents.
    pub(super) corrections: Vec<(PathBuf, MetaProperties)>,
}

/// Whether a node has been part of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum State {
    /// It has no data.
    New,
    /// Its metadata log has entries.
    Member,
    /// It has been a member, but its metadata log is missing or corrupt. The text says what was found.
    LostMetadata(String),
}

/// Whose data a directory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// It has no data, or does not exist.
    Empty,
    /// Odeon wrote it.
    Odeon,
    /// Apache Kafka wrote it.
    Kafka,
    /// It cannot be read, or has partitions of unknown origin. A start on it reports the details.
    Unknown,
}

impl Contents {
    /// Inspects a directory without changing it. Blocks.
    pub fn of(disk: &SharedDisk, path: &Path) -> Self {
        match survey::directory(disk, path) {
            Ok(dir) if check::check_not_kafka(&dir, false).is_err() => Self::Kafka,
            _ if disk.exists(&path.join(roster::FILE)) => Self::Odeon,
            Ok(dir) if dir.metadata_log != survey::MetadataLog::Empty => Self::Odeon,
            Ok(dir) if dir.partition.is_none() => Self::Empty,
            _ => Self::Unknown,
        }
    }
}

/// Inspects the directories without changing them. Blocks.
pub(super) fn inspect(config: &BrokerConfig, disk: &SharedDisk) -> Result<Stored, NodeError> {
    recovery::check_not_interrupted(config, disk)?;
    let configured = configured_cluster_id(config)?;
    let mut found = survey::all(config, disk)?;
    let corrections = identity::correct(config.node_id, &mut found);
    let (cluster_id, state) =
        check::check(config.node_id, configured, &found).map_err(NodeError::ExistingCluster)?;
    Ok(Stored { cluster_id, state, corrections })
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

/// Repairs what [`inspect`] found, once the node knows its cluster. Damaged files are renamed, never deleted. Blocks.
pub(super) fn repair(
    config: &BrokerConfig,
    stored: &Stored,
    disk: &SharedDisk,
    rng: &Rng,
) -> Result<(), NodeError> {
    for (dir, meta) in &stored.corrections {
        let _lock = lock(disk, dir)?;
        set_aside(disk, dir, "meta.properties", rng)?;
        meta.write(disk, dir)?;
        tracing::warn!(dir = %dir.display(), "rebuilt a missing or corrupt meta.properties");
    }
    let State::LostMetadata(found) = &stored.state else {
        return Ok(());
    };
    tracing::warn!("{found}; this node rejoins its cluster as a new replica of the metadata log");
    let dir = Path::new(&config.metadata_log_dir);
    if !disk.exists(dir) {
        return Ok(());
    }
    let _lock = lock(disk, dir)?;
    // A vote belongs to a directory id, and the old replica has forgotten what it voted for and acknowledged. The id
    // changes first, so that a crash cannot leave the old id without a sign of its log.
    if let Some(mut meta) = MetaProperties::read(disk, dir)? {
        meta.directory_id = Uuid::from_random(rng.bytes16());
        meta.write(disk, dir)?;
    }
    Ok(set_aside(disk, dir, METADATA_LOG, rng)?)
}

fn lock(disk: &SharedDisk, dir: &Path) -> Result<Box<dyn DirLock>, NodeError> {
    disk.lock(&dir.join(".lock")).map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => NodeError::Log(LogError::Locked { dir: dir.to_owned() }),
        _ => StartError::Log(error).into(),
    })
}

/// Durably renames `name` in `dir` to `NAME.ID.corrupt`, if it exists.
fn set_aside(disk: &SharedDisk, dir: &Path, name: &str, rng: &Rng) -> Result<(), StartError> {
    let path = dir.join(name);
    if disk.exists(&path) {
        let kept = dir.join(format!("{name}.{:016x}.corrupt", rng.next_u64()));
        disk.rename(&path, &kept)?;
        disk.sync_dir(dir)?;
        tracing::warn!(path = %kept.display(), "kept unusable metadata; delete it once this node has recovered");
    }
    Ok(())
}
