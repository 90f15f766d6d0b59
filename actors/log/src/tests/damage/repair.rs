//! What recovery, a repair and an accepted loss keep.

use std::time::Duration;

use odeon_kernel::sim::SimClock;

use super::super::journal::{DIR, name, sync_together};
use super::super::transactions::{marker, unnumbered};
use super::*;
use crate::file_io::quarantine::KEEP_MS;
use crate::format::names::{LOG, file_name};

fn flip(bed: &Bed, at: usize) -> Vec<u8> {
    let path = bed.folder().join(file_name(0, LOG));
    let mut bytes = read_file(&path);
    bytes[at] ^= 4;
    write_file(&path, &bytes);
    bytes
}

/// Ten synced batches that no checkpoint covers, with a flipped bit in the fourth. Returns the segment's bytes too.
fn flipped_after_a_kill(at: usize) -> (Bed, Log, Vec<u8>) {
    let mut bed = Bed::new();
    let mut writer = bed.create(LogConfig::default()).take_lease(lease(1)).unwrap();
    for _ in 0..10 {
        append(&mut writer, batch(1));
    }
    let bytes = flip(&bed, 3 * batch(1).size_bytes() + at);
    let log = bed.crash();
    assert_eq!((log.damage(), log.view().log_end()), (Some(3), 10), "byte {at}");
    (bed, log, bytes)
}

#[test]
fn the_only_copy_loses_at_most_the_corrupt_batch() {
    // The base offset, the length, the leader epoch, the magic byte and a record.
    for at in [0, 7, 8, 11, 15, 16, 70] {
        let (mut bed, log, bytes) = flipped_after_a_kill(at);
        log.take_lease(lease(2)).unwrap().accept_loss().unwrap();
        let lost = (at != 15).then_some(3..4);
        let kept = (0..10).filter(|offset| *offset != 3 || lost.is_none());
        let log = bed.crash();
        assert_eq!(read_from(&log.reader(), 0), kept.map(|offset| (offset, 1)).collect::<Vec<_>>());
        assert_eq!(log.lost_ranges(), Vec::from_iter(lost));
        assert_eq!(read_file(&bed.folder().join(&bed.files(".damaged")[0])), bytes);
        log.clear_lost_ranges().unwrap();
        assert_eq!(bed.crash().lost_ranges(), []);
    }
}

#[test]
fn a_repair_keeps_the_removed_bytes_for_seven_days() {
    let (mut bed, log, bytes) = flipped_after_a_kill(70);
    assert_eq!(log.take_lease(lease(2)).unwrap().truncate_to(3).unwrap(), 3);
    assert_eq!((log.damage(), bed.crash().lost_tail()), (None, true));
    let kept = bed.folder().join(&bed.files(".damaged")[0]);
    assert_eq!(read_file(&kept), bytes[3 * batch(1).size_bytes()..]);
    bed.manager = None;
    // The first round finds the log still unrepaired.
    for (after_ms, exists) in [(KEEP_MS + 1, true), (KEEP_MS / 2, true), (KEEP_MS + 1, false)] {
        let later = Arc::new(SimClock::new(clock().now_ms() + after_ms));
        let manager = try_manager_at(Arc::new(RealDisk), later, bed.dir.path()).unwrap();
        manager.load_all().unwrap();
        manager.checkpoint();
        assert_eq!(kept.exists(), exists);
        manager.logs()[0].mark_repaired().unwrap();
    }
}

#[test]
fn a_transaction_stays_aborted_if_its_marker_is_lost() {
    let mut bed = Bed::new();
    let log = bed.create(LogConfig::default());
    let mut writer = log.take_lease(lease(1)).unwrap();
    for batch in [unnumbered(7, 1), marker(7, 0, false), unnumbered(7, 1), marker(7, 0, true)] {
        writer.stage(batch, Origin::Coordinator).unwrap();
    }
    writer.write().unwrap();
    let aborted = log.reader().aborted(0..4).unwrap();
    bed.manager().shutdown(-1);
    flip(&bed, unnumbered(7, 1).size_bytes() + 70);
    let log = bed.crash();
    assert_eq!(log.reader().verify(0, 1 << 20).unwrap().damage, Some(1));
    log.take_lease(lease(2)).unwrap().accept_loss().unwrap();
    assert_eq!((aborted.len(), bed.crash().reader().aborted(0..4).unwrap()), (1, aborted));
}

#[test]
fn gaps_that_a_log_had_when_it_was_first_loaded_are_no_damage() {
    let mut bed = Bed::new();
    let mut writer = bed.create(LogConfig::default()).take_lease(lease(1)).unwrap();
    for _ in 0..4 {
        append(&mut writer, batch(1));
        writer.roll().unwrap();
    }
    bed.manager().shutdown(-1);
    remove(&bed.dir.path().join(crate::format::summary::SUMMARIES));
    remove(&bed.folder().join(file_name(1, LOG)));
    assert!(bed.crash().is_whole() && bed.crash().is_whole());
    assert_eq!(read_from(&bed.restart().reader(), 0), [(0, 1), (2, 1), (3, 1)]);
    remove(&bed.folder().join(file_name(3, LOG)));
    assert_eq!(bed.crash().damage(), Some(3));
}

