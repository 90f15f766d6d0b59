//! The common keys, checked and compiled.

use std::time::Duration;

use odeon_connect::{ConfigError, ConnectError, Properties, json};
use serde_json::Value as Json;

use crate::config::{NameAdjustment, Skipped};
use crate::filter::Patterns;
use crate::table::Mask;
use crate::temporal::TimePrecision;
use crate::{
    BinaryMode, CommonConfig, DecimalMode, NameFilter, SnapshotMode, names, reject_unsupported,
    unsupported,
};

/// The most asterisks that `column.mask.with.N.chars` writes.
const MAX_MASK_LENGTH: usize = 1 << 16;

/// The Debezium connector that a source stands in for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flavor {
    /// `io.debezium.connector.postgresql`.
    Postgres,
    /// `io.debezium.connector.mysql`.
    MySql,
    /// `io.debezium.connector.mariadb`.
    MariaDb,
}

impl Flavor {
    /// The value of `source.connector`, and the last part of the Java package.
    pub fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgresql",
            Self::MySql => "mysql",
            Self::MariaDb => "mariadb",
        }
    }

    /// The class of a `topic.naming.strategy`.
    fn naming_strategy(self, kind: &str) -> String {
        let family = if self == Self::Postgres { "Schema" } else { "Default" };
        format!("io.debezium.schema.{family}{kind}TopicNamingStrategy")
    }
}

/// The common settings of a source. A namespace is a schema in PostgreSQL and a database in MySQL.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The connector that the source stands in for.
    pub flavor: Flavor,
    /// `topic.prefix`.
    pub topic_prefix: String,
    /// `snapshot.mode`, never one of the older names.
    pub snapshot_mode: SnapshotMode,
    /// `decimal.handling.mode`.
    pub decimals: DecimalMode,
    /// `time.precision.mode`.
    pub times: TimePrecision,
    /// `binary.handling.mode`.
    pub binaries: BinaryMode,
    /// Set if the source writes the messages of a copy instead of change events.
    pub copy: Option<crate::copy::passes::Passes>,
    pub(crate) delimiter: String,
    escapes_topics: bool,
    /// Whether fields ignore [`Column::has_unknown_default`](crate::Column::has_unknown_default), so that the schemas
    /// of a connector from before 0.1.2 stay compatible with those that it has registered.
    pub(crate) keeps_stand_in_defaults: bool,
    tables: NameFilter,
    snapshot_tables: NameFilter,
    pub(crate) columns: NameFilter,
    pub(crate) masks: Vec<(Patterns, Mask)>,
    /// One expression for each column of `message.key.columns`, in order.
    pub(crate) key_columns: Vec<Patterns>,
    pub(crate) tombstones: bool,
    pub(crate) skipped: Vec<Skipped>,
    pub(crate) skips_unchanged: bool,
    pub(crate) schema_names: NameAdjustment,
    pub(crate) field_names: NameAdjustment,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) heartbeat_topic: String,
    pub(crate) context_headers: bool,
    pub(crate) chunk_size: usize,
    pub(crate) signals: SignalChannels,
}

/// The enabled sources of signals.
#[derive(Debug, Clone, Default)]
pub(crate) struct SignalChannels {
    /// The keys that are set although their channel is not enabled.
    pub(crate) disabled_keys: Vec<&'static str>,
    table: Option<String>,
    topic: Option<String>,
}

