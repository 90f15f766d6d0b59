//! Moves a stopped node to a new cluster after its metadata quorum was lost. All functions block.
//!
//! 1. The new metadata log is written to a temporary directory, which is then renamed to [`STAGED`].
//! 2. Every `meta.properties` gets the new cluster id.
//! 3. The old log is renamed and kept, and the new one takes its name.
//!
//! The first rename commits the recovery. While [`STAGED`] exists, the node does not start, and steps 2 and 3 can be
//! repeated. No partition is changed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use odeon_actors::controller::{note_recovery, recovered_image};
use odeon_kernel::disk::DirLock;
use odeon_kernel::{Clock, OpenMode, Rng, SharedDisk, SystemClock};
use odeon_log::{JournalView, MetaProperties};
use odeon_mesh::{is_successor, successor_id};
use odeon_metadata::{MetadataImage, Position, entry, snapshot};
use odeon_model::config::BrokerConfig;
use odeon_model::{NodeId, Uuid};
use odeon_quorum::{Voter, bootstrap, offline};

use super::{METADATA_LOG, State, metadata_log, roster, survey};
use crate::node::{Node, NodeError, address};

#[cfg(test)]
mod tests;

const STAGED: &str = "__cluster_metadata-0.recovered";

fn staged(config: &BrokerConfig) -> PathBuf {
    Path::new(&config.metadata_log_dir).join(STAGED)
}

pub(super) fn check_not_interrupted(
    config: &BrokerConfig,
    disk: &SharedDisk,
) -> Result<(), NodeError> {
    match disk.exists(&staged(config)) {
        true => Err(NodeError::ExistingCluster(format!(
            "the recovery of {} was interrupted. Run `odeon cluster recover --execute` again to complete it",
            config.metadata_log_dir
        ))),
        false => Ok(()),
    }
}

impl Node {
    /// Does what `odeon cluster recover --execute` does, on any disk. Returns the id of the new cluster.
    #[doc(hidden)]
    pub fn recover_on(
        config: &BrokerConfig,
        disk: &SharedDisk,
        into: Option<&str>,
        rng: &Rng,
    ) -> io::Result<String> {
        Self::recover_at(config, disk, into, rng, SystemClock::new().now_ms())
    }

    /// Like [`Self::recover_on`], at a time in milliseconds since 1970.
    #[doc(hidden)]
    pub fn recover_at(
        config: &BrokerConfig,
        disk: &SharedDisk,
        into: Option<&str>,
        rng: &Rng,
        now_ms: i64,
    ) -> io::Result<String> {
        let node = Survivor::lock(config, disk)?;
        let mut image = Survivor::plan(&node.metadata()?, into, rng)?;
        if into.is_none() {
            note_recovery(&mut image, now_ms);
        }
        node.commit(&image)?;
        node.complete(rng)
    }
}

/// The locked directories of a stopped node.
#[derive(Debug)]
pub struct Survivor<'a> {
    config: &'a BrokerConfig,
    disk: &'a SharedDisk,
    dirs: Vec<(PathBuf, Box<dyn DirLock>)>,
}

impl<'a> Survivor<'a> {
    /// Fails if a node uses one of the directories.
    pub fn lock(config: &'a BrokerConfig, disk: &'a SharedDisk) -> io::Result<Self> {
        let paths = config.log_dirs.iter().chain([&config.metadata_log_dir]);
        let mut dirs = Vec::new();
        for dir in BTreeSet::from_iter(paths.map(roster::absolute)) {
            identity(disk, &dir)?;
            let lock = super::lock(disk, &dir).map_err(io::Error::other)?;
            dirs.push((dir, lock));
        }
        Ok(Self { config, disk, dirs })
    }

    /// Returns whether a committed recovery still needs [`Self::complete`].
    pub fn is_interrupted(&self) -> bool {
        self.disk.exists(&staged(self.config))
    }

    /// Returns the metadata after the last entry of the log, whether or not that was committed.
    pub fn metadata(&self) -> io::Result<MetadataImage> {
        let stored = super::inspect(self.config, self.disk).map_err(io::Error::other)?;
        let cluster_id = match (stored.state, stored.cluster_id) {
            (State::LostMetadata(found), _) => return Err(io::Error::other(found)),
            (State::Member, Some(cluster_id)) => cluster_id,
            _ => return Err(io::Error::other("this node has no metadata log")),
        };
        if let Some((dir, _)) = stored.corrections.first() {
            return Err(unusable(dir, "is corrupt"));
        }
        let log = offline::read(self.disk, &metadata_log(self.config))?;
        let mut image = match log.snapshot {
            Some(bytes) => snapshot::decode(bytes).map_err(io::Error::other)?,
            None => MetadataImage::new(cluster_id),
        };
        for bytes in log.entries {
            for record in entry::decode(bytes).map_err(io::Error::other)? {
                image.apply(&record);
            }
        }
        let (term, index) = log.last.unwrap_or_default();
        image.set_position(Position { index, term });
        Ok(image)
    }

    /// Returns the voters according to the metadata log.
    pub fn voters(&self) -> io::Result<Vec<NodeId>> {
        Ok(bootstrap::verify(self.disk, &metadata_log(self.config))?.unwrap_or_default())
    }

