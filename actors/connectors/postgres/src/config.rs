//! The connector's keys. The doc comments are their documentation for operators.

use std::time::Duration;

use odeon_connect::{Access, ConfigError, Password, TaskContext};
use odeon_connect_cdc::{
    CommonConfig, Flavor, NameFilter, Settings, SnapshotMode, reject_unsupported,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::connection::{self, SslMode};

/// Debezium's keys for PostgreSQL that are accepted only with these values.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("database.sslfactory", ""),
    ("database.tcpKeepAlive", "true"),
    ("flush.lsn.source", "true"),
    ("lsn.flush.mode", "connector"),
    ("message.prefix.include.list", ""),
    ("replica.identity.autoset.values", ""),
    ("slot.drop.on.stop", "false"),
    ("slot.stream.params", ""),
    ("snapshot.isolation.mode", "serializable"),
    ("snapshot.locking.mode", "none"),
    ("sourceinfo.struct.maker", "io.debezium.connector.postgresql.PostgresSourceInfoStructMaker"),
    ("truncate.handling.mode", "skip"),
    ("xmin.fetch.interval.ms", "0"),
];
/// The longest identifier in PostgreSQL.
const MAX_NAME_BYTES: usize = 63;

/// Captures the changes of a PostgreSQL database through logical replication.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct Config {
    /// The server's port.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1))]
    database_port: u16,
    /// The database to capture.
    #[schemars(length(min = 1))]
    database_dbname: String,
    /// Whether connections use TLS. `prefer` and `require` accept any certificate; `verify-ca` requires a trusted
    /// one, and `verify-full` one that also names the host. `allow` is the same as `prefer`.
    #[serde(default)]
    database_sslmode: SslMode,
    /// The file of the certificates to trust. Default: the system's.
    database_sslrootcert: Option<String>,
    /// The PEM file of the client's certificate.
    database_sslcert: Option<String>,
    /// The file of the client's private key, in PEM or PKCS#8 DER; or, without `database.sslcert`, a PKCS#12 store.
    database_sslkey: Option<String>,
    /// The password of `database.sslkey`.
    database_sslpassword: Option<Password>,
    /// How long a snapshot, or the creation of the slot, may wait for the server, in milliseconds; 0 sets no limit.
    #[serde(default = "ten_minutes")]
    database_query_timeout_ms: u64,
    /// The schemas to capture: regular expressions, separated by commas, that match a whole name. Default: all.
    schema_include_list: Option<String>,
    /// The schemas not to capture, in the form of `schema.include.list`.
    schema_exclude_list: Option<String>,
    /// The name of `schema.include.list` before Debezium 2.0.
    schema_whitelist: Option<String>,
    /// The name of `schema.exclude.list` before Debezium 2.0.
    schema_blacklist: Option<String>,
    /// The logical decoding plugin. Whatever this says, `pgoutput` is used, and an existing slot must use it too.
    plugin_name: Option<String>,
    /// The replication slot, which is created if no position is stored. Every connector needs its own.
    #[serde(default = "default_slot")]
    slot_name: String,
    /// Whether the slot is synchronized to standbys, so that it survives a failover. It needs PostgreSQL 17.
    #[serde(default)]
    slot_failover: bool,
    /// What happens if the slot is ahead of the stored position. `trust_offset` and `no_validation` fail the task,
    /// because changes may be missing. `trust_slot` and `trust_greater_lsn` continue from the slot.
    #[serde(default)]
    offset_mismatch_strategy: MismatchStrategy,
    /// What happens if changes of one table cannot be captured. By default the task reports the table and continues,
    /// as with `warn`, `skip` and `ignore`. `fail` stops the task.
    event_processing_failure_handling_mode: Option<FailureMode>,
    /// The publication that selects the tables whose changes the server sends.
    #[serde(default = "default_publication")]
    #[schemars(length(min = 1))]
    publication_name: String,
    /// How a missing publication is created: for `all_tables`, for the captured tables (`filtered`, which also adds
    /// them to an existing one), for `no_tables`, or not at all (`disabled`). Default: as `filtered`, but a publication
    /// that was created in another way is left as it is.
    publication_autocreate_mode: Option<Autocreate>,
    /// Whether a new publication reports the changes of partitions as changes of their partitioned table.
    #[serde(default)]
    publish_via_partition_root: bool,
    /// The type of `interval` columns: `numeric` (microseconds, with months of 30.4375 days) or an ISO 8601 `string`.
    #[serde(default)]
    interval_handling_mode: IntervalMode,
    /// The type of `hstore` columns: a `json` string or a `map`.
    #[serde(default)]
    hstore_handling_mode: HstoreMode,
    /// The scale of `money` columns.
    #[serde(default = "two")]
    #[schemars(range(max = 20))]
    money_fraction_digits: u8,
    /// Whether columns of unsupported types are included, as the bytes of their text. Otherwise they are left out.
    #[serde(default)]
    include_unknown_datatypes: bool,
    /// The value of a large column that an update did not change, and that the log therefore lacks. Default:
    /// `__debezium_unavailable_value`.
    unavailable_value_placeholder: Option<String>,
    /// The name of `unavailable.value.placeholder` before Debezium 2.0.
    toasted_value_placeholder: Option<String>,
    /// Whether events have a `transaction` block, and each transaction has `BEGIN` and `END` records in a topic.
    #[serde(default)]
    provide_transaction_metadata: bool,
    /// The end of that topic's name, after `topic.prefix`.
    #[serde(default = "default_transaction_topic")]
    topic_transaction: String,
    /// A statement that is run with each heartbeat. The slot advances without one.
    heartbeat_action_query: Option<String>,
    /// The longest time between two status messages to the server, in milliseconds.
    #[serde(default = "ten_seconds")]
    #[schemars(range(min = 1))]
    status_update_interval_ms: u64,
    #[serde(flatten)]
    pub(crate) common: CommonConfig,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum MismatchStrategy {
    #[default]
    TrustOffset,
    NoValidation,
    TrustSlot,
    TrustGreaterLsn,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum FailureMode {
    Fail,
    Warn,
    Skip,
    Ignore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Autocreate {
    AllTables,
    Filtered,
    NoTables,
    Disabled,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum IntervalMode {
    #[default]
    Numeric,
    String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HstoreMode {
    #[default]
    Json,
    Map,
}

/// The configuration, checked and compiled.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) common: Settings,
    pub(crate) connection: connection::Settings,
    pub(crate) database: String,
    pub(crate) query_timeout: Duration,
    schemas: NameFilter,
    pub(crate) slot: String,
    pub(crate) slot_failover: bool,
    pub(crate) trusts_slot: bool,
    pub(crate) publication: String,
    pub(crate) autocreate: Option<Autocreate>,
    /// Whether one table's problem stops the task.
    pub(crate) is_strict: bool,
    pub(crate) via_partition_root: bool,
    pub(crate) intervals: IntervalMode,
    pub(crate) hstores: HstoreMode,
    pub(crate) money_scale: i32,
    pub(crate) includes_unknown_types: bool,
    /// Whether a bit string of variable length is text. Debezium's `Bits` lacks the length.
    pub(crate) has_varbit_as_text: bool,
    pub(crate) placeholder: String,
    /// Set if transactions are reported.
    pub(crate) transaction_topic: Option<String>,
    pub(crate) heartbeat_query: Option<String>,
    pub(crate) status_interval: Duration,
}

impl Config {
    pub(crate) fn options(&self, access: &Access) -> Result<Options, ConfigError> {
        reject_unsupported(&self.common.other_keys.0, UNSUPPORTED)?;
        let common = self.common.settings(Flavor::Postgres)?;
        let is_slot_byte = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
        let slot = &self.slot_name;
        if !(1..=MAX_NAME_BYTES).contains(&slot.len()) || !slot.bytes().all(is_slot_byte) {
            let reason = "expected 1 to 63 lower-case letters, digits and underscores";
            return Err(ConfigError::invalid("slot.name", slot, reason));
        }
        let publication = &self.publication_name;
        if publication.len() > MAX_NAME_BYTES || publication.contains('\0') {
            let reason = "expected a name of at most 63 bytes";
            return Err(ConfigError::invalid("publication.name", publication, reason));
        }
        let placeholder =
            set(&self.unavailable_value_placeholder).or(set(&self.toasted_value_placeholder));
        if let Some(hex) = placeholder.filter(|text| text.starts_with("hex:")) {
            let reason = "a placeholder in hexadecimal is not supported";
            return Err(ConfigError::invalid("unavailable.value.placeholder", hex, reason));
        }
        Ok(Options {
            connection: self.connection(access)?,
            database: self.database_dbname.clone(),
            query_timeout: match self.database_query_timeout_ms {
                0 => Duration::from_secs(u32::MAX.into()),
                limit => Duration::from_millis(limit),
            },
            schemas: NameFilter::new(
                "schema",
                set(&self.schema_include_list).or(set(&self.schema_whitelist)),
                set(&self.schema_exclude_list).or(set(&self.schema_blacklist)),
            )?,
            slot: slot.clone(),
            slot_failover: self.slot_failover,
            trusts_slot: matches!(
                self.offset_mismatch_strategy,
                MismatchStrategy::TrustSlot | MismatchStrategy::TrustGreaterLsn
            ),
            publication: publication.clone(),
            autocreate: self.publication_autocreate_mode,
            is_strict: self.event_processing_failure_handling_mode == Some(FailureMode::Fail),
            via_partition_root: self.publish_via_partition_root,
            intervals: self.interval_handling_mode,
            hstores: self.hstore_handling_mode,
            money_scale: self.money_fraction_digits.into(),
            includes_unknown_types: self.include_unknown_datatypes,
            has_varbit_as_text: true,
            placeholder: placeholder.unwrap_or("__debezium_unavailable_value").to_owned(),
            transaction_topic: self
                .provide_transaction_metadata
                .then(|| common.topic(&[&self.topic_transaction])),
            heartbeat_query: set(&self.heartbeat_action_query).map(str::to_owned),
            status_interval: Duration::from_millis(self.status_update_interval_ms),
            common,
        })
    }

    /// [`Self::options`], with the defaults of the release that created the task's connector.
    pub(crate) fn options_of(&self, task: &TaskContext) -> Result<Options, ConfigError> {
        let mut options = self.options(task.access())?;
        if task.predates_0_1_2() {
            options.autocreate.get_or_insert(Autocreate::AllTables);
            options.has_varbit_as_text = false;
        }
        Ok(options)
    }

    /// The plugin that the configuration names, if it is not the one that is used.
    pub(crate) fn other_plugin(&self) -> Option<&str> {
        set(&self.plugin_name).filter(|name| !name.eq_ignore_ascii_case("pgoutput"))
    }

    fn connection(&self, access: &Access) -> Result<connection::Settings, ConfigError> {
        let mut settings =
            connection::Settings::new(&self.common.database_hostname, self.database_port);
        settings.user.clone_from(&self.common.database_user);
        settings.password = Some(self.common.database_password.clone());
        settings.database = Some(self.database_dbname.clone());
        let password = self.database_sslpassword.as_ref();
        let password = password.filter(|password| !password.expose().is_empty());
        settings.with_tls(self.database_sslmode, |mut tls| {
            if let Some(path) = set(&self.database_sslrootcert) {
                tls = tls.trust_store(access, "database.sslrootcert", path, None)?;
            }
            match (set(&self.database_sslcert), set(&self.database_sslkey)) {
                (None, None) => Ok(tls),
                (None, Some(store)) => {
                    tls.key_store(access, "database.sslkey", store, password, None)
                }
                (Some(certificate), Some(key)) => {
                    let (certificate, key) =
                        (("database.sslcert", certificate), ("database.sslkey", key));
                    tls.certificate_and_key(access, certificate, key, password)
                }
                (Some(_), None) => {
                    let message = "database.sslkey must be set with database.sslcert";
                    Err(ConfigError::new("database.sslkey", message))
                }
            }
        })
    }
}

impl Options {
    /// Whether the lists select this table. PostGIS's table of coordinate systems is never captured.
    pub(crate) fn captures(&self, schema: &str, table: &str) -> bool {
        table != "spatial_ref_sys"
            && (self.schemas.accepts(schema) || self.common.is_signal_table(schema, table))
            && self.common.captures(schema, table)
    }

    /// Whether the connector needs a slot and a publication.
    pub(crate) fn streams(&self) -> bool {
        self.common.snapshot_mode != SnapshotMode::InitialOnly
    }
}

/// A key's value, unless it is empty.
fn set(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|value| !value.is_empty())
}

fn default_port() -> u16 {
    5432
}

fn default_slot() -> String {
    "debezium".to_owned()
}

fn default_publication() -> String {
    "dbz_publication".to_owned()
}

fn default_transaction_topic() -> String {
    "transaction".to_owned()
}

fn two() -> u8 {
    2
}

fn ten_seconds() -> u64 {
    10_000
}

fn ten_minutes() -> u64 {
    600_000
}
