//! The keys of Confluent's polling source.

use jiff::tz::TimeZone;
use odeon_connect::data::JavaRegex;
use odeon_connect::data::config::enabled;
use odeon_connect::{ConfigError, Password};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::database::Listed;
use crate::dialect::{Dialect, Quoting};
use crate::time;
use crate::url::Endpoint;

/// Keys that are not implemented, each with the value that needs no implementation.
pub(super) const UNSUPPORTED: &[(&str, &str)] = &[
    (
        "jdbc.credentials.provider.class",
        "io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider",
    ),
    ("jdbc.credentials.provider.*", ""),
    ("incrementing.column.mapping", ""),
    ("timestamp.columns.mapping", ""),
    ("query.masked", ""),
    ("connection.sslmode", "prefer"),
    ("connection.ssl*", ""),
    ("connection.useSSL", ""),
    ("connection.requireSSL", ""),
];

#[derive(Debug, Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Mode {
    Bulk,
    Incrementing,
    Timestamp,
    #[serde(rename = "timestamp+incrementing")]
    TimestampIncrementing,
}

impl Mode {
    pub(super) fn has_timestamp(self) -> bool {
        matches!(self, Self::Timestamp | Self::TimestampIncrementing)
    }

    pub(super) fn has_incrementing(self) -> bool {
        matches!(self, Self::Incrementing | Self::TimestampIncrementing)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum NumericMapping {
    None,
    PrecisionOnly,
    BestFit,
    BestFitEagerDouble,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Granularity {
    #[default]
    ConnectLogical,
    MicrosLong,
    NanosLong,
}

/// Polls tables or a query of PostgreSQL, MySQL or MariaDB for new rows, with the keys of Confluent's JDBC source.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Config {
    /// `jdbc:postgresql://HOST:PORT/DATABASE`, or the same with `mysql` or `mariadb`.
    connection_url: String,
    /// The user, unless the URL has one.
    #[serde(alias = "connection_username")]
    connection_user: Option<String>,
    /// The user's password.
    connection_password: Option<Password>,
    /// Which rows a poll reads: all (`bulk`), or those beyond the last value of an `incrementing` column, of a
    /// `timestamp` column, or of both (`timestamp+incrementing`).
    pub(super) mode: Mode,
    /// An integer column that is unique, and greater in later rows. Default: the table's auto-increment column.
    #[serde(default)]
    pub(super) incrementing_column_name: String,
    /// The column with the time of a row's last change. Of several, the first that is not null counts.
    #[serde(default)]
    pub(super) timestamp_column_name: Vec<String>,
    /// How long after its timestamp a row is read. A transaction that commits later than that may be missed.
    #[serde(default)]
    pub(super) timestamp_delay_interval_ms: u32,
    /// Without a position, only later rows are read: milliseconds since 1970, or -1 for the current time.
    #[schemars(range(min = -1))]
    pub(super) timestamp_initial: Option<i64>,
    /// Whether a table is rejected if its incrementing column, or each of its timestamp columns, is nullable.
    #[serde(default = "enabled")]
    pub(super) validate_non_null: bool,
    /// The topic is this prefix followed by the table's name, or with `query` the prefix alone.
    #[serde(default)]
    pub(super) topic_prefix: String,
    /// The tables to read, each as `TABLE` or `SCHEMA.TABLE`. Default: all.
    #[serde(default)]
    pub(super) table_whitelist: Vec<String>,
    /// The tables not to read, in the same form.
    #[serde(default)]
    table_blacklist: Vec<String>,
    /// The tables to read, as regular expressions on `SCHEMA.TABLE`.
    #[serde(default)]
    table_include_list: Vec<String>,
    /// The tables not to read, as regular expressions on `SCHEMA.TABLE`.
    #[serde(default)]
    table_exclude_list: Vec<String>,
    /// The kinds of tables to read: `TABLE`, `VIEW`, and in PostgreSQL `PARTITIONED TABLE`, `MATERIALIZED VIEW` and
    /// `FOREIGN TABLE`.
    #[serde(default = "tables")]
    table_types: Vec<String>,
    /// A `LIKE` pattern for PostgreSQL's schemas. Default: all.
    schema_pattern: Option<String>,
    /// A `LIKE` pattern for MySQL's databases. Default: the one in the URL.
    catalog_pattern: Option<String>,
    /// A query to read in place of tables.
    #[serde(default)]
    query: String,
    /// SQL that is appended to each poll's query.
    #[serde(default)]
    pub(super) query_suffix: String,
    /// The time between two polls of a table.
    #[serde(default = "number::<5000>")]
    pub(super) poll_interval_ms: u32,
    /// How often the list of tables is read again.
    #[serde(default = "number::<60_000>")]
    pub(super) table_poll_interval_ms: u32,
    /// How long a query may return no rows before the task restarts.
    #[serde(default = "number::<300_000>")]
    #[schemars(range(min = 1000))]
    pub(super) query_timeout_ms: u32,
    /// The rows in a batch. In `timestamp` mode a batch continues to the end of the rows with the same timestamp.
    #[serde(default = "number::<1000>")]
    #[schemars(range(min = 1))]
    pub(super) batch_max_rows: u32,
    /// What PostgreSQL's `numeric(p, s)` becomes: a decimal (`none`, the default), an integer if `s` is 0 and `p` at
    /// most 18 (`precision_only`), also a double for other scales (`best_fit`), or for any `p`
    /// (`best_fit_eager_double`).
    numeric_mapping: Option<NumericMapping>,
    /// The older key for `numeric.mapping=precision_only`.
    #[serde(default)]
    numeric_precision_mapping: bool,
    /// Whether a timestamp is Kafka's `Timestamp`, in milliseconds, or an int64 of microseconds or nanoseconds.
    #[serde(default)]
    pub(super) timestamp_granularity: Granularity,
    /// The time zone of timestamp columns that have none. In MySQL it should be the server's time zone.
    #[serde(default = "utc")]
    db_timezone: String,
    /// With `never`, PostgreSQL's column names in this configuration are converted to lower case.
    #[serde(default)]
    pub(super) quote_sql_identifiers: Quoting,
}

fn tables() -> Vec<String> {
    vec!["TABLE".into()]
}

fn utc() -> String {
    "UTC".into()
}

fn number<const NUMBER: u32>() -> u32 {
    NUMBER
}

/// A configuration that has been checked, with its parsed parts.
pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) endpoint: Endpoint,
    pub(super) zone: TimeZone,
    include: Vec<JavaRegex>,
    exclude: Vec<JavaRegex>,
}

