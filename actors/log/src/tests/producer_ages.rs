//! The idle time of producers survives a restart.

use super::*;

const DAY_MS: i64 = 86_400_000;

fn expired_at(bed: &Bed, writer: &mut LogWriter, now_ms: i64) -> usize {
    bed.manager().age_producers(now_ms);
    writer.expire_producers(now_ms).unwrap()
}

#[test]
fn a_producer_expires_a_day_after_its_last_batch_despite_restarts_and_other_writes() {
    for end in [Bed::restart, Bed::crash] {
        let mut bed = Bed::simulated();
        let mut writer = bed.create(LogConfig::default()).take_lease(lease(0)).unwrap();
        append(&mut writer, idempotent(0, 0, 1));
        for quarter in 0..4 {
            assert_eq!(expired_at(&bed, &mut writer, DAY_MS + i64::from(quarter) * DAY_MS / 4), 0);
            append(&mut writer, batch(1));
            drop(writer);
            writer = end(&mut bed).take_lease(lease(quarter + 1)).unwrap();
        }
        assert_eq!(expired_at(&bed, &mut writer, 2 * DAY_MS - 1), 0);
        assert_eq!(expired_at(&bed, &mut writer, 2 * DAY_MS), 1);
    }
}

#[test]
fn a_batch_that_replaces_a_truncated_one_does_not_inherit_its_age() {
    let bed = Bed::simulated();
    let log = bed.create(LogConfig::default());
    let mut writer = log.take_lease(lease(0)).unwrap();
    append(&mut writer, idempotent(0, 0, 5));
    assert_eq!(expired_at(&bed, &mut writer, DAY_MS), 0);
    writer.truncate_to(0).unwrap();
    let mut writer = log.take_lease(lease(1)).unwrap();
    append(&mut writer, idempotent(1, 0, 5));
    assert_eq!(expired_at(&bed, &mut writer, 2 * DAY_MS), 0);
    assert_eq!(expired_at(&bed, &mut writer, 3 * DAY_MS), 1);
}
