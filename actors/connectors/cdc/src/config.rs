//! The keys that every CDC source has. The doc comments are their documentation for operators.

use odeon_connect::data::config::enabled;
use odeon_connect::{Password, Properties};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::temporal::TimePrecision;
use crate::{BinaryMode, DecimalMode};

/// Debezium's common keys. Add them to a configuration with `#[serde(flatten)]`, and call [`Self::settings`].
///
/// Aliases are not recognised beside `flatten`, so a key's older name is a field of its own.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub struct CommonConfig {
    /// The host name or address of the database server.
    #[schemars(length(min = 1))]
    pub database_hostname: String,
    /// The user to connect as.
    #[schemars(length(min = 1))]
    pub database_user: String,
    /// The user's password.
    #[serde(default)]
    pub database_password: Password,
    /// The start of every topic's name, and the name under which the position is stored. Required.
    pub(crate) topic_prefix: Option<String>,
    /// The name of `topic.prefix` before Debezium 2.0.
    pub(crate) database_server_name: Option<String>,
    /// What separates the prefix, the schema or database, and the table in a topic's name.
    #[serde(default = "dot")]
    pub(crate) topic_delimiter: String,
    /// How a table's topic is named. By default, a character that a topic's name cannot have becomes `_`. With
    /// `io.debezium.schema.SchemaUnicodeTopicNamingStrategy` (MySQL: `DefaultUnicodeTopicNamingStrategy`), it and each
    /// underscore become `_uXXXX`.
    pub(crate) topic_naming_strategy: Option<String>,
    /// The tables to capture: regular expressions, separated by commas, that match the whole of `SCHEMA.TABLE`
    /// (MySQL: `DATABASE.TABLE`) in any case. Default: all.
    pub(crate) table_include_list: Option<String>,
    /// The tables not to capture, in the form of `table.include.list`.
    pub(crate) table_exclude_list: Option<String>,
    /// The name of `table.include.list` before Debezium 2.0.
    pub(crate) table_whitelist: Option<String>,
    /// The name of `table.exclude.list` before Debezium 2.0.
    pub(crate) table_blacklist: Option<String>,
    /// The columns in `before` and `after`: regular expressions that match the whole of `SCHEMA.TABLE.COLUMN`. The
    /// record's key keeps its columns. Default: all.
    pub(crate) column_include_list: Option<String>,
    /// The columns to leave out of `before` and `after`, in the form of `column.include.list`.
    pub(crate) column_exclude_list: Option<String>,
    /// The name of `column.include.list` before Debezium 2.0.
    pub(crate) column_whitelist: Option<String>,
    /// The name of `column.exclude.list` before Debezium 2.0.
    pub(crate) column_blacklist: Option<String>,
    /// `column.mask.with.N.chars` lists string columns whose values are replaced by N asterisks.
    #[serde(rename = "column.mask.with.*")]
    pub(crate) _column_mask: Option<String>,
    /// `column.truncate.to.N.chars` lists string and binary columns whose values are cut to N characters or bytes.
    #[serde(rename = "column.truncate.to.*")]
    pub(crate) _column_truncate: Option<String>,
    /// Key columns to use instead of the primary key, as `SCHEMA.TABLE:COLUMN,COLUMN;...`. The names are regular
    /// expressions.
    pub(crate) message_key_columns: Option<String>,
    /// When the existing rows are read. `initial`: if no position is stored. `initial_only`: likewise, and no changes
    /// follow. `no_data`: never. `when_needed`: also if the log no longer has the stored position. `always`: whenever
    /// the task starts. `never` and `schema_only` are older names of `no_data`.
    #[serde(default)]
    pub(crate) snapshot_mode: SnapshotMode,
    /// The captured tables that a snapshot reads, in the form of `table.include.list`. Default: all.
    pub(crate) snapshot_include_collection_list: Option<String>,
    /// The most rows that one query of an incremental snapshot reads. A chunk also ends at 4 MiB.
    #[serde(default = "chunk_size")]
    #[schemars(range(min = 1))]
    pub(crate) incremental_snapshot_chunk_size: u32,
    /// Accepted with any value: incremental snapshots always allow schema changes.
    #[serde(rename = "incremental.snapshot.allow.schema.changes")]
    pub(crate) _allow_schema_changes: Option<String>,
    /// Accepted with any value: incremental snapshots write no watermarks.
    #[serde(rename = "incremental.snapshot.watermarking.strategy")]
    pub(crate) _watermarking_strategy: Option<String>,
    /// Accepted with any value: incremental snapshots never write to the database.
    #[serde(rename = "read.only")]
    pub(crate) _read_only: Option<String>,
    /// Where signals are read: `source` (the table of `signal.data.collection`) and `kafka` (`signal.kafka.topic`).
    /// `odeon connector snapshot` works without either.
    #[serde(default = "source_channel")]
    pub(crate) signal_enabled_channels: Vec<String>,
    /// The table whose inserted rows are signals, as `SCHEMA.TABLE`. Its first columns are an id, the type and the
    /// data. It is captured whatever the lists say.
    pub(crate) signal_data_collection: Option<String>,
    /// The topic, in the worker's cluster, whose records with the key `topic.prefix` are signals. Default:
    /// `topic.prefix` followed by `-signal`.
    pub(crate) signal_kafka_topic: Option<String>,
    /// Whether a delete event is followed by a tombstone, so that compaction removes the key.
    #[serde(default = "enabled")]
    pub(crate) tombstones_on_delete: bool,
    /// The operations that produce no event: `c` (insert), `u` (update), `d` (delete), `t` (truncate), or `none`.
    #[serde(default = "truncates")]
    pub(crate) skipped_operations: Vec<Skipped>,
    /// Whether an update that changes no captured column produces no event. It needs the old row in the log.
    #[serde(default)]
    pub(crate) skip_messages_without_change: bool,
    /// The type of decimal columns: `precise` (Connect's `Decimal`), `double` or `string`.
    #[serde(default)]
    pub(crate) decimal_handling_mode: DecimalMode,
    /// The type of dates, times and timestamps without a time zone. Default: `adaptive` for PostgreSQL, and
    /// `adaptive_time_microseconds` for MySQL and MariaDB.
    pub(crate) time_precision_mode: Option<TimePrecision>,
    /// The type of binary columns: `bytes`, or a string in `base64`, `base64-url-safe` or `hex`.
    #[serde(default)]
    pub(crate) binary_handling_mode: BinaryMode,
    /// `avro` replaces the characters of schema names that Avro does not allow with underscores. `avro_unicode`
    /// replaces them, and underscores, with `_uXXXX`.
    #[serde(default)]
    pub(crate) schema_name_adjustment_mode: NameAdjustment,
    /// `avro` replaces the characters of field names that Avro does not allow with underscores. `avro_unicode`
    /// replaces them, and underscores, with `_uXXXX`.
    #[serde(default)]
    pub(crate) field_name_adjustment_mode: NameAdjustment,
    /// How often a record is written to the heartbeat topic, in milliseconds; 0 writes none. The stored position
    /// advances without heartbeats too.
    #[serde(default)]
    pub(crate) heartbeat_interval_ms: u64,
    /// The heartbeat topic's name is this, a delimiter and `topic.prefix`. Default: `__debezium-heartbeat`.
    pub(crate) topic_heartbeat_prefix: Option<String>,
    /// The name of `topic.heartbeat.prefix` before Debezium 2.0.
    pub(crate) heartbeat_topics_prefix: Option<String>,
    /// The heartbeat topic's whole name, which overrides `topic.heartbeat.prefix`.
    pub(crate) topic_heartbeat_name: Option<String>,
    /// Whether records have the four `__debezium.context.*` headers.
    #[serde(default = "enabled")]
    pub(crate) extended_headers_enabled: bool,
    /// Set by the source of `odeon copy`.
    #[serde(skip)]
    pub copy: Option<crate::copy::passes::Passes>,
    /// Every property that is not a field of the connector's configuration.
    #[serde(flatten)]
    pub other_keys: OtherKeys,
}

