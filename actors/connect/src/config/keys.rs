//! The keys that every connector has. The doc comments are their documentation for operators.

use odeon_connect_data::config::enabled;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, JsonSchema)]
#[expect(
    dead_code,
    reason = "plugins are read by `connector::parts`, also when other keys are invalid"
)]
pub(crate) struct CommonKeys {
    /// The connector's name, unique in its group of workers.
    pub(crate) name: String,
    /// The connector to run: its full class name, its simple name, or that without `Connector`.
    pub(crate) connector_class: String,
    /// The most tasks to run. A connector that cannot divide its work runs fewer.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 1000))]
    pub(crate) tasks_max: i32,
    /// The converter between keys and bytes. Its own keys start with `key.converter.`. Default: the worker's.
    pub(crate) key_converter: Option<String>,
    /// The converter between values and bytes. Its own keys start with `value.converter.`. Default: the worker's.
    pub(crate) value_converter: Option<String>,
    /// The converter between header values and bytes. Default: the worker's.
    pub(crate) header_converter: Option<String>,
    /// Names for the transforms to apply, in order. Each is configured under `transforms.NAME.`, starting with `type`.
    #[serde(default)]
    pub(crate) transforms: Vec<String>,
    /// Names for predicates, each configured under `predicates.NAME.` and attached by `transforms.NAME.predicate`.
    #[serde(default)]
    pub(crate) predicates: Vec<String>,
    /// What a bad record does: `none` fails the task, `all` skips, counts and reports it. If the key is not set, a
    /// connector with several topics continues with the others where it can.
    #[serde(default)]
    pub(crate) errors_tolerance: Tolerance,
    /// How long a connector may keep returning errors before its task stays `FAILED`, in milliseconds. -1 retries
    /// indefinitely. Kafka's default is 0.
    #[serde(default = "minus_one")]
    #[schemars(range(min = -1))]
    pub(crate) errors_retry_timeout: i64,
    /// The longest backoff before a failed task restarts, in milliseconds.
    #[serde(default = "thirty_seconds")]
    pub(crate) errors_retry_delay_max_ms: u64,
    /// Whether to log every skipped record. Otherwise one is logged every 10 seconds, with the number skipped.
    #[serde(default)]
    pub(crate) errors_log_enable: bool,
    /// Whether the log shows the start of a skipped record's key and value.
    #[serde(default)]
    pub(crate) errors_log_include_messages: bool,
    /// The topic for records that `errors.tolerance=all` skips. It is created if it does not exist.
    #[serde(default)]
    pub(crate) errors_deadletterqueue_topic_name: String,
    /// The replication factor of that topic. Default: 3, or the number of brokers if that is lower.
    pub(crate) errors_deadletterqueue_topic_replication_factor: Option<i16>,
    /// Whether dead letters get `__connect.errors.*` headers with their origin and the error.
    #[serde(default)]
    pub(crate) errors_deadletterqueue_context_headers_enable: bool,
    /// Whether a new or changed configuration is rejected when the connector cannot reach or use its server. Set it to
    /// `false` to create a connector before its server runs.
    #[serde(default = "enabled")]
    pub(crate) odeon_validate_connection: bool,
    /// How long a call into the connector, or a commit, may take before the task restarts, in milliseconds.
    #[serde(default = "thirty_seconds")]
    #[schemars(range(min = 100, max = 86_400_000))]
    pub(crate) odeon_call_timeout_ms: u64,
    /// The host that the tasks must run on. Default: for a connector that uses local files, the host of the worker
    /// that created it; otherwise any.
    pub(crate) odeon_host: Option<String>,
    /// Whether every worker sees the connector's files at the same paths, so that its tasks may fail over to any host.
    #[serde(default)]
    pub(crate) odeon_shared_files: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Tolerance {
    #[default]
    None,
    All,
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SourceKeys {
    /// `required` rejects a connector that may repeat records. Records and positions always commit in one transaction.
    #[serde(default)]
    pub(crate) exactly_once_support: ExactlyOnce,
    /// When a transaction commits: after each `poll`, or after each `interval`. Default: when the source has no more
    /// records, or after 250 ms.
    pub(crate) transaction_boundary: Option<Boundary>,
    /// The length of a transaction with `transaction.boundary=interval`, in milliseconds. It must be less than the
    /// producer's `transaction.timeout.ms`.
    #[serde(default = "one_second")]
    pub(crate) transaction_boundary_interval_ms: u64,
    /// The topic of this connector's positions. Default: the worker's `offset.storage.topic`.
    pub(crate) offsets_storage_topic: Option<String>,
    /// Names for rules by which topics are created, each with `include`, `exclude`, `partitions`,
    /// `replication.factor` and topic configs under `topic.creation.NAME.`. The rule `default` applies to the rest.
    /// Without rules, the broker creates topics with its defaults.
    #[serde(default)]
    pub(crate) topic_creation_groups: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ExactlyOnce {
    #[default]
    Requested,
    Required,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Boundary {
    Poll,
    Interval,
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SinkKeys {
    /// The topics to consume. Set this or `topics.regex`.
    #[serde(default)]
    pub(crate) topics: Vec<String>,
    /// Consumes every topic whose whole name matches. New topics are found within 10 seconds.
    #[serde(default)]
    pub(crate) topics_regex: String,
    /// How often the sink flushes and its offsets are committed, in milliseconds.
    #[serde(default = "one_second")]
    #[schemars(range(min = 1, max = 86_400_000))]
    pub(crate) odeon_flush_interval_ms: u64,
}

/// The keys of a transform that the worker reads.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct StepKeys {
    /// The name of a predicate. The transform applies only to records that match it.
    pub(crate) predicate: Option<String>,
    /// Whether the transform applies to the records that do not match the predicate instead.
    #[serde(default)]
    pub(crate) negate: bool,
}

fn one() -> i32 {
    1
}

fn minus_one() -> i64 {
    -1
}

fn one_second() -> u64 {
    1_000
}

fn thirty_seconds() -> u64 {
    30_000
}
