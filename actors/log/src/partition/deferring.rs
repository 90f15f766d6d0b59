//! Decides which appends stay in their segment's [tail](crate::file_io::tail). Pure; times are monotonic.

use std::time::Duration;

use crate::file_io::tail::TAIL_BYTES;

/// Copying a larger append would cost about as much as its write.
const APPEND_BYTES_MAX: u64 = TAIL_BYTES as u64 / 4;
/// Appends that are further apart would not share a write.
const MAX_GAP: Duration = Duration::from_millis(250);
/// A log is busy after this number of appends without such a gap.
const BUSY_APPENDS: u32 = 16;

/// A log's latest appends.
#[derive(Debug, Default)]
pub(crate) struct AppendRate {
    last_at: Duration,
    count: u32,
}

impl AppendRate {
    /// Records an append, and returns whether deferring it is likely to save a write.
    pub(crate) fn note(&mut self, size_bytes: u64, now: Duration) -> bool {
        let continues = now <= self.last_at + MAX_GAP;
        self.count = if continues { self.count.saturating_add(1) } else { 1 };
        self.last_at = now;
        self.count > BUSY_APPENDS && size_bytes <= APPEND_BYTES_MAX
    }
}
