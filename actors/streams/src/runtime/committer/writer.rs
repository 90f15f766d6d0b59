//! One commit: the records of some bundles, then their offsets, with or without a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{
    ClientError, CommittedOffset, Deliveries, GroupMetadata, Producer, ProducerConfig,
    RecordHeader, RecordRef, TopicPartition, Transaction, TransactionalConfig,
    TransactionalProducer,
};
use odeon_kernel::locks;

use super::Pending;
use crate::engine::times::with_topic_id;
use crate::runtime::Guarantee;
use crate::runtime::instance::Instance;
use crate::runtime::log_ends::{AFTER, LogEnds, checksum};
use crate::{Description, Error, StoreId, TaskId, TopicId};

pub(super) enum Writer {
    Transactional(Box<TransactionalProducer>),
    Plain(Box<Producer>),
}

/// Where the records of a commit go.
#[derive(Clone, Copy)]
enum Sink<'a> {
    Transaction(&'a Transaction<'a>),
    Producer(&'a Producer),
}

/// The pending writes of one bundle, each with its topic if it is for one of the task's [own logs](LogEnds).
type Writes = Vec<(Option<TopicId>, Deliveries)>;

/// The offset after a bundle's last record in each of those logs. A broker reports none for a duplicate.
type Written = Vec<(TopicId, Option<i64>)>;

type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

fn transactional(
    instance: &Instance,
    instance_id: &str,
    producer: ProducerConfig,
) -> TransactionalConfig {
    TransactionalConfig {
        timeout: instance.config().transaction_timeout,
        producer,
        ..TransactionalConfig::new(format!("{}-{instance_id}", instance.application()))
    }
}

/// Aborts the open transaction of an instance that has left the group, which would otherwise block its tasks' new
/// owners until it times out.
pub(in crate::runtime) async fn fence(
    instance: &Instance,
    departed: &str,
) -> Result<(), ClientError> {
    let config = transactional(instance, departed, ProducerConfig::default());
    instance.context.client.transactional_producer(config).await?.close().await
}

impl Writer {
    /// With transactions, this also ends the one that the instance's previous run left open.
    pub(super) async fn start(instance: &Instance) -> Result<Self, Error> {
        let (client, config) = (&instance.context.client, instance.config());
        let producer = ProducerConfig {
            compression: config.compression,
            linger: Duration::from_millis(2),
            batch_bytes: (instance.budget.producer() / 32)
                .min(256 << 10)
                .min(config.max_record_bytes),
            buffer_bytes: instance.budget.producer().max(config.max_record_bytes),
            max_request_bytes: config.max_record_bytes,
            ..ProducerConfig::default()
        };
        Ok(match config.guarantee {
            Guarantee::AtLeastOnce => Self::Plain(Box::new(client.producer(producer)?)),
            Guarantee::ExactlyOnce => {
                let config = transactional(instance, &instance.instance_id, producer);
                Self::Transactional(Box::new(client.transactional_producer(config).await?))
            }
        })
    }

    /// Commits the bundles and sets their `written`. The inner error means that their offsets are not committed, and
    /// that they can be tried again. After the outer one, the outcome is unknown.
    pub(super) async fn commit(
        &mut self,
        instance: &Instance,
        group: &GroupMetadata,
        round: &mut [Pending],
    ) -> Result<Result<(), ClientError>, Error> {
        let description = instance.context.topology.description();
        let outcome = match self {
            Self::Plain(producer) => {
                let offsets = offsets(instance, round, &BTreeMap::new());
                commit_plainly(producer, description, (group, offsets), round).await
            }
            Self::Transactional(producer) => transact(producer, instance, group, round).await?,
        };
        match outcome {
            Err(error @ ClientError::ProducerFenced(_)) => Err(error.into()),
            outcome => Ok(outcome),
        }
    }
}

async fn commit_plainly(
    producer: &Producer,
    description: &Description,
    (group, offsets): (&GroupMetadata, Offsets),
    round: &mut [Pending],
) -> Result<(), ClientError> {
    let mut writes = Vec::new();
    for pending in round.iter().filter(|pending| pending.written.is_none()) {
        writes.push(enqueue(Sink::Producer(producer), description, pending).await?);
    }
    producer.flush().await;
    let mut written = Vec::new();
    for writes in writes {
        written.push(changelog_ends(description, wait(writes).await?));
    }
    for (pending, ends) in round.iter_mut().filter(|pending| pending.written.is_none()).zip(written)
    {
        pending.written = Some(ends);
    }
    group.commit(&offsets).await
}

