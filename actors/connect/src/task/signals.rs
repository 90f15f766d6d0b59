//! Delivers signals to a source: those queued in the control topic, and the records of its signal topic.
//!
//! One signal is outstanding at a time, until its acknowledgement commits. So the last acknowledgement of each channel
//! is enough to tell, after a restart, which signals have taken effect.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use odeon_client::{
    ClientError, ConsumedRecord, ConsumerConfig, ErrorCode, Isolation, Lineages, OffsetReset,
    OffsetSpec, Start, Topic, TopicPartition,
};
use odeon_kernel::watch;
use odeon_model::TopicId;
use serde_json::{Value as Json, json};
use tokio::sync::Mutex;

use super::run::Run;
use crate::api::{CHANNEL, Position, Signal};
use crate::control::{Entry, SignalState, State};
use crate::failure::Failure;
use crate::positions::Positions;

/// The longest wait for records before the signal topic is looked up again.
const POLL_WAIT: Duration = Duration::from_secs(2);

pub(super) struct Signals<'a> {
    run: &'a Run,
    /// The last committed acknowledgement of each channel.
    acknowledged: watch::Sender<Positions>,
    /// Held while a signal is outstanding.
    outstanding: Mutex<()>,
}

impl<'a> Signals<'a> {
    pub(super) fn new(run: &'a Run) -> Self {
        let acknowledged = watch::Sender::new(Positions::default());
        Self { run, acknowledged, outstanding: Mutex::default() }
    }

    /// Takes the acknowledgements out of committed positions, and returns the source's own positions.
    pub(super) fn committed(&self, mut positions: Vec<Position>) -> Vec<Position> {
        for position in positions.extract_if(.., |position| position.is_acknowledgement()) {
            self.acknowledged.send_modify(|all| all.extend([position]));
        }
        positions
    }

    /// Hides secrets in the reasons of rejections, before they are stored.
    pub(super) fn mask(&self, positions: &mut [Position]) {
        for position in positions.iter_mut().filter(|one| one.is_acknowledgement()) {
            if let Some(Json::String(reason)) = position.offset.get_mut("error") {
                *reason = self.run.secrets.mask(reason);
            }
        }
    }

    /// Delivers signals until a channel fails.
    pub(super) async fn serve(&self) -> Failure {
        if !self.run.connector.accepts_signals || self.run.task.id.index > 0 {
            return std::future::pending().await;
        }
        let Err(failure) = Box::pin(try_join(self.serve_requests(), self.serve_topic())).await;
        failure
    }

    /// Passes a signal to the source unless it is acknowledged already, and returns the committed outcome.
    async fn deliver(&self, signal: Signal) -> Result<(), String> {
        let _outstanding = self.outstanding.lock().await;
        self.await_upgrade().await;
        let (mut acknowledged, mut unsent) = (self.acknowledged.subscribe(), Some(signal.clone()));
        let outcome = loop {
            let find = |all: &Positions| all.iter().find_map(|one| signal.outcome_in(one));
            let found = find(&acknowledged.borrow_and_update());
            match (found, unsent.take()) {
                (Some(outcome), _) => break outcome,
                (None, Some(signal)) => self.run.context.send_signal(signal),
                (None, None) => _ = acknowledged.changed().await,
            }
        };
        match &outcome {
            Ok(()) => tracing::info!(task = %self.run.task.id, "connector accepted a signal"),
            Err(reason) => self.report_rejection(reason),
        }
        outcome
    }

    /// Waits while the task could move to a worker that would not continue what a signal starts.
    async fn await_upgrade(&self) {
        let (task, worker) = (&self.run.task.id, &self.run.task.worker);
        let mut state = worker.state.subscribe();
        if worker.group_format().is_none() {
            tracing::warn!(%task, "connector's signals wait until no worker of the group runs Odeon 0.1.0");
        }
        while worker.group_format().is_none() && state.changed().await.is_ok() {}
    }

    fn report_rejection(&self, reason: &str) {
        self.run.context.count_event("rejected signals", 1);
        tracing::warn!(task = %self.run.task.id, reason, "connector rejected a signal, which has no effect");
    }

    async fn serve_requests(&self) -> Result<Infallible, Failure> {
        let (worker, name) = (&self.run.task.worker, &self.run.task.id.connector);
        let first_queued = |state: &State| {
            let mut signals = state.signals_of(name).into_iter();
            let (id, signal) = signals.find(|(_, signal)| signal.state == SignalState::Queued)?;
            Some((id.clone(), signal.value.clone()))
        };
        let mut state = worker.state.subscribe();
        loop {
            let next = first_queued(&state.borrow_and_update());
            let Some((id, mut record)) = next else {
                state.changed().await.map_err(|_| ClientError::Closed)?;
                continue;
            };
            let signal = Signal::at(
                record.value.clone().into(),
                json!({CHANNEL: "rest"}),
                json!({"id": id}),
            );
            (record.state, record.error) = match self.deliver(signal).await {
                Ok(()) => (SignalState::Accepted, None),
                Err(reason) => (SignalState::Rejected, Some(reason)),
            };
            self.run.write_control(&[Entry::Signal(name.clone(), id, Some(record))]).await?;
        }
    }