impl CommonConfig {
    /// Checks the keys, and rejects those of Debezium's common keys that are not implemented.
    ///
    /// # Errors
    /// The key that is wrong, and why.
    pub fn settings(&self, flavor: Flavor) -> Result<Settings, ConfigError> {
        let other_keys = &self.other_keys.0;
        let default_times = match flavor {
            Flavor::Postgres => TimePrecision::Adaptive,
            Flavor::MySql | Flavor::MariaDb => TimePrecision::AdaptiveTimeMicroseconds,
        };
        reject_unsupported(other_keys, unsupported::COMMON)?;
        let Some(prefix) = either(&self.topic_prefix, &self.database_server_name) else {
            let message = "Missing required configuration \"topic.prefix\": expected the start of the topics' names";
            return Err(ConfigError::new("topic.prefix", message));
        };
        let delimiter = topic_part("topic.delimiter", &self.topic_delimiter)?;
        let heartbeats = either(&self.topic_heartbeat_prefix, &self.heartbeat_topics_prefix);
        let heartbeats = heartbeats.unwrap_or("__debezium-heartbeat");
        let heartbeats = topic_part("topic.heartbeat.prefix", heartbeats)?;
        Ok(Settings {
            flavor,
            topic_prefix: topic_part("topic.prefix", prefix)?,
            snapshot_mode: match self.snapshot_mode {
                SnapshotMode::Never | SnapshotMode::SchemaOnly => SnapshotMode::NoData,
                mode => mode,
            },
            decimals: self.decimal_handling_mode,
            times: self.time_precision_mode.unwrap_or(default_times),
            binaries: self.binary_handling_mode,
            copy: self.copy.clone(),
            tables: NameFilter::new(
                "table",
                either(&self.table_include_list, &self.table_whitelist),
                either(&self.table_exclude_list, &self.table_blacklist),
            )?,
            snapshot_tables: NameFilter::including(
                "snapshot.include.collection.list",
                self.snapshot_include_collection_list.as_deref(),
            )?,
            columns: NameFilter::new(
                "column",
                either(&self.column_include_list, &self.column_whitelist),
                either(&self.column_exclude_list, &self.column_blacklist),
            )?,
            masks: masks(other_keys)?,
            key_columns: key_columns(self.message_key_columns.as_deref().unwrap_or_default())?,
            tombstones: self.tombstones_on_delete,
            skipped: self.skipped_operations.clone(),
            skips_unchanged: self.skip_messages_without_change,
            schema_names: self.schema_name_adjustment_mode,
            field_names: self.field_name_adjustment_mode,
            heartbeat_interval: Duration::from_millis(self.heartbeat_interval_ms),
            heartbeat_topic: match either(&self.topic_heartbeat_name, &None) {
                Some(name) => topic_part("topic.heartbeat.name", name)?,
                None => [&heartbeats, &delimiter, prefix].concat(),
            },
            delimiter,
            escapes_topics: self.escapes_topics(flavor)?,
            keeps_stand_in_defaults: false,
            context_headers: self.extended_headers_enabled,
            chunk_size: self.incremental_snapshot_chunk_size as usize,
            signals: self.signal_channels(prefix)?,
        })
    }

    fn escapes_topics(&self, flavor: Flavor) -> Result<bool, ConfigError> {
        let [plain, unicode] = ["", "Unicode"].map(|kind| flavor.naming_strategy(kind));
        match either(&self.topic_naming_strategy, &None).map(str::trim) {
            Some(class) if class.eq_ignore_ascii_case(&unicode) => Ok(true),
            Some(class) if !class.eq_ignore_ascii_case(&plain) => {
                let reason = format!("expected {plain} or {unicode}");
                Err(ConfigError::invalid("topic.naming.strategy", class, &reason))
            }
            _ => Ok(false),
        }
    }

    fn signal_channels(&self, prefix: &str) -> Result<SignalChannels, ConfigError> {
        let mut channels = SignalChannels::default();
        for channel in &self.signal_enabled_channels {
            match channel.trim() {
                "source" => {
                    let table = either(&self.signal_data_collection, &None);
                    if let Some(table) = table.filter(|table| !table.contains('.')) {
                        let reason = "expected SCHEMA.TABLE or DATABASE.TABLE";
                        return Err(ConfigError::invalid("signal.data.collection", table, reason));
                    }
                    channels.table = table.map(|table| table.trim().replace('"', ""));
                }
                "kafka" => {
                    let default = format!("{prefix}-signal");
                    let topic = either(&self.signal_kafka_topic, &None).unwrap_or(&default);
                    channels.topic = Some(topic_part("signal.kafka.topic", topic)?);
                }
                "" => {}
                other => {
                    return Err(ConfigError::invalid(
                        "signal.enabled.channels",
                        other,
                        "expected source or kafka",
                    ));
                }
            }
        }
        for (key, value, enabled) in [
            ("signal.data.collection", &self.signal_data_collection, &channels.table),
            ("signal.kafka.topic", &self.signal_kafka_topic, &channels.topic),
        ] {
            channels
                .disabled_keys
                .extend((either(value, &None).is_some() && enabled.is_none()).then_some(key));
        }
        Ok(channels)
    }
}

