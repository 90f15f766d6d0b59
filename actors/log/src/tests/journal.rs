//! The write-ahead journal, on a simulated disk.

mod fixture;
mod model;
mod new_logs;
mod power;
mod switching;
mod tails;

use std::sync::mpsc::channel;
use std::time::Duration;

use odeon_kernel::sim::{DiskFault, DiskOp, SimClock};
use odeon_kernel::{Disk, OpenMode};

use super::*;

pub(super) const DIR: &str = "/data";

pub(super) fn name(index: i32) -> TopicPartition {
    TopicPartition::new("orders", index)
}

pub(super) fn open_dirs(
    disk: &SimDisk,
    dirs: &[&str],
    journal_bytes: u64,
    seed: u64,
) -> Result<(LogManager, LoadSummary)> {
    // The clock stands still, so whether appends are deferred does not depend on the machine's speed.
    open_with_clock(disk, dirs, journal_bytes, seed, SimClock::new(clock().now_ms()))
}

fn open_with_clock(
    disk: &SimDisk,
    dirs: &[&str],
    journal_bytes: u64,
    seed: u64,
    clock: SimClock,
) -> Result<(LogManager, LoadSummary)> {
    let config = ManagerConfig {
        dirs: dirs.iter().map(PathBuf::from).collect(),
        node_id: 1,
        cluster_id: Some("cluster".to_owned()),
        defaults: LogConfig::default(),
        max_open_files: 10,
        recovery_threads: 1,
        sync_later_bytes: 1_000,
        journal_bytes,
    };
    let rng = Arc::new(Rng::from_seed(seed));
    let manager = LogManager::open(config, Arc::new(disk.clone()), Arc::new(clock), rng)?;
    let summary = manager.load_all()?;
    Ok((manager, summary))
}

fn journal_files(disk: &SimDisk, dir: &str) -> Vec<String> {
    let entries = disk.read_dir(Path::new(dir)).unwrap().into_iter();
    let names = entries.map(|entry| entry.name);
    names.filter(|name| name.starts_with("odeon-journal") && !name.ends_with(".tmp")).collect()
}

/// Syncs the logs together, as their actors do. Returns their durable end offsets.
pub(super) fn sync_together(writers: &mut [LogWriter]) -> Result<Vec<i64>> {
    let (mut commits, mut results) = (Vec::new(), Vec::new());
    for writer in writers.iter_mut() {
        let (sender, result) = channel();
        results.push(result);
        if let Journaled::Commit(commit) =
            writer.sync_in_journal(move |done| sender.send(done).unwrap())?
        {
            commits.push(commit);
        }
    }
    for commit in commits {
        assert!(commit.run().notify().is_none());
    }
    let mut ends = Vec::new();
    for (writer, result) in writers.iter_mut().zip(results) {
        if let Ok(done) = result.try_recv() {
            writer.complete_sync(done)?;
        }
        if let Some(job) = writer.sync_job()? {
            writer.complete_sync(job.run())?;
        }
        ends.push(writer.log().view().durable_end());
    }
    Ok(ends)
}

/// A directory whose logs have one record each in their synced segments.
struct Node {
    disk: SimDisk,
    manager: LogManager,
    writers: Vec<LogWriter>,
}

impl Node {
    fn new(partitions: i32, journal_bytes: u64) -> Self {
        Self::with_clock(partitions, journal_bytes, SimClock::new(clock().now_ms()))
    }

    fn with_clock(partitions: i32, journal_bytes: u64, time: SimClock) -> Self {
        let disk = SimDisk::new(clock());
        let (manager, _) = open_with_clock(&disk, &[DIR], journal_bytes, 1, time).unwrap();
        let create = |index| manager.create(&name(index), TOPIC_ID, LogConfig::default()).unwrap();
        let writers = (0..partitions).map(|index| create(index).take_lease(lease(1)).unwrap());
        let writers = writers.collect();
        let mut node = Self { disk, manager, writers };
        node.round(10).unwrap();
        node
    }

    /// Appends a record to each log and syncs them. Returns the number of fsyncs.
    fn round(&mut self, value_bytes: usize) -> Result<u64> {
        let before = self.disk.count(DiskOp::SyncData);
        let mut ends = Vec::new();
        for writer in &mut self.writers {
            writer.stage(batch_at(&[1_000], value_bytes), Origin::Client)?;
            ends.push(writer.write()?.log_end);
        }
        assert_eq!(sync_together(&mut self.writers)?, ends);
        Ok(self.disk.count(DiskOp::SyncData) - before)
    }

    fn dir(&self) -> Arc<DirState> {
        self.manager.directories().next().unwrap().clone()
    }

    fn retire(&self) {
        self.manager.rotate_journal(&self.dir());
        while self.manager.retire_journal_step(&self.dir()) {}
    }