/// Properties that may include secrets, and so are left out of `Debug`.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct OtherKeys(pub Properties);

impl std::fmt::Debug for OtherKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// When a source reads the existing rows (`snapshot.mode`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotMode {
    /// If no position is stored.
    #[default]
    Initial,
    /// If no position is stored; no changes are streamed.
    InitialOnly,
    /// Never.
    NoData,
    /// If no position is stored, or the log no longer has it.
    WhenNeeded,
    /// Whenever the task starts.
    Always,
    /// An older name. [`Settings`](crate::Settings) has [`Self::NoData`] instead.
    Never,
    /// An older name. [`Settings`](crate::Settings) has [`Self::NoData`] instead.
    SchemaOnly,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Skipped {
    #[serde(rename = "c")]
    Create,
    #[serde(rename = "u")]
    Update,
    #[serde(rename = "d")]
    Delete,
    #[serde(rename = "t")]
    Truncate,
    #[serde(rename = "none")]
    None,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NameAdjustment {
    #[default]
    None,
    Avro,
    AvroUnicode,
}

fn chunk_size() -> u32 {
    1024
}

fn source_channel() -> Vec<String> {
    vec!["source".to_owned()]
}

fn dot() -> String {
    ".".to_owned()
}

fn truncates() -> Vec<Skipped> {
    vec![Skipped::Truncate]
}
