//! Compaction of a log while a copy of it is behind.

use odeon_kernel::Disk;

use super::*;
use crate::tests::compact::{LIMITS, all_content, eager, pairs};

const DELETED: u8 = 0;

fn put(writer: &mut LogWriter, key: u8, value: Option<i64>) {
    append(writer, pairs(BatchBuilder::new(), &[(key, value)]));
}

/// Returns the values that the log has for the deleted key.
fn remains(log: &Log) -> Vec<Option<i64>> {
    let records = all_content(log).into_iter().map(|(_, pair)| pair);
    records.filter(|pair| pair.0 == DELETED).map(|pair| pair.1).collect()
}

impl Two {
    /// Returns a log with a tombstone, and a moving copy that has only the record before it.
    fn with_uncopied_tombstone() -> (Self, LogWriter) {
        let two = Self::on(SimDisk::new(clock())).unwrap();
        two.manager.prefer(&partition(), Path::new("/a")).unwrap();
        let log = two.manager.create(&partition(), TOPIC_ID, eager()).unwrap();
        let mut writer = log.take_lease(lease(1)).unwrap();
        (0..30).for_each(|key| put(&mut writer, key, Some(1)));
        assert!(two.begin());
        assert!(matches!(two.step(), MoveStep::Copied(_)));
        put(&mut writer, DELETED, None);
        (two, writer)
    }

    /// Runs the two passes that remove a tombstone.
    fn compact(&self, writer: &mut LogWriter, copy_lag_max_ms: i64) {
        let (log, limits) = (writer.log(), CleaningLimits { copy_lag_max_ms, ..LIMITS });
        for _ in 0..2 {
            put(writer, 1, Some(2));
            writer.roll().unwrap();
            sync(writer);
            log.view().set_high_watermark(log.view().log_end());
            log.set_copied_to(log.view().log_end());
            self.manager.checkpoint();
            let dirt = log.dirt(clock().now_ms()).unwrap();
            let mut pass = self.manager.begin_cleaning(&log, &dirt, limits).unwrap();
            while matches!(pass.step().unwrap(), CleaningStep::Went(_)) {}
        }
    }
}

#[test]
fn a_tombstone_is_kept_until_the_move_is_complete_or_cancelled() {
    for is_cancelled in [false, true] {
        let (two, mut writer) = Two::with_uncopied_tombstone();
        two.compact(&mut writer, i64::MAX);
        assert_eq!(remains(&writer.log()), [None]);
        match is_cancelled {
            true => two.manager.cancel_move(&partition()),
            false => two.finish(),
        }
        assert_eq!(writer.log().shared.copies().hold.to, 31);
        two.manager.checkpoint();
        assert_eq!(writer.log().shared.copies().hold.to, 0);
        two.compact(&mut writer, i64::MAX);
        assert_eq!(remains(&writer.log()), []);
    }
}

#[test]
fn a_move_that_missed_a_tombstone_starts_again_even_without_a_valid_provenance_file() {
    let path = Path::new("/a/orders-3/odeon-provenance");
    for fault in ["none", "missing", "corrupt"] {
        let (two, mut writer) = Two::with_uncopied_tombstone();
        two.compact(&mut writer, 0);
        let (expected, disk) = (all_content(&writer.log()), two.disk.clone());
        assert_eq!(remains(&writer.log()), []);
        drop((two, writer));
        disk.kill_process();
        match fault {
            "missing" => disk.remove_file(path).unwrap(),
            "corrupt" => disk.corrupt(path, 2, 0x03).unwrap(),
            _ => {}
        }
        let two = Two::on(disk).unwrap();
        assert_eq!(remains(&two.manager.moves()[0].future), [Some(1)]);
        two.finish();
        assert_eq!(all_content(&two.manager.get(&partition()).unwrap()), expected, "{fault}");
    }
}

#[test]
fn nothing_is_removed_while_a_new_copy_is_below_earlier_removals() {
    let (two, mut writer) = Two::with_uncopied_tombstone();
    two.compact(&mut writer, 0);
    two.step();
    assert!(two.manager.moves()[0].future.view().log_end() > 0);
    assert_eq!(writer.log().removable_to(), 0);
}