    fn fail_next_sync(&self, path: &str) {
        let path_contains = path.to_owned();
        self.disk.fail(DiskFault { path_contains, ..DiskFault::next(DiskOp::SyncData) });
    }
}

pub(super) fn restart(disk: &SimDisk) -> (LogManager, LoadSummary) {
    open_dirs(disk, &[DIR], 1 << 20, 2).unwrap()
}

fn ends(manager: &LogManager) -> Vec<i64> {
    manager.logs().iter().map(|log| log.view().log_end()).collect()
}

fn ends_after_power_loss(disk: &SimDisk) -> Vec<i64> {
    disk.power_cut_losing_all();
    ends(&restart(disk).0)
}

fn meta_version(disk: &SimDisk) -> String {
    let text = disk.read(&Path::new(DIR).join("meta.properties")).unwrap();
    String::from_utf8(text).unwrap().lines().next().unwrap().to_owned()
}

#[test]
fn one_fsync_makes_small_appends_to_many_logs_durable() {
    let mut node = Node::new(20, 1 << 20);
    node.round(10).unwrap();
    assert_eq!(node.round(10).unwrap(), 1);
    assert_eq!(node.writers[0].log().view().recovery_point(), 1);
    assert_eq!(ends_after_power_loss(&node.disk), [3; 20]);
    // The replayed records no longer need the journal.
    assert_eq!(journal_files(&node.disk, DIR), [""; 0]);
    assert_eq!(ends_after_power_loss(&node.disk), [3; 20]);
}

#[test]
fn a_lone_log_large_appends_and_page_cache_logs_bypass_the_journal() {
    let page_cache = Node::new(3, 1 << 20);
    for log in page_cache.manager.logs() {
        log.set_config(LogConfig { sync: SyncMode::PageCache, ..LogConfig::default() });
    }
    for (mut node, value_bytes) in [
        (Node::new(1, 1 << 20), 10),
        (Node::new(3, 1 << 20), 200_000),
        (Node::new(3, 0), 10),
        (page_cache, 10),
    ] {
        assert_eq!(node.round(value_bytes).unwrap(), node.writers.len() as u64);
        assert_eq!(journal_files(&node.disk, DIR), [""; 0]);
    }
}

#[test]
fn a_direct_sync_covers_earlier_appends_that_only_the_journal_has() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    node.round(200_000).unwrap();
    node.round(10).unwrap();
    node.manager.checkpoint();
    assert_eq!(node.writers[0].log().view().recovery_point(), 3);
    assert_eq!(ends_after_power_loss(&node.disk), [4, 4]);
}

#[test]
fn a_full_journal_stays_within_its_size_and_is_used_again_after_a_retirement() {
    let mut node = Node::new(4, 8_000);
    let syncs: Vec<u64> = (0..30).map(|_| node.round(100).unwrap()).collect();
    assert_eq!((syncs[1], syncs[29]), (1, 4));
    let size = |name| node.disk.read(&Path::new(DIR).join(name)).unwrap().len();
    assert!(
        journal_files(&node.disk, DIR)
            .into_iter()
            .filter(|name| !name.ends_with("fences"))
            .map(size)
            .sum::<usize>()
            <= 8_000
    );
    node.retire();
    assert_eq!(node.round(100).unwrap(), 1);
    assert_eq!(ends_after_power_loss(&node.disk), [32; 4]);
}

#[test]
fn older_releases_reject_the_directory_exactly_while_it_has_a_journal() {
    let mut node = Node::new(2, 1 << 20);
    assert_eq!(meta_version(&node.disk), "version=1");
    node.round(10).unwrap();
    let crashed = node.disk.fork();
    crashed.power_cut_losing_all();
    assert_eq!(meta_version(&crashed), "version=1-with-journal");
    // A start with the journal turned off replays it too.
    assert_eq!(ends(&open_dirs(&crashed, &[DIR], 0, 2).unwrap().0), [2, 2]);
    assert_eq!(meta_version(&crashed), "version=1");
    assert_eq!(node.manager.shutdown(-1), 1);
    node.disk.power_cut_losing_all();
    assert_eq!(meta_version(&node.disk), "version=1");
    assert_eq!(journal_files(&node.disk, DIR), [""; 0]);
    assert_eq!(ends(&restart(&node.disk).0), [2, 2]);
}

#[test]
fn a_failed_fsync_of_the_journal_acknowledges_nothing_and_takes_the_directory_offline() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    node.fail_next_sync("odeon-journal-");
    assert!(matches!(node.round(10), Err(LogError::Offline { .. })));
    assert_eq!(node.writers[0].log().view().durable_end(), 2);
    assert_eq!(node.manager.shutdown(-1), 0);
    assert_eq!(ends_after_power_loss(&node.disk), [2, 2]);
}

