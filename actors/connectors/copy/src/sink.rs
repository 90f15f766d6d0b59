//! The sink of a copy.
//!
//! [`state`] decides about passes and guards, and [`copier`] orders the work of each transaction. Neither knows SQL, so
//! the tests run both against a model. [`target`] and [`registry`] have the SQL, and this module connects them to the
//! worker.

mod batch;
mod copier;
mod registry;
mod state;
mod status;
mod target;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_connect::{Access, ConfigError, ConnectError, Offsets, Password, Result};
use odeon_connect::{Sink, SinkRecord, TaskContext, TopicPartition};
use odeon_connect_cdc::TableId;
use odeon_connect_cdc::copy::wire::Request;
use odeon_connect_sql::direct::Connection;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::checks;
use crate::names;
use crate::settings::{MAX_REQUESTED, check_fixed, one_day};
use copier::Copier;
use state::State;
use status::View;
use target::{Cache, Location, SqlTarget};

/// How often an idle sink does its maintenance and reports its tables, and how long that maintenance may take.
const TICK: Duration = Duration::from_secs(1);
/// How often the target's catalog is read for a table without records.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often the request for a repair is repeated.
const REQUEST_INTERVAL: Duration = Duration::from_secs(60);

/// Writes, verifies and repairs the target of a database copy. `odeon copy create` configures it.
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
    /// The source's schema or database whose tables go to the target's default schema.
    source_namespace: String,
    /// The source connector's `tables`. A table that they leave out is not reported as blocked.
    #[serde(default)]
    source_tables: Vec<String>,
    /// The source's tables as `NAMESPACE.TABLE`. They are used only to check a new configuration.
    #[serde(default)]
    tables: Vec<String>,
    /// How often the source verifies each table. A verification is reported as overdue after twice this time.
    #[serde(default = "one_day")]
    verify_interval_ms: u64,
}

/// The table of one topic.
#[derive(Default)]
struct Table {
    topic: String,
    state: State,
    /// Empty until a record has named the table.
    location: Location,
    cache: Cache,
    is_assigned: bool,
    /// Why its records are set aside, and why its maintenance has failed.
    write_error: Option<String>,
    maintenance_error: Option<String>,
    next_check: Duration,
    next_request: Duration,
    /// The end of the topic when a request became due. A repair may begin before it.
    request_at: Option<i64>,
}

/// What all tables share.
struct Session {
    config: Config,
    database: Connection,
    task: TaskContext,
}

pub(crate) struct CopySink {
    session: Session,
    tables: BTreeMap<String, Table>,
}

