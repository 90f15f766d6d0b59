//! What a task of durable actors keeps in memory, and exchanges with the runtime. It is empty in other tasks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::call::{Attempt, Output};
use super::call_queue::CallId;
use super::operator::Actors;
use super::pending_calls::PendingCalls;
use super::rows::Counts;
use super::wire::key_text;
use crate::BoxError;
use crate::engine::WarningLimit;
use crate::engine::task::TaskState;

/// The most actors that the status of a task names.
const MAX_PROBLEMS: usize = 10;
/// How long the status names an actor after an event, in milliseconds.
const PROBLEM_MS: i64 = 600_000;
/// Into how many commits the commands of a rejected commit are divided.
const PARTS: usize = 16;

/// A durable actor that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActorProblem {
    /// The first 100 bytes of its key as text, or as `0x` and hexadecimal digits if they are not printable.
    pub key: String,
    /// What kind of problem it has.
    pub kind: ProblemKind,
    /// The error.
    pub reason: String,
}

/// What is wrong with a durable actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ProblemKind {
    /// This host cannot read its state or its next command, so it waits for another release.
    Waiting,
    /// The brokers rejected a record of one of its commands, so that the command failed.
    Rejected,
    /// One of its calls has failed an attempt, was interrupted repeatedly, or waits for another release.
    Call,
    /// Its task has stopped with [`Error::Torn`](crate::Error::Torn). Streams reports the keys of its stores this way
    /// too. The key is empty if none is known.
    Torn,
}

impl ProblemKind {
    /// The value of the metrics' `kind` label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Rejected => "rejected",
            Self::Call => "call",
            Self::Torn => "torn",
        }
    }
}

/// An attempt of a call.
#[derive(Debug, Clone)]
pub(crate) struct Started {
    /// The index of its service.
    pub(crate) service: usize,
    pub(super) id: CallId,
    pub(crate) row: Bytes,
    pub(crate) argument: String,
    pub(crate) attempt: Attempt,
    /// The time from which it must not start.
    pub(crate) deadline: i64,
}

pub(crate) type Ended = (Started, Result<Output, BoxError>);

/// What the actors have done for one bundle.
#[derive(Debug, Clone, Default)]
pub(crate) struct Work {
    /// The attempts to make once the bundle is committed.
    pub(crate) started: Vec<Started>,
    /// The rows of the attempts to drop then.
    pub(crate) cancelled: Vec<Bytes>,
    commands: usize,
    /// Identifies the last of the commands, also after a restart.
    last: Vec<u8>,
}

/// The search for a command whose records the brokers reject: the task restarts with smaller and smaller commits.
#[derive(Debug, Clone)]
pub(crate) struct Search {
    /// The most commands in a commit, for the next `remaining` commands.
    limit: usize,
    remaining: usize,
    /// The command that must fail, and the error.
    culprit: Option<(Vec<u8>, String)>,
}

impl Default for Search {
    fn default() -> Self {
        Self { limit: usize::MAX, remaining: 0, culprit: None }
    }
}

