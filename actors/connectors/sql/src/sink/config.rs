//! The keys of Confluent's sink and of Debezium's, and the settings that both become.

use jiff::tz::TimeZone;
use odeon_connect::data::config::enabled;
use odeon_connect::{ConfigError, Password};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::naming::NameFormat;
use super::unavailable::Placeholder;
use crate::dialect::Quoting;
use crate::table::TableName;
use crate::time;
use crate::url::Endpoint;

#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum InsertMode {
    #[default]
    Insert,
    Upsert,
    Update,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum KeyMode {
    #[default]
    None,
    Kafka,
    RecordKey,
    RecordValue,
}

#[derive(Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Evolution {
    #[default]
    None,
    #[serde(rename = "validate-only")]
    ValidateOnly,
    Basic,
}

/// Writes records to tables of PostgreSQL, MySQL or MariaDB, with the keys of Confluent's JDBC sink.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct ConfluentConfig {
    /// `jdbc:postgresql://HOST:PORT/DATABASE`, or the same with `mysql` or `mariadb`.
    connection_url: String,
    /// The user, unless the URL has one.
    #[serde(alias = "connection_username")]
    connection_user: Option<String>,
    /// The user's password.
    connection_password: Option<Password>,
    /// The statement for a record: `insert`, `upsert` (insert, or update the row with the same key), or `update`.
    #[serde(default)]
    insert_mode: InsertMode,
    /// Where the primary key comes from: `none`, `kafka` (topic, partition and offset), `record_key` or `record_value`.
    #[serde(default)]
    pk_mode: KeyMode,
    /// The fields of the primary key. Default: all. For a key that is not a struct, the name of its column.
    #[serde(default)]
    pk_fields: Vec<String>,
    /// Whether a null value deletes its row. It needs `pk.mode=record_key`. If false, a null value is a bad record.
    #[serde(default)]
    delete_enabled: bool,
    /// The table, as `TABLE` or `SCHEMA.TABLE`, in which `${topic}` is the record's topic.
    #[serde(default = "topic")]
    table_name_format: String,
    /// The fields of the value to write. Default: all.
    #[serde(default)]
    fields_whitelist: Vec<String>,
    /// Whether a missing table is created.
    #[serde(default)]
    auto_create: bool,
    /// Whether missing columns are added, and narrow ones are widened.
    #[serde(default)]
    auto_evolve: bool,
    /// Whether a value is rounded or truncated to fit its column. Default: only in connectors created before 0.1.2.
    allow_rounding: Option<bool>,
    /// The most records in one transaction.
    #[serde(default = "size::<3000>")]
    batch_size: u32,
    /// The time zone of timestamp columns that have none. In MySQL it should be the server's time zone.
    #[serde(default = "utc")]
    db_timezone: String,
    /// With `never`, PostgreSQL's names are converted to lower case, as unquoted names are.
    #[serde(default)]
    quote_sql_identifiers: Quoting,
    /// Whether a null field is written as its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
    /// A string or bytes with this content leave their column unchanged.
    #[serde(default = "placeholder")]
    unavailable_value_placeholder: String,
    /// A table for the consumed offsets, which makes delivery exactly-once. It is created if it is missing.
    offsets_table: Option<String>,
}

/// Writes change events or plain rows to PostgreSQL, MySQL or MariaDB, with the keys of Debezium's JDBC sink.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct DebeziumConfig {
    /// `jdbc:postgresql://HOST:PORT/DATABASE`, or the same with `mysql` or `mariadb`.
    connection_url: String,
    /// The user, unless the URL has one.
    #[serde(alias = "connection_user")]
    connection_username: Option<String>,
    /// The user's password.
    connection_password: Option<Password>,
    /// The statement for a record: `insert`, `upsert` (insert, or update the row with the same key), or `update`.
    #[serde(default)]
    insert_mode: InsertMode,
    /// Where the primary key comes from: `none`, `kafka` (topic, partition and offset), `record_key` or `record_value`.
    #[serde(default)]
    primary_key_mode: KeyMode,
    /// The fields of the primary key. Default: all. For a key that is not a struct, the name of its column.
    #[serde(default)]
    primary_key_fields: Vec<String>,
    /// Whether delete events and tombstones delete their rows. If false, they are skipped.
    #[serde(default)]
    delete_enabled: bool,
    /// Whether a truncate event deletes all rows. If false, it is skipped.
    #[serde(default)]
    truncate_enabled: bool,
    /// The table, as `TABLE` or `SCHEMA.TABLE`. `${topic}` is the record's topic, and `${source.table}` a field of the
    /// event's `source`, both with underscores for dots.
    #[serde(default = "topic", alias = "table_name_format")]
    collection_name_format: String,
    /// The fields of the value to write, each as `FIELD` or `TOPIC:FIELD`. Default: all.
    #[serde(default)]
    field_include_list: Vec<String>,
    /// The fields of the value to leave out, in the same form.
    #[serde(default)]
    field_exclude_list: Vec<String>,
    /// With `basic`, missing tables and columns are created, and narrow columns are widened.
    #[serde(default)]
    schema_evolution: Evolution,
    /// Whether a value is rounded or truncated to fit its column. Default: only in connectors created before 0.1.2.
    allow_rounding: Option<bool>,
    /// The most records in one transaction.
    #[serde(default = "size::<500>")]
    batch_size: u32,
    /// The time zone of timestamp columns that have none. In MySQL it should be the server's time zone.
    #[serde(default = "utc", alias = "database.time_zone")]
    use_time_zone: String,
    /// If false, PostgreSQL's names are converted to lower case, as unquoted names are.
    #[serde(default)]
    quote_identifiers: bool,
    /// A string or bytes with this content leave their column unchanged.
    #[serde(default = "placeholder")]
    unavailable_value_placeholder: String,
    /// A table for the consumed offsets, which makes delivery exactly-once. It is created if it is missing.
    offsets_table: Option<String>,
}

