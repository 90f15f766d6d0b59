//! Transactions as a log sees them.

use odeon_records::{ControlRecord, control_batch};

use super::*;

/// A transactional batch of a producer.
fn data(producer_id: i64, epoch: i16, sequence: i32, count: usize) -> PreparedBatch {
    let mut builder =
        BatchBuilder::new().producer(producer_id, epoch, sequence).transactional(true);
    for _ in 0..count {
        builder.push(1_000, None, Some(b"value"), &[]).unwrap();
    }
    PreparedBatch::from_trusted(Bytes::from(builder.build().unwrap())).unwrap()
}

/// One without sequence numbers, as coordinators write.
pub(super) fn unnumbered(producer_id: i64, count: usize) -> PreparedBatch {
    data(producer_id, 0, -1, count)
}

pub(super) fn marker(producer_id: i64, epoch: i16, commits: bool) -> PreparedBatch {
    let coordinator_epoch = 5;
    let marker = match commits {
        true => ControlRecord::Commit { coordinator_epoch },
        false => ControlRecord::Abort { coordinator_epoch },
    };
    control_batch(marker, producer_id, epoch, 1_000).unwrap()
}

fn is_outside(refused: Result<Staged>) -> bool {
    matches!(refused, Err(LogError::InvalidTxnState { .. }))
}

#[test]
fn only_a_verified_batch_begins_a_transaction() {
    let bed = Bed::new();
    let log = bed.create(LogConfig::default());
    let mut writer = log.take_lease(lease(0)).unwrap();
    assert!(is_outside(writer.stage(data(1, 0, 0, 1), Origin::Client)));
    writer.stage(data(1, 0, 0, 1), Origin::Verified).unwrap();
    writer.stage(data(1, 0, 1, 1), Origin::Client).unwrap();
    let mut plain = BatchBuilder::new().producer(1, 0, 2);
    plain.push(1_000, None, None, &[]).unwrap();
    let plain = PreparedBatch::from_trusted(Bytes::from(plain.build().unwrap())).unwrap();
    assert!(is_outside(writer.stage(plain.clone(), Origin::Client)));
    writer.stage(marker(1, 0, true), Origin::Coordinator).unwrap();
    assert!(is_outside(writer.stage(data(1, 0, 2, 1), Origin::Client)));
    let again = writer.stage(data(1, 0, 1, 1), Origin::Client).unwrap();
    assert!(again.duplicate, "what is there already needs no word");
    writer.stage(plain, Origin::Client).unwrap();
}

#[test]
fn a_late_marker_ends_no_newer_transaction() {
    let bed = Bed::new();
    let log = bed.create(LogConfig::default());
    let mut writer = log.take_lease(lease(0)).unwrap();
    writer.stage(data(1, 0, 0, 1), Origin::Verified).unwrap();
    let late = writer.stage(marker(1, 0, false), Origin::BumpedMarker);
    assert!(matches!(late, Err(LogError::InvalidProducerEpoch { .. })));
    let ended = writer.stage(marker(1, 1, true), Origin::BumpedMarker).unwrap();
    assert_eq!((ended.base_offset, ended.duplicate), (1, false));
    let again = writer.stage(marker(1, 1, true), Origin::BumpedMarker).unwrap();
    assert_eq!((again.last_offset, again.duplicate), (1, true));
    writer.stage(data(1, 1, 0, 1), Origin::Verified).unwrap();
    let late = writer.stage(marker(1, 1, true), Origin::BumpedMarker);
    assert!(matches!(late, Err(LogError::InvalidProducerEpoch { .. })));
}

/// A log of several segments in which every third transaction is aborted, and what says so.
pub(super) fn with_aborted(bed: &Bed) -> (Log, Vec<AbortedTxn>) {
    let log = bed.create(small_segments());
    let mut writer = log.take_lease(lease(0)).unwrap();
    writer.stage(unnumbered(9, 1), Origin::Coordinator).unwrap();
    for n in 0..30 {
        let (producer_id, commits) = (n % 4, n % 3 > 0);
        for batch in [unnumbered(producer_id, 2), marker(producer_id, 0, commits)] {
            writer.stage(batch, Origin::Coordinator).unwrap();
        }
        writer.write().unwrap();
    }
    sync(&mut writer);
    let aborted = log.reader().aborted(0..i64::MAX).unwrap();
    assert_eq!(aborted.len(), 10);
    assert!(bed.files(".txnindex").len() > 2);
    (log, aborted)
}

#[test]
fn a_corrupt_transaction_index_is_rebuilt_after_a_kill() {
    for damage in [vec![0xff; 34], vec![1; 7]] {
        let mut bed = Bed::new();
        let (log, aborted) = with_aborted(&bed);
        bed.manager().checkpoint();
        drop(log);
        for name in bed.files(".txnindex") {
            append_to(&bed.folder().join(name), &damage);
        }
        let log = bed.crash();
        assert_eq!(log.reader().aborted(0..i64::MAX).unwrap(), aborted);
    }
}

#[expect(clippy::disallowed_methods, reason = "damage behind the log's back")]
fn append_to(path: &Path, more: &[u8]) {
    let bytes = std::fs::read(path).unwrap();
    std::fs::write(path, [&bytes, more].concat()).unwrap();
}

#[test]
fn at_the_producer_limit_only_transactions_add_producers_and_only_by_half() {
    let bed = Bed::simulated();
    bed.manager().producer_limit().set_max(20);
    let log = bed.create(LogConfig::default());
    let mut writer = log.take_lease(lease(0)).unwrap();
    let mut is_rejected = |batch| {
        matches!(writer.stage(batch, Origin::Verified), Err(LogError::TooManyProducers { .. }))
    };
    assert!(!(0..20).any(|id| is_rejected(data(id, 0, 0, 1))));
    assert!(is_rejected(idempotent(0, 0, 1)));
    assert_eq!((20..40).find(|id| is_rejected(data(*id, 0, 0, 1))), Some(30));
    assert!(!is_rejected(data(0, 0, 1, 1)));
}

#[test]
fn at_the_producer_limit_a_running_producer_reaches_another_partition() {
    let bed = Bed::simulated();
    bed.manager().producer_limit().set_max(20);
    let name = odeon_model::TopicPartition::new("orders", 4);
    let other = bed.manager().create(&name, TOPIC_ID, LogConfig::default()).unwrap();
    let logs = [bed.create(LogConfig::default()), other];
    let [mut full, mut other] = logs.each_ref().map(|log| log.take_lease(lease(0)).unwrap());
    for id in 0..20 {
        full.stage(data(id, 0, 0, 1), Origin::Verified).unwrap();
    }
    assert!(full.stage(idempotent(0, 0, 1), Origin::Client).is_err());
    other.stage(idempotent(0, 0, 1), Origin::Client).unwrap();
    full.stage(idempotent(0, 0, 1), Origin::Client).unwrap();
}
