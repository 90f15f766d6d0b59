//! A mirror's batches, with their gaps.

use super::transactions::{marker, unnumbered};
use super::*;

const FAR: i64 = 5_000_000_000;

fn mirror(writer: &mut LogWriter, mut batch: PreparedBatch, offset: i64) {
    batch.set_base_offset(offset);
    batch.set_leader_epoch(77);
    writer.stage_mirrored(batch).unwrap();
    writer.write().unwrap();
    sync(writer);
}

fn with_records(log: &Log) -> Vec<(i64, i32)> {
    let mut batches = read_from(&log.reader(), log.view().log_start());
    batches.retain(|(_, count)| *count > 0);
    batches
}

#[test]
fn gaps_of_any_size_are_no_damage_after_a_stop_a_kill_or_a_power_cut() {
    for seed in 0..30 {
        let (mut bed, rng) = (Bed::simulated(), Rng::from_seed(seed));
        let (mut log, mut expected) = (bed.create(small_segments()), Vec::new());
        for epoch in 0..5 {
            let mut writer = log.take_lease(lease(epoch)).unwrap();
            writer.begin_epoch().unwrap();
            for _ in 0..2 {
                let gaps = [0, 1, 9, (1 << 31) - 3, (1 << 31) - 2, 1 << 31, FAR];
                let offset = writer.staged_end() + gaps[rng.below(7) as usize];
                // Larger than a segment.
                mirror(&mut writer, batch_at(&[1, 2, 3], 400 * rng.below(2) as usize), offset);
                expected.push((offset, 3));
            }
            writer.advance_to(writer.staged_end() + FAR * rng.below(2) as i64).unwrap();
            let end = writer.write().unwrap().log_end;
            sync(&mut writer);
            if rng.below(2) == 0 {
                let (start, _) = expected[expected.len() - 2];
                writer.delete_records(start + 1, end).unwrap();
                writer.save_log_start().unwrap();
                expected.drain(..expected.len() - 2);
            }
            let start = log.view().log_start();
            drop((writer, log));
            log = bed.end_somehow(&rng, small_segments());
            assert_eq!((log.view().log_start(), log.view().log_end()), (start, end), "seed {seed}");
            assert_eq!(with_records(&log), expected, "seed {seed}");
            assert_eq!(log.reader().epoch_at(end - 1), Some(epoch));
            assert!(log.is_whole(), "seed {seed}");
        }
    }
}

#[test]
fn an_epoch_starts_at_the_same_offset_on_a_follower() {
    let (bed, other) = (Bed::simulated(), Bed::simulated());
    let (log, copy) = (bed.create(LogConfig::default()), other.create(LogConfig::default()));
    for (epoch, offset) in [(0, 100), (1, 200)] {
        let mut writer = log.take_lease(lease(epoch)).unwrap();
        writer.begin_epoch().unwrap();
        mirror(&mut writer, batch(2), offset);
    }
    let mut follower = copy.take_lease(lease(1)).unwrap();
    for batch in split_batches(log.reader().read(0, 1 << 20, i64::MAX, true).unwrap().records) {
        let batch = PreparedBatch::from_trusted(batch.unwrap().1).unwrap();
        follower.stage(batch, Origin::Replica).unwrap();
    }
    follower.write().unwrap();
    assert_eq!(copy.reader().epochs(), log.reader().epochs());
    assert_eq!(copy.reader().end_offset_for_epoch(0), Some((0, 102)));
}

#[test]
fn a_copy_forgets_producers_without_an_open_transaction_when_half_the_limit_is_used() {
    let bed = Bed::simulated();
    let limit = bed.manager().producer_limit();
    let mut writer = bed.create(LogConfig::default()).take_lease(lease(0)).unwrap();
    writer.begin_epoch().unwrap();
    mirror(&mut writer, idempotent(0, 9, 1), 0);
    mirror(&mut writer, unnumbered(7, 1), 1);
    mirror(&mut writer, marker(8, 0, true), 2);
    for (max, is_copy, used) in [(8, true, 3), (6, false, 3), (6, true, 1)] {
        limit.set_max(max);
        writer.shed_producers(|| is_copy).unwrap();
        assert_eq!(limit.used(), used);
    }
    assert!(writer.is_in_transaction(7));
}