fn topic() -> String {
    "${topic}".into()
}

fn utc() -> String {
    "UTC".into()
}

fn placeholder() -> String {
    Placeholder::DEFAULT.into()
}

fn size<const SIZE: u32>() -> u32 {
    SIZE
}

/// What differs between the two sinks apart from their settings: behaviour, and the keys that messages name.
#[derive(Debug)]
pub(crate) struct Vendor {
    /// Whether deletes are skipped when they are disabled, and dots in a topic become underscores.
    pub(super) is_debezium: bool,
    pub(super) key_mode: &'static str,
    pub(super) key_fields: &'static str,
    pub(super) name_format: &'static str,
    pub(super) zone: &'static str,
    /// The settings that create tables and add columns.
    pub(super) creation: &'static str,
    pub(super) evolution: &'static str,
    /// Keys that are not implemented, each with the value that needs no implementation.
    pub(super) unsupported: &'static [(&'static str, &'static str)],
}

const CONFLUENT: Vendor = Vendor {
    is_debezium: false,
    key_mode: "pk.mode",
    key_fields: "pk.fields",
    name_format: "table.name.format",
    zone: "db.timezone",
    creation: "auto.create=true",
    evolution: "auto.evolve=true",
    unsupported: &[
        (
            "jdbc.credentials.provider.class",
            "io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider",
        ),
        ("jdbc.credentials.provider.*", ""),
        ("timestamp.fields.list", ""),
        ("trim.sensitive.log", "false"),
        ("connection.sslmode", "prefer"),
        ("connection.ssl*", ""),
        ("connection.useSSL", ""),
        ("connection.requireSSL", ""),
    ],
};

const DEBEZIUM: Vendor = Vendor {
    is_debezium: true,
    key_mode: "primary.key.mode",
    key_fields: "primary.key.fields",
    name_format: "collection.name.format",
    zone: "use.time.zone",
    creation: "schema.evolution=basic",
    evolution: "schema.evolution=basic",
    unsupported: &[
        ("hibernate.connection.*", ""),
        ("collection.table.format", "${table}"),
        ("collection.naming.strategy", "io.debezium.sink.naming.DefaultCollectionNamingStrategy"),
        ("table.naming.strategy", "io.debezium.connector.jdbc.naming.DefaultTableNamingStrategy"),
        ("column.naming.strategy", "io.debezium.connector.jdbc.naming.DefaultColumnNamingStrategy"),
        ("cloud.events.schema.name.pattern", ""),
    ],
};

#[derive(Debug)]
pub(crate) struct Settings {
    pub(super) vendor: &'static Vendor,
    /// Whether the rows are those of `odeon copy`, whose user cannot change these settings.
    pub(super) is_copy: bool,
    pub(super) endpoint: Endpoint,
    pub(super) insert_mode: InsertMode,
    pub(super) key_mode: KeyMode,
    pub(super) key_fields: Vec<String>,
    pub(super) deletes: bool,
    pub(super) truncates: bool,
    pub(super) name_format: NameFormat,
    /// Entries of the form `FIELD` or `TOPIC:FIELD`.
    pub(super) include: Vec<String>,
    pub(super) exclude: Vec<String>,
    pub(super) creates: bool,
    pub(super) evolves: bool,
    allows_rounding: Option<bool>,
    /// Whether Odeon 0.1.1 or an earlier release created the connector.
    pub(super) predates_0_1_2: bool,
    pub(super) batch_size: usize,
    pub(super) zone: TimeZone,
    pub(super) quoting: Quoting,
    pub(super) uses_defaults: bool,
    pub(super) placeholder: Placeholder,
    pub(super) offsets_table: Option<TableName>,
}

/// The configuration of one of the two sinks.
pub(crate) trait SinkConfig: odeon_connect::data::Config + Send {
    const NAME: &'static str;
    const ALIASES: &'static [&'static str];

    fn settings(&self) -> Result<Settings, ConfigError>;
}

