//! The producer and consumer settings that a worker or a connector can change.

use std::time::Duration;

use odeon_client::{
    Compression, ConsumerConfig, GroupConfig, GroupProtocol, Isolation, OffsetReset, ProducerConfig,
};
use schemars::JsonSchema;
use serde::Deserialize;

#[derive(Debug, Deserialize, JsonSchema)]
#[expect(dead_code, reason = "`acks` and `enable.idempotence` are only validated")]
pub(crate) struct ProducerKeys {
    /// The client id. Default: `connector-producer-NAME-TASK`.
    pub(crate) client_id: Option<String>,
    /// Transactions need `all`, so another value only gets a warning.
    acks: Option<Acks>,
    /// Transactions need `true`, so `false` only gets a warning.
    enable_idempotence: Option<bool>,
    /// The compression of record batches. Default: `none`.
    compression_type: Option<CompressionType>,
    /// How long a batch waits for more records, in milliseconds. Default: 5.
    linger_ms: Option<u32>,
    /// The size up to which records join a batch, in bytes. Default: 262144.
    #[schemars(range(min = 1))]
    batch_size: Option<u32>,
    /// The memory for records in flight, in bytes. Default: 8388608.
    #[schemars(range(min = 1024))]
    buffer_memory: Option<u32>,
    /// The largest request, and therefore the largest record, in bytes. Default: 1048576.
    #[schemars(range(min = 1024))]
    max_request_size: Option<u32>,
    /// The most unacknowledged requests to one broker. Default: 5.
    #[schemars(range(min = 1, max = 5))]
    max_in_flight_requests_per_connection: Option<u32>,
    /// How long a broker may take to respond, in milliseconds. Default: 30000.
    request_timeout_ms: Option<u32>,
    /// How long a record may take to be delivered, in milliseconds. Default: 120000.
    delivery_timeout_ms: Option<u32>,
    /// How long a record may wait for memory, in milliseconds. Default: 60000.
    max_block_ms: Option<u64>,
    /// How long a transaction may stay open before the broker aborts it, in milliseconds. Default: 60000.
    #[schemars(range(min = 1000))]
    transaction_timeout_ms: Option<u32>,
}

#[derive(Debug, Deserialize, JsonSchema)]
enum Acks {
    #[serde(rename = "all")]
    All,
    #[serde(rename = "-1")]
    MinusOne,
    #[serde(rename = "0")]
    Zero,
    #[serde(rename = "1")]
    One,
}

#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum CompressionType {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

fn millis(set: Option<impl Into<u64>>, default: Duration) -> Duration {
    set.map_or(default, |ms| Duration::from_millis(ms.into()))
}

fn size(set: Option<u32>, default: usize) -> usize {
    set.map_or(default, |size| size as usize)
}

impl ProducerKeys {
    pub(crate) fn config(&self) -> ProducerConfig {
        let default = ProducerConfig::default();
        let compression = match self.compression_type.unwrap_or(CompressionType::None) {
            CompressionType::None => Compression::None,
            CompressionType::Gzip => Compression::Gzip,
            CompressionType::Snappy => Compression::Snappy,
            CompressionType::Lz4 => Compression::Lz4,
            CompressionType::Zstd => Compression::Zstd,
        };
        ProducerConfig {
            compression: compression.into(),
            linger: millis(self.linger_ms, default.linger),
            batch_bytes: size(self.batch_size, default.batch_bytes),
            buffer_bytes: size(self.buffer_memory, 8 << 20),
            max_request_bytes: size(self.max_request_size, default.max_request_bytes),
            max_in_flight: size(self.max_in_flight_requests_per_connection, default.max_in_flight),
            request_timeout: millis(self.request_timeout_ms, default.request_timeout),
            delivery_timeout: millis(self.delivery_timeout_ms, default.delivery_timeout),
            max_block: millis(self.max_block_ms, default.max_block),
            ..default
        }
    }

