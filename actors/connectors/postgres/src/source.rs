//! The connector as the worker sees it.
//!
//! A background task does the reading, because creating a slot or sorting a table can take longer than a call may,
//! and because the server expects status messages while the worker is not polling.

use std::time::Duration;

use odeon_connect::{Access, ConfigError, ConnectError, Result, Source, SourceBatch, TaskContext};
use odeon_kernel::{SharedClock, TaskGuard, clock, watch};
use tokio::sync::mpsc;

use crate::config::Config;
use crate::position::{Lsn, Position};
use crate::reader::Reader;

/// How long a poll waits for a batch. The worker reports commits between polls.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) struct PostgresSource {
    batches: mpsc::Receiver<SourceBatch>,
    committed: watch::Sender<Option<Lsn>>,
    reader: TaskGuard<Result<()>>,
    clock: SharedClock,
}

impl Source for PostgresSource {
    const NAME: &str = "io.debezium.connector.postgresql.PostgresConnector";

    type Config = Config;

    fn validate(config: &Config, access: &Access) -> Result<(), ConfigError> {
        config.options(access).map(drop)
    }

    async fn check(config: Config, task: &TaskContext) -> Vec<ConfigError> {
        match config.options(task.access()) {
            Ok(options) => crate::check::check(&options, task).await,
            Err(error) => vec![error],
        }
    }

    async fn open(config: Config, task: &TaskContext) -> Result<Self> {
        let options = config.options(task.access()).map_err(ConnectError::fatal)?;
        if let Some(plugin) = config.other_plugin() {
            tracing::warn!(
                connector = task.connector(),
                ?plugin,
                "plugin.name has no effect: pgoutput is used"
            );
        }
        // One batch waits here while the next is read, which bounds the memory.
        let (sender, batches) = mpsc::channel(1);
        let (committed, commits) = watch::channel(None);
        let (reader, session, start) = Reader::open(options, task, sender, commits).await?;
        Ok(Self {
            batches,
            committed,
            reader: TaskGuard::spawn(reader.run(session, start)),
            clock: task.clock().clone(),
        })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        match clock::timeout(&*self.clock, POLL_TIMEOUT, self.batches.recv()).await {
            Ok(Some(batch)) => Ok(batch),
            Err(clock::Elapsed) => Ok(SourceBatch::new()),
            Ok(None) => {
                let error = self.reader.join().await.and_then(Result::err);
                Err(error.unwrap_or_else(|| {
                    ConnectError::retriable("the PostgreSQL reader has stopped")
                }))
            }
        }
    }

    async fn committed(&mut self, positions: &[odeon_connect::Position]) -> Result<()> {
        if let Some(position) = positions.last() {
            self.committed
                .send_replace(Some(Position::read(&position.offset)?.commit));
        }
        Ok(())
    }
}
