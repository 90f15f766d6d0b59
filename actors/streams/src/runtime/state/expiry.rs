//! Finds the start of a changelog that holds only expired rows. Retention cannot: it follows the wall clock, and would
//! delete the windows that idle input keeps open.

use serde::{Deserialize, Serialize};

use super::DAY_MS;

const HOUR_MS: i64 = DAY_MS / 24;
/// With this many spans, the last one grows.
const MAX_SPANS: usize = 256;

/// Consecutive records of a changelog, usually those of one hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    /// The offset after them.
    end: i64,
    written_at_ms: i64,
    /// The highest time in their keys.
    time: i64,
}

/// The records of a changelog that have not been purged, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Spans(Vec<Span>);

impl Spans {
    /// Adds records up to the offset `end`, of which none has a greater key.
    pub(super) fn add(&mut self, end: i64, key: &[u8], written_at_ms: i64) {
        let time = key.first_chunk().copied().map_or(0, i64::from_be_bytes);
        let is_full = self.0.len() >= MAX_SPANS;
        match self.0.last_mut() {
            Some(last) if is_full || written_at_ms / HOUR_MS <= last.written_at_ms / HOUR_MS => {
                (last.end, last.time) = (end.max(last.end), time.max(last.time));
                last.written_at_ms = written_at_ms.max(last.written_at_ms);
            }
            _ => self.0.push(Span { end, written_at_ms, time }),
        }
    }

    /// Removes the leading spans that have expired, and returns their end. Standbys and mirrors get a day to read them.
    pub(super) fn take_expired(&mut self, expired_before: i64, now_ms: i64) -> Option<i64> {
        let is_dead =
            |span: &&Span| span.time < expired_before && span.written_at_ms < now_ms - DAY_MS;
        let count = self.0.iter().take_while(is_dead).count();
        self.0.drain(..count).next_back().map(|span| span.end)
    }
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;

    use super::*;

    #[test]
    fn no_live_or_recent_row_is_purged_and_all_dead_ones_are() {
        for seed in 0..10 {
            let (rng, mut spans, mut rows) = (Rng::from_seed(seed), Spans::default(), Vec::new());
            let (mut now, mut expired_before) = (0, 0);
            for end in 1..=500 {
                now += rng.below(4).cast_signed() * HOUR_MS / 2;
                expired_before += rng.below(seed + 1).cast_signed();
                let time: i64 = expired_before + rng.below(200).cast_signed();
                rows.push((time, now));
                spans.add(end, &time.to_be_bytes(), now);
                let purged = &rows[..spans.take_expired(expired_before, now).unwrap_or(0) as usize];
                assert!(
                    purged.iter().all(|(time, at)| *time < expired_before && *at < now - DAY_MS)
                );
                assert!(spans.0.len() <= MAX_SPANS);
            }
            assert_eq!(spans.take_expired(i64::MAX, now + 2 * DAY_MS), Some(500));
        }
    }
}
