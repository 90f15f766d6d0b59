//! Decides what to expire and what to upload. Pure.
//!
//! Total retention counts each offset at most once: the manifest's segments, then the local ones after the tiered end.
//!
//! Without a manifest, a local segment expires by time only if it was also appended that long ago. Replicas roll at
//! different offsets, so an upload begins at the tiered end.

use odeon_log::ClosedSegment;
use odeon_model::Offset;
use odeon_model::config::Tiering;

use super::Manifest;

/// A leader's log and settings at one moment.
#[derive(Debug, Clone)]
pub(super) struct LocalLog {
    pub(super) log_start: Offset,
    pub(super) local_start: Offset,
    pub(super) last_stable_offset: Offset,
    pub(super) high_watermark: Offset,
    pub(super) closed: Vec<ClosedSegment>,
    pub(super) active_base: Offset,
    pub(super) active_bytes: u64,
    /// `None` is unlimited.
    pub(super) retention_ms: Option<i64>,
    pub(super) retention_bytes: Option<u64>,
    pub(super) tiering: Tiering,
}

/// Returns the offset at which the log should start.
pub(super) fn log_start(manifest: &Manifest, log: &LocalLog, now_ms: i64) -> Offset {
    let mut start = log.log_start.max(manifest.log_start);
    let remote = manifest.segments_from(start);
    let tiered_end = remote.last().map_or(0, |last| last.end_offset);
    // A local segment that overlaps the remote ones counts as empty, which can only postpone a deletion.
    let counted =
        |base_offset: Offset, bytes: u64| if base_offset < tiered_end { 0 } else { bytes };
    // Remote segments that the manifest lacks may have newer timestamps than the local ones.
    let has_unknown = tiered_end.max(start) < log.local_start;
    let local = log.closed.iter().filter(|one| one.end_offset > tiered_end.max(start));
    let segments: Vec<(Offset, u64, i64)> = remote
        .iter()
        .map(|one| (one.end_offset, u64::from(one.size_bytes), one.newest_ms))
        .chain(local.map(|one| {
            (
                one.end_offset,
                counted(one.base_offset, one.size_bytes),
                if has_unknown && !one.is_aged_out { now_ms } else { one.newest_ms },
            )
        }))
        .collect();
    let size =
        segments.iter().map(|one| one.1).sum::<u64>() + counted(log.active_base, log.active_bytes);
    let mut excess = log.retention_bytes.map_or(0, |limit| size.saturating_sub(limit));
    for (end_offset, bytes, newest_ms) in segments {
        let is_surplus = excess > 0 && excess >= bytes;
        let is_old = log.retention_ms.is_some_and(|limit| now_ms.saturating_sub(newest_ms) > limit);
        if end_offset > log.high_watermark || !(is_surplus || is_old) {
            break;
        }
        excess = excess.saturating_sub(bytes);
        start = end_offset;
    }
    start
}

/// Returns the segments that are due for upload, if all offsets before `from` are uploaded or deleted.
///
/// A segment is due when it has reached either `remote.copy.lag.ms` or `remote.copy.lag.bytes` (KIP-1241).
pub(super) fn uploads(log: &LocalLog, from: Offset, now_ms: i64) -> &[ClosedSegment] {
    let tiering = &log.tiering;
    if tiering.is_copy_disabled {
        return &[];
    }
    let limit =
        |lag: i64, local_retention: i64| u64::try_from(lag).or(u64::try_from(local_retention)).ok();
    let lag_ms = limit(tiering.copy_lag_ms, tiering.local_retention_ms);
    let lag_bytes = limit(tiering.copy_lag_bytes, tiering.local_retention_bytes);
    let pending = &log.closed[log.closed.partition_point(|one| one.end_offset <= from)..];
    let mut newer_bytes = log.active_bytes + pending.iter().map(|one| one.size_bytes).sum::<u64>();
    let due = pending.iter().take_while(|one| {
        newer_bytes -= one.size_bytes;
        let age_ms = u64::try_from(now_ms.saturating_sub(one.newest_ms)).unwrap_or(0);
        one.end_offset <= log.last_stable_offset
            && (lag_ms.is_some_and(|lag| age_ms >= lag)
                || lag_bytes.is_some_and(|lag| newer_bytes >= lag))
    });
    &pending[..due.count()]
}

/// Asserts that `next` may replace `current`. Its commit lets the sweep delete the objects that it no longer lists, and
/// local retention the segments that it adds.
pub(super) fn assert_successor(current: &Manifest, next: &Manifest, log: &LocalLog) {
    let start = next.log_start;
    assert!(
        (current.log_start..=current.log_start.max(log.log_start)).contains(&start),
        "a manifest would move the log start from {} to {start}, but the log starts at {}",
        current.log_start,
        log.log_start
    );
    assert!(
        next.segments.starts_with(current.segments_from(start)),
        "a manifest would drop a segment after the log start {start}"
    );
    assert!(
        next.next_offset() <= current.next_offset().max(start).max(log.last_stable_offset),
        "a manifest would add records after the last stable offset {}",
        log.last_stable_offset
    );
}
