//! A client of any Kafka cluster since 3.0: producer, consumer, admin calls. Records in the formats before Kafka
//! 0.11, which old logs may still have, are not read.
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
//! | for | there is |
//! |---|---|
//! | writing | [`Producer`], with transactions [`TransactionalProducer`], as an actor [`ProducerActor`] |
//! | reading | [`Consumer`], to an actor's mailbox [`Client::deliver`] |
//! | topics, configs, groups, offsets, quotas, nodes | [`Admin`] |
//! | TLS, SASL, time-outs | [`ClientConfig`] |
//! | what goes wrong | [`ClientError`] |
//!
//! What the modules do:
//!
//! | module | what |
//! |---|---|
//! | `connection` | one socket: TLS, SASL, frames, versions, pipelined requests, deadlines |
//! | `connection::transport` | what takes its place for a broker in this process |
//! | `pool` | connections by address |
//! | `client`, `metadata` | brokers, topics, leaders; who to ask, when to ask again |
//! | `producer` | batches by partition, sequences, retries in order; transactions; a producer as an actor |
//! | `consumer` | positions, fetches, groups under both protocols |
//! | `delivery` | records to an actor's mailbox, commits by its answers |
//! | `admin`, `offsets` | what describes and changes topics, configs, groups, offsets |
//! | [`partitioner`] | the Java producer's choice of partition |
//!
//! Time comes from a [`odeon_kernel::Clock`], tasks start through the kernel.

mod address;
mod admin;
mod client;
mod committed;
mod connection;
mod consumer;
mod coordinator;
mod delivery;
mod error;
mod metadata;
mod offsets;
pub mod partitioner;
mod pool;
mod producer;
mod retry;
mod security;

pub use address::{DEFAULT_PORT, parse_address, parse_addresses};
pub use admin::{
    Admin, ClientQuotas, ConfigChange, ConfigEntry, CreatedTopic, DescribedGroup, GroupListing,
    GroupMember, NewTopic, Placement, QuorumReplica, QuorumState, RegisteredBroker, Results,
};
pub use client::{Client, ClientConfig};
pub use committed::{CommittedOffset, GroupMetadata};
pub use connection::{Session, Transport, TypedRequest};
pub use consumer::{
    ConsumedRecord, Consumer, ConsumerConfig, ConsumerMetrics, GroupConfig, GroupProtocol,
    Isolation, OffsetReset, Rebalance, RebalanceListener, Rebalanced, Start,
};
pub use delivery::{Batch, Delivered, DeliveryConfig, Recipient, Subscription};
pub use error::ClientError;
pub use metadata::{Broker, Cluster, Partition, Topic};
pub use odeon_model::config::HostPort;
pub use odeon_model::{
    ErrorCode, LeaderEpoch, NodeId, Offset, PartitionId, TopicId, TopicPartition,
};
pub use odeon_records::{Codec, Compression, Limits, RecordHeader};
pub use offsets::{FoundOffset, OffsetSpec};
pub use producer::{
    Acks, Delivery, Produce, Producer, ProducerActor, ProducerConfig, ProducerMetrics, Record,
    RecordMetadata, Transaction, TransactionalConfig, TransactionalProducer,
};
pub use security::{ClientCertificate, Sasl, TlsConfig};

/// The former name of [`RecordMetadata`].
#[deprecated(note = "renamed to `RecordMetadata`")]
pub type Written = RecordMetadata;