impl Settings {
    /// The source partition under which Debezium stores its position.
    pub fn partition(&self) -> Json {
        json!({"server": self.topic_prefix})
    }

    /// `heartbeat.interval.ms`, unless heartbeats are off.
    pub fn heartbeat_interval(&self) -> Option<Duration> {
        Some(self.heartbeat_interval).filter(|interval| !interval.is_zero())
    }

    /// Whether the source feeds a copy in its own kind of server, which reads the source's text of any value.
    pub fn has_native_target(&self) -> bool {
        let is_postgres = self.flavor == Flavor::Postgres;
        self.copy
            .as_ref()
            .is_some_and(|passes| (passes.options().target == Flavor::Postgres) == is_postgres)
    }

    /// Whether the table lists let a table through. The source checks its own lists of namespaces.
    pub fn captures(&self, namespace: &str, table: &str) -> bool {
        if let Some(passes) = &self.copy {
            return (passes.options().selects)(&crate::TableId::new(namespace, table));
        }
        self.tables.accepts(&format!("{namespace}.{table}"))
            || self.is_signal_table(namespace, table)
    }

    /// Whether the rows that are inserted into this table are signals. The case must match, because a table whose
    /// name differs in case may have other privileges.
    pub fn is_signal_table(&self, namespace: &str, table: &str) -> bool {
        let name = self.signals.table.as_ref();
        name.is_some_and(|name| *name == format!("{namespace}.{table}"))
    }

    /// `signal.kafka.topic`, if that channel is enabled.
    pub fn signal_topic(&self) -> Option<&str> {
        self.signals.topic.as_deref()
    }

    /// Whether a snapshot reads a table that is captured.
    pub fn snapshots(&self, namespace: &str, table: &str) -> bool {
        self.snapshot_tables.accepts(&format!("{namespace}.{table}"))
    }

    /// Describes the entries of `table.include.list` that match none of `tables`, if there are any.
    pub fn unmatched_entries(&self, tables: impl Iterator<Item = String>) -> Option<String> {
        let entries = self.tables.unmatched(&Vec::from_iter(tables));
        (!entries.is_empty())
            .then(|| format!("no table matches the entries {entries:?} of table.include.list"))
    }

    /// Whether the column lists let a column through.
    pub fn includes_column(&self, namespace: &str, table: &str, column: &str) -> bool {
        self.columns.accepts(&format!("{namespace}.{table}.{column}"))
    }