impl Config {
    pub(super) fn query(&self) -> Option<&str> {
        Some(self.query.trim_end_matches([';', ' ', '\n', '\r', '\t']))
            .filter(|query| !query.is_empty())
    }

    pub(super) fn numeric_mapping(&self) -> NumericMapping {
        self.numeric_mapping.unwrap_or(match self.numeric_precision_mapping {
            true => NumericMapping::PrecisionOnly,
            false => NumericMapping::None,
        })
    }

    /// Checks the keys against each other, and parses the URL, the time zone and the two lists of expressions.
    pub(super) fn parse(&self) -> Result<(Endpoint, TimeZone, [Vec<JavaRegex>; 2]), ConfigError> {
        let lists = [
            &self.table_whitelist,
            &self.table_blacklist,
            &self.table_include_list,
            &self.table_exclude_list,
        ];
        let has_query = self.query().is_some();
        let (key, problem) = if has_query && lists.iter().any(|list| !list.is_empty()) {
            ("query", "query cannot be combined with a list of tables")
        } else if has_query && self.topic_prefix.is_empty() {
            ("topic.prefix", "with query, topic.prefix is the topic, and is required")
        } else if has_query
            && self.mode.has_incrementing()
            && self.incrementing_column_name.is_empty()
        {
            (
                "incrementing.column.name",
                "incrementing.column.name is required with query in this mode",
            )
        } else if self.mode.has_timestamp() && self.timestamp_column_name.is_empty() {
            ("timestamp.column.name", "timestamp.column.name is required in this mode")
        } else {
            let (user, password) =
                (self.connection_user.as_deref(), self.connection_password.as_ref());
            let compile = |key, list: &[String]| -> Result<Vec<_>, _> {
                list.iter().map(|pattern| JavaRegex::new(key, pattern)).collect()
            };
            return Ok((
                Endpoint::parse(&self.connection_url, user, password)?,
                time::zone("db.timezone", &self.db_timezone)?,
                [
                    compile("table.include.list", lists[2])?,
                    compile("table.exclude.list", lists[3])?,
                ],
            ));
        };
        Err(ConfigError::new(key, problem))
    }
}

impl Settings {
    pub(super) fn new(config: Config) -> Result<Self, ConfigError> {
        let (endpoint, zone, [include, exclude]) = config.parse()?;
        Ok(Self { config, endpoint, zone, include, exclude })
    }

    /// The pattern for the schemas, or for MySQL's databases.
    pub(super) fn pattern(&self) -> Option<&str> {
        let pattern = match self.endpoint.dialect {
            Dialect::Postgres => &self.config.schema_pattern,
            Dialect::MySql => &self.config.catalog_pattern,
        };
        pattern.as_deref().filter(|pattern| !pattern.is_empty())
    }

    /// The names that a configuration or a stored position may have for a table, the usual one first.
    pub(super) fn names(&self, table: &Listed) -> Vec<String> {
        let name = &table.name;
        let mut names = vec![name.to_string()];
        if self.endpoint.dialect == Dialect::Postgres {
            names.extend(
                self.endpoint.database.as_ref().map(|database| format!("{database}.{name}")),
            );
        }
        names.extend([name.quoted(self.endpoint.dialect), name.table.clone()]);
        names
    }

    pub(super) fn selects(&self, table: &Listed) -> bool {
        let (config, names) = (&self.config, self.names(table));
        let lists = |list: &[String]| list.iter().any(|entry| names.contains(entry));
        let matches = |list: &[JavaRegex]| {
            list.iter().any(|regex| names.iter().any(|name| regex.matches(name)))
        };
        config.table_types.iter().any(|kind| kind.eq_ignore_ascii_case(&table.kind))
            && (config.table_whitelist.is_empty() || lists(&config.table_whitelist))
            && (self.include.is_empty() || matches(&self.include))
            && !lists(&config.table_blacklist)
            && !matches(&self.exclude)
    }
}