impl Session {
    fn copier<'a>(&'a mut self, table: &'a mut Table) -> Copier<'a, SqlTarget<'a>> {
        let Table { topic, state, location, cache, .. } = table;
        let (database, task) = (&mut self.database, &self.task);
        let target = SqlTarget { database, task, topic, location, cache, rows: Vec::new() };
        Copier { state, target, now_ms: task.clock().now_ms() }
    }

    fn location(&self, table: &TableId) -> Location {
        Location::new(table, &self.config.source_namespace, &self.config.copy_id, &self.database)
    }

    async fn load(&mut self, topic: &str) -> Result<Table> {
        let state = registry::load(&mut self.database, topic).await?;
        let location = state.table.as_ref().map(|table| self.location(table)).unwrap_or_default();
        Ok(Table { topic: topic.into(), state, location, ..Table::default() })
    }

    /// Compares a table's position with its topic. Storing the result also fences the task's predecessor.
    async fn locate(&mut self, table: &mut Table) -> Result<()> {
        let partition = TopicPartition::new(table.topic.as_str(), 0);
        let log = self.task.inspect_log(&partition, table.state.bookmark()).await?;
        table.state.locate(&log, self.task.clock().now_ms());
        (table.request_at, table.write_error) = (None, None);
        self.copier(table).save().await
    }

    /// Returns to the stored state after an error. It fails, so that the task restarts, if the connection is lost or
    /// the state has another version.
    async fn recover(&mut self, table: &mut Table, error: &str) -> Result<()> {
        self.database.run("ROLLBACK").await.map_err(|_| ConnectError::retriable(error))?;
        let stored = registry::load(&mut self.database, &table.topic).await?;
        if stored.version != table.state.version {
            return Err(ConnectError::retriable(error));
        }
        (table.state, table.cache) = (stored, Cache::default());
        Ok(())
    }

    /// Applies records of one table. `origins` are the databases that the copy's tables come from.
    async fn put(
        &mut self,
        table: &mut Table,
        mut records: &[SinkRecord],
        origins: &[String],
    ) -> Result<()> {
        while let Some(record) = records.first() {
            let (first, (message, last)) = (record.original(), batch::take(&mut records));
            match &message {
                Ok(message) if table.state.table.is_none() => {
                    table.location = self.location(&message.table);
                    table.state.inherit_origin(origins, &message.origin);
                }
                Ok(_) => {}
                Err(error) => {
                    let (topic, offset) = (table.topic.as_str(), first.offset);
                    tracing::warn!(topic, offset, %error, "a copy skipped a record, and will repair its table");
                }
            }
            let received =
                Box::pin(self.copier(table).receive(message.as_ref().ok(), first.offset, last))
                    .await;
            table.write_error = received.err().map(|error| error.to_string());
            if let Some(error) = table.write_error.clone() {
                self.recover(table, &error).await?;
                let error = ConnectError::retriable(format!(
                    "failed to write {}: {error}",
                    table.location.quoted
                ));
                return self.task.set_aside(&first.partition, first.offset, error);
            } else if !table.state.needs_repair {
                (table.next_request, table.request_at) = (Duration::ZERO, None);
            }
        }
        Ok(())
    }

    async fn maintain(&mut self, table: &mut Table) -> Result<()> {
        let now = self.task.clock().monotonic();
        if table.state.table.is_none() || (now < table.next_check && !table.has_work()) {
            return Ok(());
        }
        table.next_check = now + CHECK_INTERVAL;
        // The restarted task continues from the stored position.
        if registry::load(&mut self.database, &table.topic).await?.version != table.state.version {
            return Err(ConnectError::retriable(
                "the target was restored, or another task has written to the copy",
            ));
        }
        let maintained = Box::pin(self.copier(table).maintain()).await;
        table.maintenance_error = maintained.err().map(|error| error.to_string());
        match table.maintenance_error.clone() {
            Some(error) => self.recover(table, &error).await,
            None => Ok(()),
        }
    }

    /// Whether to request a repair now. The sink first reads the records that exist, in which one may begin.
    async fn is_request_due(&mut self, table: &mut Table) -> Result<bool> {
        let now = self.task.clock().monotonic();
        if now < table.next_request {
            return Ok(false);
        }
        // The topic was deleted, perhaps with unread changes, and no later change has created it again.
        if !table.is_assigned && (!table.state.needs_repair || table.state.running.is_some()) {
            table.state.invalidate(self.task.clock().now_ms());
            self.copier(table).save().await?;
        }
        if !table.state.wants_repair() {
            return Ok(false);
        }
        if table.is_assigned && table.request_at.is_none() {
            let partition = TopicPartition::new(table.topic.as_str(), 0);
            table.request_at = Some(self.task.inspect_log(&partition, None).await?.offsets.end);
        }
        let is_due = !table.is_assigned || table.request_at <= Some(table.state.next_offset);
        if is_due {
            (table.next_request, table.request_at) = (now + REQUEST_INTERVAL, None);
        }
        Ok(is_due)
    }
}

impl Table {
    fn name(&self) -> String {
        self.state.table.as_ref().map_or_else(|| self.topic.clone(), ToString::to_string)
    }

    fn has_work(&self) -> bool {
        self.maintenance_error.is_none()
            && (self.state.deletion().is_some() || !self.state.ended.is_empty())
    }
}

impl CopySink {
    /// Takes over the gaps that the worker has found, because a repair ends them.
    async fn take_gaps(&mut self) -> Result<()> {
        for topic in self.session.task.gaps() {
            if let Some(table) = self.tables.get_mut(&topic).filter(|table| table.is_assigned) {
                table.state.gap(self.session.task.clock().now_ms());
                self.session.locate(table).await?;
                self.session.task.acknowledge(&topic).await?;
            }
        }
        Ok(())
    }

    fn report(&self) {
        let Session { config, task, .. } = &self.session;
        let (mut tables, mut problems) = (Vec::new(), Vec::new());
        for table in self.tables.values() {
            if table.state.unavailable.is_some()
                && checks::leaves_out(
                    &config.source_tables,
                    &config.source_namespace,
                    &table.name(),
                )
            {
                continue;
            }
            let view = View {
                state: &table.state,
                copy: &config.copy_name,
                quoted: &table.location.quoted,
                error: table.write_error.as_deref().or(table.maintenance_error.as_deref()),
                interval_ms: config.verify_interval_ms,
                now_ms: task.clock().now_ms(),
            };
            let (status, is_unhealthy) = view.status(table.name(), table.location.name());
            // The worker reports the records that are set aside.
            let problem =
                status.problem.as_ref().filter(|_| is_unhealthy && table.write_error.is_none());
            problems.extend(problem.map(|problem| format!("table {}: {problem}", status.table)));
            tables.extend(table.state.table.is_some().then_some(status));
        }
        task.set_tables(tables);
        task.set_problems(problems);
        task.flush_within(if self.tables.values().any(Table::has_work) {
            Duration::ZERO
        } else {
            TICK
        });
    }
}

impl Sink for CopySink {
    const NAME: &'static str = "CopySink";
    const MAX_TASKS: u32 = 1;
    type Config = Config;