    /// The statements that `skipped.operations` does not list, in lower case.
    pub fn operations(&self) -> Vec<&'static str> {
        let all = [
            (Skipped::Create, "insert"),
            (Skipped::Update, "update"),
            (Skipped::Delete, "delete"),
            (Skipped::Truncate, "truncate"),
        ];
        all.into_iter()
            .filter(|(kind, _)| !self.skipped.contains(kind))
            .map(|(_, name)| name)
            .collect()
    }

    /// Whether `message.key.columns` names a column.
    pub fn is_key_column(&self, namespace: &str, table: &str, column: &str) -> bool {
        let mut patterns = self.key_columns.iter();
        patterns.any(|pattern| pattern.matches(&format!("{namespace}.{table}.{column}")))
    }

    /// The topic whose name is `topic.prefix` and these parts.
    pub fn topic(&self, parts: &[&str]) -> String {
        if let (Some(passes), [namespace, table]) = (&self.copy, parts) {
            return passes.topic(&crate::TableId::new(namespace, table));
        }
        let name = [&[&*self.topic_prefix], parts].concat().join(&self.delimiter);
        names::topic(&name, self.escapes_topics)
    }

    /// Checks that a table has a topic of its own. A table is its namespace and its name, and `captures` selects the
    /// captured ones among `others`.
    ///
    /// # Errors
    /// Another captured table has the same topic, so that their keys would replace each other.
    pub fn check_topic<'a>(
        &self,
        own: [&str; 2],
        others: impl Iterator<Item = [&'a str; 2]>,
        captures: impl Fn([&str; 2]) -> bool,
    ) -> Result<(), ConnectError> {
        let topic = self.topic(&own);
        let is_unique = topic.len() < names::MAX_TOPIC_BYTES && self.is_plain(own);
        let mut sharing = others.filter(|other| {
            *other != own && !(is_unique && self.is_plain(*other)) && self.topic(other) == topic
        });
        let Some(other) = sharing.find(|other| captures(*other)) else {
            return Ok(());
        };
        Err(ConnectError::fatal(format!(
            "the tables {:?}.{:?} and {:?}.{:?} would share the topic {topic}; exclude one of them, or set \
             topic.naming.strategy={}",
            own[0],
            own[1],
            other[0],
            other[1],
            self.flavor.naming_strategy("Unicode")
        )))
    }

    /// Whether a table's name can be read back from its topic, unless that is truncated.
    fn is_plain(&self, name: [&str; 2]) -> bool {
        let is_kept =
            |character| names::is_topic_character(character) && !self.delimiter.contains(character);
        !self.delimiter.is_empty() && name.iter().all(|part| part.chars().all(is_kept))
    }
}

/// The value of a key, or else of its older name. An empty value counts as unset.
fn either<'a>(new: &'a Option<String>, old: &'a Option<String>) -> Option<&'a str> {
    let mut values = [new, old].into_iter().flatten();
    values.find(|value| !value.is_empty()).map(String::as_str)
}

fn topic_part(key: &str, value: &str) -> Result<String, ConfigError> {
    if value.chars().all(names::is_topic_character) {
        return Ok(value.to_owned());
    }
    let reason = "expected only letters, digits, dots, hyphens and underscores";
    Err(ConfigError::invalid(key, value, reason))
}

fn masks(properties: &Properties) -> Result<Vec<(Patterns, Mask)>, ConfigError> {
    let mut masks = Vec::new();
    for (key, columns) in properties {
        let masked = key.strip_prefix("column.mask.with.");
        let Some(rest) = masked.or(key.strip_prefix("column.truncate.to.")) else {
            continue;
        };
        let length = rest.strip_suffix(".chars").and_then(|n| n.parse().ok());
        let mask = match (masked, length) {
            (Some(_), Some(length @ ..=MAX_MASK_LENGTH)) => {
                Mask::Replace("*".repeat(length).into())
            }
            (None, Some(length)) => Mask::Truncate(length),
            _ => {
                let message = format!(
                    "{key} must end in a length and .chars; a mask has at most {MAX_MASK_LENGTH} characters"
                );
                return Err(ConfigError::new(key, message));
            }
        };
        masks.push((Patterns::parse(key, columns)?, mask));
    }
    Ok(masks)
}

fn key_columns(text: &str) -> Result<Vec<Patterns>, ConfigError> {
    const KEY: &str = "message.key.columns";
    let mut patterns = Vec::new();
    for entry in text.split(';').filter(|entry| !entry.trim().is_empty()) {
        let invalid = || ConfigError::invalid(KEY, entry, "expected SCHEMA.TABLE:COLUMN,COLUMN");
        let (table, columns) = entry.rsplit_once(':').ok_or_else(invalid)?;
        for column in columns.split(',').map(str::trim) {
            if column.is_empty() {
                return Err(invalid());
            }
            let pattern = format!(r"(?:{})\.(?:{column})", table.trim());
            patterns.push(Patterns::parse(KEY, &pattern)?);
        }
    }
    Ok(patterns)
}
