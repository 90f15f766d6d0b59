//! The list of a node's directories, which is stored in each of them once the node has served.
//!
//! ```text
//! odeon-directories    version=1
//!                      metadata=ggqSzwxVCEP5CZ1Ldbr7wg /disk1/odeon
//!                      log=ggqSzwxVCEP5CZ1Ldbr7wg /disk1/odeon
//!                      log=7Cx2UbTNRrWm0cF3PkhEXg /disk2/odeon
//! ```
//!
//! Release 0.1.0-alpha and Apache Kafka ignore the file. It only guards the next start, so a node also runs without it.

use std::path::{Path, PathBuf};

use odeon_kernel::{OpenMode, SharedDisk};
use odeon_log::MetaProperties;
use odeon_model::Uuid;
use odeon_model::config::BrokerConfig;

pub(super) const FILE: &str = "odeon-directories";
const MAX_BYTES: u64 = 4 << 20;

/// A directory that the node used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) id: Uuid,
    pub(super) path: PathBuf,
}

/// The contents of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Roster {
    pub(super) metadata: Option<Entry>,
    pub(super) logs: Vec<Entry>,
}

impl Roster {
    /// Reads the file in `dir`, if it has one. Blocks.
    pub(super) fn read(disk: &SharedDisk, dir: &Path) -> Option<Self> {
        let file = disk.open(&dir.join(FILE), OpenMode::Read).ok()?;
        if file.len().ok()? > MAX_BYTES {
            return Some(Self::default());
        }
        Some(Self::parse(&String::from_utf8_lossy(&file.read().ok()?)))
    }

    /// Skips lines that it does not understand, which a later version may add.
    pub(super) fn parse(text: &str) -> Self {
        let entry = |value: &str| {
            let (id, path) = value.split_once(' ')?;
            let (id, path) = (id.parse().ok()?, PathBuf::from(path));
            Some(Entry { id, path })
        };
        let mut roster = Self::default();
        for line in text.lines() {
            match line.split_once('=') {
                Some(("metadata", value)) => roster.metadata = entry(value),
                Some(("log", value)) => roster.logs.extend(entry(value)),
                _ => {}
            }
        }
        roster
    }

    pub(super) fn to_text(&self) -> String {
        let line =
            |key: &str, entry: &Entry| format!("{key}={} {}\n", entry.id, entry.path.display());
        let metadata = self.metadata.iter().map(|entry| line("metadata", entry));
        let logs = self.logs.iter().map(|entry| line("log", entry));
        format!("version=1\n{}", metadata.chain(logs).collect::<String>())
    }
}

pub(super) fn absolute(path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Writes the list into each directory in which it is missing or outdated. Blocks.
pub(in crate::node) fn record(config: &BrokerConfig, disk: &SharedDisk) {
    let mut dirs: Vec<&String> = config.log_dirs.iter().collect();
    if !dirs.contains(&&config.metadata_log_dir) {
        dirs.push(&config.metadata_log_dir);
    }
    let before: Vec<_> = dirs.iter().map(|dir| Roster::read(disk, dir.as_ref())).collect();
    let entry = |dir: &String| {
        let path = absolute(dir);
        if let Ok(Some(meta)) = MetaProperties::read(disk, dir.as_ref()) {
            let id = meta.directory_id;
            return Some(Entry { id, path });
        }
        // A directory that is offline keeps its entry.
        let mut known = before.iter().flatten().flat_map(|roster| &roster.logs);
        known.find(|entry| entry.path == path).cloned()
    };
    let roster = Roster {
        metadata: entry(&config.metadata_log_dir),
        logs: config.log_dirs.iter().filter_map(entry).collect(),
    };
    for (dir, before) in dirs.iter().zip(&before) {
        let path = Path::new(dir).join(FILE);
        if before.as_ref() != Some(&roster)
            && let Err(error) = disk.write_atomic(&path, roster.to_text().as_bytes())
        {
            tracing::warn!(
                file = %path.display(),
                %error,
                "failed to record this node's directories; the next start may not notice a missing disk"
            );
        }
    }
}