impl Search {
    /// Returns the next step after a rejected commit, or `None` if no command can be the cause.
    pub(crate) fn narrow(self, rejected: &Work, error: String) -> Option<Self> {
        let has_failed_already = self.culprit.as_ref().is_some_and(|(id, _)| *id == rejected.last);
        match rejected.commands {
            0 => None,
            1 if has_failed_already => None,
            1 => Some(Self {
                limit: 1,
                remaining: PARTS,
                culprit: Some((rejected.last.clone(), error)),
            }),
            count => Some(Self { limit: count.div_ceil(PARTS), remaining: count, ..self }),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Activity {
    pub(crate) counts: Counts,
    pub(crate) work: Work,
    pub(crate) ended: Vec<Ended>,
    pub(crate) search: Search,
    /// The key of the actor whose command is running.
    pub(crate) current: Arc<Mutex<Option<Bytes>>>,
    pub(crate) calls: PendingCalls,
    /// The key from which the held commands are being tried again.
    pub(super) retry_from: Option<Vec<u8>>,
    /// A lower bound of the due time of the next timer.
    pub(crate) next_timer: Option<i64>,
    /// The time up to which the commands in the topic have been handled, so that timers may fire.
    pub(super) timers_until: i64,
    /// The time of the tick that was written and has not been read yet.
    pub(super) tick: Option<i64>,
    /// The reason, and the time until which it is shown.
    problems: BTreeMap<(ProblemKind, Bytes), (String, i64)>,
    /// Since when some actor has waited for another release, and until when health shows that.
    pub(crate) waiting: Option<(i64, i64)>,
    pub(super) warnings: [WarningLimit; 4],
}

impl Activity {
    /// Whether the open bundle has as many commands as a search allows.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.work.commands >= self.search.limit
    }

    /// Counts a command. Returns the error with which it must fail, if a search has found it.
    pub(super) fn begin(&mut self, id: Vec<u8>) -> Option<String> {
        let culprit = self.search.culprit.take_if(|(culprit, _)| *culprit == id);
        self.work.commands += 1;
        self.work.last = id;
        culprit.map(|(_, error)| error)
    }

    pub(crate) fn seal(&mut self) -> Work {
        self.search.remaining = self.search.remaining.saturating_sub(self.work.commands);
        if self.search.remaining == 0 {
            self.search.limit = usize::MAX;
        }
        std::mem::take(&mut self.work)
    }

    /// Notes that no command that was stored before `time` is left. Returns whether timers must fire now.
    pub(crate) fn reach(&mut self, time: i64) -> bool {
        self.timers_until = time;
        self.next_timer.is_some_and(|due| due <= time)
    }

    /// Shows a problem for a while, or with `lasts` until it is resolved.
    pub(super) fn add_problem(
        &mut self,
        kind: ProblemKind,
        key: &[u8],
        reason: &str,
        (now, lasts): (i64, bool),
    ) {
        self.problems.retain(|_, (_, until)| *until > now);
        let until = if lasts { i64::MAX } else { now + PROBLEM_MS };
        let entry = self.problems.entry((kind, Bytes::copy_from_slice(key))).or_default();
        *entry = (reason.to_owned(), until.max(entry.1));
        if self.problems.len() > MAX_PROBLEMS {
            self.problems.pop_last();
        }
    }

    /// Returns whether `waiting` has changed, so that it must be committed.
    pub(crate) fn update_waiting(&mut self, now: i64) -> bool {
        let shown = self.problems.iter().filter(|((kind, _), _)| *kind == ProblemKind::Waiting);
        let held = (self.counts.held > 0).then_some(i64::MAX);
        let until = held.or(shown.map(|(_, (_, until))| *until).max()).filter(|until| *until > now);
        let since = self.waiting.map_or(now, |(since, _)| since);
        let waiting = until.map(|until| (since, until));
        std::mem::replace(&mut self.waiting, waiting) != waiting
    }

    pub(super) fn resolve(&mut self, kind: ProblemKind, key: &Bytes) {
        self.problems.remove(&(kind, key.clone()));
    }

    pub(crate) fn problems(&self, now: i64) -> Vec<ActorProblem> {
        let shown = self.problems.iter().filter(|(_, (_, until))| *until > now);
        shown
            .map(|((kind, key), (reason, _))| ActorProblem {
                key: key_text(key),
                kind: *kind,
                reason: reason.clone(),
            })
            .collect()
    }
}

impl Actors {
    /// Shows a problem in the status, and logs it. With `lasts`, it is shown until it is resolved.
    pub(super) fn report(
        &self,
        kind: ProblemKind,
        key: &[u8],
        reason: &str,
        lasts: bool,
        task: &mut TaskState,
    ) {
        let now = task.now;
        task.actors.add_problem(kind, key, reason, (now, lasts));
        let Some(total) = task.actors.warnings[kind as usize].count(now) else {
            return;
        };
        let event = match kind {
            ProblemKind::Waiting => {
                "a durable actor waits for a release that can handle it; see `odeon actor show`"
            }
            ProblemKind::Rejected => "a durable actor's command failed, and became a dead letter",
            ProblemKind::Call => "a durable actor's call has not succeeded",
            ProblemKind::Torn => "a durable actor's state may be torn",
        };
        let application = &task.description.application;
        tracing::warn!(application, task = %task.id, key = key_text(key), ?reason, total, "{event}");
    }
}
