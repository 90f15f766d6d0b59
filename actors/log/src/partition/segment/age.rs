//! The age of a segment and of its records, for rolling, retention and the compaction lags.
//!
//! Producers choose timestamps, so they can be missing or wrong. The file's own times fill in for them.

use std::sync::Mutex;

use odeon_kernel::locks::lock;
use odeon_records::BatchHeader;

use super::Segment;
use crate::config::LogConfig;
use crate::error::{At, LogError, Result};

/// A timestamp that is further ahead of the clock than this is reported.
const REPORTED_AHEAD_MS: i64 = 60 * 60 * 1000;

/// What is known about a segment's age, in addition to its timestamps.
#[derive(Debug, Default)]
pub(super) struct Age(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The wall-clock time of the first append.
    first_append_ms: Option<i64>,
    /// Whether any batch has no timestamp. `None` until all batches have been seen.
    has_untimed: Option<bool>,
    has_reported_future: bool,
}

impl Age {
    /// Notes the batch at `position`.
    pub(super) fn note(&self, position: u64, header: &BatchHeader) {
        if position == 0 || is_untimed(header) {
            lock(&self.0).has_untimed = Some(is_untimed(header));
        }
    }
}

fn is_untimed(header: &BatchHeader) -> bool {
    header.max_timestamp < 0 && header.record_count > 0
}

impl Segment {
    /// Starts the segment's age.
    pub(crate) fn note_first_append(&self, now_ms: i64) {
        lock(&self.age.0).first_append_ms = Some(now_ms);
    }

    /// Returns the time since the first append; after a restart, since the file was created.
    pub(crate) fn age_ms(&self, now_ms: i64) -> Result<i64> {
        let mut known = lock(&self.age.0);
        let first_ms = match known.first_append_ms {
            Some(first_ms) => first_ms,
            None => {
                let created_ms = self.log.get()?.created_ms();
                let created_ms = created_ms.at("inspecting", &self.log.path())?;
                // A copy of a file is created after its last modification.
                created_ms.min(self.modified_ms()?)
            }
        };
        // The clock may have been set back.
        let first_ms = *known.first_append_ms.insert(first_ms.min(now_ms));
        Ok(now_ms.saturating_sub(first_ms))
    }

    /// Returns the time of the last write.
    pub(crate) fn modified_ms(&self) -> Result<i64> {
        let modified_ms = self.log.get()?.modified_ms();
        modified_ms.at("inspecting", &self.log.path())
    }

    /// Returns the time of the oldest record, for `max.compaction.lag.ms`: the first batch's timestamp or the time
    /// of its append, whichever is earlier.
    pub(crate) fn oldest_ms(&self, now_ms: i64) -> Result<i64> {
        let appended_ms = now_ms.saturating_sub(self.age_ms(now_ms)?);
        let first = self.first_timestamp()?.filter(|first| *first > 0);
        Ok(first.map_or(appended_ms, |first| first.min(appended_ms)))
    }

    /// Returns the time of the newest record, for a caller that compares its age with `limit_ms`.
    ///
    /// That is the largest timestamp, with two exceptions. Records without a readable timestamp are as old as the
    /// last write. A timestamp in the future counts up to `message.timestamp.after.max.ms` after the last write.
    /// May read the headers of all batches, once.
    pub(crate) fn newest_ms(&self, now_ms: i64, limit_ms: i64, config: &LogConfig) -> Result<i64> {
        let largest = match self.max_timestamp() {
            Ok(largest) if largest.timestamp >= 0 => largest.timestamp,
            Ok(_) | Err(LogError::Corrupt { .. }) => return self.modified_ms(),
            Err(error) => return Err(error),
        };
        if largest > now_ms {
            let allowed_ms = self.modified_ms()?.saturating_add(config.timestamp_after_max_ms);
            let newest_ms = largest.min(allowed_ms);
            self.report_future(newest_ms.saturating_sub(now_ms));
            return Ok(newest_ms);
        }
        let is_old = |time_ms: i64| now_ms.saturating_sub(time_ms) > limit_ms;
        if is_old(largest) {
            let modified_ms = self.modified_ms()?;
            if !is_old(modified_ms) && self.has_untimed()? {
                return Ok(modified_ms);
            }
        }
        Ok(largest)
    }

    fn report_future(&self, ahead_ms: i64) {
        if ahead_ms > REPORTED_AHEAD_MS
            && !std::mem::replace(&mut lock(&self.age.0).has_reported_future, true)
        {
            tracing::warn!(
                path = %self.log.path().display(),
                ahead_ms,
                "segment has a timestamp in the future, which postpones retention and compaction of the partition; \
                 lower the topic's message.timestamp.after.max.ms to limit the delay"
            );
        }
    }

    fn has_untimed(&self) -> Result<bool> {
        if let Some(known) = lock(&self.age.0).has_untimed {
            return Ok(known);
        }
        let file = self.log.get()?;
        let mut walk = self.walk(&*file, 0);
        let found = loop {
            match walk.next() {
                Ok(Some((_, header))) if is_untimed(&header) => break true,
                Ok(Some(_)) => {}
                // Corruption must not keep a segment from being deleted.
                Ok(None) | Err(LogError::Corrupt { .. }) => break false,
                Err(error) => return Err(error),
            }
        };
        Ok(*lock(&self.age.0).has_untimed.get_or_insert(found))
    }
}
