//! Decides which part of a log may be compacted, and whether a pass is due.

use std::ops::Range;

use odeon_model::Offset;

use crate::config::LogConfig;

/// The properties of a closed segment that the decision needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Closed {
    /// The base offset of the next segment.
    pub(super) end: Offset,
    pub(super) size_bytes: u64,
    /// The times of the oldest and the newest record, in ms since 1970. Only set if the topic has a compaction lag.
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
}

/// The cleanable part of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dirt {
    /// The offsets whose keys a pass would collect, in order to remove older records with those keys.
    pub offsets: Range<Offset>,
    /// The size of the segments with those offsets.
    pub dirty_bytes: u64,
    /// The size of those segments and all earlier ones.
    pub total_bytes: u64,
    /// Whether `min.cleanable.dirty.ratio` or `max.compaction.lag.ms` is exceeded.
    pub is_due: bool,
    /// When to check again even if no segment is closed until then, in ms since 1970.
    pub look_again_ms: Option<i64>,
}

/// Finds the cleanable part of a log that is compacted up to `first_dirty`. Records after `bound` must not be compacted
/// yet, for example because they are not on disk or their transaction is open.
pub(super) fn cleanable(
    closed: &[Closed],
    first_dirty: Offset,
    bound: Offset,
    now_ms: i64,
    config: &LogConfig,
) -> Dirt {
    let (clean, dirty): (Vec<Closed>, Vec<Closed>) =
        closed.iter().partition(|segment| segment.end <= first_dirty);
    let mut dirt = Dirt {
        offsets: first_dirty..first_dirty,
        dirty_bytes: 0,
        total_bytes: clean.iter().map(|segment| segment.size_bytes).sum(),
        is_due: false,
        look_again_ms: None,
    };
    let mut oldest_ms = i64::MAX;
    for segment in dirty {
        let old_enough_ms = segment.last_ms.saturating_add(config.min_compaction_lag_ms);
        let waits = match segment.end > bound {
            true => Some(now_ms),
            false => Some(old_enough_ms).filter(|old_enough_ms| {
                config.min_compaction_lag_ms > 0 && *old_enough_ms >= now_ms
            }),
        };
        if waits.is_some() {
            dirt.look_again_ms = waits;
            break;
        }
        dirt.offsets.end = segment.end;
        dirt.dirty_bytes += segment.size_bytes;
        dirt.total_bytes += segment.size_bytes;
        if segment.first_ms > 0 {
            oldest_ms = oldest_ms.min(segment.first_ms);
        }
    }
    let too_late_ms = oldest_ms.saturating_add(config.max_compaction_lag_ms);
    let ratio = dirt.dirty_bytes as f64 / dirt.total_bytes.max(1) as f64;
    dirt.is_due =
        dirt.dirty_bytes > 0 && (ratio > config.min_cleanable_dirty_ratio || too_late_ms < now_ms);
    if !dirt.is_due && too_late_ms < i64::MAX {
        let earlier = dirt.look_again_ms.unwrap_or(i64::MAX);
        dirt.look_again_ms = Some(earlier.min(too_late_ms.saturating_add(1)));
    }
    dirt
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_000_000;

    /// Four segments of 100 bytes, 10 offsets and one second each.
    fn closed() -> Vec<Closed> {
        let segment = |n: i64| Closed {
            end: n * 10 + 10,
            size_bytes: 100,
            first_ms: 900_000 + n * 1_000,
            last_ms: 900_999 + n * 1_000,
        };
        (0..4).map(segment).collect()
    }

    fn look(first_dirty: Offset, bound: Offset, config: &LogConfig) -> Dirt {
        cleanable(&closed(), first_dirty, bound, NOW, config)
    }

    #[test]
    fn a_log_is_due_when_more_than_the_ratio_of_it_is_dirty() {
        let config = LogConfig::default();
        let half = look(20, 40, &config);
        assert_eq!((half.dirty_bytes, half.total_bytes), (200, 400));
        assert!(!half.is_due);
        assert_eq!(half.look_again_ms, None, "nothing changes by itself");
        let more = look(19, 40, &config);
        assert!(more.is_due && more.offsets == (19..40));
        assert!(!look(40, 40, &config).is_due);
    }

    #[test]
    fn compaction_stops_at_the_first_unstable_or_too_recent_segment() {
        let config = LogConfig::default();
        let undecided = look(0, 25, &config);
        assert_eq!(undecided.offsets, 0..20);
        assert_eq!(undecided.look_again_ms, Some(NOW));
        let lag = LogConfig { min_compaction_lag_ms: NOW - 901_500, ..config };
        let young = look(0, 40, &lag);
        assert_eq!(young.offsets, 0..10);
        assert_eq!(young.look_again_ms, Some(901_999 + NOW - 901_500));
    }

    #[test]
    fn compaction_is_due_after_the_maximum_lag_whatever_the_dirty_ratio() {
        let config =
            |max_compaction_lag_ms| LogConfig { max_compaction_lag_ms, ..LogConfig::default() };
        let later = look(30, 40, &config(NOW - 903_000));
        assert_eq!((later.is_due, later.look_again_ms), (false, Some(NOW + 1)));
        assert!(look(30, 40, &config(NOW - 903_001)).is_due);
    }
}
