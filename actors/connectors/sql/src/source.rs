//! The polling SQL source.
//!
//! A query's result can be larger than memory and slower than a call may be. The [`reader`] is therefore one future
//! that sends batches into a channel, and `poll` drives it until the next batch arrives.

mod config;
mod cursor;
mod decode;
mod history;
mod input;
mod reader;
mod resume;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_connect::{Access, ConfigError, ConnectError, Result, Source, SourceBatch, TaskContext};
use odeon_connect_cdc::reject_unsupported;
use tokio::sync::mpsc;

use crate::url::URL_KEY;
use config::{Config, Settings};
use reader::Reader;

/// The longest that one call of `poll` waits.
const POLL_WAIT: Duration = Duration::from_millis(500);
/// The most tables that are checked, so that validation ends in time.
const MAX_CHECKED_TABLES: usize = 100;

pub(crate) struct SqlSource {
    reader: BoxFuture<'static, Result<Infallible>>,
    batches: mpsc::Receiver<SourceBatch>,
    task: TaskContext,
    /// How long `poll` has waited since the last batch, and the limit.
    waited: Duration,
    timeout: Duration,
}

fn settings(config: Config, task: &TaskContext) -> Result<Settings, ConfigError> {
    reject_unsupported(task.properties(), config::UNSUPPORTED)?;
    let required = task.properties().get("exactly.once.support");
    if required.is_some_and(|value| value.trim().eq_ignore_ascii_case("required"))
        && !config.mode.has_incrementing()
    {
        let reason = "only the modes incrementing and timestamp+incrementing never repeat a row";
        return Err(ConfigError::invalid("exactly.once.support", "required", reason));
    }
    Settings::new(config)
}

async fn check(settings: &Settings, task: &TaskContext) -> Result<Vec<ConfigError>, ConfigError> {
    let database = reader::connect(settings, task).await;
    let mut database = database.map_err(|error| ConfigError::new(URL_KEY, error.to_string()))?;
    let mut errors = Vec::new();
    let listed = database.list(settings.pattern()).await.map_err(|error| error.for_key(URL_KEY))?;
    for entry in &settings.config.table_whitelist {
        let problem = match listed.iter().find(|table| settings.names(table).contains(entry)) {
            None => "the table does not exist, or the user has no privilege on it".into(),
            Some(table) if !settings.selects(table) => {
                format!("table.types lacks {}, or it is excluded", table.kind)
            }
            Some(_) => continue,
        };
        errors.push(ConfigError::invalid("table.whitelist", entry, problem));
    }
    let mut inputs =
        input::list(&mut database, settings).await.map_err(|error| error.for_key(URL_KEY))?;
    if let Some(conflict) = input::remove_conflicts(&mut inputs, |_| false).pop() {
        return Err(ConfigError::new("table.whitelist", conflict));
    }
    for input in inputs.iter().take(MAX_CHECKED_TABLES) {
        errors.extend(match (input.shape(&mut database, settings).await, &input.table) {
            (Ok(shape), _) => shape.err(),
            (Err(error), None) => Some(error.for_key("query")),
            (Err(error), Some(table)) => {
                let (error, table) = (ConnectError::from(error), table.quoted(database.dialect()));
                let message = format!("{error}; the source needs the privilege SELECT on {table}");
                Some(ConfigError::new("table.whitelist", message))
            }
        });
    }
    Ok(errors)
}

impl Source for SqlSource {
    const NAME: &'static str = "io.confluent.connect.jdbc.JdbcSourceConnector";
    const ALIASES: &'static [&'static str] = &["SqlSource"];
    const MAX_TASKS: u32 = 32;
    type Config = Config;

    fn topics(config: &Self::Config) -> Vec<&str> {
        Vec::from_iter(config.query().map(|_| config.topic_prefix.as_str()))
    }

    fn validate(config: &Config, access: &Access) -> Result<(), ConfigError> {
        let (endpoint, ..) = config.parse()?;
        endpoint.add_stores(Default::default(), access).map(drop)
    }

    async fn check(config: Config, task: &TaskContext) -> Vec<ConfigError> {
        let checked = async { Box::pin(check(&settings(config, task)?, task)).await };
        checked.await.unwrap_or_else(|error| vec![error])
    }

    async fn open(config: Config, task: &TaskContext) -> Result<Self> {
        let timeout = Duration::from_millis(config.query_timeout_ms.into());
        let settings = settings(config, task).map_err(ConnectError::fatal)?;
        let (sender, batches) = mpsc::channel(1);
        Ok(Self {
            reader: Box::pin(Reader::open(settings, task, sender).await?.run()),
            batches,
            task: task.clone(),
            waited: Duration::ZERO,
            timeout,
        })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        let wait = self.task.clock().sleep(POLL_WAIT);
        tokio::pin!(wait);
        loop {
            tokio::select! {
                biased;
                Some(batch) = self.batches.recv() => {
                    self.waited = Duration::ZERO;
                    // After an empty batch the worker would pause, which adds up over many idle tables.
                    if !batch.is_empty() {
                        return Ok(batch);
                    }
                }
                Err(error) = &mut self.reader => return Err(error),
                () = &mut wait => break,
            }
        }
        self.waited += POLL_WAIT;
        match self.waited > self.timeout {
            true => {
                Err(ConnectError::retriable("the database sent no rows within query.timeout.ms"))
            }
            false => Ok(SourceBatch::new()),
        }
    }
}
