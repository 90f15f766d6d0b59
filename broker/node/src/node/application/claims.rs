//! The topic that records which node runs each singleton.
//!
//! A claim's key is the singleton's name, its value is a [`Holder`] as JSON, and its epoch is its offset plus one. A
//! null value releases the singleton. The last record of a key counts, so compaction does not change the meaning.
//!
//! A claim is written with the singleton's transactional id. Its writer has therefore fenced the producers of all
//! earlier claims. That also holds for an aborted claim, so readers need not wait for transactions to end.

use std::convert::Infallible;
use std::time::Duration;

use odeon_actors::node::NodeHandle;
use odeon_client::state_reader::StateReader;
use odeon_client::{
    Client, ClientError, ConsumedRecord, ErrorCode, NewTopic, Record, TransactionalConfig,
    TransactionalProducer,
};
use odeon_kernel::clock::timeout;
use odeon_kernel::supervisor::Fatal;
use odeon_kernel::{SharedClock, watch};
use odeon_mesh::{Incarnation, incarnation_of};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use ractor::ActorProcessingErr;
use serde::{Deserialize, Serialize};

use super::host::Host;

const TOPIC: &str = "odeon-singletons";
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a new cluster gets to start enough brokers for the topic, before their lack is reported.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(10);
const FETCH_WAIT: Duration = Duration::from_secs(2);

/// One incarnation of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holder {
    node: NodeId,
    incarnation: Incarnation,
}

impl Holder {
    pub(super) fn of(node: &NodeHandle) -> Self {
        Self { node: node.node_id, incarnation: incarnation_of(node.incarnation_id) }
    }

    /// Whether this incarnation is a broker that is neither fenced nor shutting down.
    pub(super) fn is_active(self, image: &MetadataImage) -> bool {
        let broker = image.broker(self.node);
        broker.is_some_and(|broker| {
            broker.is_active() && incarnation_of(broker.incarnation_id) == self.incarnation
        })
    }
}

/// The last record of a singleton, or epoch 0 if it has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) epoch: u64,
    pub(super) holder: Option<Holder>,
}

/// Fences the singleton's earlier instances and writes a claim. Returns its epoch and the new producer.
pub(super) async fn write(
    client: &Client,
    clock: &SharedClock,
    name: &str,
    holder: Option<Holder>,
) -> Result<(u64, TransactionalProducer), ActorProcessingErr> {
    client.disable_auto_create(TOPIC);
    let mut record = Record::to(TOPIC).partition(0).key(name.to_owned());
    if let Some(holder) = holder {
        record = record.value(serde_json::to_vec(&holder)?);
    }
    let config = TransactionalConfig::new(format!("odeon-singleton-{name}"));
    let writing = Box::pin(async {
        let mut producer = client.transactional_producer(config).await?;
        let transaction = producer.begin().await?;
        let offset = transaction.send(record).await?.offset;
        transaction.commit().await?;
        Ok::<_, ClientError>((offset, producer))
    });
    let written = timeout(&**clock, WRITE_TIMEOUT, writing).await;
    let written =
        written.map_err(|_| format!("cannot write to {TOPIC} within {WRITE_TIMEOUT:?}"))?;
    let (offset, producer) =
        written.map_err(|error| format!("cannot write to {TOPIC}: {error}"))?;
    Ok((epoch_at(offset)?, producer))
}

fn epoch_at(offset: i64) -> Result<u64, &'static str> {
    let offset =
        u64::try_from(offset).map_err(|_| "the broker did not report the claim's offset")?;
    Ok(offset + 1)
}

/// Keeps `latest` at the singleton's last claim, from the moment that the topic has been read to its end.
pub(super) async fn follow(
    host: &Host,
    latest: &watch::Sender<Option<Claim>>,
) -> Result<Infallible, ActorProcessingErr> {
    let client = Client::with_config(host.client_config()?).await?;
    client.disable_auto_create(TOPIC);
    check_not_deleted(host)?;
    create_topic(&host.node, &client).await?;
    let mut reader = StateReader::open(&client, TOPIC, FETCH_WAIT).await?;
    let (name, mut claim) = (&host.entry.definition.name, Claim::default());
    let decode = |record: &ConsumedRecord| {
        let holder = record.value.as_deref().map(serde_json::from_slice);
        holder.transpose().map_err(|error| error.to_string())
    };
    loop {
        // Unlike the reader's own check, this one lasts across restarts.
        check_not_deleted(host)?;
        if reader.is_at_end() {
            latest.send_replace(Some(claim));
        }
        for (record, holder) in reader.poll(decode).await? {
            if record.key.as_deref() == Some(name.as_bytes()) {
                claim.epoch = epoch_at(record.offset)?;
                // A release is safe, because the next claim fences every instance.
                claim.holder = holder.unwrap_or_else(|error| {
                    tracing::warn!(
                        actor = &**name,
                        error,
                        "an invalid claim releases the singleton"
                    );
                    None
                });
            }
        }
    }
}

fn check_not_deleted(host: &Host) -> Result<(), Fatal> {
    let current = host.node.image.get().topic(TOPIC).map(|topic| topic.id);
    let first = match current {
        Some(id) => Some(host.entry.topic_id.get_or_init(|| id)),
        None => host.entry.topic_id.get(),
    };
    match first == current.as_ref() {
        true => Ok(()),
        false => Err(Fatal(format!(
            "the topic {TOPIC} was deleted; restart the node to begin again at epoch 1"
        ))),
    }
}

async fn create_topic(node: &NodeHandle, client: &Client) -> Result<(), ActorProcessingErr> {
    let (settings, mut image) = (&node.config.transactions, node.image.clone());
    let replicas = usize::try_from(settings.log_replication_factor)?;
    let exists = |image: &MetadataImage| image.topic(TOPIC).is_some();
    let ready = image.wait_for(|image| {
        exists(image) || image.brokers().filter(|one| one.is_active()).count() >= replicas
    });
    let _ = timeout(&*node.clock, BROKERS_TIMEOUT, ready).await;
    if exists(&image.get()) {
        return Ok(());
    }
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        // A lost claim would repeat an epoch.
        ("odeon.acks.durability", "fsync"),
        ("unclean.leader.election.enable", "false"),
        ("min.insync.replicas", &settings.log_min_isr.to_string()),
    ];
    let topic = NewTopic {
        partitions: Some(1),
        replication_factor: Some(settings.log_replication_factor),
        configs: configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..NewTopic::named(TOPIC)
    };
    if let Some((_, Err(error))) = client.admin().create_topics(&[topic], false).await?.pop()
        && error.code() != Some(ErrorCode::TopicAlreadyExists)
    {
        let key = "transaction.state.log.replication.factor";
        return Err(
            format!("cannot create the topic {TOPIC} with {key}={replicas}: {error}").into()
        );
    }
    image.wait_for(exists).await?;
    Ok(())
}
