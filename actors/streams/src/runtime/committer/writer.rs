//! One commit: the records of some bundles, then their offsets, with or without a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{
    ClientError, CommittedOffset, Deliveries, GroupMetadata, Producer, ProducerConfig, RecordRef,
    TopicPartition, Transaction, TransactionalConfig, TransactionalProducer,
};

use super::Pending;
use crate::engine::times::with_topic_id;
use crate::runtime::Guarantee;
use crate::runtime::instance::Instance;
use crate::{Description, Error, StoreId};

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

/// The pending writes of one bundle, each with its store if it is for a changelog.
type Writes = Vec<(Option<StoreId>, Deliveries)>;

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
        let offsets = offsets(instance, round);
        let outcome = match self {
            Self::Plain(producer) => {
                commit_plainly(producer, description, (group, offsets), round).await
            }
            Self::Transactional(producer) => {
                transact(producer, description, (group, offsets), round).await?
            }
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
        written.push(changelog_ends(writes).await?);
    }
    for (pending, ends) in round.iter_mut().filter(|pending| pending.written.is_none()).zip(written)
    {
        pending.written = Some(ends);
    }
    group.commit(&offsets).await
}

async fn transact(
    producer: &mut TransactionalProducer,
    description: &Description,
    (group, offsets): (&GroupMetadata, Offsets),
    round: &mut [Pending],
) -> Result<Result<(), ClientError>, ClientError> {
    let transaction = producer.begin().await?;
    let mut written = Vec::new();
    let sent = async {
        let mut writes = Vec::new();
        for pending in round.iter() {
            writes.push(enqueue(Sink::Transaction(&transaction), description, pending).await?);
        }
        // While the previous transaction is being completed, a broker holds records back but rejects offsets, whose
        // retry would wait for `retry_backoff`. So the records go first. If one fails, `commit` reports the cause.
        for writes in writes {
            written.push(changelog_ends(writes).await);
        }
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
    for (pending, ends) in round.iter_mut().zip(written) {
        pending.written = Some(ends?);
    }
    Ok(Ok(()))
}

async fn enqueue(
    sink: Sink<'_>,
    description: &Description,
    pending: &Pending,
) -> Result<Writes, ClientError> {
    let mut by_partition: BTreeMap<_, (Option<StoreId>, Vec<RecordRef<'_>>)> = BTreeMap::new();
    for output in pending.bundle.outputs() {
        let record =
            RecordRef::new(output.key, output.value, output.timestamp).headers(output.headers);
        by_partition.entry((output.topic, output.partition)).or_default().1.push(record);
    }
    for changes in &pending.bundle.changes {
        let rows = changes
            .rows
            .iter()
            .map(|row| RecordRef::new(Some(&row.key), row.value.as_deref(), row.timestamp));
        let changelog = (description.stores[changes.store].topic, pending.link.task.partition);
        by_partition.insert(changelog, (Some(changes.store), rows.collect()));
    }
    let mut writes = Writes::new();
    for ((topic, partition), (store, records)) in
        by_partition.into_iter().filter(|(_, (_, all))| !all.is_empty())
    {
        let partition = TopicPartition::new(Arc::clone(&description.topics[topic].name), partition);
        let deliveries = match sink {
            Sink::Transaction(transaction) => transaction.enqueue_all(&partition, records).await?,
            Sink::Producer(producer) => producer.enqueue_all(&partition, records).await?,
        };
        writes.push((store, deliveries));
    }
    Ok(writes)
}

/// Waits for the writes. A broker reports no offset for a duplicate, so a changelog's end may be missing.
async fn changelog_ends(writes: Writes) -> Result<Vec<(StoreId, i64)>, ClientError> {
    let mut ends = Vec::new();
    for (store, deliveries) in writes {
        let last = deliveries.wait().await?.filter(|last| last.offset >= 0);
        ends.extend(store.zip(last.map(|last| last.offset + 1)));
    }
    Ok(ends)
}

/// The offsets of each task's last bundle.
fn offsets(instance: &Instance, round: &[Pending]) -> Offsets {
    let description = instance.context.topology.description();
    let mut offsets = BTreeMap::new();
    for Pending { link, bundle, .. } in round {
        for (topic, offset) in &bundle.offsets {
            let partition = TopicPartition::new(
                Arc::clone(&description.topics[*topic].name),
                link.task.partition,
            );
            let id = instance.layout.topic(&partition.topic).id;
            offsets.insert(
                partition,
                CommittedOffset {
                    metadata: match id.is_zero() {
                        true => bundle.metadata.clone(),
                        false => {
                            with_topic_id(&bundle.metadata, instance.layout.lineages.origin(id))
                        }
                    },
                    ..CommittedOffset::at(*offset)
                },
            );
        }
    }
    offsets
}
