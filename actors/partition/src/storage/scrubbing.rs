//! Verifies the checksums of all logs in rounds, one log after another. Each step reads a bounded amount.

use std::collections::VecDeque;

use odeon_log::{Log, LogManager};
use odeon_model::Offset;

/// The maximum number of reads in one step, which matters if there are many small logs.
const READS_MAX: usize = 64;
/// A round lasts at least as long as scrubbing this many bytes would. Otherwise a node with little data would read all
/// of it in every step, competing with fetches.
const ROUND_BYTES: usize = 64 << 20;

/// The progress of a round.
#[derive(Debug, Default)]
pub(super) struct Scrubbing {
    /// The logs that are still to be read.
    logs: VecDeque<Log>,
    /// The offset up to which the first log is verified.
    scrubbed_to: Offset,
    /// What is left of [`ROUND_BYTES`].
    round_bytes: usize,
}

impl Scrubbing {
    /// Counts one interval of `step_bytes`, and starts a new round if it is due. Returns whether a log is left to read.
    pub(super) fn is_due(&mut self, manager: &LogManager, step_bytes: usize) -> bool {
        self.round_bytes = self.round_bytes.saturating_sub(step_bytes);
        if step_bytes > 0 && self.round_bytes == 0 && self.logs.is_empty() {
            let has_records = |log: &Log| log.view().local_start() < log.view().log_end();
            self.logs = manager.logs().into_iter().filter(has_records).collect();
            self.round_bytes = ROUND_BYTES;
        }
        !self.logs.is_empty()
    }

    /// Reads about `left_bytes`, and returns the logs in which it found corruption. Blocks.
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
                // The log is fully read, truncated or closed, or its directory is offline.
                _ => {}
            }
            self.logs.pop_front();
            self.scrubbed_to = 0;
        }
        damaged
    }
}
