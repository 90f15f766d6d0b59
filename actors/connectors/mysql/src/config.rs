//! The connector's configuration. The doc comments are its documentation for operators.

use std::time::Duration;

use odeon_connect::data::config::enabled;
use odeon_connect::{Access, ConfigError, Password};
use odeon_connect_cdc::{self as cdc, CommonConfig, Flavor, NameFilter, reject_unsupported};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::connection::{Settings, SslMode};
use crate::table::TableName;

const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

/// Debezium's keys for MySQL whose effect is not implemented, each with the value that is accepted.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("binlog.buffer.size", "0"),
    ("gtid.ignore.on.recovery", "false"),
    ("gtid.source.excludes", ""),
    ("gtid.source.includes", ""),
];

/// Captures the changes of a MySQL or MariaDB server from its binary log.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub(crate) struct Config {
    #[serde(flatten)]
    pub(crate) common: CommonConfig,
    /// The port of the database server.
    #[serde(default = "default_port")]
    database_port: u16,
    /// The id under which the connector reads the binlog. It must differ from the `server_id` of every server, and from
    /// the id of every other reader. Default: a number that is derived from `topic.prefix`.
    #[schemars(range(min = 1))]
    database_server_id: Option<u32>,
    /// The databases to capture: regular expressions, separated by commas, that match a whole name in any case.
    /// Default: all but the server's own.
    database_include_list: Option<String>,
    /// The databases not to capture, in the form of `database.include.list`.
    database_exclude_list: Option<String>,
    /// The name of `database.include.list` before Debezium 2.0.
    database_whitelist: Option<String>,
    /// The name of `database.exclude.list` before Debezium 2.0.
    database_blacklist: Option<String>,
    /// `disabled`; `preferred`, which uses TLS if the server offers it; `required`; `verify_ca`, which also needs a
    /// trusted certificate; or `verify_identity`, which also needs it to name the host. `disable`, `trust`, `verify-ca`
    /// and `verify-full` are MariaDB's names for the same modes.
    #[serde(default)]
    database_ssl_mode: SslModeName,
    /// A PEM, PKCS#12 or JKS file with the certificates to trust. Default: those of the system.
    database_ssl_truststore: Option<String>,
    /// The password of `database.ssl.truststore`.
    database_ssl_truststore_password: Option<Password>,
    /// A PEM, PKCS#12 or JKS file with the connector's certificate and key, for an account that requires one.
    database_ssl_keystore: Option<String>,
    /// The password of `database.ssl.keystore` and of its key.
    database_ssl_keystore_password: Option<Password>,
    /// The time zone in which Debezium's driver reads `TIMESTAMP` columns. It is not needed: the connector reads them
    /// in UTC, which gives the stored instant whatever the server's zone is.
    #[serde(rename = "database.connectionTimeZone")]
    _connection_time_zone: Option<String>,
    /// The older name of `database.connectionTimeZone`.
    #[serde(rename = "database.serverTimezone")]
    _server_timezone: Option<String>,
    /// The longest time to connect, in milliseconds. More than 15,000 counts as 15,000; the task then tries again.
    #[serde(default = "default_connect_timeout")]
    #[schemars(range(min = 1))]
    connect_timeout_ms: u64,
    /// Whether schema changes are written to the topic that has the name `topic.prefix`.
    #[serde(default = "enabled")]
    include_schema_changes: bool,
    /// Whether that topic has only the captured tables, instead of all tables of the captured databases.
    #[serde(default, rename = "schema.history.internal.store.only.captured.tables.ddl")]
    only_captured_tables_ddl: bool,
    /// Accepted and ignored: table definitions are stored with the position, not in a history topic.
    #[serde(rename = "schema.history.internal*")]
    _schema_history: Option<Password>,
    /// The name of `schema.history.internal.*` before Debezium 2.0.
    #[serde(rename = "database.history*")]
    _database_history: Option<Password>,
    /// Whether `source.query` has the statement that made a change. The server needs `binlog_rows_query_log_events`, or
    /// `binlog_annotate_row_events` in MariaDB. The statement may show excluded or masked columns.
    #[serde(default)]
    include_query: bool,
    /// Whether events name their transaction, and the transaction topic gets a `BEGIN` and an `END` record for each.
    #[serde(default)]
    provide_transaction_metadata: bool,
    /// The last part of the transaction topic's name, after `topic.prefix`. Default: `transaction`.
    topic_transaction: Option<String>,
    /// The type of `BIGINT UNSIGNED` columns: `long`, in which values from 2^63 are negative, or `precise`, a decimal.
    #[serde(default)]
    bigint_unsigned_handling_mode: UnsignedMode,
    /// Whether the years 1 to 69 become 2001 to 2069, and 70 to 99 become 1970 to 1999.
    #[serde(default = "enabled")]
    enable_time_adjuster: bool,
    /// `minimal` blocks writes for a moment when a snapshot of MySQL starts, and so do the two `percona` modes. With
    /// `none`, changes made at that moment may appear in both the snapshot and the stream.
    #[serde(default)]
    snapshot_locking_mode: LockingMode,
    /// How long a snapshot waits for its lock before it starts without it, in milliseconds, rounded up to seconds.
    /// Writes are blocked while it waits.
    #[serde(default = "default_lock_timeout")]
    snapshot_lock_timeout_ms: u64,
    /// What happens to a change of a captured table that cannot be decoded: `fail` the task, `warn` and skip it, or
    /// `skip` it (also `ignore`). Default: `warn` if the event's table is known, and else `fail`.
    event_processing_failure_handling_mode: Option<FailureMode>,
    /// Another name of `event.processing.failure.handling.mode`.
    event_deserialization_failure_handling_mode: Option<FailureMode>,
    /// What happens to changes of a table whose columns at that point of the binlog are unknown: `fail`, `warn` or
    /// `skip`. Default: as `event.processing.failure.handling.mode`.
    inconsistent_schema_handling_mode: Option<FailureMode>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum SslModeName {
    Disabled,
    #[default]
    Preferred,
    Required,
    VerifyCa,
    VerifyIdentity,
    Disable,
    Trust,
    #[serde(rename = "verify-ca")]
    MariaDbVerifyCa,
    #[serde(rename = "verify-full")]
    VerifyFull,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum UnsignedMode {
    #[default]
    Long,
    Precise,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum LockingMode {
    #[default]
    Minimal,
    MinimalPercona,
    MinimalPerconaNoTableLocks,
    None,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FailureMode {
    Fail,
    Warn,
    Skip,
    Ignore,
}

fn default_port() -> u16 {
    3306
}

fn default_connect_timeout() -> u64 {
    10_000
}

fn default_lock_timeout() -> u64 {
    2_000
}

/// The configuration, checked and compiled.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) common: cdc::Settings,
    pub(crate) connection: Settings,
    pub(crate) replica_id: u32,
    databases: NameFilter,
    pub(crate) writes_schema_changes: bool,
    pub(crate) only_captured_tables_ddl: bool,
    pub(crate) includes_query: bool,
    pub(crate) transaction_topic: Option<String>,
    pub(crate) unsigned_mode: UnsignedMode,
    pub(crate) adjusts_years: bool,
    /// How long a snapshot waits for the global read lock, if it takes it.
    pub(crate) lock_seconds: Option<u64>,
    pub(crate) on_bad_event: Option<FailureMode>,
    pub(crate) on_unknown_columns: Option<FailureMode>,
}

impl Config {
    pub(crate) fn options(&self, flavor: Flavor, access: &Access) -> Result<Options, ConfigError> {
        let common = self.common.settings(flavor)?;
        reject_unsupported(&self.common.other_keys.0, UNSUPPORTED)?;
        let locks = self.snapshot_locking_mode != LockingMode::None;
        let derived_id = 1 << 30 | crc32fast::hash(common.topic_prefix.as_bytes()) >> 2;
        let transactions = set(&self.topic_transaction).unwrap_or("transaction");
        Ok(Options {
            transaction_topic: self
                .provide_transaction_metadata
                .then(|| common.topic(&[transactions])),
            common,
            connection: self.connection(access)?,
            replica_id: self.database_server_id.unwrap_or(derived_id),
            databases: NameFilter::new(
                "database",
                set(&self.database_include_list).or(set(&self.database_whitelist)),
                set(&self.database_exclude_list).or(set(&self.database_blacklist)),
            )?,
            writes_schema_changes: self.include_schema_changes,
            only_captured_tables_ddl: self.only_captured_tables_ddl,
            includes_query: self.include_query,
            unsigned_mode: self.bigint_unsigned_handling_mode,
            adjusts_years: self.enable_time_adjuster,
            lock_seconds: locks
                .then(|| self.snapshot_lock_timeout_ms.div_ceil(1_000).clamp(1, 86_400)),
            on_bad_event: (self.event_processing_failure_handling_mode)
                .max(self.event_deserialization_failure_handling_mode),
            on_unknown_columns: self.inconsistent_schema_handling_mode,
        })
    }

    fn connection(&self, access: &Access) -> Result<Settings, ConfigError> {
        use SslModeName as Name;
        let mut settings = Settings::new(&self.common.database_hostname, self.database_port);
        settings.user.clone_from(&self.common.database_user);
        settings.password = Some(self.common.database_password.clone());
        settings.connect_timeout = Duration::from_millis(self.connect_timeout_ms.min(15_000));
        let trust_store = set(&self.database_ssl_truststore);
        let mode = match self.database_ssl_mode {
            Name::Disabled | Name::Disable => SslMode::Disabled,
            Name::Preferred => SslMode::Preferred,
            Name::Required | Name::Trust => SslMode::Required,
            Name::VerifyCa | Name::MariaDbVerifyCa => SslMode::VerifyCa,
            Name::VerifyIdentity | Name::VerifyFull => SslMode::VerifyIdentity,
        };
        settings.with_tls(mode, |mut tls| {
            if let Some(path) = trust_store {
                let password = self.database_ssl_truststore_password.as_ref();
                tls = tls.trust_store(access, "database.ssl.truststore", path, password)?;
            }
            if let Some(path) = set(&self.database_ssl_keystore) {
                let password = self.database_ssl_keystore_password.as_ref();
                tls = tls.key_store(access, "database.ssl.keystore", path, password, password)?;
            }
            Ok(tls)
        })
    }

    /// Whether a trust store is set that the mode does not use.
    pub(crate) fn ignores_trust_store(&self) -> bool {
        use SslModeName as Name;
        let verifies = matches!(
            self.database_ssl_mode,
            Name::VerifyCa | Name::MariaDbVerifyCa | Name::VerifyIdentity | Name::VerifyFull
        );
        set(&self.database_ssl_truststore).is_some() && !verifies
    }
}

fn set(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|value| !value.is_empty())
}

impl Options {
    /// Whether the connector follows the definitions of a database's tables. It does so also for those that it does not
    /// capture, because an online schema change renames such a table to a captured one.
    pub(crate) fn tracks(&self, database: &str) -> bool {
        !SYSTEM_DATABASES.contains(&database) && self.databases.accepts(database)
    }

    /// Whether a row that cannot be written fails the task. One that does not stream can neither repair a table nor
    /// take an acknowledgement.
    pub(crate) fn is_strict(&self) -> bool {
        self.common.snapshot_mode == cdc::SnapshotMode::InitialOnly
            || self.on_bad_event == Some(FailureMode::Fail)
    }

    pub(crate) fn captures(&self, name: &TableName) -> bool {
        let TableName { database, table } = name;
        (self.tracks(database) && self.common.captures(database, table))
            || self.common.is_signal_table(database, table)
    }
}
