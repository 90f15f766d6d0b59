use odeon_kernel::Blocking;

use super::faulty::FaultyDisk;
use super::*;

const MIB: u64 = 1 << 20;

/// A log of 200 batches of 20 KB, on a disk where every read misses the page cache.
fn cold_log() -> (tempfile::TempDir, LogManager, Log) {
    let (dir, disk) = (tempfile::tempdir().unwrap(), FaultyDisk::default());
    disk.faults.lock().unwrap().cold = true;
    let manager = manager_on(Arc::new(disk), dir.path());
    let log = manager.create(&partition(), TOPIC_ID, LogConfig::default()).unwrap();
    let mut writer = log.take_lease(lease(0)).unwrap();
    for _ in 0..200 {
        append(&mut writer, batch_at(&[1_000], 20_000));
    }
    (dir, manager, log)
}

async fn locate(log: &Log, offset: i64) -> Located {
    log.reader().read_unless_cold(Blocking::Inline, (offset, MIB as usize), 200).await.unwrap()
}

#[tokio::test]
async fn a_backlog_waits_for_the_read_window_and_the_tail_does_not() {
    let (_dir, _manager, log) = cold_log();
    let dir = log.directory();
    let window = dir.slots(Lane::Read).acquire(u64::MAX).await;
    let _background = dir.slots(Lane::ReadAhead).acquire(u64::MAX).await;
    let Located::Cold(range) = locate(&log, 0).await else { panic!("a backlog was read") };
    let load = odeon_kernel::spawn(range.load(Blocking::Inline, LoadPriority::Requested));
    tokio::task::yield_now().await;
    assert!(matches!(locate(&log, 195).await, Located::Read(read) if read.next_offset == 200));
    assert_eq!(dir.cold_read_bytes(), 0);
    drop(window);
    load.await.unwrap();
    assert_eq!(dir.cold_read_bytes(), MIB);
}

#[tokio::test]
async fn a_log_reads_ahead_once_at_a_time_and_not_beyond_its_segment() {
    let (_dir, _manager, log) = cold_log();
    let (dir, reader) = (log.directory(), log.reader());
    let read = reader.read(0, MIB as usize, 200, false).unwrap();
    let rest = reader.size_bytes() - read.records.len() as u64;
    for round in 1..=2 {
        for _ in 0..3 {
            reader.read_ahead(Blocking::Inline, read.next_offset, 100 * MIB);
        }
        tokio::task::yield_now().await;
        dir.slots(Lane::ReadAhead).acquire(u64::MAX).await;
        assert_eq!(dir.cold_read_bytes(), round * rest);
    }
}

#[test]
fn appends_do_not_displace_a_lagging_readers_position() {
    let bed = Bed::simulated();
    let log = bed.create(LogConfig::default());
    let mut writer = log.take_lease(lease(0)).unwrap();
    append(&mut writer, batch(1));
    log.reader().read(0, 1, 1, true).unwrap();
    for _ in 0..100 {
        append(&mut writer, batch(1));
    }
    assert_eq!(log.reader().read_cached(1, 1 << 20, 101, true).unwrap().unwrap().next_offset, 101);
}

#[test]
fn a_walk_over_all_headers_takes_few_reads_from_the_device() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), FaultyDisk::default());
    let faults = disk.faults.clone();
    let manager = manager_on(Arc::new(disk), dir.path());
    let log = manager.create(&partition(), TOPIC_ID, LogConfig::default()).unwrap();
    let mut writer = log.take_lease(lease(0)).unwrap();
    for _ in 0..400 {
        append(&mut writer, batch_at(&[1_000], 5_000));
    }
    // A truncation searches the remaining batches for the largest timestamp.
    writer.truncate_to(399).unwrap();
    let reads = faults.lock().unwrap().device_reads;
    assert!(reads < 100, "{reads}");
}
