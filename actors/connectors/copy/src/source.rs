//! The source of a copy: the capture of PostgreSQL or MySQL, with settings that keep every value exact.

use odeon_connect::copies::TableStatus;
use odeon_connect::{
    Access, ConfigError, ConnectError, Password, Position, Properties, Result, Source, SourceBatch,
    TaskContext,
};
use odeon_connect_cdc::copy::passes::{self, Passes};
use odeon_connect_cdc::{Flavor, TableId};
use odeon_connect_mysql::copy as mysql;
use odeon_connect_postgres::copy as postgres;
use odeon_connect_sql::capture;
use odeon_connect_sql::direct::Connection;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::settings::{check_fixed, one_day};
use crate::{checks, names};

const URL_KEY: &str = "connection.url";
const RELEASED: &str =
    "the copy is being deleted, and no longer reads its source; finish with `odeon copy delete`";

/// A lost position starts a snapshot of no table, because passes do the loading.
const COMMON: &[(&str, &str)] = &[
    ("snapshot.mode", "when_needed"),
    ("snapshot.include.collection.list", "none"),
    ("snapshot.locking.mode", "none"),
    ("skipped.operations", "none"),
    ("time.precision.mode", "microseconds"),
    ("event.processing.failure.handling.mode", "warn"),
];
const POSTGRES: &[(&str, &str)] = &[
    ("publish.via.partition.root", "true"),
    ("interval.handling.mode", "string"),
    ("include.unknown.datatypes", "true"),
];
const MYSQL: &[(&str, &str)] = &[
    ("include.schema.changes", "false"),
    ("bigint.unsigned.handling.mode", "precise"),
    ("enable.time.adjuster", "false"),
];

/// Reads the source database of a copy. `odeon copy create` configures it.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Config {
    /// The name of the copy.
    copy_name: String,
    /// The 16 hex digits that identify the copy's topics and tables.
    copy_id: String,
    /// `jdbc:postgresql://HOST:PORT/DATABASE`, or the same with `mysql` or `mariadb`.
    connection_url: String,
    /// The user, unless the URL has one.
    connection_user: Option<String>,
    /// The user's password.
    connection_password: Option<Password>,
    /// The tables, as `TABLE` or `NAMESPACE.TABLE`, in which `*` matches any text. Default: all of the database.
    #[serde(default)]
    tables: Vec<String>,
    /// The kind of the target's server.
    target_dialect: Dialect,
    /// The time from a table's last pass to its next verification, in milliseconds; 0 schedules none.
    #[serde(default = "one_day")]
    verify_interval_ms: u64,
}

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Dialect {
    Postgres,
    Mysql,
}

impl Config {
    fn target(&self) -> Flavor {
        match self.target_dialect {
            Dialect::Postgres => Flavor::Postgres,
            Dialect::Mysql => Flavor::MySql,
        }
    }

    /// The kind of the source's server, the properties of its capture, and the settings of its passes.
    fn capture(&self) -> Result<(Flavor, Properties, passes::Options), ConfigError> {
        let (url, user) = (&self.connection_url, self.connection_user.as_deref());
        let (flavor, home) = capture::home(url)?;
        let mut properties = capture::properties(url, user, self.connection_password.as_ref())?;
        let topic_prefix = names::topic_prefix(&self.copy_name, &self.copy_id);
        let mut set =
            |key: &str, value: &str| drop(properties.insert(key.to_owned(), value.to_owned()));
        set("topic.prefix", &topic_prefix);
        let own = if flavor == Flavor::Postgres {
            set("slot.name", &format!("odeon_copy_{}", self.copy_id));
            set("publication.name", &format!("odeon_copy_{}", self.copy_name));
            POSTGRES
        } else {
            set("database.include.list", &databases(&self.tables, &home));
            MYSQL
        };
        COMMON.iter().chain(own).for_each(|(key, value)| set(key, value));
        let mut patterns = self.tables.clone();
        if patterns.is_empty() && flavor != Flavor::Postgres {
            patterns.push("*".to_owned());
        }
        let options = passes::Options {
            topic_prefix,
            target: self.target(),
            verify_interval_ms: if self.verify_interval_ms == 0 {
                u64::MAX
            } else {
                self.verify_interval_ms
            },
            selects: Box::new(move |table| checks::selects(&patterns, &home, table)),
        };
        Ok((flavor, properties, options))
    }