/// Two logs, whose second records are durable only in the journal. `between` runs before those are appended.
fn journal_two_logs(manager: &LogManager, between: impl Fn()) {
    manager.load_all().unwrap();
    let create = |index| manager.create(&name(index), TOPIC_ID, LogConfig::default()).unwrap();
    let mut writers = [0, 1].map(|index| create(index).take_lease(lease(1)).unwrap());
    for _ in 0..2 {
        between();
        for writer in &mut writers {
            writer.stage(batch_at(&[-1], 10), Origin::Client).unwrap();
            writer.write().unwrap();
        }
        sync_together(&mut writers).unwrap();
    }
}

#[test]
fn replayed_records_without_a_timestamp_get_their_full_retention() {
    let time = Arc::new(SimClock::new(0));
    let disk = SimDisk::new(time.clone());
    let open = || try_manager_at(Arc::new(disk.clone()), time.clone(), Path::new(DIR)).unwrap();
    journal_two_logs(&open(), || time.advance(Duration::from_secs(100)));
    disk.power_cut_losing_all();
    let segment = Path::new(DIR).join("orders-0").join(file_name(0, LOG));
    let file = odeon_kernel::Disk::open(&disk, &segment, odeon_kernel::OpenMode::ReadWrite);
    file.unwrap().set_modified_ms(100_000).unwrap();
    let manager = open();
    assert_eq!(manager.load_all().unwrap().journaled, 2);
    let config = LogConfig { retention_ms: 50_000, ..LogConfig::default() };
    let mut writer =
        manager.create(&name(0), TOPIC_ID, config).unwrap().take_lease(lease(2)).unwrap();
    let starts = [250_000, 250_001]
        .map(|now_ms| writer.run_maintenance(now_ms, Duration::ZERO, 2).unwrap().log_start);
    assert_eq!(starts, [0, 2]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "an operator moves and links the directory")]
fn the_journal_waits_for_a_linked_disk_that_is_mounted_late() {
    let mut bed = Bed::new();
    journal_two_logs(bed.manager(), || ());
    let [link, unmounted, target] =
        ["orders-0", "unmounted", "target"].map(|name| bed.dir.path().join(name));
    let segment = link.join(file_name(0, LOG));
    write_file(&segment, &read_file(&segment)[..batch(1).size_bytes()]);
    std::fs::rename(&link, &unmounted).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let create = |bed: &Bed| bed.manager().create(&name(0), TOPIC_ID, LogConfig::default());
    assert_eq!((bed.load().failed.len(), bed.manager().shutdown(-1)), (1, 0));
    bed.load();
    assert!(create(&bed).is_err());
    std::fs::rename(&unmounted, &target).unwrap();
    assert_eq!(create(&bed).unwrap().view().log_end(), 2);
    assert_eq!(bed.manager().losses(), []);
}

#[test]
fn an_outdated_log_start_checkpoint_restores_no_deleted_record() {
    let (mut bed, ..) = bed_with_a_tail();
    let path = bed.dir.path().join(crate::format::checkpoint::LOG_START);
    let outdated = read_file(&path);
    bed.crash().take_lease(lease(2)).unwrap().delete_records(2, 9).unwrap();
    bed.manager().shutdown(-1);
    write_file(&path, &outdated);
    assert_eq!(bed.crash().view().log_start(), 2);
}

#[test]
fn compaction_stops_at_a_wrong_base_offset() {
    let (mut bed, ..) = bed_with_a_tail();
    flip(&bed, 7);
    let log = bed.crash();
    log.set_config(LogConfig { compact: true, ..LogConfig::default() });
    log.view().set_high_watermark(9);
    let limits = CleaningLimits {
        keys_bytes: 10_000,
        load_factor: 0.9,
        buffer_bytes: 1,
        copy_lag_max_ms: 0,
    };
    let cleaning = bed.manager().begin_cleaning(&log, &log.dirt(2_000).unwrap(), limits);
    assert!(matches!(cleaning.unwrap().step(), Err(LogError::Corrupt { .. })));
    assert_eq!(log.damage(), Some(0));
}

#[test]
fn the_deleted_directory_of_an_earlier_topic_does_not_hide_a_missing_one() {
    let mut bed = Bed::new();
    bed.manager().create(&partition(), Uuid::ONE, LogConfig::default()).unwrap();
    bed.manager().delete(&partition()).unwrap();
    append(&mut bed.create(LogConfig::default()).take_lease(lease(1)).unwrap(), batch(5));
    bed.manager().shutdown(-1);
    odeon_kernel::Disk::remove_dir_all(&RealDisk, &bed.folder()).unwrap();
    for _ in 0..2 {
        bed.load();
        assert_eq!(bed.manager().losses(), [(partition(), TOPIC_ID)]);
    }
    let mut writer = bed.create(LogConfig::default()).take_lease(lease(2)).unwrap();
    writer.accept_loss().unwrap();
    assert_eq!(append(&mut writer, batch(1)).base_offset, 5);
}

#[test]
fn an_impossible_epoch_in_the_last_batch_is_damage_for_a_leader_and_a_follower() {
    for leads in [true, false] {
        let (mut bed, path, size) = bed_with_a_tail();
        let mut bytes = read_file(&path);
        let at = bytes.len() - size + 13;
        bytes[at] ^= 1;
        write_file(&path, &bytes);
        let log = bed.crash();
        let mut writer = log.take_lease(lease(2)).unwrap();
        match leads {
            true => writer.begin_epoch().unwrap(),
            false => assert_eq!(writer.truncate_to(20).unwrap(), 9),
        }
        assert_eq!(log.damage(), Some(6));
        writer.accept_loss().unwrap();
        assert_eq!(read_from(&log.reader(), 6), [(6, 3)]);
    }
}
