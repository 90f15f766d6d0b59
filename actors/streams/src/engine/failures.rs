//! Records that fail or are dropped: the error handler, dead letters, counts and rate-limited warnings.

use std::sync::Arc;

use odeon_client::RecordHeader;

use super::DropReason;
use super::output::Placement;
use super::program::{Fault, FaultKind, Flow, NodeId, Program, catch};
use super::task::{Raw, TaskState};
use crate::{Error, Failure, OnError, RecordPosition, TopicId};

/// The longest error message in a dead letter, in bytes.
const MAX_MESSAGE: usize = 4096;

/// The most warnings for one reason in each period.
const WARNINGS_PER_PERIOD: u32 = 5;
const PERIOD_MS: u64 = 60_000;

/// Limits the rate of a repeated warning.
#[derive(Debug, Default)]
pub(crate) struct WarningLimit {
    total: u64,
    period_start: i64,
    warnings: u32,
}

impl WarningLimit {
    /// Counts an event. Returns the total so far if this one is to be logged.
    pub(crate) fn count(&mut self, now: i64) -> Option<u64> {
        if now.abs_diff(self.period_start) >= PERIOD_MS {
            (self.period_start, self.warnings) = (now, 0);
        }
        self.total += 1;
        self.warnings = self.warnings.saturating_add(1);
        // Powers of ten show the size of a burst that ends within its period.
        let is_round = self.total == 10_u64.pow(self.total.ilog10());
        (self.warnings <= WARNINGS_PER_PERIOD || is_round).then_some(self.total)
    }
}

impl Program {
    /// Whether the error handler skips a failed record.
    pub(crate) fn skips(&self, failure: &Failure) -> bool {
        self.handler
            .as_ref()
            .is_some_and(|handler| matches!(catch(|| Ok(handler(failure))), Ok(OnError::Skip)))
    }
}

impl TaskState {
    /// Counts a record that the plan drops on purpose, or handles itself.
    pub(crate) fn count_drop(&mut self, reason: DropReason) {
        self.counters.dropped[reason as usize] += 1;
    }

    /// Counts and logs a dropped record.
    pub(crate) fn drop_record(&mut self, reason: DropReason) -> Flow {
        self.count_drop(reason);
        if let Some(total) = self.drop_warnings[reason as usize].count(self.now) {
            let at = self.position();
            tracing::warn!(
                application = self.description.application,
                task = %self.id,
                reason = reason.name(),
                topic = at.as_ref().map(|at| &*at.topic),
                offset = at.as_ref().map(|at| at.offset),
                timestamp = self.raw.as_ref().map(|raw| raw.timestamp),
                stream_time = self.stream_time(),
                total,
                "stream task dropped a record"
            );
        }
        Ok(())
    }

    pub(crate) fn position(&self) -> Option<RecordPosition> {
        self.origin.at.map(|(topic, offset)| RecordPosition {
            topic: Arc::clone(&self.description.topics[topic].name),
            partition: self.id.partition,
            offset,
        })
    }

    #[cold]
    #[expect(clippy::boxed_local, reason = "keeps the unboxing out of each generic caller")]
    pub(crate) fn handle(&mut self, node: NodeId, fault: Fault) -> Flow {
        Ok(self.decide(node, *fault)?)
    }

    /// Gives a failed record to the error handler.
    pub(crate) fn decide(&mut self, node: NodeId, fault: FaultKind) -> Result<(), Error> {
        let failure = match fault {
            FaultKind::Fatal(error) => return Err(error),
            FaultKind::Record(stage, cause) => Failure {
                stage,
                operator: self.program.names[node].clone(),
                position: self.position(),
                cause: cause.into(),
            },
        };
        if !self.program.skips(&failure) {
            return Err(Error::Record(Box::new(failure)));
        }
        self.count_drop(DropReason::Failed);
        if let Some(skipped) = self.drop_warnings[DropReason::Failed as usize].count(self.now) {
            let (task, error) = (self.id, failure.to_string());
            tracing::warn!(%task, skipped, ?error, "stream task skipped a record that failed");
        }
        if let Some(topic) = self.description.dead_letters {
            // Without its dead letter, the record would be lost.
            self.dead_letter(topic, &failure).map_err(|_| Error::Record(Box::new(failure)))?;
        }
        Ok(())
    }

    fn dead_letter(&mut self, topic: TopicId, failure: &Failure) -> Flow {
        let mut headers = self.origin.headers.as_deref().cloned().unwrap_or_default();
        let inherited = headers.len();
        let mut add = |name: &str, mut value: String| {
            value.truncate(value.floor_char_boundary(MAX_MESSAGE));
            headers.push(RecordHeader::new(format!("__streams.errors.{name}"), value));
        };
        add("exception", failure.stage.name().to_owned());
        add("message", failure.cause.to_string());
        let causes = std::iter::successors(failure.cause.source(), |cause| cause.source()).take(16);
        add(
            "stacktrace",
            causes.fold(failure.to_string(), |text, cause| format!("{text}\ncaused by: {cause}")),
        );
        if let Some(at) = &failure.position {
            add("topic", at.topic.to_string());
            add("partition", at.partition.to_string());
            add("offset", at.offset.to_string());
        }
        let raw = self.raw.clone().unwrap_or(Raw { timestamp: -1, ..Raw::default() });
        let timestamp = if raw.timestamp < 0 { self.now } else { raw.timestamp };
        let own = self.origin.headers.replace(Arc::new(headers.clone()));
        let key = |data: &mut Vec<u8>| Placement::of_bytes(raw.key.as_deref(), data);
        let value = |data: &mut Vec<u8>| {
            Ok(raw.value.map(|value| data.extend_from_slice(&value)).is_some())
        };
        // If it is too large, the added headers still say where the input record is.
        let empty = |task: &mut Self| {
            task.write((topic, timestamp), |data| Placement::of_bytes(None, data), |_| Ok(false))
        };
        let written = self
            .write((topic, timestamp), key, value)
            .or_else(|_| empty(self))
            .or_else(|_| self.with_headers(headers.split_off(inherited), empty));
        self.origin.headers = own;
        self.counters.dead_letters += 1;
        written
    }
}