#[test]
fn a_failed_fsync_of_a_segment_keeps_the_journal_for_the_next_start() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    node.fail_next_sync(".log");
    node.retire();
    assert!(node.dir().is_offline());
    // The pages are still readable, so only writing them again saves them.
    node.disk.kill_process();
    assert_eq!(restart(&node.disk).1.journaled, 2);
    assert_eq!(ends_after_power_loss(&node.disk), [2, 2]);
}

#[test]
fn logs_sync_their_segments_if_the_journal_has_no_disk_space() {
    let mut node = Node::new(3, 1 << 20);
    node.round(10).unwrap();
    node.disk.fail(DiskFault {
        path_contains: "odeon-journal-".to_owned(),
        error: std::io::ErrorKind::StorageFull,
        ..DiskFault::next(DiskOp::Write)
    });
    assert_eq!((node.round(10).unwrap(), node.round(10).unwrap()), (3, 1));
    assert_eq!(ends_after_power_loss(&node.disk), [4; 3]);
}

#[test]
fn a_log_whose_replay_lacks_disk_space_is_replayed_later_and_the_others_are_served() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    node.round(10).unwrap();
    node.disk.power_cut_losing_all();
    node.disk.fail(DiskFault {
        path_contains: "orders-1/".to_owned(),
        times: u64::MAX,
        error: std::io::ErrorKind::StorageFull,
        ..DiskFault::next(DiskOp::Write)
    });
    let (manager, summary) = restart(&node.disk);
    assert_eq!((ends(&manager), summary.failed.len()), (vec![3], 1));
    let log = manager.get(&name(0)).unwrap();
    log.take_lease(lease(2)).unwrap().truncate_to(1).unwrap();
    node.disk.clear_faults();
    assert_eq!(ends_after_power_loss(&node.disk.fork()), [1, 3]);
    manager.create(&name(1), TOPIC_ID, LogConfig::default()).unwrap();
    manager.rotate_journal(&log.directory());
    assert_eq!(journal_files(&node.disk, DIR), [""; 0]);
    assert_eq!(ends_after_power_loss(&node.disk), [1, 3]);
}

#[test]
fn replay_does_not_overwrite_a_compacted_segment_even_without_recovery_points() {
    let mut node = Node::new(2, 1 << 20);
    let log = node.writers[0].log();
    log.set_config(LogConfig { compact: true, ..LogConfig::default() });
    for _ in 0..5 {
        for writer in &mut node.writers {
            let mut builder = BatchBuilder::new();
            builder.push(1_000, Some(b"key"), Some(b"value"), &[]).unwrap();
            let batch = PreparedBatch::from_trusted(builder.build().unwrap().into()).unwrap();
            writer.stage(batch, Origin::Client).unwrap();
            writer.write().unwrap();
        }
        sync_together(&mut node.writers).unwrap();
    }
    node.writers[0].roll().unwrap();
    node.round(10).unwrap();
    node.round(10).unwrap();
    log.view().set_high_watermark(8);
    node.manager.checkpoint();
    let dirt = log.dirt(2_000).unwrap();
    let limits = CleaningLimits {
        keys_bytes: 10_000,
        load_factor: 0.9,
        buffer_bytes: 10_000,
        copy_lag_max_ms: 0,
    };
    let mut cleaning = node.manager.begin_cleaning(&log, &dirt, limits).unwrap();
    while matches!(cleaning.step().unwrap(), CleaningStep::Went(_)) {}
    let compacted = read_from(&log.reader(), 0);
    assert_eq!(compacted, [(5, 1), (6, 1), (7, 1)]);
    node.disk.power_cut_losing_all();
    let points = Path::new(DIR).join(crate::format::checkpoint::RECOVERY_POINT);
    node.disk.remove_file(&points).unwrap();
    let log = restart(&node.disk).0.get(&name(0)).unwrap();
    assert_eq!(read_from(&log.reader(), 0), compacted);
}

#[test]
fn replay_does_not_restore_a_segment_that_retention_deleted() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    let retained = node.writers[0].run_maintenance(i64::MAX, Duration::ZERO, 2).unwrap();
    assert_eq!(retained.segments, 1);
    assert_eq!(ends_after_power_loss(&node.disk), [2, 2]);
    let (manager, _) = restart(&node.disk);
    assert_eq!(manager.logs()[0].view().log_start(), 2);
    assert_eq!(manager.losses(), []);
}

#[test]
fn a_stray_keeps_the_records_that_only_the_journal_had() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    let size_bytes = node.writers[0].log().reader().size_bytes();
    let stray = node.manager.set_aside(&name(0)).unwrap();
    node.disk.power_cut_losing_all();
    let segment = node.disk.read(&stray.join("00000000000000000000.log"));
    assert_eq!(segment.unwrap().len() as u64, size_bytes);
}