    fn validate(config: &Config, access: &Access) -> Result<(), ConfigError> {
        let id = &config.copy_id;
        if id.len() != 16 || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ConfigError::invalid("copy.id", id, "expected 16 hex digits"));
        }
        Connection::validate(&config.connection_url, config.connection_user.as_deref(), access)
    }

    async fn check(config: Config, task: &TaskContext) -> Vec<ConfigError> {
        if let Err(error) = check_fixed(task.properties()) {
            return vec![error];
        }
        let Config { copy_id, source_namespace, tables, .. } = &config;
        let (user, password) =
            (config.connection_user.as_deref(), config.connection_password.as_ref());
        match checks::connect(
            &config.connection_url,
            user,
            password,
            checks::MYSQL_PRIVILEGES,
            task,
        )
        .await
        {
            Ok(mut database) => {
                Box::pin(checks::target(&mut database, copy_id, source_namespace, tables)).await
            }
            Err(error) => vec![error],
        }
    }

    async fn open(config: Config, task: &TaskContext) -> Result<Self> {
        check_fixed(task.properties()).map_err(ConnectError::fatal)?;
        let (user, password) =
            (config.connection_user.as_deref(), config.connection_password.as_ref());
        let mut database =
            Box::pin(Connection::open(&config.connection_url, user, password, task)).await?;
        target::prepare_session(&mut database).await?;
        let prefix = names::topic_prefix(&config.copy_name, &config.copy_id);
        let topics = registry::topics(&mut database, &prefix).await?;
        let session = Session { config, database, task: task.clone() };
        let mut sink = Self { session, tables: BTreeMap::new() };
        for topic in topics {
            let table = sink.session.load(&topic).await?;
            // The table's topic is assigned before then, unless it was deleted.
            let next_request = task.clock().monotonic() + REQUEST_INTERVAL;
            sink.tables.insert(topic, Table { next_request, ..table });
        }
        sink.report();
        Ok(sink)
    }

    async fn assigned(&mut self, partitions: &[TopicPartition]) -> Result<Offsets> {
        let mut starts = Offsets::new();
        for partition in partitions {
            if partition.partition == 0 {
                let mut table = self.session.load(&partition.topic).await?;
                self.session.locate(&mut table).await?;
                table.is_assigned = true;
                starts.insert(partition.clone(), table.state.next_offset);
                self.tables.insert(table.topic.clone(), table);
            }
        }
        self.report();
        Ok(starts)
    }

    async fn revoked(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        for partition in partitions.iter().filter(|partition| partition.partition == 0) {
            if let Some(table) = self.tables.get_mut(&*partition.topic) {
                table.is_assigned = false;
                table.next_request = self.session.task.clock().monotonic() + REQUEST_INTERVAL;
            }
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.take_gaps().await?;
        // The source writes only partition 0, and each call has the records of one partition.
        let partition = records.first().map(|record| &record.original().partition);
        let Some(partition) = partition.filter(|partition| partition.partition == 0) else {
            return Ok(());
        };
        let origins: Vec<_> = match self.tables.get(&*partition.topic) {
            Some(table) if table.state.table.is_some() => Vec::new(),
            _ => self.tables.values().filter_map(|table| table.state.origin.clone()).collect(),
        };
        let Some(table) = self.tables.get_mut(&*partition.topic) else {
            return Err(ConnectError::retriable(format!(
                "{partition} is not assigned to the sink"
            )));
        };
        let result = Box::pin(self.session.put(table, records, &origins)).await;
        if table.write_error.is_some() {
            // If this is the only table, the task fails before its next flush.
            self.report();
        }
        result
    }

    async fn flush(&mut self, offsets: Offsets) -> Result<Offsets> {
        self.take_gaps().await?;
        let (session, mut requested) = (&mut self.session, Vec::new());
        let deadline = session.task.clock().monotonic() + TICK;
        for table in self.tables.values_mut() {
            // The position passes transaction markers, so that their expiry is not a gap.
            if let Some(offset) = offsets.get(&TopicPartition::new(table.topic.as_str(), 0))
                && *offset > table.state.next_offset
                && table.write_error.is_none()
            {
                table.state.next_offset = *offset;
                session.copier(table).save().await?;
            }
            if session.task.clock().monotonic() < deadline {
                session.maintain(table).await?;
            }
            if requested.len() < MAX_REQUESTED && session.is_request_due(table).await? {
                requested.push(table.name());
            }
        }
        if !requested.is_empty() {
            let request = serde_json::to_string(&Request::Repair { tables: requested, ticket: 0 })?;
            if let Err(error) = session.task.signal_source(request).await {
                let connector = session.task.connector();
                tracing::warn!(connector, %error, "a copy failed to request a repair, and will retry");
            }
        }
        self.report();
        Ok(offsets)
    }
}
