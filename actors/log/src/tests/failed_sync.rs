//! A sync fails, the process restarts and acknowledges more, and then the power is lost.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

use odeon_kernel::Disk;
use odeon_kernel::sim::{Bug, DiskFault, DiskOp, plant};

use super::transactions::marker;
use super::*;

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 2_500,
        index_interval_bytes: 100,
        retention_ms: -1,
        compact: true,
        min_cleanable_dirty_ratio: 0.0,
        file_delete_delay_ms: 0,
        ..LogConfig::default()
    }
}

/// Appends and syncs an aborted transaction and a plain record, each larger than a sector.
fn append_round(writer: &mut LogWriter) -> Result<()> {
    let end = writer.log().view().log_end();
    let aborted = BatchBuilder::new().producer(end + 1, 0, 0).transactional(true);
    for mut builder in [aborted, BatchBuilder::new()] {
        builder.push(1_000 + end, Some(b"key"), Some(&[7; 600]), &[]).unwrap();
        let batch = PreparedBatch::from_trusted(Bytes::from(builder.build().unwrap())).unwrap();
        writer.stage(batch, Origin::Verified)?;
    }
    writer.stage(marker(end + 1, 0, false), Origin::Coordinator)?;
    writer.write()?;
    if let Some(job) = writer.sync_job()? {
        let flushed = writer.complete_sync(job.run())?;
        writer.log().view().set_high_watermark(flushed);
    }
    Ok(())
}

/// Runs every kind of operation that syncs, until one fails.
fn use_log(manager: &LogManager) -> Result<()> {
    let log = manager.create(&partition(), TOPIC_ID, config())?;
    let mut writer = log.take_lease(lease(1))?;
    for _ in 0..4 {
        append_round(&mut writer)?;
        manager.checkpoint();
    }
    writer.delete_records(4, 4)?;
    writer.save_log_start()?;
    writer.run_maintenance(0, Duration::ZERO, log.view().high_watermark())?;
    let limits = CleaningLimits {
        keys_bytes: 1 << 12,
        load_factor: 0.9,
        buffer_bytes: 4_000,
        copy_lag_max_ms: 0,
    };
    let mut cleaning = manager.begin_cleaning(&log, &log.dirt(0)?, limits)?;
    while let CleaningStep::Went(_) = cleaning.step()? {}
    append_round(&mut writer)?;
    writer.truncate_to(log.view().log_end() - 3)?;
    manager.shutdown(-1);
    Ok(())
}

/// The partition's files. Of the producer snapshots, only the newest is needed.
fn files(bed: &Bed, disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let entries = disk.read_dir(&bed.folder()).unwrap_or_default();
    let mut names: Vec<String> = entries.into_iter().map(|entry| entry.name).collect();
    let newest = names.iter().rfind(|name| name.ends_with(".snapshot")).cloned();
    names.retain(|name| !name.ends_with(".snapshot") || Some(name) == newest.as_ref());
    let read = |name: String| (disk.read(&bed.folder().join(&name)).unwrap(), name);
    names.into_iter().map(read).map(|(bytes, name)| (name, bytes)).collect()
}

/// Fails one sync. Returns the files that the final power loss changed, or `None` if there are fewer syncs.
fn lost_files(op: DiskOp, skip: u64) -> Option<Vec<String>> {
    let mut bed = Bed::simulated();
    bed.load();
    let disk = bed.sim.clone().unwrap();
    let before = disk.count(op);
    disk.fail(DiskFault { skip, ..DiskFault::next(op) });
    let _ = use_log(bed.manager());
    if disk.count(op) <= before + skip {
        return None;
    }
    bed.manager = None;
    disk.kill_process();
    assert!(bed.load().failed.is_empty());
    let mut writer = bed.create(config()).take_lease(lease(2)).unwrap();
    append_round(&mut writer).unwrap();
    assert_eq!(bed.manager().shutdown(-1), 1);
    let expected = files(&bed, &disk);
    disk.power_cut_losing_all();
    let found = files(&bed, &disk);
    let is_lost = |name: &&String| found.get(*name) != expected.get(*name);
    Some(expected.keys().filter(is_lost).cloned().collect())
}

#[test]
fn what_is_readable_after_any_failed_sync_and_a_restart_survives_a_power_loss() {
    for op in [DiskOp::SyncData, DiskOp::SyncDir] {
        let outcomes: Vec<_> = (0..).map_while(|skip| lost_files(op, skip)).collect();
        assert!(outcomes.len() > 20, "{op:?}: {}", outcomes.len());
        for (skip, lost) in outcomes.iter().enumerate() {
            assert!(lost.is_empty(), "{op:?} number {skip} failed: {lost:?}");
        }
    }
}

#[test]
fn a_recovery_that_does_not_rewrite_the_tail_loses_records() {
    let _bug = plant(Bug::TrustedPageCache);
    let lost = lost_files(DiskOp::SyncData, 0).unwrap();
    assert_eq!(lost, ["00000000000000000000.log"]);
}

/// Starts a sync that fails late, and runs `meanwhile` while it is in flight.
fn during_a_failing_sync<T>(meanwhile: impl FnOnce(&Bed, &Log) -> T) -> T {
    let bed = Bed::simulated();
    let log = bed.create(LogConfig::default());
    let mut writer = log.take_lease(lease(1)).unwrap();
    writer.stage(batch(1), Origin::Client).unwrap();
    writer.write().unwrap();
    let job = writer.sync_job().unwrap().unwrap();
    let (started, in_flight) = mpsc::channel();
    let (finished, until_finished) = mpsc::channel::<()>();
    let first = std::sync::Mutex::new(Some((started, until_finished)));
    bed.sim.as_ref().unwrap().set_hook(Arc::new(move |op, _: &Path| {
        let taken = first.lock().unwrap().take_if(|_| op == DiskOp::SyncData);
        let Some((started, until_finished)) = taken else {
            return Ok(());
        };
        started.send(()).unwrap();
        // A correct log makes `meanwhile` wait for this sync. The timeout only gives a wrong one time to overtake.
        let _ = until_finished.recv_timeout(Duration::from_millis(100));
        Err(std::io::ErrorKind::StorageFull.into())
    }));
    std::thread::scope(|scope| {
        scope.spawn(move || drop(job.run()));
        in_flight.recv().unwrap();
        let result = meanwhile(&bed, &log);
        drop(finished);
        result
    })
}

#[test]
fn a_restarted_writer_publishes_nothing_while_its_predecessors_sync_fails() {
    let published = during_a_failing_sync(|_, log| {
        let mut writer = log.take_lease(lease(2))?;
        let job = writer.sync_job()?.unwrap();
        writer.complete_sync(job.run())
    });
    assert!(matches!(published, Err(LogError::Offline { .. })), "{published:?}");
}

#[test]
fn a_shutdown_is_not_clean_if_a_sync_in_flight_fails() {
    assert_eq!(during_a_failing_sync(|bed, _| bed.manager().shutdown(-1)), 0);
}