    pub(crate) fn transaction_timeout(&self) -> Duration {
        millis(self.transaction_timeout_ms, Duration::from_secs(60))
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ConsumerKeys {
    /// The client id. Default: `connector-consumer-NAME-TASK`.
    pub(crate) client_id: Option<String>,
    /// The consumer group. Default: `connect-NAME`.
    #[schemars(length(min = 1))]
    pub(crate) group_id: Option<String>,
    /// Where to start without a committed offset. Default: `earliest`.
    auto_offset_reset: Option<Reset>,
    /// Which records of transactions are consumed. Default: `read_committed`; Kafka's is `read_uncommitted`.
    isolation_level: Option<IsolationLevel>,
    /// The most records in one call of the sink. Default: 10000. Calls start with 500, and a slow sink gets fewer.
    #[schemars(range(min = 1))]
    max_poll_records: Option<u32>,
    /// The bytes that a broker collects before it responds. Default: 1.
    fetch_min_bytes: Option<u32>,
    /// The most bytes in a response. Default: 4194304.
    fetch_max_bytes: Option<u32>,
    /// How long a broker waits for `fetch.min.bytes`, in milliseconds. Default: 500.
    fetch_max_wait_ms: Option<u32>,
    /// The most bytes of one partition in a response. Default: 1048576.
    #[schemars(range(min = 1))]
    max_partition_fetch_bytes: Option<u32>,
    /// Whether checksums are verified. Default: true.
    check_crcs: Option<bool>,
    /// How long the group keeps the partitions of an unresponsive task, in milliseconds. Default: 45000.
    session_timeout_ms: Option<u32>,
    /// The interval between group heartbeats, in milliseconds. Default: 1000.
    #[schemars(range(min = 10))]
    heartbeat_interval_ms: Option<u32>,
    /// How long the task may go without polling, in milliseconds. Default: 300000.
    max_poll_interval_ms: Option<u32>,
    /// How often new topics and partitions are looked up, in milliseconds, within 500 to 10000. Default: 10000.
    pub(crate) metadata_max_age_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Reset {
    Earliest,
    Latest,
    None,
}

#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum IsolationLevel {
    ReadCommitted,
    ReadUncommitted,
}

impl ConsumerKeys {
    pub(crate) fn config(&self) -> ConsumerConfig {
        let default = ConsumerConfig::default();
        ConsumerConfig {
            max_wait: millis(self.fetch_max_wait_ms, default.max_wait),
            min_bytes: size(self.fetch_min_bytes, default.min_bytes),
            max_bytes: size(self.fetch_max_bytes, 4 << 20),
            max_partition_bytes: size(self.max_partition_fetch_bytes, default.max_partition_bytes),
            isolation: match self.isolation_level {
                Some(IsolationLevel::ReadUncommitted) => Isolation::ReadUncommitted,
                Some(IsolationLevel::ReadCommitted) | None => Isolation::ReadCommitted,
            },
            reset: match self.auto_offset_reset {
                Some(Reset::Earliest) | None => OffsetReset::Earliest,
                Some(Reset::Latest) => OffsetReset::Latest,
                Some(Reset::None) => OffsetReset::Error,
            },
            check_crcs: self.check_crcs.unwrap_or(true),
            ..default
        }
    }

    /// The group membership of a task. A static member's successor replaces and fences it without a rebalance.
    pub(crate) fn group(&self, group_id: &str, instance_id: String) -> GroupConfig {
        let default = GroupConfig::new(group_id, Vec::new());
        GroupConfig {
            protocol: GroupProtocol::Cooperative,
            instance_id: Some(instance_id),
            session_timeout: millis(self.session_timeout_ms, default.session_timeout),
            rebalance_timeout: millis(self.max_poll_interval_ms, default.rebalance_timeout),
            heartbeat_interval: millis(self.heartbeat_interval_ms, Duration::from_secs(1)),
            auto_commit_interval: None,
            ..default
        }
    }

    pub(crate) fn max_records(&self) -> usize {
        size(self.max_poll_records, 10_000)
    }
}

/// The starts of Kafka's client keys that change neither the data, nor where it goes, nor who may see it.
const TUNING_PREFIXES: [&str; 21] = [
    "auto.commit.interval.ms",
    "client.dns.lookup",
    "client.rack",
    "compression.gzip.",
    "compression.lz4.",
    "compression.zstd.",
    "connections.max.idle.ms",
    "default.api.timeout.ms",
    "enable.metrics.push",
    "group.protocol",
    "metadata.",
    "metric",
    "partition.assignment.strategy",
    "partitioner.adaptive.",
    "partitioner.availability.",
    "receive.buffer.bytes",
    "reconnect.backoff.",
    "retries",
    "retry.backoff.",
    "send.buffer.bytes",
    "socket.connection.",
];

/// Why a setting of the `producer`, `consumer` or `admin` client has no effect, if it is safe to run without it.
pub(super) fn why_ignored(client: &str, key: &str, value: &str) -> Option<&'static str> {
    let value = value.trim().to_ascii_lowercase();
    let is_monitoring =
        |class: &str| class.is_empty() || class.trim().starts_with("io.confluent.monitoring.");
    let is_tuning = TUNING_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
        || key == "request.timeout.ms" && client != "producer";
    Some(match (key, &*value) {
        ("acks", "0" | "1") | ("enable.idempotence", "false") => {
            "records are always written idempotently, with acks=all"
        }
        ("enable.auto.commit", _) => "a sink commits only the offsets that it has flushed",
        ("security.protocol", "plaintext") => "all of a worker's clients connect in the same way",
        ("partitioner.ignore.keys", "false")
        | (
            "partitioner.class",
            "" | "org.apache.kafka.clients.producer.internals.defaultpartitioner",
        ) => "records are always partitioned by key",
        ("allow.auto.create.topics", _) | ("exclude.internal.topics", "true") => {
            "the worker looks up a sink's topics itself"
        }
        ("interceptor.classes", _) if value.split(',').all(is_monitoring) => {
            "Java plugins do not run"
        }
        _ if key.ends_with("serializer") && value.contains(".serialization.bytearray") => {
            "clients always pass the converters' bytes"
        }
        ("metadata.max.age.ms", _) if client == "consumer" => return None,
        _ if is_tuning => "the worker's clients do not have this tuning setting",
        _ => return None,
    })
}