async fn transact(
    producer: &mut TransactionalProducer,
    instance: &Instance,
    group: &GroupMetadata,
    round: &mut [Pending],
) -> Result<Result<(), ClientError>, ClientError> {
    let description = instance.context.topology.description();
    let transaction = producer.begin().await?;
    let (mut written, mut ends) = (Vec::new(), BTreeMap::<TaskId, LogEnds>::new());
    let sent = async {
        let mut writes = Vec::new();
        for pending in round.iter() {
            writes.push(enqueue(Sink::Transaction(&transaction), description, pending).await?);
        }
        // While the previous transaction is being completed, a broker holds records back but rejects offsets, whose
        // retry would wait for `retry_backoff`. So the records go first. If one fails, `commit` reports the cause.
        for (Pending { link, bundle, .. }, writes) in round.iter().zip(writes) {
            let logs = wait(writes).await;
            let ends = ends.entry(link.task).or_insert_with(|| locks::lock(&link.ends).clone());
            for (topic, end) in logs.iter().flatten() {
                let changes = bundle
                    .changes
                    .iter()
                    .find(|changes| description.stores[changes.store].topic == *topic);
                let last = changes.and_then(|changes| changes.rows.last());
                let sum = last.and_then(|row| checksum(&row.key, row.value.as_deref()));
                ends.advance(*topic, *end, sum);
            }
            written.push(logs);
        }
        let offsets = offsets(instance, round, &ends);
        // The group rejects the offsets of an old generation, which is what fences a former owner of these tasks.
        transaction.send_offsets_with_metadata(group, offsets).await
    };
    if let Err(error) = sent.await {
        transaction.abort().await?;
        return Ok(Err(error));
    }
    match transaction.commit().await {
        Ok(()) => {}
        Err(error @ ClientError::TransactionAborted { .. }) => return Ok(Err(error)),
        Err(error) => return Err(error),
    }
    for (pending, logs) in round.iter_mut().zip(written) {
        pending.written = Some(changelog_ends(description, logs?));
        if let Some(ends) = ends.remove(&pending.link.task) {
            *locks::lock(&pending.link.ends) = ends;
        }
    }
    Ok(Ok(()))
}

async fn enqueue(
    sink: Sink<'_>,
    description: &Description,
    pending: &Pending,
) -> Result<Writes, ClientError> {
    let own_commands =
        description.actor_commands.map(|(topic, _)| (topic, pending.link.task.partition));
    let marked = own_commands.and_then(|own| marked_headers(pending, own));
    let mut by_partition: BTreeMap<_, (Option<TopicId>, Vec<RecordRef<'_>>)> = BTreeMap::new();
    for output in pending.bundle.outputs() {
        let (to, mut headers) = ((output.topic, output.partition), output.headers);
        let (own_log, records) = by_partition.entry(to).or_default();
        if records.is_empty() && own_commands == Some(to) {
            (*own_log, headers) = (Some(output.topic), marked.as_deref().unwrap_or(headers));
        }
        records.push(RecordRef::new(output.key, output.value, output.timestamp).headers(headers));
    }
    for changes in &pending.bundle.changes {
        let rows = changes
            .rows
            .iter()
            .map(|row| RecordRef::new(Some(&row.key), row.value.as_deref(), row.timestamp));
        let changelog = (description.stores[changes.store].topic, pending.link.task.partition);
        by_partition.insert(changelog, (Some(changelog.0), rows.collect()));
    }
    let mut writes = Writes::new();
    for ((topic, partition), (own_log, records)) in
        by_partition.into_iter().filter(|(_, (_, all))| !all.is_empty())
    {
        let partition = TopicPartition::new(Arc::clone(&description.topics[topic].name), partition);
        let deliveries = match sink {
            Sink::Transaction(transaction) => transaction.enqueue_all(&partition, records).await?,
            Sink::Producer(producer) => producer.enqueue_all(&partition, records).await?,
        };
        writes.push((own_log, deliveries));
    }
    Ok(writes)
}

/// The headers of the bundle's first command for its own partition, with [`AFTER`].
fn marked_headers(pending: &Pending, own: (TopicId, i32)) -> Option<Vec<RecordHeader>> {
    let first = pending.bundle.outputs().find(|output| (output.topic, output.partition) == own)?;
    let end = locks::lock(&pending.link.ends).ends.get(&own.0)?.offset;
    Some([first.headers, &[RecordHeader::new(AFTER, end.to_string())]].concat())
}

async fn wait(writes: Writes) -> Result<Written, ClientError> {
    let mut ends = Vec::new();
    for (own_log, deliveries) in writes {
        let last = deliveries.wait().await?.filter(|last| last.offset >= 0);
        ends.extend(own_log.map(|topic| (topic, last.map(|last| last.offset + 1))));
    }
    Ok(ends)
}

fn changelog_ends(description: &Description, written: Written) -> Vec<(StoreId, i64)> {
    let store = |topic: TopicId| description.stores.iter().position(|store| store.topic == topic);
    written.into_iter().filter_map(|(topic, end)| store(topic).zip(end)).collect()
}

/// The offsets of each task's last bundle.
fn offsets(instance: &Instance, round: &[Pending], ends: &BTreeMap<TaskId, LogEnds>) -> Offsets {
    let description = instance.context.topology.description();
    let mut offsets = BTreeMap::new();
    for Pending { link, bundle, .. } in round {
        for (topic, offset) in &bundle.offsets {
            let partition = TopicPartition::new(
                Arc::clone(&description.topics[*topic].name),
                link.task.partition,
            );
            let id = instance.layout.topic(&partition.topic).id;
            let mut metadata = match id.is_zero() {
                true => bundle.metadata.clone(),
                false => with_topic_id(&bundle.metadata, instance.layout.lineages.origin(id)),
            };
            if let Some(ends) = ends.get(&link.task) {
                ends.append_to(&mut metadata);
            }
            offsets.insert(partition, CommittedOffset { metadata, ..CommittedOffset::at(*offset) });
        }
    }
    offsets
}
