//! The log directories and the logs in them.
//!
//! Opening locks each directory and checks its owner. A directory that fails goes offline with its logs, and the others
//! continue. The owner calls [`LogManager::checkpoint`] periodically, [`LogManager::run_deletions`] when a deletion is
//! due, and [`LogManager::shutdown`] once.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, RwLock};

use odeon_kernel::clock::SharedClock;
use odeon_kernel::disk::{SharedDisk, SpaceReserve, SyncBatchingDisk};
use odeon_kernel::locks::{lock, read, write};
use odeon_kernel::rng::Rng;
use odeon_kernel::{Limit, Signal};
use odeon_model::{NodeId, TopicPartition, Uuid};

use crate::config::LogConfig;
use crate::error::{At, LogError, Result};
use crate::file_io::dir::DirState;
use crate::file_io::files::{DescriptorRetryDisk, FileCache, Folder};
use crate::file_io::topic_id::create_folder;
use crate::format::checkpoint::{self, LOST_RECORDS, PARTITION_METADATA, topic_id_text};
use crate::format::meta::{META, MetaProperties};
use crate::format::names::{dir_name, is_legal_topic};
use crate::partition::compaction::{Cleaning, CleaningLimits, Dirt};
use crate::partition::log::Log;
use crate::partition::recent_producers::RecentProducers;
use crate::partition::recovery::Recovered;
use crate::partition::segment::Place;
use crate::partition::shared::Home;

mod adopting;
mod closing;
mod dir;
mod journals;
mod loading;
mod losses;
mod moving;
mod producer_ages;
mod retiring;
mod vanished;

pub use adopting::{Adopted, Adoption};
use dir::{Dir, open_dir};
pub use dir::{claim, join};
pub use loading::LoadSummary;
use moving::Future;
pub use moving::{Move, MoveStep};
use retiring::Dead;

/// The configuration of a [`LogManager`].
#[derive(Debug, Clone)]
pub struct ManagerConfig {
    /// `log.dirs`, in order. The first directory may also contain other data.
    pub dirs: Vec<PathBuf>,
    /// The node's id.
    pub node_id: NodeId,
    /// The cluster id, which is written to new directories and checked in existing ones. `None` uses the id in the
    /// directories, which may have none until [`LogManager::join_cluster`].
    pub cluster_id: Option<String>,
    /// The settings of a loaded log until [`Log::set_config`] is called.
    pub defaults: LogConfig,
    /// The maximum number of open files, for all logs together.
    pub max_open_files: usize,
    /// The number of threads that load and close a directory's logs. With 1, the order is deterministic.
    pub recovery_threads: usize,
    /// A log with this number of bytes to recover is served before they are synced, and durable acknowledgements wait
    /// for that sync. Other logs are synced together before anything is served.
    pub sync_later_bytes: u64,
    /// The maximum size of each directory's journal (`odeon.log.journal.bytes`); 0 disables it. An existing journal
    /// is replayed in either case.
    pub journal_bytes: u64,
}

