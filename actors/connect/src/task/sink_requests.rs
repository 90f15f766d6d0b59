//! Serves a sink's calls of `TaskContext` that need the cluster.

use std::convert::Infallible;
use std::time::Duration;

use odeon_client::{
    Client, ClientError, ConsumerConfig, Isolation, OffsetReset, OffsetSpec, Start, TopicPartition,
};
use tokio::sync::mpsc;

use super::notes::{self, Note};
use super::run::Run;
use crate::api::{Bookmark, ConnectError, LogState, Signal, SinkRequest, copies};
use crate::control::Entry;
use crate::failure::{Cause, Failure};
use crate::limits::{MAX_ALL_PINS, MAX_PINS, MAX_QUEUED_SIGNALS};
use crate::topics;

const POLL_WAIT: Duration = Duration::from_millis(500);

pub(super) async fn serve(run: &Run, mut requests: mpsc::Receiver<SinkRequest>) -> Infallible {
    let retriable = |failure: Failure| ConnectError::retriable(failure.message);
    while let Some(request) = requests.recv().await {
        match request {
            SinkRequest::Inspect(partition, record, reply) => {
                reply.send(log_state(run, &partition, record).await.map_err(retriable));
            }
            SinkRequest::CountPartitions(topic, reply) => {
                reply.send(partition_count(run, &topic).await.map_err(retriable));
            }
            SinkRequest::Report(topic, text, reply) => {
                reply.send(Note::Report.report(run, &topic, &text).await.map_err(retriable));
            }
            SinkRequest::Acknowledge(topic, reply) => {
                reply.send(notes::acknowledge(run, Note::REPORTS, &topic).await.map_err(retriable));
            }
            SinkRequest::SignalSource(signal, reply) => {
                reply.send(Box::pin(signal_source(run, signal)).await.map_err(retriable));
            }
            SinkRequest::Pin(subject, value, reply) => {
                reply.send(pin(run, subject, value).await.map_err(retriable));
            }
        }
    }
    std::future::pending().await
}

async fn partition_count(run: &Run, topic: &str) -> Result<usize, Failure> {
    run.rights.check_read(topic)?;
    run.kafka("look up a topic", topics::partition_count(&run.client, topic)).await
}

async fn signal_source(run: &Run, signal: String) -> Result<(), Failure> {
    let (worker, sink) = (&run.task.worker, &run.task.record);
    let failed = |message: &str| Failure::new(Cause::Infrastructure, message.to_owned());
    let missing = || failed("the copy has no source connector");
    let copy = copies::of_sink(&run.task.id.connector).zip(sink.config.get("copy.id"));
    let (copy, id) = copy.ok_or_else(missing)?;
    let name = copies::source_name(copy);
    let source = worker.state.borrow().connectors.get(&name).cloned();
    let source = source.filter(|one| one.config.get("copy.id") == Some(id)).ok_or_else(missing)?;
    run.rights.check_alter_connector(&name)?;
    run.rights.check_manage(Some(&*source.value))?;
    // A worker outside a node knows no ACLs.
    if worker.host.node_id().is_none() && !source.users.is_empty() && !sink.may_run_outside_nodes {
        return Err(failed("the source connector has an owner, so only a node can signal it"));
    } else if signal.len() > Signal::MAX_BYTES {
        return Err(failed("the signal is too large"));
    }
    // The other half of the queue is left to the operator.
    let queueing = worker.queue_signal(&name, signal, MAX_QUEUED_SIGNALS / 2);
    let queued = run.kafka("write to the control topic", queueing).await?;
    queued.map(drop).ok_or_else(|| failed("the source connector has too many queued signals"))
}

async fn pin(run: &Run, subject: String, value: String) -> Result<String, Failure> {
    let (worker, connector) = (&run.task.worker, &run.task.id.connector);
    let key = (connector.clone(), subject.clone());
    let stored = || worker.state.borrow().pins.get(&key).cloned();
    if stored().is_none() {
        run.check_assignment().await?;
    }
    if let Some(first) = stored() {
        return Ok(first);
    } else if value.is_empty() {
        return Ok(value);
    }
    let is_own = |other: &&String| other.split(':').next() == subject.split(':').next();
    let is_full = worker.state.borrow().pins_of(connector).filter(is_own).count() >= MAX_PINS
        || worker.state.borrow().pins_of(connector).count() >= MAX_ALL_PINS;
    if is_full {
        tracing::warn!(
            connector,
            subject,
            "the sink has stored its limit of {MAX_PINS} values of this kind or {MAX_ALL_PINS} in all, so it may \
             miss a change of this one"
        );
    } else {
        run.write_control(&[Entry::Pin(connector.clone(), subject, Some(value.clone()))]).await?;
    }
    Ok(value)
}

async fn log_state(
    run: &Run,
    partition: &TopicPartition,
    record: Option<Bookmark>,
) -> Result<LogState, Failure> {
    run.rights.check_read(&partition.topic)?;
    let what = format!("read the log of {partition}");
    let described = run.kafka(&what, run.client.admin().describe_topics(&[&partition.topic])).await;
    let missing = || Failure::new(Cause::Infrastructure, format!("{partition} does not exist"));
    let topic = described?.pop().ok_or_else(missing)?.1?;
    let start = run.find_offsets(vec![partition.clone()], OffsetSpec::Earliest).await?[partition];
    let end = run.find_offsets(vec![partition.clone()], OffsetSpec::Latest).await?[partition];
    let lineages = run.lineages(&[&topic]).await?;
    let has_record = match record {
        Some(record) if record.offset >= end => Some(false),
        Some(record) if record.offset >= start => {
            run.kafka(&what, has_record(&run.client, partition, record)).await?
        }
        _ => None,
    };
    Ok(LogState {
        topic_id: lineages.origin(topic.id).to_string(),
        may_be_copy: lineages.check_known(topic.id).is_err(),
        offsets: start..end,
        has_record,
    })
}

async fn has_record(
    client: &Client,
    partition: &TopicPartition,
    wanted: Bookmark,
) -> Result<Option<bool>, ClientError> {
    let mut consumer = client.consumer(ConsumerConfig {
        isolation: Isolation::ReadUncommitted,
        reset: OffsetReset::Error,
        // A fetch returns one batch, and a prefetch does not block the connection.
        max_partition_bytes: 1024,
        max_wait: Duration::from_millis(10),
        ..ConsumerConfig::default()
    });
    consumer.assign([(partition.clone(), Start::At(wanted.offset))]);
    loop {
        let found = consumer.poll(POLL_WAIT).await?.first().map(Bookmark::of);
        let is_fetched = consumer.high_watermark(partition).is_some();
        if let Some(found) = found.filter(|found| found.offset == wanted.offset) {
            return Ok(Some(found == wanted));
        } else if is_fetched && Box::pin(may_be_compacted(client, &partition.topic)).await? {
            return Ok(None);
        } else if consumer.position(partition) > Some(wanted.offset) {
            // A transaction marker has the offset.
            return Ok(Some(false));
        }
    }
}

async fn may_be_compacted(client: &Client, topic: &str) -> Result<bool, ClientError> {
    let all = topics::settings(client, &[topic], &["cleanup.policy"]).await?;
    let policy = all.get(topic).and_then(|settings| settings.get("cleanup.policy"));
    Ok(policy.is_none_or(|policy| policy != "delete"))
}
