//! Verifies the checksums of all logs in rounds, one log after another. Each step reads a bounded amount.
//!
//! A round can take days, so it continues after a restart. Its bookmark is in the first online log directory:
//!
//! ```text
//! COMPLETED-MS [TOPIC PARTITION FROM END]   when the last round ended or 0, and what is left of the current log
//! ```

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use odeon_log::{Bookmark, DirState, Log, LogManager};
use odeon_model::{Offset, TopicPartition};

/// The maximum number of reads in one step, which matters if there are many small logs.
const READS_MAX: usize = 64;
/// A round lasts at least as long as scrubbing this many bytes would. Otherwise a node with little data would read all
/// of it in every step, competing with fetches.
const ROUND_BYTES: usize = 64 << 20;
/// The steps between two writes of the bookmark. They are more frequent after a start, in case the node ends soon.
const STEPS_PER_BOOKMARK: u64 = 30;

/// How far the scrubber has come.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct ScrubProgress {
    /// The verified share of the current round's bytes; 1 between rounds.
    pub ratio: f64,
    /// When the last round ended, in milliseconds since the Unix epoch.
    pub completed_ms: Option<i64>,
}

/// The progress of a round.
#[derive(Debug, Default)]
pub(super) struct Scrubbing {
    /// The logs that are still to be read, with their sizes at the start of the round.
    logs: VecDeque<(Log, u64)>,
    /// What is left of the first log, once it is begun. The end is fixed, because a log may outgrow the reads.
    left: Option<Range<Offset>>,
    /// What is left of [`ROUND_BYTES`].
    round_bytes: usize,
    total_bytes: u64,
    /// The size of the logs that the round has passed.
    passed_bytes: u64,
    completed_ms: Option<i64>,
    steps: u64,
    /// Whether the bookmark has a position within a round.
    is_bookmarked: bool,
}

impl Scrubbing {
    /// Continues from the bookmark, if there is one. Blocks.
    pub(super) fn resume(manager: &LogManager) -> Self {
        let line = home(manager).and_then(|dir| manager.bookmark(dir, Bookmark::Scrubbing));
        let line = line.unwrap_or_default();
        let (completed_ms, position) = line.split_once(' ').unwrap_or((&line, ""));
        let mut scrubbing = Self {
            completed_ms: completed_ms.parse().ok().filter(|ms| *ms > 0),
            ..Self::default()
        };
        if let Some((partition, left)) = parse_position(position) {
            scrubbing.is_bookmarked = true;
            scrubbing.begin_round(manager);
            while scrubbing.current().is_some_and(|log| *log.partition() < partition) {
                scrubbing.pass_log();
            }
            let is_same = scrubbing.current().is_some_and(|log| *log.partition() == partition);
            scrubbing.left = is_same.then_some(left);
        }
        scrubbing
    }

    fn current(&self) -> Option<&Log> {
        self.logs.front().map(|(log, _)| log)
    }

    fn begin_round(&mut self, manager: &LogManager) {
        let logs = manager.logs().into_iter().filter(|log| !offsets(log).is_empty());
        self.logs = logs.map(|log| (log.clone(), log.reader().size_bytes())).collect();
        self.total_bytes = self.logs.iter().map(|(_, bytes)| bytes).sum();
        self.passed_bytes = 0;
        self.round_bytes = ROUND_BYTES;
    }

    fn pass_log(&mut self) {
        self.passed_bytes += self.logs.pop_front().map_or(0, |(_, bytes)| bytes);
        self.left = None;
    }

    /// Counts one interval of `step_bytes`, and starts a new round if it is due. Returns whether a log is left to read.
    pub(super) fn is_due(&mut self, manager: &LogManager, step_bytes: usize) -> bool {
        self.round_bytes = self.round_bytes.saturating_sub(step_bytes);
        if step_bytes > 0 && self.round_bytes == 0 && self.logs.is_empty() {
            self.begin_round(manager);
        }
        step_bytes > 0 && !self.logs.is_empty()
    }

    /// Reads about `left_bytes`, and returns the logs in which it found corruption. Blocks.
    pub(super) fn step(
        &mut self,
        manager: &LogManager,
        mut left_bytes: usize,
        now_ms: i64,
    ) -> Vec<Log> {
        let mut damaged = Vec::new();
        for _ in 0..READS_MAX {
            let Some((log, _)) = self.logs.front().filter(|_| left_bytes > 0) else {
                break;
            };
            let left = self.left.get_or_insert_with(|| offsets(log));
            let from = left.start.max(log.view().local_start());
            match log.reader().verify(from, left_bytes) {
                Ok(verified) if verified.damage.is_some() => damaged.push(log.clone()),
                Ok(verified) if verified.bytes > 0 => {
                    left_bytes = left_bytes.saturating_sub(verified.bytes);
                    left.start = verified.next;
                    if !left.is_empty() {
                        continue;
                    }
                }
                // The log is fully read, truncated or closed, or its directory is offline.
                _ => {}
            }
            self.pass_log();
        }
        if self.logs.is_empty() {
            self.completed_ms = Some(now_ms);
        }
        self.save_if_due(manager);
        damaged
    }

    /// A round that takes one step writes nothing.
    fn save_if_due(&mut self, manager: &LogManager) {
        self.steps += 1;
        let mut line = self.completed_ms.unwrap_or(0).to_string();
        let mut is_due = self.is_bookmarked;
        if let Some(log) = self.current() {
            let (name, left) = (log.partition(), self.left.clone().unwrap_or(offsets(log)));
            line += &format!(" {} {} {} {}", name.topic, name.partition, left.start, left.end);
            is_due = self.steps.is_power_of_two() || self.steps.is_multiple_of(STEPS_PER_BOOKMARK);
        }
        if let Some(dir) = home(manager).filter(|_| is_due) {
            self.is_bookmarked = !self.logs.is_empty();
            if let Err(error) = manager.set_bookmark(dir, Bookmark::Scrubbing, &line) {
                tracing::debug!(%error, "failed to save the scrubber's position; a restart would repeat some reads");
            }
        }
    }

    pub(super) fn progress(&self) -> ScrubProgress {
        let ratio = self.logs.front().map_or(1.0, |(log, bytes)| {
            let start = log.view().local_start();
            let share = |left: &Range<Offset>| {
                (left.start - start).max(0) as f64 / (left.end - start).max(1) as f64
            };
            let verified =
                self.passed_bytes as f64 + *bytes as f64 * self.left.as_ref().map_or(0.0, share);
            verified / self.total_bytes.max(1) as f64
        });
        ScrubProgress { ratio, completed_ms: self.completed_ms }
    }
}

fn offsets(log: &Log) -> Range<Offset> {
    log.view().local_start()..log.view().log_end()
}

fn home(manager: &LogManager) -> Option<&Arc<DirState>> {
    manager.directories().find(|dir| !dir.is_offline())
}

fn parse_position(text: &str) -> Option<(TopicPartition, Range<Offset>)> {
    let mut words = text.split(' ');
    let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
    Some((partition, words.next()?.parse().ok()?..words.next()?.parse().ok()?))
}
