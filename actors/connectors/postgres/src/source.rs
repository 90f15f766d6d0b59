//! The connector as the worker sees it.
//!
//! A background task does the reading, because creating a slot or sorting a table can take longer than a call may,
//! and because the server expects status messages while the worker is not polling.

use std::time::Duration;

use odeon_connect::{Access, ConfigError, ConnectError, Result, Source, SourceBatch, TaskContext};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::position::{Lsn, Position};
use crate::reader::Reader;

/// How long a poll waits for a batch. The worker reports commits between polls.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) struct PostgresSource {
    batches: mpsc::Receiver<SourceBatch>,
    committed: mpsc::UnboundedSender<Lsn>,
    /// One task, which ends when this is dropped.
    running: JoinSet<Result<()>>,
    task: TaskContext,
}

impl Source for PostgresSource {
    const NAME: &str = "io.debezium.connector.postgresql.PostgresConnector";

    const SIGNALS: bool = true;

    type Config = Config;

    fn validate(config: &Config, access: &Access) -> Result<(), ConfigError> {
        config.options(access).map(drop)
    }

    async fn check(config: Config, task: &TaskContext) -> Vec<ConfigError> {
        match config.options_of(task) {
            Ok(options) => crate::check::check(&options, task).await,
            Err(error) => vec![error],
        }
    }

    async fn open(config: Config, task: &TaskContext) -> Result<Self> {
        let options = config.options_of(task).map_err(ConnectError::fatal)?;
        if let Some(plugin) = config.other_plugin() {
            tracing::warn!(
                connector = task.connector(),
                ?plugin,
                "plugin.name has no effect: pgoutput is used"
            );
        }
        if let Some(topic) = options.common.signal_topic() {
            task.read_signals_from(topic, &options.common.topic_prefix);
        }
        // One batch waits here while the next is read, which bounds the memory.
        let (sender, batches) = mpsc::channel(1);
        let (committed, commits) = mpsc::unbounded_channel();
        let (reader, session, start) = Reader::open(options, task, sender, commits).await?;
        let mut running = JoinSet::new();
        running.spawn(Box::pin(reader.run(session, start)));
        Ok(Self { batches, committed, running, task: task.clone() })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        match self.task.within(POLL_TIMEOUT, self.batches.recv()).await {
            Some(Some(batch)) => Ok(batch),
            None => Ok(SourceBatch::new()),
            Some(None) => {
                let error = self.running.join_next().await.transpose()?.and_then(Result::err);
                Err(error.unwrap_or_else(|| {
                    ConnectError::retriable("the PostgreSQL reader has stopped")
                }))
            }
        }
    }

    async fn committed(&mut self, positions: &[odeon_connect::Position]) -> Result<()> {
        if let Some(position) =
            positions.iter().rfind(|position| position.partition.get("server").is_some())
        {
            // If the reader has stopped, the next poll reports why.
            _ = self.committed.send(Position::read(&position.offset)?.commit);
        }
        Ok(())
    }
}