    /// Returns when entries or a snapshot were last written, in Unix milliseconds.
    pub fn metadata_modified_ms(&self) -> io::Result<i64> {
        let (dir, mut newest) = (metadata_log(self.config), 0);
        for file in self.disk.read_dir(&dir)? {
            if file.name.ends_with(".raft") || file.name.ends_with(".snapshot") {
                newest = newest
                    .max(self.disk.open(&dir.join(file.name), OpenMode::Read)?.modified_ms()?);
            }
        }
        Ok(newest)
    }

    /// Returns the names of the partition directories.
    pub fn partitions(&self) -> io::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for (dir, _) in &self.dirs {
            let entries = self.disk.read_dir(dir)?.into_iter();
            names.extend(
                entries
                    .filter(|entry| survey::is_partition(self.disk, dir, entry))
                    .map(|entry| entry.name),
            );
        }
        Ok(names)
    }

    /// Returns the directories whose journal may lack acknowledged records. The next start replays the journals.
    pub fn damaged_journals(&self) -> io::Result<Vec<PathBuf>> {
        let mut damaged = Vec::new();
        for (dir, _) in &self.dirs {
            if JournalView::read(self.disk, dir).map_err(io::Error::other)?.is_damaged() {
                damaged.push(dir.clone());
            }
        }
        Ok(damaged)
    }

    /// Returns the node's next metadata: that of a new cluster, or an empty image of the recovered cluster `into`.
    pub fn plan(stale: &MetadataImage, into: Option<&str>, rng: &Rng) -> io::Result<MetadataImage> {
        let (old_id, Position { index, term }) = (stale.cluster_id(), stale.position());
        let problem = match into {
            // A node that was given a mistyped id has never received metadata, and can be given another.
            Some(id) if is_successor(id, old_id) || stale.is_empty() => {
                return Ok(MetadataImage::new(id));
            }
            Some(id) if id == &**old_id => format!("this node already belongs to cluster {id}"),
            Some(id) => {
                format!("cluster {id} was not recovered from this node's cluster, {old_id}")
            }
            None if stale.is_empty() => "this node's metadata log is empty".to_owned(),
            None => {
                let id = successor_id(old_id, Uuid::from_random(rng.bytes16()));
                let mut image = recovered_image(stale, &id, rng).ok_or_else(|| {
                    io::Error::other("the leader epochs or the producer ids are exhausted")
                })?;
                image.set_position(Position { index: index + 1, term: term + 1 });
                return Ok(image);
            }
        };
        Err(io::Error::other(problem))
    }

    /// Durably commits the recovery to an image from [`Self::plan`].
    pub fn commit(&self, image: &MetadataImage) -> io::Result<()> {
        let (disk, parent) = (self.disk, Path::new(&self.config.metadata_log_dir));
        let temporary = parent.join(format!("{STAGED}.tmp"));
        if disk.exists(&temporary) {
            disk.remove_dir_all(&temporary)?;
        }
        crate::node::permissions::create_restricted(disk, &temporary)?;
        let own = Voter {
            node_id: self.config.node_id,
            directory_id: identity(disk, parent)?.directory_id,
            endpoint: address::own_endpoint(self.config),
        };
        let Position { index, term } = image.position();
        let last = (!image.is_empty()).then_some((term, index));
        let bytes = snapshot::encode(image).map_err(io::Error::other)?;
        offline::create(disk, &temporary, image.cluster_id(), &own, last, &bytes)?;
        disk.rename(&temporary, &staged(self.config))?;
        disk.sync_dir(parent)
    }

    /// Completes a committed recovery, and returns the id of the new cluster.
    pub fn complete(&self, rng: &Rng) -> io::Result<String> {
        let (disk, parent) = (self.disk, Path::new(&self.config.metadata_log_dir));
        let (staged, log) = (staged(self.config), metadata_log(self.config));
        // An earlier process may have ended before it synced the commit.
        disk.sync_dir(parent)?;
        let (cluster_id, _) = bootstrap::owner(disk, &staged)?
            .ok_or_else(|| io::Error::other(format!("{} has no raft-state", staged.display())))?;
        for (dir, _) in &self.dirs {
            let mut meta = identity(disk, dir)?;
            meta.cluster_id = Some(cluster_id.clone());
            meta.write(disk, dir).map_err(io::Error::other)?;
        }
        if disk.exists(&log) {
            disk.rename(
                &log,
                &parent.join(format!("{METADATA_LOG}.{:016x}.replaced", rng.next_u64())),
            )?;
            disk.sync_dir(parent)?;
        }
        disk.rename(&staged, &log)?;
        disk.sync_dir(parent)?;
        Ok(cluster_id)
    }
}

fn identity(disk: &SharedDisk, dir: &Path) -> io::Result<MetaProperties> {
    MetaProperties::read(disk, dir)
        .map_err(io::Error::other)?
        .ok_or_else(|| unusable(dir, "does not exist"))
}

fn unusable(dir: &Path, problem: &str) -> io::Error {
    io::Error::other(format!(
        "{}/meta.properties {problem}. If this is the node's directory and its disk is mounted, start the node once \
         to rebuild the file. If no node has the metadata log any more, import the topics into a new cluster with \
         `odeon topic adopt LOG_DIR --all --data NEW_DIR`",
        dir.display()
    ))
}
