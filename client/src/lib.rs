//! A Kafka client with a producer, a consumer and an admin client. It works with Odeon and with Kafka 3.0 or
//! later. It does not read the message formats from before Kafka 0.11, which old logs may still contain.
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), odeon_client::ClientError> {
//! # let broker = odeon_testing::broker();
//! # let bootstrap = broker.bootstrap();
//! use odeon_client::{Client, Record};
//!
//! let client = Client::connect(bootstrap).await?; // such as "localhost:9092"
//! let producer = client.producer(Default::default())?;
//! let written = producer.send(Record::to("orders").key("42").value("paid")).await?;
//! println!("partition {} offset {}", written.partition, written.offset);
//! producer.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! | Task | API |
//! |---|---|
//! | Produce records | [`Producer`], [`TransactionalProducer`], [`ProducerActor`] |
//! | Consume records | [`Consumer`]; [`Client::deliver`] sends them to an actor |
//! | Handle your own type, with retries and dead letters | [`TypedConsumer`] |
//! | Process a topic as a queue | [`WorkerPool`], [`ShareConsumer`]; [`Client::work`] feeds actors |
//! | Manage topics, configs, groups, offsets, quotas and brokers | [`Admin`] |
//! | Configure TLS, SASL and timeouts | [`ClientConfig`] |
//! | Join a group with your own assignor | [`membership`] |
//! | Choose partitions | [`partitioner`] |
//! | Handle errors | [`ClientError`] |

// The body of an `async fn` is compiled again in each crate that awaits it. Large bodies that many crates use are
// therefore in non-generic `#[inline(never)]` functions that return a `BoxFuture`. None of them runs for each record.

mod address;
mod admin;
mod client;
mod committed;
mod connection;
mod consumer;
mod coordinator;
mod delivery;
mod error;
#[doc(hidden)]
pub mod https;
pub mod membership;
mod metadata;
mod offsets;
pub mod partitioner;
mod pool;
mod producer;
#[doc(hidden)]
pub mod raw;
mod response;
mod retry;
#[cfg(test)]
mod scripted;
mod security;
mod share;
#[doc(hidden)]
pub mod state_reader;
mod subscription;
mod trace;
mod typed;
mod workers;

pub use address::{DEFAULT_PORT, parse_address, parse_addresses};
#[doc(hidden)]
pub use admin::Lineages;
pub use admin::ScramCredential;
pub use admin::{
    AclSettings, Admin, ClientQuotas, ClusterHealth, ConfigChange, ConfigDetails, ConfigEntry,
    ConfigResource, ConfigSource, CreatedTopic, DescribedGroup, DescribedTransaction,
    ElectionResults, ElectionType, FeatureLevel, GroupListing, GroupMember, GroupStatus,
    HealthProblem, HealthStatus, Identity, LogDir, LogDirs, NewTopic, OffsetChange,
    OffsetResetPlan, OffsetTarget, OpenTransaction, PartitionStats, Placement, ProblemKind,
    QuorumReplica, QuorumState, Reassignment, RegisteredBroker, Results, TransactionListing,
};
pub use client::{Client, ClientConfig};
pub use committed::{CommittedOffset, GroupMetadata};
pub use connection::{Session, Transport, TypedRequest};
pub use consumer::{
    ConsumedRecord, Consumer, ConsumerConfig, ConsumerMetrics, FetchedBatches, GroupConfig,
    GroupProtocol, Isolation, OffsetReset, Rebalance, RebalanceListener, Rebalanced, RecordStream,
    Start,
};
pub use delivery::{Batch, Delivered, DeliveryConfig, Recipient};
pub use error::ClientError;
pub use metadata::{Broker, Cluster, Partition, Topic};
pub use odeon_model::acl::{
    Acl, AclFilter, AclOperation, AclPatternFilter, AclPatternType, AclPermission, AclResourceType,
    InvalidAcl,
};
pub use odeon_model::config::HostPort;
pub use odeon_model::{
    ErrorCode, LeaderEpoch, LossKind, NodeId, Offset, PartitionId, RecordLoss, TieredStats,
    TopicId, TopicPartition,
};
pub use odeon_model::{PropertiesError, parse_properties};
pub use odeon_records::{Codec, Compression, Limits, RecordHeader, RecordView};
pub use odeon_sasl::scram::ScramHash;
pub use offsets::{FoundOffset, OffsetSpec};
pub use producer::{
    Acks, Deliveries, Delivery, Produce, Producer, ProducerActor, ProducerConfig, ProducerMetrics,
    Record, RecordMetadata, RecordRef, Transaction, TransactionalConfig, TransactionalProducer,
};
#[doc(hidden)]
pub use security::TokenEndpoint;
pub use security::{ClientCertificate, ReloadingStores, Sasl, TlsConfig};
pub use share::{AcquiredRecord, Outcome, QueueConfig, ShareConsumer};
pub use subscription::Subscription;
#[doc(hidden)]
pub use subscription::SubscriptionScope;
pub use typed::{FromRecord, HandlerError, Reject, RetryAfter, RetryHint, TypedConsumer};
pub use workers::{Job, Worker, WorkerId, WorkerPool, Workers};

/// The former name of [`RecordMetadata`].
#[deprecated(note = "renamed to `RecordMetadata`")]
pub type Written = RecordMetadata;