impl SinkConfig for ConfluentConfig {
    const NAME: &'static str = "io.confluent.connect.jdbc.JdbcSinkConnector";
    const ALIASES: &'static [&'static str] = &["SqlSink"];

    fn settings(&self) -> Result<Settings, ConfigError> {
        let (user, password) = (&self.connection_user, &self.connection_password);
        let settings = Settings {
            vendor: &CONFLUENT,
            is_copy: false,
            endpoint: Endpoint::parse(&self.connection_url, user.as_deref(), password.as_ref())?,
            insert_mode: self.insert_mode,
            key_mode: self.pk_mode,
            key_fields: self.pk_fields.clone(),
            deletes: self.delete_enabled,
            truncates: false,
            name_format: NameFormat::parse(&self.table_name_format, &CONFLUENT)?,
            include: self.fields_whitelist.clone(),
            exclude: Vec::new(),
            creates: self.auto_create,
            evolves: self.auto_evolve,
            allows_rounding: self.allow_rounding,
            predates_0_1_2: false,
            batch_size: self.batch_size.max(1) as usize,
            zone: time::zone(CONFLUENT.zone, &self.db_timezone)?,
            quoting: self.quote_sql_identifiers,
            uses_defaults: self.replace_null_with_default,
            placeholder: Placeholder::new(&self.unavailable_value_placeholder),
            offsets_table: None,
        };
        settings.complete(self.offsets_table.as_deref())
    }
}

impl SinkConfig for DebeziumConfig {
    const NAME: &'static str = "io.debezium.connector.jdbc.JdbcSinkConnector";
    const ALIASES: &'static [&'static str] = &["DebeziumSqlSink"];

    fn settings(&self) -> Result<Settings, ConfigError> {
        let (user, password) = (&self.connection_username, &self.connection_password);
        let evolves = self.schema_evolution == Evolution::Basic;
        let settings = Settings {
            vendor: &DEBEZIUM,
            is_copy: false,
            endpoint: Endpoint::parse(&self.connection_url, user.as_deref(), password.as_ref())?,
            insert_mode: self.insert_mode,
            key_mode: self.primary_key_mode,
            key_fields: self.primary_key_fields.clone(),
            deletes: self.delete_enabled,
            truncates: self.truncate_enabled,
            name_format: NameFormat::parse(&self.collection_name_format, &DEBEZIUM)?,
            include: self.field_include_list.clone(),
            exclude: self.field_exclude_list.clone(),
            creates: evolves,
            evolves,
            allows_rounding: self.allow_rounding,
            predates_0_1_2: false,
            batch_size: self.batch_size.max(1) as usize,
            zone: time::zone(DEBEZIUM.zone, &self.use_time_zone)?,
            quoting: match self.quote_identifiers {
                true => Quoting::Always,
                false => Quoting::Never,
            },
            uses_defaults: false,
            placeholder: Placeholder::new(&self.unavailable_value_placeholder),
            offsets_table: None,
        };
        settings.complete(self.offsets_table.as_deref())
    }
}

impl Settings {
    /// Adds the offsets table, and checks the settings against each other.
    fn complete(mut self, offsets_table: Option<&str>) -> Result<Self, ConfigError> {
        let Vendor { key_mode, key_fields, .. } = *self.vendor;
        let has_key = matches!(self.key_mode, KeyMode::RecordKey | KeyMode::RecordValue);
        if self.insert_mode != InsertMode::Insert && self.key_mode == KeyMode::None {
            let message = format!(
                "upserts and updates need a key: set {key_mode} to record_key, record_value or kafka"
            );
            return Err(ConfigError::new(key_mode, message));
        } else if self.deletes
            && self.key_mode != KeyMode::RecordKey
            && !(has_key && self.vendor.is_debezium)
        {
            let message = format!("delete.enabled=true needs {key_mode}=record_key");
            return Err(ConfigError::new("delete.enabled", message));
        } else if self.key_mode == KeyMode::Kafka && !matches!(self.key_fields.len(), 0 | 3) {
            let message = format!(
                "with {key_mode}=kafka, {key_fields} names three columns: topic, partition, offset"
            );
            return Err(ConfigError::new(key_fields, message));
        }
        if let Some(name) = offsets_table.filter(|name| !name.is_empty()) {
            let invalid = |reason| ConfigError::invalid("offsets.table", name, reason);
            self.offsets_table =
                Some(TableName::parse(name, self.endpoint.dialect).map_err(invalid)?);
        }
        Ok(self)
    }

    /// Whether the database may round or truncate a value to fit its column.
    pub(super) fn rounds(&self) -> bool {
        self.allows_rounding.unwrap_or(self.predates_0_1_2)
    }

    /// Whether a field of the value is written.
    pub(super) fn includes(&self, topic: &str, field: &str) -> bool {
        let for_topic =
            |entry: &&String| entry.split_once(':').is_none_or(|(only, _)| only == topic);
        let names =
            |entry: &String| entry.split_once(':').map_or(&**entry, |(_, name)| name) == field;
        let mut included = self.include.iter().filter(for_topic).peekable();
        (included.peek().is_none() || included.any(names))
            && !self.exclude.iter().filter(for_topic).any(names)
    }

    /// The name that the database has for a name from a record or from the configuration.
    pub(super) fn fold<'a>(&self, name: &'a str) -> std::borrow::Cow<'a, str> {
        self.quoting.fold(self.endpoint.dialect, name)
    }
}