    async fn serve_topic(&self) -> Result<Infallible, Failure> {
        let Some((topic, key)) = self.run.context.signal_topic() else {
            return std::future::pending().await;
        };
        if self.run.task.worker.config.is_own_topic(&topic) {
            let message =
                format!("{topic} cannot be a signal topic: Connect keeps its own state in it");
            return Err(Failure::fatal(message));
        }
        self.run.client.disable_auto_create(&topic);
        let mut consumer = self.run.client.consumer(ConsumerConfig {
            isolation: Isolation::ReadCommitted,
            reset: OffsetReset::Earliest,
            ..ConsumerConfig::default()
        });
        let (mut assigned, mut records) = (None, Vec::<ConsumedRecord>::new());
        let mut lineages = Lineages::default();
        loop {
            self.run.rights.check_read(&topic)?;
            // The lookup follows the poll, so that records of a recreated topic never get the old topic's id.
            let found = self.run.kafka("look up the signal topic", self.describe(&topic)).await?;
            let id = found.as_ref().map_or(TopicId::ZERO, |topic| topic.id);
            let count = found.as_ref().map_or(0, |topic| topic.partitions.len());
            if assigned.replace((id, count)) != Some((id, count)) {
                lineages = self.run.lineages(found.as_deref().as_slice()).await?;
                let acknowledged = self.acknowledged.borrow();
                let starts = (0..).take(count).map(|index| {
                    let partition = TopicPartition::new(&*topic, index);
                    let last = acknowledged.iter().find(|at| at.partition == channel(&partition));
                    Ok((partition, resume_after(last.map(|last| &last.offset), &lineages, id)?))
                });
                consumer.assign(starts.collect::<Result<Vec<_>, ClientError>>()?);
                records.clear();
            }
            for record in records {
                match record.key.as_deref() == Some(key.as_bytes()) {
                    true => self.deliver_record(lineages.origin(id), record).await,
                    false => _ = self.run.context.count_event("signals with another key", 1),
                }
            }
            records = self.run.kafka("read the signal topic", consumer.poll(POLL_WAIT)).await?;
        }
    }

    /// Returns `None` if the topic does not exist.
    async fn describe(&self, topic: &str) -> Result<Option<Arc<Topic>>, ClientError> {
        match self.run.client.admin().describe_topics(&[topic]).await?.pop() {
            Some((_, Ok(topic))) => Ok(Some(topic)),
            Some((_, Err(error)))
                if !error.is_retriable()
                    && error.code() != Some(ErrorCode::UnknownTopicOrPartition) =>
            {
                Err(error)
            }
            _ => Ok(None),
        }
    }

    async fn deliver_record(&self, origin: TopicId, record: ConsumedRecord) {
        let (partition, offset, limit) = (&record.partition, record.offset, Signal::MAX_BYTES);
        match record.value {
            Some(value) if value.len() > limit => {
                self.report_rejection(&format!(
                    "the record at offset {offset} of {partition} exceeds {limit} bytes"
                ));
            }
            Some(value) => {
                let offset = json!({"topic_id": origin.to_string(), "next": offset + 1});
                // A rejection is logged and counted; a topic has no sender to report it to.
                drop(self.deliver(Signal::at(value, channel(partition), offset)).await);
            }
            None => {}
        }
    }
}

/// A mirrored copy continues after the last acknowledgement, and a topic that was created again from its start.
fn resume_after(
    last: Option<&Json>,
    lineages: &Lineages,
    id: TopicId,
) -> Result<Start, ClientError> {
    match last.and_then(|last| last["topic_id"].as_str().zip(last["next"].as_i64())) {
        Some((stored, next)) if lineages.matches(id, stored) => return Ok(Start::At(next)),
        Some(_) => lineages.check_known(id)?,
        None => {}
    }
    Ok(Start::Find(OffsetSpec::Earliest))
}

fn channel(partition: &TopicPartition) -> Json {
    json!({CHANNEL: "topic", "topic": partition.topic, "partition": partition.partition})
}

#[cfg(test)]
mod tests {
    use odeon_model::Uuid;
    use odeon_model::mirror::ORIGIN;

    use super::*;

    #[test]
    fn signals_are_repeated_from_a_recreated_topic_but_not_from_a_copy() {
        let [origin, copy, recreated] = [1, 2, 3].map(|byte| Uuid([byte; 16]));
        let mut lineages = Lineages::default();
        lineages.insert(copy, &[(ORIGIN.to_owned(), origin.to_string())].into());
        let last = json!({"topic_id": origin.to_string(), "next": 7});
        let start = |id| resume_after(Some(&last), &lineages, id).unwrap();
        assert!(matches!(start(copy), Start::At(7)));
        assert!(matches!(start(recreated), Start::Find(OffsetSpec::Earliest)));
    }
}
