//! Reads what a node's directories hold. Nothing here writes.

use std::io;
use std::path::{Path, PathBuf};

use odeon_kernel::SharedDisk;
use odeon_kernel::disk::DirEntry;
use odeon_log::{LogError, MetaProperties};
use odeon_model::config::BrokerConfig;
use odeon_quorum::{ReplicaId, StartError, bootstrap};

use super::METADATA_LOG;
use super::identity::is_damaged_version;
use super::roster::{self, Roster, absolute};
use crate::node::NodeError;

/// What a directory's `__cluster_metadata-0` holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum MetadataLog {
    /// Nothing, or no entries.
    #[default]
    Empty,
    /// Odeon's log, intact and with entries.
    Odeon { voters: Vec<i32> },
    /// Odeon's log with a corrupt, missing or outdated file. The text names it.
    Corrupt(String),
    /// Apache Kafka's log.
    Kafka,
}

/// What one directory holds.
#[derive(Debug, Clone, Default)]
pub(super) struct Directory {
    /// The absolute path.
    pub(super) path: PathBuf,
    pub(super) meta: Option<MetaProperties>,
    /// Why `meta.properties` cannot be parsed.
    pub(super) meta_error: Option<String>,
    /// Whether `meta.properties` is that of a Kafka broker in ZooKeeper mode.
    pub(super) is_zookeeper: bool,
    /// Whether `kafka-storage.sh format` was run on it.
    pub(super) formatted_by_kafka: bool,
    /// The name of one of its partitions, if it has any.
    pub(super) partition: Option<String>,
    pub(super) metadata_log: MetadataLog,
    /// The cluster and the replica that wrote the metadata log, if its Raft state is readable.
    pub(super) log_owner: Option<(String, ReplicaId)>,
    pub(super) roster: Option<Roster>,
}

/// All directories that matter to a start.
#[derive(Debug, Clone, Default)]
pub(super) struct Survey {
    /// `metadata.log.dir`, which is usually one of the log directories too.
    pub(super) metadata: Directory,
    /// `log.dirs`, without those that cannot be read: they go offline when they are opened.
    pub(super) logs: Vec<Directory>,
    /// The directories that the node used before and that are no longer configured.
    pub(super) former: Vec<Directory>,
}

pub(super) fn all(config: &BrokerConfig, disk: &SharedDisk) -> Result<Survey, NodeError> {
    let metadata = directory(disk, config.metadata_log_dir.as_ref())?;
    let mut configured = vec![metadata.path.clone()];
    let mut logs = Vec::new();
    for path in &config.log_dirs {
        configured.push(absolute(path));
        if absolute(path) == metadata.path {
            logs.push(metadata.clone());
            continue;
        }
        match directory(disk, path.as_ref()) {
            Ok(found) => logs.push(found),
            Err(NodeError::Log(LogError::Io { .. }) | NodeError::Quorum(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let rosters = logs.iter().chain([&metadata]).filter_map(|dir| dir.roster.as_ref());
    let mut former = Vec::new();
    for entry in rosters.flat_map(|roster| roster.logs.iter().chain(&roster.metadata)) {
        if !configured.contains(&entry.path) {
            configured.push(entry.path.clone());
            let found = directory(disk, &entry.path).ok();
            let is_same = |dir: &Directory| {
                dir.meta.as_ref().is_some_and(|meta| meta.directory_id == entry.id)
            };
            former.extend(found.filter(is_same));
        }
    }
    Ok(Survey { metadata, logs, former })
}

pub(super) fn directory(disk: &SharedDisk, path: &Path) -> Result<Directory, NodeError> {
    let mut found = Directory { path: absolute(path), ..Directory::default() };
    let entries = list(disk, path).map_err(|error| unreadable(path, &error))?;
    if entries.is_empty() {
        return Ok(found);
    }
    match MetaProperties::read(disk, path) {
        Ok(meta) => found.meta = meta,
        Err(LogError::WrongOwner { key: "version", found: version, .. })
            if version == "0" && !entries.iter().any(|entry| entry.name == roster::FILE) =>
        {
            found.is_zookeeper = true;
        }
        Err(LogError::WrongOwner { found: version, .. }) if is_damaged_version(&version) => {
            found.meta_error = Some(format!("invalid version {version:?}"));
        }
        Err(LogError::Corrupt { detail, .. }) => found.meta_error = Some(detail),
        Err(error) => return Err(error.into()),
    }
    found.formatted_by_kafka = entries.iter().any(|entry| entry.name == "bootstrap.checkpoint");
    let partition = entries.iter().find(|entry| is_partition(disk, path, entry));
    found.partition = partition.map(|entry| entry.name.clone());
    found.roster = Roster::read(disk, path);
    let log = path.join(METADATA_LOG);
    found.metadata_log = metadata_log(disk, &log).map_err(|error| unreadable(&log, &error))?;
    if found.metadata_log != MetadataLog::Empty {
        found.log_owner = match bootstrap::owner(disk, &log) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
            owner => owner.map_err(|error| unreadable(&log, &error))?,
        };
    }
    Ok(found)
}

fn unreadable(path: &Path, error: &io::Error) -> NodeError {
    let text = format!("{}: {error}", path.display());
    StartError::Log(io::Error::new(error.kind(), text)).into()
}

/// Lists a directory; one that does not exist is empty.
fn list(disk: &SharedDisk, path: &Path) -> io::Result<Vec<DirEntry>> {
    match disk.read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_segment(name: &str) -> bool {
    let base = name.strip_suffix(".log");
    base.is_some_and(|base| base.len() == 20 && is_number(base))
}

pub(super) fn is_partition(disk: &SharedDisk, dir: &Path, entry: &DirEntry) -> bool {
    let is_named = entry.name.rsplit_once('-').is_some_and(|(_, index)| is_number(index));
    let is_data = |file: &DirEntry| file.name == "partition.metadata" || is_segment(&file.name);
    is_named
        && entry.name != METADATA_LOG
        && list(disk, &dir.join(&entry.name)).is_ok_and(|files| files.iter().any(is_data))
}

fn metadata_log(disk: &SharedDisk, dir: &Path) -> io::Result<MetadataLog> {
    let files = list(disk, dir)?;
    if files.is_empty() {
        return Ok(MetadataLog::Empty);
    }
    // Formatting leaves at most a checkpoint at offset 0. The other files show that Kafka has run.
    let is_kafka = |file: &DirEntry| file.name == "quorum-state" || is_segment(&file.name);
    match bootstrap::verify(disk, dir) {
        Ok(Some(voters)) => Ok(MetadataLog::Odeon { voters }),
        Err(error) if error.kind() != io::ErrorKind::InvalidData => Err(error),
        _ if files.iter().any(is_kafka) => Ok(MetadataLog::Kafka),
        Ok(None) => Ok(MetadataLog::Empty),
        Err(error) => Ok(MetadataLog::Corrupt(error.to_string())),
    }
}
