//! The running and the queued passes of one table. This state is stored with the source's position.

use serde::{Deserialize, Serialize};

use crate::copy::wire::{Kind, Pass};

/// Work that no operator waits for is followed by a pause of this many times its duration.
pub(super) const PAUSE_FACTOR: i64 = 9;
const MIN_PAUSE_MS: i64 = 3_000;
const MAX_PAUSE_MS: i64 = 3_600_000;
/// A repair writes its whole table to the topic, so recurring ones are limited to this average over an hour.
const RECURRING_BYTES_PER_MS: usize = 50;
/// A request of the sink may have crossed a `Begin` of this age. A later one shows that the sink has lost the pass.
const CROSSING_MS: i64 = 10_000;

/// When a queued repair starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Start {
    /// After the pause that follows the last pass, because its cause may recur constantly.
    AfterPause,
    Immediately,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Running {
    pub(super) pass: Pass,
    pub(super) is_scheduled: bool,
    /// The cursor after the last complete chunk. While it is empty, reading a chunk begins the pass again.
    pub(super) after: Vec<String>,
    pub(super) keys: u64,
    pub(super) hidden: Option<String>,
    /// Why a row was left out, so that the pass cannot end.
    pub(super) skipped: Option<String>,
}

/// Why the catalog rules a table's pass out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Hindrance {
    /// The catalog lacks the table.
    Gone,
    /// The source has found the table, with this obstacle.
    Found(String),
}

impl Hindrance {
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Gone => {
                "the source no longer shows the table: it was dropped, renamed or excluded, \
                 or the user has lost the SELECT privilege on it"
            }
            Self::Found(text) => text,
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) running: Option<Running>,
    repair: Option<Start>,
    verify: bool,
    /// Whether the queued verification has already waited for a repair.
    is_verify_next: bool,
    repair_ticket: u64,
    verify_ticket: u64,
    finished_ms: i64,
    pause_ends_ms: i64,
    /// Checksums of what the catalog has of the table, and of what its digests cover.
    pub(super) definition: u64,
    pub(super) columns: u64,
    /// Whether the table's topic has had a `Begin`. The sink has no use for earlier changes.
    pub(super) has_begun: bool,
    /// The reason of the last `Unavailable`, until a pass begins.
    pub(super) reported: Option<String>,
    /// Why the catalog rules a pass out, and since when.
    #[serde(skip)]
    pub(super) obstacle: Option<(Hindrance, i64)>,
    #[serde(skip)]
    pub(super) retry_ms: i64,
    /// Whether the running pass is a retry, or a repair whose cause may recur.
    #[serde(skip)]
    is_recurring: bool,
    /// When the rows of such passes are within their limit again.
    #[serde(skip)]
    quota_ms: i64,
    /// Until when the running repair is the response to a request of the sink. A resumed one never is.
    #[serde(skip)]
    crossing_ends_ms: i64,
}

impl Plan {
    pub(super) fn cursor(&self) -> &[String] {
        self.running.as_ref().map_or(&[], |running| &running.after)
    }

    /// Queues a repair after the running pass, so that frequent causes cannot keep that from ending.
    pub(super) fn queue_repair(&mut self, start: Start) {
        self.running.take_if(|running| running.is_scheduled);
        self.repair = self.repair.max(Some(start));
    }

    /// Queues a pass for an operator, or with the ticket 0 for the sink.
    pub(super) fn request(&mut self, kind: Kind, ticket: u64, now_ms: i64) {
        self.reported = None;
        if ticket > 0 {
            self.retry_ms = 0;
        }
        let is_response = |Running { pass, .. }: &Running| {
            ticket == 0 && pass.kind == Kind::Repair && now_ms < self.crossing_ends_ms
        };
        match kind {
            Kind::Verify => {
                self.running.take_if(|running| running.is_scheduled);
                (self.verify, self.verify_ticket) = (true, self.verify_ticket.max(ticket));
            }
            Kind::Repair if self.running.as_ref().is_some_and(is_response) => {}
            Kind::Repair => {
                self.repair_ticket = self.repair_ticket.max(ticket);
                self.queue_repair(Start::Immediately);
            }
        }
    }

