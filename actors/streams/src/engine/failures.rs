//! What a task does with a record that fails: it consults the error handler, and writes the dead letter.

use std::sync::Arc;

use odeon_client::RecordHeader;

use super::DropReason;
use super::output::Placement;
use super::program::{Fault, FaultKind, Flow, NodeId, catch};
use super::task::{Raw, TaskState};
use crate::{Error, Failure, OnError, RecordPosition, TopicId};

/// The longest error message in a dead letter, in bytes.
const MAX_MESSAGE: usize = 4096;

impl TaskState {
    pub(crate) fn position(&self) -> Option<RecordPosition> {
        self.origin.at.map(|(topic, offset)| RecordPosition {
            topic: Arc::clone(&self.description.topics[topic].name),
            partition: self.id.partition,
            offset,
        })
    }

    #[cold]
    #[expect(
        clippy::boxed_local,
        reason = "keeps the unboxing out of each generic caller"
    )]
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
        let decision = self
            .program
            .handler
            .as_ref()
            .map(|handler| catch(|| Ok(handler(&failure))).unwrap_or(OnError::Fail));
        if decision != Some(OnError::Skip) {
            return Err(Error::Record(Box::new(failure)));
        }
        self.counters.dropped[DropReason::Failed as usize] += 1;
        self.failures += 1;
        if self.failures <= 100 || self.failures.is_power_of_two() {
            let (task, skipped, error) = (self.id, self.failures, failure.to_string());
            tracing::warn!(%task, skipped, ?error, "stream task skipped a record that failed");
        }
        if let Some(topic) = self.description.dead_letters {
            // Without its dead letter, the record would be lost.
            self.dead_letter(topic, &failure)
                .map_err(|_| Error::Record(Box::new(failure)))?;
        }
        Ok(())
    }

    fn dead_letter(&mut self, topic: TopicId, failure: &Failure) -> Flow {
        let mut headers = self.origin.headers.as_deref().cloned().unwrap_or_default();
        let mut add = |name: &str, mut value: String| {
            value.truncate(value.floor_char_boundary(MAX_MESSAGE));
            headers.push(RecordHeader::new(format!("__streams.errors.{name}"), value));
        };
        add("exception", failure.stage.name().to_owned());
        add("message", failure.cause.to_string());
        let causes = std::iter::successors(failure.cause.source(), |cause| cause.source()).take(16);
        add(
            "stacktrace",
            causes.fold(failure.to_string(), |text, cause| {
                format!("{text}\ncaused by: {cause}")
            }),
        );
        if let Some(at) = &failure.position {
            add("topic", at.topic.to_string());
            add("partition", at.partition.to_string());
            add("offset", at.offset.to_string());
        }
        let raw = self.raw.clone().unwrap_or(Raw {
            timestamp: -1,
            ..Raw::default()
        });
        let timestamp = if raw.timestamp < 0 {
            self.now
        } else {
            raw.timestamp
        };
        let own = self.origin.headers.replace(Arc::new(headers));
        let key = |data: &mut Vec<u8>| Placement::of_bytes(raw.key.as_deref(), data);
        let value = |data: &mut Vec<u8>| {
            Ok(raw
                .value
                .map(|value| data.extend_from_slice(&value))
                .is_some())
        };
        let written = self.write((topic, timestamp), key, value).or_else(|_| {
            // It is too large. The headers still say where the input record is.
            let key = |data: &mut Vec<u8>| Placement::of_bytes(None, data);
            self.write((topic, timestamp), key, |_| Ok(false))
        });
        self.origin.headers = own;
        self.counters.dead_letters += 1;
        written
    }
}
