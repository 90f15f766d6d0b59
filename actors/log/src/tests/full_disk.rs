//! Starting, stopping and freeing space when blocks, quota or inodes have run out.

use std::time::Duration;

use odeon_kernel::Disk;
use odeon_kernel::sim::SpaceLimit;

use super::*;

/// A log of several segments on a disk that has then run out of `limit`.
fn full(limit: SpaceLimit, has_reserve: bool) -> (Bed, LogWriter) {
    let mut bed = Bed::simulated();
    bed.load();
    if has_reserve {
        bed.manager().fill_reserves();
    }
    let mut writer = bed.create(small_segments()).take_lease(lease(1)).unwrap();
    for sequence in 0..20 {
        append(&mut writer, idempotent(0, sequence * 5, 5));
    }
    bed.sim.as_ref().unwrap().exhaust(limit);
    (bed, writer)
}

fn is_online(bed: &Bed) -> bool {
    bed.manager().directories().all(|dir| !dir.is_offline())
}

#[test]
fn a_log_is_served_after_a_stop_or_a_kill_on_a_full_disk() {
    for limit in SpaceLimit::ALL {
        for (has_reserve, stops) in [(true, true), (true, false), (false, true), (false, false)] {
            let case = format!("{limit:?}, reserve: {has_reserve}, stop: {stops}");
            let (mut bed, _) = full(limit, has_reserve);
            if stops {
                assert_eq!(bed.manager().shutdown(-1), usize::from(has_reserve), "{case}");
            }
            let log = bed.crash();
            assert!(is_online(&bed), "{case}");
            assert_eq!(read_from(&log.reader(), 0).len(), 20, "{case}");
            bed.sim.as_ref().unwrap().lift_limits();
            let mut writer = log.take_lease(lease(2)).unwrap();
            assert!(append(&mut writer, idempotent(0, 95, 5)).duplicate, "{case}");
            assert_eq!(append(&mut writer, idempotent(0, 100, 5)).base_offset, 100, "{case}");
        }
    }
}

#[test]
fn retention_frees_a_full_disk_without_the_delay() {
    for limit in SpaceLimit::ALL {
        let (bed, mut writer) = full(limit, true);
        let retained = writer.run_maintenance(i64::MAX, Duration::ZERO, 100).unwrap();
        assert_eq!(retained.log_start, 100, "{limit:?}");
        let entries = bed.sim.as_ref().unwrap().read_dir(&bed.folder()).unwrap();
        let segments = entries.iter().filter(|entry| entry.name.contains(".log"));
        assert_eq!(segments.count(), 1, "{limit:?}: {entries:?}");
    }
}

#[test]
fn a_start_on_a_full_disk_removes_deleted_logs_first() {
    for limit in SpaceLimit::ALL {
        let (mut bed, _) = full(limit, false);
        bed.manager().delete(&partition()).unwrap();
        bed.load();
        let entries = bed.sim.as_ref().unwrap().read_dir(bed.dir.path()).unwrap();
        assert!(entries.iter().all(|entry| !entry.is_dir), "{limit:?}: {entries:?}");
    }
}

#[test]
fn a_log_whose_recovery_needs_space_is_loaded_later_or_can_be_deleted() {
    for is_deleted in [false, true] {
        let (mut bed, _) = full(SpaceLimit::Blocks, false);
        let disk = bed.sim.clone().unwrap();
        // On a copy-on-write file system, overwriting needs space too.
        disk.set_hook(Arc::new(|op, _: &Path| match op {
            odeon_kernel::sim::DiskOp::Write => Err(std::io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }));
        assert_eq!(bed.load().failed.len(), 1);
        assert!(is_online(&bed));
        let create = || bed.manager().create(&partition(), TOPIC_ID, small_segments());
        assert!(create().is_err_and(|error| error.is_out_of_room()));
        if is_deleted {
            bed.manager().delete(&partition()).unwrap();
            assert_eq!(bed.manager().run_deletions(), 1);
        }
        disk.clear_faults();
        disk.lift_limits();
        assert_eq!(create().unwrap().view().log_end(), if is_deleted { 0 } else { 100 });
    }
}

#[test]
fn new_logs_avoid_a_full_directory_until_it_has_space() {
    let disk = SimDisk::new(clock());
    let (manager, _) = journal::open_dirs(&disk, &["/a", "/b"], 0, 1).unwrap();
    let create = |index| manager.create(&journal::name(index), TOPIC_ID, LogConfig::default());
    let first = manager.directories().next().unwrap();
    first.ran_out.store(true, std::sync::atomic::Ordering::Relaxed);
    for index in 0..2 {
        assert_eq!(create(index).unwrap().directory().path(), Path::new("/b"));
    }
    manager.refresh_space();
    assert_eq!(create(2).unwrap().directory().path(), Path::new("/a"));
}

#[test]
fn restored_records_stay_for_a_day_unless_the_disk_is_full() {
    for is_full in [false, true] {
        let bed = Bed::simulated();
        let log = bed.create(LogConfig { retention_ms: 1, ..LogConfig::default() });
        let mut writer = log.take_lease(lease(1)).unwrap();
        append(&mut writer, batch(3));
        let recovered_ms = clock().now_ms() + 60_000;
        bed.manager().keep_restored(recovered_ms);
        log.directory().ran_out.store(is_full, std::sync::atomic::Ordering::Relaxed);
        let mut start_after = |ms: i64| {
            writer.apply_retention(recovered_ms + ms, Duration::ZERO, 3).unwrap().log_start
        };
        assert_eq!(start_after(RECOVERY_GRACE_MS - 1), if is_full { 3 } else { 0 });
        assert_eq!(start_after(RECOVERY_GRACE_MS), 3);
    }
}
