//! Compaction: which records are kept, when the others are removed, and recovery after a kill.

use odeon_records::{BatchHeader, Compression, Limits, records};

use super::transactions::marker;
use super::*;

mod model;
mod swaps;

pub(super) const LIMITS: CleaningLimits =
    CleaningLimits { keys_bytes: 1 << 20, load_factor: 0.9, buffer_bytes: 300, copy_lag_max_ms: 0 };

/// Cleans as soon as something can be cleaned.
pub(super) fn eager() -> LogConfig {
    LogConfig {
        compact: true,
        delete: false,
        min_cleanable_dirty_ratio: 0.0,
        segment_bytes: 1000,
        index_interval_bytes: 100,
        delete_retention_ms: 0,
        file_delete_delay_ms: 0,
        ..LogConfig::default()
    }
}

/// A record: its key, and its value or none.
type Pair = (u8, Option<i64>);

pub(super) fn pairs(builder: BatchBuilder, pairs: &[Pair]) -> PreparedBatch {
    let mut builder = builder;
    for (key, value) in pairs {
        let value = value.map(i64::to_be_bytes);
        let value = value.as_ref().map(|bytes| bytes.as_slice());
        builder.push(1_000, Some(&[*key]), value, &[]).unwrap();
    }
    PreparedBatch::from_trusted(Bytes::from(builder.build().unwrap())).unwrap()
}

/// Compacts a log until no pass is due. Returns the result of the first pass.
fn clean(bed: &Bed, log: &Log) -> Option<Cleaned> {
    let mut first = None;
    loop {
        let dirt = log.dirt(clock().now_ms()).unwrap();
        if !dirt.is_due {
            return first;
        }
        let mut cleaning = bed.manager().begin_cleaning(log, &dirt, LIMITS).unwrap();
        let done = loop {
            match cleaning.step().unwrap() {
                CleaningStep::Went(_) => {}
                CleaningStep::Done(done) => break done,
                CleaningStep::Overtaken => panic!("nothing else changed the log"),
            }
        };
        first.get_or_insert(done);
    }
}

/// Makes everything durable, replicated and closed.
fn settle(bed: &Bed, writer: &mut LogWriter) {
    let log = writer.log();
    writer.roll().unwrap();
    sync(writer);
    log.view().set_high_watermark(log.view().log_end());
    bed.manager().checkpoint();
}

/// All batches of a log.
fn batches(log: &Log) -> Vec<(BatchHeader, Bytes)> {
    let (mut found, mut offset) = (Vec::new(), log.view().log_start());
    loop {
        let read = log.reader().read(offset, 1 << 20, i64::MAX, true).unwrap();
        if read.records.is_empty() {
            return found;
        }
        found.extend(split_batches(read.records).map(Result::unwrap));
        offset = read.next_offset;
    }
}

fn pair(record: &odeon_records::RecordView) -> (i64, Pair) {
    let value = record.value.as_deref();
    let value = value.map(|bytes| i64::from_be_bytes(bytes.try_into().unwrap()));
    (record.offset, (record.key.as_ref().unwrap()[0], value))
}

/// The records of a batch with their offsets.
fn content(batch: &Bytes) -> Vec<(i64, Pair)> {
    let records = records(batch, Limits::default());
    records.map(|record| pair(&record.unwrap())).collect()
}

pub(super) fn all_content(log: &Log) -> Vec<(i64, Pair)> {
    let data = batches(log).into_iter().filter(|(h, _)| !h.is_control());
    data.flat_map(|(_, batch)| content(&batch)).collect()
}