#[test]
fn entries_after_lost_bytes_are_replayed_and_the_loss_is_reported() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    node.disk.power_cut_losing_all();
    let segment = Path::new(DIR).join("orders-1/00000000000000000000.log");
    node.disk.open(&segment, OpenMode::ReadWrite).unwrap().set_len(0).unwrap();
    let (manager, _) = restart(&node.disk);
    assert_eq!((ends(&manager), manager.logs()[1].damage()), (vec![2, 2], Some(0)));
    assert_eq!(manager.losses(), [(name(1), TOPIC_ID)]);
}

#[test]
fn an_import_has_the_records_that_only_the_journal_has() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    node.disk.power_cut_losing_all();
    let disk: SharedDisk = Arc::new(node.disk.clone());
    let folder = Path::new(DIR).join("orders-1");
    let batches = |disk: &SharedDisk| {
        let mut count = 0;
        let mut visit = |one: Dumped| count += usize::from(matches!(one, Dumped::Batch { .. }));
        crate::dump(disk, &folder, &mut |_| (), &mut visit).unwrap();
        count
    };
    for (path, target, moves) in [(Path::new(DIR), "/copy", false), (&*folder, "/moved", true)] {
        let source = LogSource::find(&disk, path).unwrap().pop().unwrap();
        let report = source.check(&disk, &mut |_| ()).unwrap();
        assert!(!source.has_damaged_journal());
        assert_eq!(batches(&source.journal(&disk).unwrap().overlay(&disk, &folder).unwrap()), 2);
        assert_eq!(batches(&disk), 1, "the source is unchanged");
        let (manager, _) = open_dirs(&node.disk, &[target], 0, 2).unwrap();
        let adoption = Adoption { source, report, partition: name(1), topic_id: TOPIC_ID, moves };
        let log = manager.adopt(&adoption, &mut |_| ()).unwrap().log;
        assert_eq!(read_from(&log.reader(), 0), [(0, 1), (1, 1)]);
    }
}

#[test]
fn an_import_reports_a_damaged_journal_and_bytes_that_are_lost_before_its_entries() {
    let mut node = Node::new(2, 1 << 20);
    node.round(10).unwrap();
    node.disk.power_cut_losing_all();
    let disk: SharedDisk = Arc::new(node.disk.clone());
    let find = |index: usize| LogSource::find(&disk, Path::new(DIR)).unwrap().remove(index);
    let segment = Path::new(DIR).join("orders-1/00000000000000000000.log");
    disk.open(&segment, OpenMode::ReadWrite).unwrap().set_len(0).unwrap();
    let error = find(1).check(&disk, &mut |_| ()).unwrap_err();
    assert!(matches!(error, LogError::Corrupt { .. }), "{error}");

    disk.remove_file(&Path::new(DIR).join("odeon-journal-0")).unwrap();
    let source = find(0);
    source.check(&disk, &mut |_| ()).unwrap();
    assert!(source.has_damaged_journal());
}

#[test]
fn a_directory_that_has_vanished_accepts_no_writes() {
    for removed in [DIR, "/data/orders-1"] {
        let mut node = Node::new(2, 1 << 20);
        node.manager.fail_vanished(0);
        node.round(10).unwrap();
        node.disk.remove_dir_all(Path::new(removed)).unwrap();
        node.manager.fail_vanished(1);
        let error = node.round(10).unwrap_err();
        assert!(matches!(error, LogError::Offline { .. }), "{error}");
    }
}

#[test]
fn partitions_that_vanish_before_their_first_checkpoint_are_reported_by_the_next_start() {
    let mut node = Node::new(3, 0);
    node.round(10).unwrap();
    let disk = node.disk.clone();
    for removed in ["/data/orders-0", "/data/orders-1"] {
        disk.remove_dir_all(Path::new(removed)).unwrap();
    }
    node.manager.fail_vanished(0);
    drop(node);
    let (manager, _) = open_dirs(&disk, &[DIR], 0, 2).unwrap();
    assert_eq!(manager.losses().len(), 2);
    let log = manager.create(&name(1), TOPIC_ID, LogConfig::default()).unwrap();
    assert_eq!(log.shared.lost_end(), Some(2));
}

#[test]
fn a_failed_lookup_does_not_count_as_a_vanished_directory() {
    let node = Node::new(1, 0);
    node.disk.fail(DiskFault::next(DiskOp::Open));
    assert!(!node.manager.has_vanished(Path::new("/unknown")));
    assert!(node.manager.has_vanished(Path::new("/unknown")));
}