    /// Puts the running pass back into the queue.
    fn cancel(&mut self) {
        let requested = self.running.take().filter(|running| !running.is_scheduled);
        match requested.map(|running| running.pass.kind) {
            Some(Kind::Verify) => self.verify = true,
            Some(Kind::Repair) => self.repair = Some(Start::Immediately),
            None => return,
        }
        self.is_verify_next = false;
    }

    /// Cancels the running pass, and makes a repair the next one.
    pub(super) fn restart(&mut self) {
        self.cancel();
        (self.repair, self.is_verify_next, self.retry_ms) = (Some(Start::Immediately), false, 0);
    }

    /// As [`Self::restart`], after a pause. A failure during that pause does not extend it.
    pub(super) fn fail(&mut self, now_ms: i64) {
        let retry_ms = if self.retry_ms > now_ms { self.retry_ms } else { self.pause_end(now_ms) };
        self.restart();
        self.retry_ms = retry_ms;
    }

    pub(super) fn finish(&mut self, now_ms: i64) {
        (self.finished_ms, self.pause_ends_ms) = (now_ms, self.pause_end(now_ms));
        self.running = None;
    }

    fn pause_end(&self, now_ms: i64) -> i64 {
        let unthrottled = self.running.as_ref().filter(|running| !running.is_scheduled);
        let spent_ms = unthrottled.map_or(0, |running| now_ms - running.pass.started_ms);
        let pause_ms = spent_ms.saturating_mul(PAUSE_FACTOR).max(self.quota_ms - now_ms);
        now_ms + pause_ms.clamp(MIN_PAUSE_MS, MAX_PAUSE_MS)
    }

    /// Counts a chunk of the running pass.
    pub(super) fn charge(&mut self, bytes: usize, now_ms: i64) {
        if self.is_recurring {
            self.quota_ms = self.quota_ms.clamp(now_ms - MAX_PAUSE_MS, now_ms + MAX_PAUSE_MS)
                + (bytes / RECURRING_BYTES_PER_MS) as i64;
        }
    }

    /// If a chunk is due: whether its pass is a scheduled one, whether it is new, and when the last one ended. The
    /// table with the lowest rank is read first.
    pub(super) fn rank(&self, now_ms: i64, interval_ms: i64) -> Option<(bool, bool, i64)> {
        let is_scheduled = match (&self.running, self.repair) {
            _ if self.obstacle.is_some() || now_ms < self.retry_ms => return None,
            (Some(running), _) => running.is_scheduled,
            (None, _) if self.verify => false,
            (None, Some(start)) if start == Start::Immediately || now_ms >= self.pause_ends_ms => {
                false
            }
            (None, None) if now_ms - self.finished_ms >= interval_ms => true,
            (None, _) => return None,
        };
        Some((is_scheduled, self.running.is_none(), self.finished_ms))
    }

    /// Starts the next pass.
    pub(super) fn begin(&mut self, id: u64, started_ms: i64, estimated_rows: Option<u64>) -> Pass {
        self.cancel();
        let is_scheduled = !self.verify && self.repair.is_none();
        self.is_recurring = self.repair == Some(Start::AfterPause) || self.reported.is_some();
        let (kind, ticket) = if self.repair.is_some() && !self.is_verify_next {
            self.repair = None;
            (Kind::Repair, self.repair_ticket)
        } else {
            self.verify = false;
            (Kind::Verify, self.verify_ticket)
        };
        self.is_verify_next = self.verify;
        self.crossing_ends_ms = started_ms + CROSSING_MS;
        let pass = Pass { id, kind, ticket, started_ms, estimated_rows };
        self.running = Some(Running {
            pass,
            is_scheduled,
            after: Vec::new(),
            keys: 0,
            hidden: None,
            skipped: None,
        });
        pass
    }
}