#[test]
fn the_newest_record_of_each_key_stays_at_its_offset() {
    for codec in Compression::ALL {
        let bed = Bed::new();
        let log = bed.create(eager());
        let mut writer = log.take_lease(lease(0)).unwrap();
        let builder = || BatchBuilder::new().codec(codec);
        append(&mut writer, pairs(builder(), &[(1, Some(10)), (2, Some(20)), (3, Some(30))]));
        append(&mut writer, pairs(builder(), &[(2, Some(21))]));
        append(&mut writer, pairs(builder(), &[(3, Some(31)), (4, Some(40))]));
        settle(&bed, &mut writer);
        append(&mut writer, pairs(builder(), &[(4, Some(41))]));
        let done = clean(&bed, &log).unwrap();
        assert_eq!(done.offsets, 0..6);
        assert!(done.bytes_after < done.bytes_before);
        assert!(log.directory().compaction_bytes() >= done.bytes_before + done.bytes_after);
        let wanted = [(0, (1, Some(10))), (3, (2, Some(21))), (4, (3, Some(31)))];
        let wanted = [&wanted[..], &[(5, (4, Some(40))), (6, (4, Some(41)))]].concat();
        assert_eq!(all_content(&log), wanted, "the active segment stays");
        assert_eq!(clean(&bed, &log), None);
    }
}

#[test]
fn what_is_closed_and_on_disk_is_cleaned_before_the_next_regular_checkpoint() {
    let bed = Bed::new();
    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    for value in 0..2 {
        append(&mut writer, pairs(BatchBuilder::new(), &[(1, Some(value))]));
    }
    writer.roll().unwrap();
    log.view().set_high_watermark(log.view().log_end());
    assert_eq!(clean(&bed, &log), None, "a recovery would read it again");
    bed.manager().checkpoint_closed(&[log.partition().clone()]);
    assert!(clean(&bed, &log).is_some());
    assert_eq!(all_content(&log), [(1, (1, Some(1)))]);
}

/// Appends a batch, compacts, and returns whether key 1 has a tombstone.
fn has_tombstone_after(bed: &Bed, writer: &mut LogWriter, records: &[Pair]) -> bool {
    let log = writer.log();
    append(writer, pairs(BatchBuilder::new(), records));
    settle(bed, writer);
    clean(bed, &log).unwrap();
    all_content(&log).iter().any(|(_, pair)| *pair == (1, None))
}

#[test]
fn a_later_pass_removes_an_expired_tombstone() {
    let bed = Bed::new();
    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    let mut go = |records: &[Pair]| has_tombstone_after(&bed, &mut writer, records);
    assert!(!go(&[(1, Some(0))]));
    assert!(go(&[(1, None), (9, Some(0))]), "readers may have missed it");
    assert!(!go(&[(2, Some(0))]));
    log.set_config(LogConfig { delete_retention_ms: 1_000_000, ..eager() });
    assert!(go(&[(1, None), (8, Some(0))]) && go(&[(3, Some(0))]));
    let all = batches(&log).into_iter();
    let horizons = all.filter_map(|(header, _)| header.delete_horizon_ms());
    assert_eq!(horizons.count(), 1);
    log.set_config(eager());
    assert!(go(&[(4, Some(0))]), "what was promised holds");
}

#[test]
fn a_recreated_log_does_not_inherit_the_cleaner_checkpoint() {
    let bed = Bed::new();
    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    for value in 0..5 {
        append(&mut writer, pairs(BatchBuilder::new(), &[(1, Some(value))]));
    }
    settle(&bed, &mut writer);
    assert_eq!(clean(&bed, &log).unwrap().offsets, 0..5);
    bed.manager().delete(log.partition()).unwrap();

    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    append(&mut writer, pairs(BatchBuilder::new(), &[(1, Some(0))]));
    append(&mut writer, pairs(BatchBuilder::new(), &[(1, None)]));
    // With an inherited checkpoint, the tombstone would be removed without the record that it deletes.
    for other in 2..9 {
        has_tombstone_after(&bed, &mut writer, &[(other, Some(0))]);
    }
    let keys = all_content(&log).into_iter().map(|(_, (key, _))| key);
    assert_eq!(keys.collect::<Vec<_>>(), (2..9).collect::<Vec<_>>());
}