/// Returns the cluster id of the first directory that has one.
fn named_cluster(disk: &SharedDisk, dirs: &[PathBuf]) -> Result<Option<String>> {
    for dir in dirs {
        match MetaProperties::read(disk, dir) {
            Ok(Some(MetaProperties { cluster_id: Some(cluster_id), .. })) => {
                return Ok(Some(cluster_id));
            }
            // `open_dir` takes it offline.
            Ok(_) | Err(LogError::Io { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// All logs of a node.
#[derive(Debug)]
pub struct LogManager {
    disk: SharedDisk,
    /// The same disk, for deferring syncs during start-up and shutdown.
    sync_batch: SyncBatchingDisk,
    clock: SharedClock,
    rng: Arc<Rng>,
    cache: Arc<FileCache>,
    defaults: LogConfig,
    recovery_threads: usize,
    sync_later_bytes: u64,
    journal_bytes: u64,
    cluster_id: Mutex<Option<String>>,
    dirs: Vec<Dir>,
    logs: RwLock<HashMap<TopicPartition, Log>>,
    /// Serializes the creation, deletion and move of logs, and excludes checkpoints meanwhile.
    changes: Mutex<()>,
    /// The copies of the logs that are moving to another directory.
    futures: Mutex<BTreeMap<TopicPartition, Arc<Future>>>,
    /// The requested directories of partitions that do not exist here yet.
    preferred: Mutex<HashMap<TopicPartition, PathBuf>>,
    /// Notified when a move begins.
    moves: Signal,
    homes: Homes,
    /// `None` until [`LogManager::age_producers`] has read the files.
    append_times: Mutex<Option<producer_ages::Table>>,
    /// See [`LogManager::losses`].
    unreported: Mutex<BTreeMap<TopicPartition, Uuid>>,
    /// Deleted logs that a checkpoint or a journal may still name.
    retired: Mutex<BTreeSet<TopicPartition>>,
    dead: Mutex<Dead>,
    /// Notified when a directory is queued for removal.
    deletions: Signal,
    producer_limit: Limit,
    recent_producers: Arc<RecentProducers>,
}

impl LogManager {
    /// Opens the directories, and creates missing ones. One with an I/O error starts offline. [`LogManager::load_all`]
    /// loads the logs.
    ///
    /// # Errors
    /// `Locked` if another process uses a directory; `WrongOwner` if it belongs to another node or
    /// cluster, or two of them have the same id; `NoDirectory` if none is left.
    pub fn open(
        config: ManagerConfig,
        disk: SharedDisk,
        clock: SharedClock,
        rng: Arc<Rng>,
    ) -> Result<Self> {
        let cache = FileCache::new(config.max_open_files);
        let sync_batch =
            SyncBatchingDisk::new(Arc::new(DescriptorRetryDisk::new(disk, cache.clone())));
        let disk: SharedDisk = Arc::new(sync_batch.clone());
        let cluster_id = match &config.cluster_id {
            Some(cluster_id) => Some(cluster_id.clone()),
            None => named_cluster(&disk, &config.dirs)?,
        };
        let mut dirs: Vec<Dir> = Vec::with_capacity(config.dirs.len());
        for path in &config.dirs {
            let dir = match open_dir(&disk, &rng, &config, cluster_id.as_deref(), path) {
                Err(error @ LogError::Io { .. }) if error.takes_dir_offline() => {
                    let state = Arc::new(DirState::new(disk.clone(), path.clone(), Uuid::ZERO));
                    state.fail(&error.to_string());
                    Dir::new(state, (false, -1), None, None)
                }
                other => other?,
            };
            let twin = dirs.iter().find(|other| other.state.id() == dir.state.id());
            if let Some(twin) = twin.filter(|_| !dir.state.is_offline()) {
                return Err(LogError::WrongOwner {
                    path: path.join(META),
                    key: "directory.id",
                    found: dir.state.id().to_string(),
                    wanted: format!("(an id other than that of {})", twin.state.path().display()),
                });
            }
            dirs.push(dir);
        }
        let manager = Self {
            cache,
            defaults: config.defaults,
            recovery_threads: config.recovery_threads,
            sync_later_bytes: config.sync_later_bytes,
            journal_bytes: config.journal_bytes,
            cluster_id: Mutex::new(cluster_id),
            dirs,
            logs: RwLock::default(),
            changes: Mutex::default(),
            futures: Mutex::default(),
            preferred: Mutex::default(),
            moves: Signal::new(),
            homes: Homes::default(),
            append_times: Mutex::default(),
            unreported: Mutex::default(),
            retired: Mutex::default(),
            dead: Mutex::default(),
            deletions: Signal::new(),
            producer_limit: Limit::default(),
            recent_producers: Arc::default(),
            disk,
            sync_batch,
            clock,
            rng,
        };
        manager.check_any_online()?;
        manager.refresh_space();
        Ok(manager)
    }

    fn check_any_online(&self) -> Result<()> {
        let any = self.dirs.iter().any(|dir| !dir.state.is_offline());
        if any { Ok(()) } else { Err(LogError::NoDirectory) }
    }

    /// The cluster that the directories belong to; `None` until they belong to one.
    pub fn cluster_id(&self) -> Option<String> {
        lock(&self.cluster_id).clone()
    }

    /// Returns the broker epoch of the last shutdown if all directories were closed cleanly, and -1 otherwise.
    pub fn previous_broker_epoch(&self) -> i64 {
        let mut epochs = self.dirs.iter().map(|dir| dir.previous_epoch);
        let first = epochs.next().unwrap_or(-1);
        if epochs.all(|epoch| epoch == first) { first } else { -1 }
    }

    /// Durably writes the cluster id to the directories that have none. One with an I/O error goes offline. Blocks.
    ///
    /// # Errors
    /// `WrongOwner` if a directory belongs to another cluster; `NoDirectory` if all are offline.
    pub fn join_cluster(&self, cluster_id: &str) -> Result<()> {
        let mut known = lock(&self.cluster_id);
        for dir in self.dirs.iter().filter(|dir| !dir.state.is_offline()) {
            match join(&self.disk, dir.state.path(), cluster_id) {
                Err(error @ LogError::Io { .. }) => dir.state.fail(&error.to_string()),
                other => other?,
            }
        }
        self.check_any_online()?;
        *known = Some(cluster_id.to_owned());
        Ok(())
    }

    /// Returns the directories in the order of `log.dirs`, including offline ones.
    pub fn directories(&self) -> impl Iterator<Item = &Arc<DirState>> {
        self.dirs.iter().map(|dir| &dir.state)
    }

    /// Keeps the records from before a recovery of the cluster for [`RECOVERY_GRACE_MS`](crate::RECOVERY_GRACE_MS),
    /// whatever their age, unless their disk is full. `recovered_ms` is in milliseconds since 1970.
    pub fn keep_restored(&self, recovered_ms: i64) {
        for dir in self.directories() {
            dir.recovered_ms.store(recovered_ms, Ordering::Relaxed);
        }
    }

    /// Returns the number of open files.
    pub fn open_files(&self) -> usize {
        self.cache.open_files()
    }

    fn place(&self, path: PathBuf) -> Place {
        let (disk, cache) = (self.disk.clone(), self.cache.clone());
        Place { disk, cache, folder: Folder::new(path) }
    }

    fn assemble(
        &self,
        partition: &TopicPartition,
        topic_id: Uuid,
        place: Place,
        dir: &Dir,
        config: LogConfig,
        recovered: Recovered,
    ) -> Log {
        dir.state.count_log(1);
        let (dir, clock) = (dir.state.clone(), self.clock.clone());
        let home = Home { place, dir };
        let log = Log::assemble(partition.clone(), topic_id, home, clock, config, recovered);
        log.load_provenance(&self.rng);
        log.shared.load_anchors();
        let mut core = lock(&log.shared.core);
        core.producer_charge = self.producer_limit.charge();
        core.recent_producers = Some(self.recent_producers.clone());
        core.charge_producers();
        drop(core);
        log
    }

    /// The limit on the producers that all logs together remember. It has no maximum until one is set.
    pub fn producer_limit(&self) -> &Limit {
        &self.producer_limit
    }

    /// Returns a loaded log, even if its directory is offline.
    pub fn get(&self, partition: &TopicPartition) -> Option<Log> {
        read(&self.logs).get(partition).cloned()
    }

    /// All logs, by topic and partition.
    pub fn logs(&self) -> Vec<Log> {
        let mut logs: Vec<Log> = read(&self.logs).values().cloned().collect();
        logs.sort_by(|a, b| a.partition().cmp(b.partition()));
        logs
    }

    /// Returns the free and total bytes of a directory's file system, unless it is offline or the query fails. Blocks.
    pub fn space_bytes(&self, dir: &DirState) -> Option<(u64, u64)> {
        if dir.is_offline() {
            return None;
        }
        self.disk.space_bytes(dir.path()).ok()
    }

    /// Reads each directory's free space, and limits preallocation to a twentieth of it. Blocks.
    pub fn refresh_space(&self) {
        for dir in self.dirs.iter().filter(|dir| !dir.state.is_offline()) {
            let space = self.disk.space_bytes(dir.state.path());
            dir.state.ahead.follow(space);
            dir.state.ran_out.store(false, Ordering::Relaxed);
        }
    }

    /// Returns whether [`LogManager::fill_reserves`] has something to do. Does no I/O.
    pub fn lacks_reserve(&self) -> bool {
        self.directories().any(|dir| !dir.is_offline() && !dir.reserve.is_complete())
    }

    /// Sets aside the space that checkpoints, retention and recovery use on a full disk. Blocks.
    pub fn fill_reserves(&self) {
        for dir in self.directories().filter(|dir| !dir.reserve.is_complete()) {
            // The first space that becomes free is left to the metadata log.
            let space = self.space_bytes(dir);
            if space
                .is_some_and(|(free, total)| free >= (total / 32).min(4 * SpaceReserve::MAX_BYTES))
            {
                dir.reserve.fill();
            }
        }
    }
}

// Creates logs. A new log inherits nothing from an earlier one of its name, except that the replacement of a missing
// partition directory starts with a lost tail.

impl LogManager {
    /// Returns a partition's log. A new one is created in the requested directory, or else in the online one with the
    /// fewest partitions among those with space, and becomes durable with its first sync.
    ///
    /// # Errors
    /// `WrongTopicId` if the log belongs to another topic of the same name; `BadName`; `NoDirectory`; `Corrupt` if the
    /// log failed to load; `Io`, which takes the directory offline.
    pub fn create(
        &self,
        partition: &TopicPartition,
        topic_id: Uuid,
        config: LogConfig,
    ) -> Result<Log> {
        if !is_legal_topic(&partition.topic) || partition.partition < 0 {
            return Err(LogError::BadName { partition: partition.clone() });
        }
        let _one_at_a_time = lock(&self.changes);
        if let Some(log) = self.get(partition) {
            return self.confirm(log, topic_id, config);
        }
        if let Some(log) = self.settle_failed(partition, topic_id)? {
            return self.confirm(log, topic_id, config);
        }
        let missing_from = self.missing_from(partition, topic_id);
        let dir = match missing_from.or_else(|| self.preferred_dir(partition)) {
            Some(dir) => dir,
            None => self.emptiest()?,
        };
        let path = dir.state.path().join(dir_name(partition));
        self.check_letter_case(dir, &path)?;
        self.forget_earlier_log(dir, partition)?;
        dir.state.checkpoints.lower(partition, 0)?;
        let mut recovered = self.make_folder(dir, &path, topic_id)?;
        recovered.losses.tail = dir.state.checkpoints.get(LOST_RECORDS, partition).into();
        lock(&dir.missing).remove(partition);
        let place = self.place(path);
        let log = self.assemble(partition, topic_id, place, dir, config, recovered);
        dir.state.checkpoints.note_created(partition, log.summary());
        write(&self.logs).insert(partition.clone(), log.clone());
        self.note_home(&log);
        Ok(log)
    }

    /// Checks that an existing log belongs to the topic, and gives it the id if it has none.
    fn confirm(&self, log: Log, topic_id: Uuid, config: LogConfig) -> Result<Log> {
        let found = log.topic_id();
        if found.is_zero() {
            let path = log.folder().join(PARTITION_METADATA);
            let text = topic_id_text(topic_id);
            let written = self.disk.write_atomic(&path, text.as_bytes());
            log.shared.check_io(written.at("writing", &path))?;
            *write(&log.shared.topic_id) = topic_id;
        } else if found != topic_id {
            let path = log.folder();
            return Err(LogError::WrongTopicId { path, found, wanted: topic_id });
        }
        log.set_config(config);
        Ok(log)
    }

    /// Returns whether a partition is loaded from `dir`, failed to load from it, or is missing from it.
    fn belongs_to(&self, dir: &Dir, partition: &TopicPartition) -> bool {
        self.journaled_log(&dir.state, partition).is_some()
            || lock(&dir.failed).contains_key(partition)
            || lock(&dir.missing).contains_key(partition)
    }

    /// Forgets what the checkpoints and the journal know of an earlier log of that name.
    fn forget_earlier_log(&self, dir: &Dir, partition: &TopicPartition) -> Result<()> {
        let is_there = |known: &_| self.belongs_to(dir, known);
        let fenced = dir.state.journal.fence_with(partition, |known| !is_there(known));
        let result =
            fenced.and_then(|()| dir.state.checkpoints.forget_earlier_log(partition, is_there));
        if let Err(error) = &result {
            dir.state.check_io(error);
        }
        result
    }

    /// Rejects a path that leads to a directory of another name, as it can on macOS. Two logs would share its files.
    fn check_letter_case(&self, dir: &Dir, path: &Path) -> Result<()> {
        if !self.disk.exists(path) {
            return Ok(());
        }
        let parent = dir.state.path();
        let entries = self.disk.read_dir(parent).at("listing", parent)?;
        if entries.iter().any(|entry| path.ends_with(&entry.name)) {
            return Ok(());
        }
        Err(LogError::Corrupt {
            path: path.to_owned(),
            detail: "this file system ignores letter case, and another topic's name differs only in case".to_owned(),
        })
    }

    /// Creates a partition directory, which becomes durable with the log's first sync.
    fn make_folder(&self, dir: &Dir, path: &Path, topic_id: Uuid) -> Result<Recovered> {
        let held = match self.disk.read_dir(path) {
            Err(_) if !self.disk.exists(path) => Vec::new(),
            held => held.at("listing", path).inspect_err(|error| dir.state.check_io(error))?,
        };
        if !held.iter().all(loading::is_initial_file) {
            let (path, detail) =
                (path.to_owned(), "the directory of a new partition is not empty".to_owned());
            return Err(LogError::Corrupt { path, detail });
        }
        create_folder(&self.disk, path, topic_id).inspect_err(|error| dir.state.check_io(error))?;
        Ok(Recovered { made: true, ..Recovered::default() })
    }

    fn emptiest(&self) -> Result<&Dir> {
        let online = self.dirs.iter().filter(|dir| !dir.state.is_offline());
        online
            .min_by_key(|dir| (dir.state.fullness(), dir.state.is_impaired(), dir.state.logs()))
            .ok_or(LogError::NoDirectory)
    }
}

// Tracks the logs whose directory must be reported to the controller.

/// The directory assignments that have not been reported yet.
#[derive(Debug, Default)]
struct Homes {
    news: Mutex<BTreeMap<TopicPartition, Uuid>>,
    changed: Signal,
}

impl LogManager {
    /// Records a log's directory. Even a node's only directory can change, if its disk is replaced.
    pub fn note_home(&self, log: &Log) {
        let (partition, dir) = (log.partition().clone(), log.directory().id());
        lock(&self.homes.news).insert(partition, dir);
        self.homes.changed.notify();
    }

    /// Returns the logs that were loaded, created or moved and not [reported](LogManager::homes_told) since, with the
    /// ids of their directories.
    pub fn new_homes(&self) -> Vec<(TopicPartition, Uuid)> {
        let news = lock(&self.homes.news);
        let each = news.iter().map(|(partition, dir)| (partition.clone(), *dir));
        each.collect()
    }

    /// Marks these assignments as reported, except for logs that have moved again.
    pub fn homes_told(&self, told: &[(TopicPartition, Uuid)]) {
        let mut news = lock(&self.homes.news);
        for (partition, dir) in told {
            if news.get(partition) == Some(dir) {
                news.remove(partition);
            }
        }
    }

    /// The signal that is notified when there is an assignment to report.
    pub fn homes_change(&self) -> &Signal {
        &self.homes.changed
    }
}

// Finds the logs that may need compaction, and starts passes. Only segments below the checkpointed recovery point are
// compacted, so that recovery never scans a compacted segment.

impl LogManager {
    /// Returns the compacted logs that have closed a segment or received settings since the last call.
    pub fn take_grown(&self) -> BTreeSet<TopicPartition> {
        let grown = self.directories().map(|dir| dir.take_grown());
        grown.flatten().collect()
    }

    /// Writes the checkpoints now if that makes a closed segment of one of these logs eligible for compaction. It would
    /// otherwise wait for the next periodic checkpoint.
    pub fn checkpoint_closed(&self, partitions: &[TopicPartition]) {
        let mut logs = partitions.iter().filter_map(|partition| self.get(partition));
        if logs.any(|log| log.config().compact && log.is_ahead_of_checkpoint()) {
            self.checkpoint();
        }
    }

    /// Starts a compaction pass over the offsets that [`Log::dirt`] found.
    ///
    /// # Errors
    /// `Closed`, `Offline`.
    pub fn begin_cleaning(
        &self,
        log: &Log,
        dirt: &Dirt,
        limits: CleaningLimits,
    ) -> Result<Cleaning> {
        let (rng, clock) = (self.rng.clone(), self.clock.clone());
        Cleaning::begin(log.clone(), dirt.offsets.clone(), limits, rng, clock)
    }
}

// Files of one line in which other components keep their position in a log directory across restarts.

/// A position that a log directory stores. Losing it loses no data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bookmark {
    /// How far the scrubber has come in its round.
    Scrubbing,
    /// The metadata entry up to which removed replicas were deleted from the directory.
    Removals,
}

impl Bookmark {
    fn file_name(self) -> &'static str {
        match self {
            Self::Scrubbing => "odeon-scrub-position",
            Self::Removals => "odeon-removals-position",
        }
    }
}

impl LogManager {
    /// Reads a bookmark. Returns `None` if it is missing, corrupt or unreadable. Blocks.
    pub fn bookmark(&self, dir: &DirState, bookmark: Bookmark) -> Option<String> {
        dir.check().ok()?;
        let path = dir.path().join(bookmark.file_name());
        let lines: Result<Vec<String>> =
            checkpoint::read_lines(&self.disk, &path, |line| Some(line.to_owned()));
        lines.ok()?.pop()
    }

    /// Durably replaces a bookmark. Blocks.
    ///
    /// # Errors
    /// `Offline`; `Io`, which takes the directory offline unless its disk is full.
    pub fn set_bookmark(&self, dir: &DirState, bookmark: Bookmark, line: &str) -> Result<()> {
        dir.check()?;
        let path = dir.path().join(bookmark.file_name());
        let written = checkpoint::write_lines(&self.disk, &path, std::iter::once(line.to_owned()));
        written.inspect_err(|error| dir.check_io(error))
    }
}