    async fn problems(&self, task: &TaskContext) -> Result<Vec<ConfigError>> {
        let (flavor, properties, options) = self.capture().map_err(ConnectError::fatal)?;
        let passes = Passes::load(options, task)?;
        let (user, password) = (self.connection_user.as_deref(), self.connection_password.as_ref());
        let mut db =
            match checks::connect(&self.connection_url, user, password, "SELECT", task).await {
                Ok(db) => db,
                Err(error) => return Ok(vec![error]),
            };
        let mut problems =
            Box::pin(checks::source(&mut db, &self.copy_name, &self.tables, self.target())).await;
        let status =
            |table: &TableId| TableStatus { table: table.to_string(), ..TableStatus::default() };
        task.set_tables(
            Box::pin(checks::tables(&mut db, &self.tables)).await?.iter().map(status).collect(),
        );
        let of_capture = match flavor {
            Flavor::Postgres => Box::pin(postgres::Capture::check(&properties, passes, task)).await,
            Flavor::MySql | Flavor::MariaDb => {
                Box::pin(mysql::Capture::check(&properties, passes, task)).await
            }
        };
        problems.extend(
            of_capture.into_iter().map(|problem| ConfigError::new(URL_KEY, problem.message)),
        );
        Ok(problems)
    }
}

/// Regular expressions that match at least the databases of the selected tables.
fn databases(patterns: &[String], home: &str) -> String {
    let named = patterns.iter().filter_map(|pattern| Some(pattern.split_once('.')?.0));
    let expression = |name: &str| {
        name.replace(|c: char| !c.is_alphanumeric() && c != '_' && c != '*', ".").replace('*', ".*")
    };
    Vec::from_iter(named.chain([home]).map(expression)).join(",")
}

enum Capture {
    /// With its properties.
    Postgres(Box<postgres::Capture>, Properties),
    MySql(Box<mysql::Capture>),
    /// The copy is being deleted, and holds nothing in the source.
    Released,
}

pub(crate) struct CopySource {
    capture: Capture,
    task: TaskContext,
}

impl Source for CopySource {
    const NAME: &str = "CopySource";
    const SIGNALS: bool = true;
    type Config = Config;

    fn validate(config: &Config, access: &Access) -> Result<(), ConfigError> {
        let (name, id) = (&config.copy_name, &config.copy_id);
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
        if !(1..=40).contains(&name.len()) || !name.bytes().all(is_allowed) {
            let reason = "expected 1 to 40 lower-case letters, digits, underscores and hyphens";
            return Err(ConfigError::invalid("copy.name", name, reason));
        }
        if id.len() != 16 || !id.bytes().all(|byte| matches!(byte, b'a'..=b'f' | b'0'..=b'9')) {
            return Err(ConfigError::invalid("copy.id", id, "expected 16 lower-case hex digits"));
        }
        Connection::validate(&config.connection_url, config.connection_user.as_deref(), access)?;
        config.capture().map(drop)
    }

    async fn check(config: Config, task: &TaskContext) -> Vec<ConfigError> {
        if let Err(error) = check_fixed(task.properties()) {
            return vec![error];
        }
        let problems = Box::pin(config.problems(task)).await;
        problems.unwrap_or_else(|error| vec![ConfigError::new(URL_KEY, error.to_string())])
    }

    async fn open(config: Config, task: &TaskContext) -> Result<Self> {
        check_fixed(task.properties()).map_err(ConnectError::fatal)?;
        let (flavor, properties, options) = config.capture().map_err(ConnectError::fatal)?;
        let passes = Passes::load(options, task)?;
        let capture = if passes::is_released(task.positions()) {
            Capture::Released
        } else if flavor == Flavor::Postgres {
            let capture = Box::pin(postgres::Capture::open(&properties, passes, task)).await?;
            Capture::Postgres(Box::new(capture), properties)
        } else {
            Capture::MySql(Box::new(
                Box::pin(mysql::Capture::open(&properties, passes, task)).await?,
            ))
        };
        Ok(Self { capture, task: task.clone() })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        let batch = match &mut self.capture {
            Capture::Postgres(capture, _) => capture.poll().await?,
            Capture::MySql(capture) => capture.poll().await?,
            Capture::Released => {
                self.task.set_problems(vec![RELEASED.to_owned()]);
                let mut batch = SourceBatch::new();
                if let Some(signal) = self.task.next_signal() {
                    let is_repeated = passes::is_release(signal.value());
                    batch.acknowledge(
                        &signal,
                        if is_repeated { Ok(()) } else { Err(RELEASED.to_owned()) },
                    );
                }
                batch
            }
        };
        // The batch acknowledges the signal, so the slot is gone when its sender continues.
        if passes::is_released(batch.positions())
            && let Capture::Postgres(capture, properties) =
                std::mem::replace(&mut self.capture, Capture::Released)
        {
            drop(capture);
            Box::pin(postgres::release(&properties, &self.task)).await?;
        }
        Ok(batch)
    }

    async fn committed(&mut self, positions: &[Position]) -> Result<()> {
        match &mut self.capture {
            Capture::Postgres(capture, _) => capture.committed(positions).await,
            Capture::MySql(_) | Capture::Released => Ok(()),
        }
    }
}