#[test]
fn aborted_records_are_removed_immediately_and_markers_after_their_records() {
    let bed = Bed::new();
    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    let begun = |id| BatchBuilder::new().producer(id, 0, -1).transactional(true);
    let mut write = |batch| {
        writer.stage(batch, Origin::Coordinator).unwrap();
        writer.write().unwrap();
    };
    write(pairs(begun(1), &[(1, Some(1))]));
    write(pairs(begun(2), &[(1, Some(2)), (2, Some(2))]));
    write(marker(1, 0, true));
    write(marker(2, 0, false));
    write(pairs(begun(3), &[(3, Some(3))]));
    let mut writer = log.take_lease(lease(1)).unwrap();
    settle(&bed, &mut writer);
    append(&mut writer, pairs(BatchBuilder::new(), &[(1, Some(9))]));
    settle(&bed, &mut writer);
    assert_eq!(clean(&bed, &log), None, "a transaction is open");
    writer.stage(marker(3, 0, true), Origin::Coordinator).unwrap();
    writer.write().unwrap();
    settle(&bed, &mut writer);
    clean(&bed, &log).unwrap();
    assert_eq!(all_content(&log), [(5, (3, Some(3))), (6, (1, Some(9)))]);
    let markers = || -> Vec<i64> {
        let control = batches(&log).into_iter().filter(|(h, _)| h.is_control());
        control.map(|(header, _)| header.base_offset).collect()
    };
    assert_eq!(markers(), [3, 4, 7]);
    for (round, left) in (0..).zip([&[3, 4, 7][..], &[7]]) {
        // Use a new epoch, so that the earlier batches are not kept as their producers' last ones.
        for id in [1, 2] {
            let newer =
                pairs(BatchBuilder::new().producer(id, 1, round), &[(id as u8 + 10, Some(0))]);
            writer.stage(newer, Origin::Coordinator).unwrap();
        }
        writer.write().unwrap();
        settle(&bed, &mut writer);
        clean(&bed, &log).unwrap();
        assert_eq!(markers(), left);
    }
}

#[test]
fn a_segment_that_loses_nothing_is_not_written_again() {
    let bed = Bed::simulated();
    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    for key in 0..100 {
        append(&mut writer, pairs(BatchBuilder::new(), &[(key, Some(0)); 1]));
    }
    settle(&bed, &mut writer);
    let before = log.reader().segments();
    let sim = bed.sim.clone().unwrap();
    let written = sim.count(odeon_kernel::sim::DiskOp::Write);
    clean(&bed, &log).unwrap();
    assert_eq!(log.reader().segments(), before);
    // The checkpoint and the provenance file.
    assert_eq!(sim.count(odeon_kernel::sim::DiskOp::Write), written + 2);
}

#[test]
fn repeated_updates_of_a_few_keys_use_bounded_space() {
    let bed = Bed::new();
    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    for round in 0..60 {
        for value in 0..60 {
            let batch = pairs(BatchBuilder::new(), &[(value as u8 % 7, Some(round * 60 + value))]);
            writer.stage(batch, Origin::Client).unwrap();
            writer.write().unwrap();
        }
        settle(&bed, &mut writer);
        clean(&bed, &log).unwrap();
        writer.run_deletions(std::time::Duration::MAX).unwrap();
        let size = log.reader().size_bytes();
        assert!(size < 1_200, "{size} bytes after {round} rounds");
        assert!(log.reader().segments().len() <= 4);
        assert!(bed.files("").len() < 30, "{:?}", bed.files(""));
    }
    let newest: Vec<_> = all_content(&log).iter().map(|(offset, _)| *offset).collect();
    assert_eq!(newest, (3593..3600).collect::<Vec<_>>());
}

#[test]
fn keys_that_exceed_the_table_are_left_to_the_next_pass() {
    let bed = Bed::new();
    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    for round in 0..2 {
        for key in 0..100 {
            append(&mut writer, pairs(BatchBuilder::new(), &[(key, Some(round))]));
        }
    }
    settle(&bed, &mut writer);
    let small = CleaningLimits { keys_bytes: 24 * 20, ..LIMITS };
    let mut cleanings = 0;
    loop {
        let dirt = log.dirt(0).unwrap();
        if !dirt.is_due {
            break;
        }
        let mut cleaning = bed.manager().begin_cleaning(&log, &dirt, small).unwrap();
        while !matches!(cleaning.step().unwrap(), CleaningStep::Done(_)) {}
        cleanings += 1;
        assert!(cleanings < 100);
    }
    assert!(cleanings > 10, "18 keys at a time");
    let wanted: Vec<_> = (0..100).map(|key| (100 + i64::from(key), (key, Some(1)))).collect();
    assert_eq!(all_content(&log), wanted);
}
