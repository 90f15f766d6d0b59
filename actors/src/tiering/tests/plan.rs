//! The planner, on logs whose records have one byte each and their offsets as timestamps.

use odeon_log::ClosedSegment;
use odeon_model::Uuid;
use odeon_model::config::Tiering;
use proptest::prelude::*;

use crate::tiering::plan::{LocalLog, assert_successor, log_start, uploads};
use crate::tiering::{Manifest, RemoteSegment};

/// Returns a log that ends at offset 100, and has segments of `size` records from `local_start` on.
fn log(local_start: i64, size: i64) -> LocalLog {
    let bases: Vec<i64> = (local_start..100).step_by(size as usize).collect();
    let segment = |pair: &[i64]| ClosedSegment {
        base_offset: pair[0],
        end_offset: pair[1],
        size_bytes: size as u64,
        newest_ms: pair[1] - 1,
        is_aged_out: false,
    };
    let active_base = bases[bases.len() - 1];
    LocalLog {
        log_start: 0,
        local_start,
        last_stable_offset: 100,
        high_watermark: 100,
        closed: bases.windows(2).map(segment).collect(),
        active_base,
        active_bytes: (100 - active_base) as u64,
        retention_ms: None,
        retention_bytes: None,
        tiering: Tiering {
            owner: Uuid::ONE,
            local_retention_ms: -1,
            local_retention_bytes: -1,
            copy_lag_ms: 0,
            copy_lag_bytes: -1,
            is_copy_disabled: false,
            roll_ms: 1,
        },
    }
}

proptest! {
    #[test]
    fn retention_is_never_early_and_late_by_at_most_two_segments(
        (count, remote_size, local_size, overlap) in (0..10_i64, 1..10_i64, 1..10_i64, 0..50_i64),
        (limit, by_size) in (0..120_i64, any::<bool>()),
    ) {
        let segment = |index: i64| RemoteSegment {
            base_offset: index * remote_size,
            end_offset: (index + 1) * remote_size,
            size_bytes: remote_size as u32,
            newest_ms: (index + 1) * remote_size - 1,
            ..RemoteSegment::default()
        };
        let manifest = Manifest { segments: (0..count).map(segment).collect(), ..Manifest::default() };
        let mut log = log((manifest.next_offset() - overlap).max(0), local_size);
        log.retention_bytes = by_size.then_some(limit as u64);
        log.retention_ms = Some(if by_size { i64::MAX } else { limit });
        for _ in 0..3 {
            log.log_start = log_start(&manifest, &log, 100);
            prop_assert!((limit.min(100)..limit + 20).contains(&(100 - log.log_start)), "{}", log.log_start);
        }
    }
}

#[test]
fn without_a_manifest_old_timestamps_expire_only_once_their_append_is_old_too() {
    let (manifest, mut log) = (Manifest::default(), log(50, 10));
    log.retention_ms = Some(20);
    assert_eq!(log_start(&manifest, &log, 100), 0);
    log.closed[0].is_aged_out = true;
    assert_eq!(log_start(&manifest, &log, 100), 60);
    log.retention_bytes = Some(20);
    assert_eq!(log_start(&manifest, &log, 100), 80);
}

#[test]
fn a_stable_segment_is_due_when_it_reaches_either_lag() {
    let due =
        |log: &LocalLog| uploads(log, 15, 100).iter().map(|one| one.end_offset).collect::<Vec<_>>();
    let mut log = log(0, 10);
    log.last_stable_offset = 55;
    assert_eq!(due(&log), [20, 30, 40, 50]);
    log.tiering.copy_lag_ms = -1;
    assert!(due(&log).is_empty());
    log.tiering.local_retention_ms = 71;
    assert_eq!(due(&log), [20, 30]);
    log.tiering.copy_lag_bytes = 60;
    assert_eq!(due(&log), [20, 30, 40]);
    log.tiering.is_copy_disabled = true;
    assert!(due(&log).is_empty());
}

/// Replaces a manifest of the offsets 0 to 19, for a log that starts at 10 and is stable up to 30.
fn replace_manifest(start: i64, bases: &[i64]) {
    let manifest = |start: i64, bases: &[i64]| {
        let segment = |base: &i64| RemoteSegment {
            base_offset: *base,
            end_offset: base + 10,
            ..RemoteSegment::default()
        };
        Manifest {
            log_start: start,
            segments: bases.iter().map(segment).collect(),
            ..Manifest::default()
        }
    };
    let local = LocalLog { log_start: 10, last_stable_offset: 30, ..log(20, 10) };
    assert_successor(&manifest(0, &[0, 10]), &manifest(start, bases), &local);
}

#[test]
#[should_panic(expected = "from 0 to 20, but the log starts at 10")]
fn a_manifest_that_starts_after_its_log_panics() {
    replace_manifest(20, &[20]);
}

#[test]
#[should_panic(expected = "would drop a segment")]
fn a_manifest_that_drops_a_needed_segment_panics() {
    replace_manifest(10, &[]);
}

#[test]
#[should_panic(expected = "after the last stable offset 30")]
fn a_manifest_that_adds_unstable_records_panics() {
    replace_manifest(10, &[10, 20, 30]);
}
