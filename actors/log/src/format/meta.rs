//! The files that identify a log directory and its state.
//!
//! ```text
//! meta.properties      version=1                             `1-with-journal` while the directory has a journal;
//!                                                            `-tiered` follows once it has had a tiered log
//!                      cluster.id=4L6g3nShT-eMCtK--X86sw     missing until the node has joined one
//!                      node.id=1
//!                      directory.id=ggqSzwxVCEP5CZ1Ldbr7wg
//! .kafka_cleanshutdown {"version":0,"brokerEpoch":13}      exists only after a clean shutdown
//! .lock                held by the process that uses the directory
//! ```

use std::path::Path;

use odeon_kernel::disk::SharedDisk;
use odeon_model::{NodeId, Uuid};

use crate::error::{At, LogError, Result};
use crate::format::checkpoint::read_text;
use crate::format::journal;

pub(crate) const META: &str = "meta.properties";
pub(crate) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
pub(crate) const LOCK: &str = ".lock";

const VERSION: &str = "1";
/// Releases without a journal, and Apache Kafka, reject this version. They would start without the records that only
/// the journal has.
const VERSION_WITH_JOURNAL: &str = "1-with-journal";
/// The suffix of either version. Releases without tiering reject it; they would take tiered records for lost.
const TIERED: &str = "-tiered";

/// Returns whether a log directory has journal files.
pub(crate) fn has_journal(disk: &SharedDisk, dir: &Path) -> bool {
    let mut names = journal::FILES.iter();
    names.any(|name| disk.exists(&dir.join(name)))
}

fn version_of(disk: &SharedDisk, dir: &Path) -> &'static str {
    match has_journal(disk, dir) {
        true => VERSION_WITH_JOURNAL,
        false => VERSION,
    }
}

/// The content of `meta.properties`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaProperties {
    /// The cluster the directory belongs to; `None` until its node has joined one.
    pub cluster_id: Option<String>,
    /// The node it belongs to.
    pub node_id: NodeId,
    /// Its own id; zero in files of old versions of Apache Kafka.
    pub directory_id: Uuid,
}

impl MetaProperties {
    /// Reads a directory's file; `None` if there is none.
    ///
    /// # Errors
    /// `Corrupt` if a key is missing or malformed, `WrongOwner` for an unknown version, `Io`.
    pub fn read(disk: &SharedDisk, dir: &Path) -> Result<Option<Self>> {
        Ok(Self::read_with_version(disk, dir)?.map(|(meta, _)| meta))
    }

    /// Returns whether the file's version says that the directory has a journal.
    pub(crate) fn names_journal(disk: &SharedDisk, dir: &Path) -> Result<bool> {
        Ok(Self::read_with_version(disk, dir)?
            .is_some_and(|(_, version)| version.starts_with(VERSION_WITH_JOURNAL)))
    }

    /// Durably makes the file's version say whether the directory has a journal, unless it does already.
    pub(crate) fn update_version(disk: &SharedDisk, dir: &Path) -> Result<()> {
        match Self::read_with_version(disk, dir)? {
            Some((meta, version)) if version.trim_end_matches(TIERED) != version_of(disk, dir) => {
                meta.write(disk, dir)
            }
            _ => Ok(()),
        }
    }

    /// Durably and permanently makes the file's version say that logs of the directory may lack their first segments.
    pub(crate) fn mark_tiered(disk: &SharedDisk, dir: &Path) -> Result<()> {
        match Self::read_with_version(disk, dir)? {
            Some((meta, version)) if !version.ends_with(TIERED) => {
                meta.write_as(disk, dir, &(version + TIERED))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the directory has an intact file with the mark of [`MetaProperties::mark_tiered`].
    pub(crate) fn is_tiered(disk: &SharedDisk, dir: &Path) -> Result<bool> {
        match Self::read_with_version(disk, dir) {
            Err(error @ LogError::Io { .. }) => Err(error),
            found => Ok(matches!(found, Ok(Some((_, version))) if version.ends_with(TIERED))),
        }
    }

    fn read_with_version(disk: &SharedDisk, dir: &Path) -> Result<Option<(Self, String)>> {
        let path = dir.join(META);
        let Some(text) = read_text(disk, &path)? else {
            return Ok(None);
        };
        let value = |key: &str| {
            let lines = text.lines().map(str::trim_start).filter(|line| !line.starts_with('#'));
            lines
                .filter_map(|line| line.split_once(['=', ':']))
                .find(|(name, _)| name.trim() == key)
                .map(|(_, value)| value.trim().replace('\\', ""))
        };
        let version = value("version").unwrap_or_default();
        if ![VERSION, VERSION_WITH_JOURNAL].contains(&version.trim_end_matches(TIERED)) {
            let (key, wanted) = ("version", VERSION.to_owned());
            return Err(LogError::WrongOwner { path, key, found: version, wanted });
        }
        let corrupt =
            |detail: &str| LogError::Corrupt { path: path.clone(), detail: detail.into() };
        let cluster_id = value("cluster.id").filter(|id| !id.is_empty());
        let node_id = value("node.id").and_then(|id| id.parse().ok());
        let directory_id = match value("directory.id") {
            Some(id) => id.parse().map_err(|_| corrupt("directory.id is not a valid id"))?,
            None => Uuid::ZERO,
        };
        let meta = Self {
            cluster_id,
            node_id: node_id.ok_or_else(|| corrupt("node.id is missing or not a number"))?,
            directory_id,
        };
        Ok(Some((meta, version)))
    }

    /// Writes a directory's file, durably.
    ///
    /// # Errors
    /// `Io`.
    pub fn write(&self, disk: &SharedDisk, dir: &Path) -> Result<()> {
        let suffix = if Self::is_tiered(disk, dir)? { TIERED } else { "" };
        self.write_as(disk, dir, &[version_of(disk, dir), suffix].concat())
    }

    fn write_as(&self, disk: &SharedDisk, dir: &Path, version: &str) -> Result<()> {
        let path = dir.join(META);
        let cluster_id = self.cluster_id.iter();
        let cluster_id: String = cluster_id.map(|id| format!("cluster.id={id}\n")).collect();
        let text = format!(
            "version={version}\n{cluster_id}node.id={}\ndirectory.id={}\n",
            self.node_id, self.directory_id
        );
        disk.write_atomic(&path, text.as_bytes()).at("writing", &path)
    }

    /// Rejects a directory of another cluster or node.
    pub(crate) fn check(
        &self,
        dir: &Path,
        cluster_id: Option<&str>,
        node_id: NodeId,
    ) -> Result<()> {
        let wrong = |key, found: &str, wanted: &str| {
            let (path, found, wanted) = (dir.join(META), found.to_owned(), wanted.to_owned());
            Err(LogError::WrongOwner { path, key, found, wanted })
        };
        if let (Some(found), Some(wanted)) = (self.cluster_id.as_deref(), cluster_id)
            && found != wanted
        {
            return wrong("cluster.id", found, wanted);
        }
        if self.node_id != node_id {
            return wrong("node.id", &self.node_id.to_string(), &node_id.to_string());
        }
        Ok(())
    }
}
