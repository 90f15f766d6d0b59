//! Which bytes are compared with their checksums next: the logs one after the other, round after round.

use std::collections::VecDeque;

use odeon_log::{Log, LogManager};
use odeon_model::Offset;

/// Reads of one step, most of which may find little.
const READS_MAX: usize = 64;
/// A round lasts at least as long as so many bytes take: a node that holds little would read all of it with
/// every step, beside those who wait for a record.
const ROUND_BYTES: usize = 64 << 20;

/// How far a round has got.
#[derive(Debug, Default)]
pub(super) struct Scrubbing {
    /// The logs that are still to be read.
    logs: VecDeque<Log>,
    /// Up to where the first of them is.
    scrubbed_to: Offset,
    /// What is left of [`ROUND_BYTES`].
    round_bytes: usize,
}

impl Scrubbing {
    /// The time for so many bytes has passed; whether there is something to read.
    pub(super) fn is_due(&mut self, manager: &LogManager, step_bytes: usize) -> bool {
        self.round_bytes = self.round_bytes.saturating_sub(step_bytes);
        if step_bytes > 0 && self.round_bytes == 0 && self.logs.is_empty() {
            let has_records = |log: &Log| log.view().local_start() < log.view().log_end();
            self.logs = manager.logs().into_iter().filter(has_records).collect();
            self.round_bytes = ROUND_BYTES;
        }
        !self.logs.is_empty()
    }

    /// Reads about so many bytes, and returns the logs in which it found damage. Blocks.
    pub(super) fn step(&mut self, mut left_bytes: usize) -> Vec<Log> {
        let mut damaged = Vec::new();
        for _ in 0..READS_MAX {
            let Some(log) = self.logs.front().filter(|_| left_bytes > 0) else {
                break;
            };
            let from = self.scrubbed_to.max(log.view().local_start());
            match log.reader().verify(from, left_bytes) {
                Ok(verified) if verified.damage.is_some() => damaged.push(log.clone()),
                Ok(verified) if verified.bytes > 0 => {
                    left_bytes = left_bytes.saturating_sub(verified.bytes);
                    self.scrubbed_to = verified.next;
                    continue;
                }
                // At its end, or cut, or closed, or its directory is offline.
                _ => {}
            }
            self.logs.pop_front();
            self.scrubbed_to = 0;
        }
        damaged
    }
}
