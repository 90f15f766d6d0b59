//! How a consumer behaves, and what it returns.

use std::time::Duration;

use bytes::Bytes;
use odeon_model::{ErrorCode, Offset, TopicPartition};
use odeon_records::{Limits, RecordHeader};

use crate::{ClientError, OffsetSpec};

/// Which transactional records a consumer reads (`isolation.level`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Isolation {
    /// All records, including those of open and aborted transactions (`read_uncommitted`).
    #[default]
    ReadUncommitted,
    /// Only non-transactional records and those of committed transactions (`read_committed`).
    ReadCommitted,
}

impl Isolation {
    pub(crate) const fn code(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// What to do when a position is out of range, or a group has no committed offset (`auto.offset.reset`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// Start at the first available record (`earliest`).
    Earliest,
    /// Start after the last record (`latest`).
    #[default]
    Latest,
    /// Fail the poll (`none`).
    Error,
}

/// The starting position of an assigned partition.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// # let producer = client.producer(Default::default())?;
/// # producer.send(odeon_client::Record::to("orders").value("paid")).await?;
/// use std::time::Duration;
/// use odeon_client::{OffsetSpec, Start, TopicPartition};
///
/// let mut consumer = client.consumer(Default::default());
/// let orders = TopicPartition::new("orders", 0);
/// consumer.assign([(orders.clone(), Start::Find(OffsetSpec::Earliest))]);
/// let records = consumer.poll(Duration::from_secs(10)).await?;
/// assert_eq!(records[0].value.as_deref(), Some(&b"paid"[..]));
/// consumer.seek(&orders, Start::At(0)); // read it again
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At this offset.
    At(Offset),
    /// At an offset that the broker looks up, or at the end of the log if no record matches.
    Find(OffsetSpec),
}

/// Consumer configuration. Each field gives its default and the matching Kafka property, if there is one.
///
/// ```
/// use odeon_client::{ConsumerConfig, Isolation, OffsetReset};
///
/// let config = ConsumerConfig {
///     isolation: Isolation::ReadCommitted,
///     reset: OffsetReset::Earliest,
///     ..Default::default()
/// };
/// ```
#[derive(Debug, Clone)]
pub struct ConsumerConfig {
    /// How long a broker waits for `min_bytes` (`fetch.max.wait.ms`). Default: 500 ms.
    pub max_wait: Duration,
    /// The bytes that a broker accumulates before it responds (`fetch.min.bytes`). Default: 1.
    pub min_bytes: usize,
    /// The maximum size of a fetch response, in bytes (`fetch.max.bytes`). Default: 50 MiB.
    pub max_bytes: usize,
    /// The maximum bytes per partition in a fetch response (`max.partition.fetch.bytes`). The consumer
    /// prefetches while less than this is buffered. Default: 1 MiB.
    pub max_partition_bytes: usize,
    /// Which transactional records are read (`isolation.level`). Default: [`Isolation::ReadUncommitted`].
    pub isolation: Isolation,
    /// What to do when there is no valid position (`auto.offset.reset`). Default: [`OffsetReset::Latest`].
    pub reset: OffsetReset,
    /// Whether to verify the checksum of each batch (`check.crcs`). Default: `true`.
    pub check_crcs: bool,
    /// Limits on the contents of one batch. No Kafka property. Default: 128 MiB after decompression, 16,777,216
    /// records, and 100,000 headers per record.
    pub limits: Limits,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            max_bytes: 50 * 1024 * 1024,
            max_partition_bytes: 1024 * 1024,
            isolation: Isolation::default(),
            reset: OffsetReset::default(),
            check_crcs: true,
            limits: Limits::default(),
        }
    }
}

/// A record returned by a poll. Its key and value are slices of the broker's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// The topic and partition.
    pub partition: TopicPartition,
    /// The offset.
    pub offset: Offset,
    /// The timestamp in milliseconds since the Unix epoch, or -1 if the record has none.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<RecordHeader>,
}

impl OffsetReset {
    pub(super) fn start(self, partition: &TopicPartition) -> Result<Start, ClientError> {
        match self {
            Self::Earliest => Ok(Start::Find(OffsetSpec::Earliest)),
            Self::Latest => Ok(Start::Find(OffsetSpec::Latest)),
            Self::Error => {
                let code = ErrorCode::OffsetOutOfRange.code();
                Err(ClientError::refused(format!("read {partition}"), code, None))
            }
        }
    }
}
