//! The connector, as the worker calls it.

use std::pin::Pin;
use std::time::Duration;

use odeon_connect::{Access, ConfigError, ConnectError, Result, Source, SourceBatch, TaskContext};
use odeon_connect_cdc::Flavor;
use tokio::sync::mpsc;

use crate::capture::Capture;
use crate::config::Config;
use crate::protocol::Client;
use crate::requirements;
use crate::server::Server;

/// How long a poll waits for a batch.
const POLL_WAIT: Duration = Duration::from_millis(800);

/// The two connectors differ only in the names in their events. Either reads both kinds of server.
///
/// The capture is one long future that runs only during polls. No step of it has to fit into the deadline of a call,
/// and it waits while the worker has not taken its last batch.
pub(crate) struct BinlogSource<const MARIADB: bool> {
    capture: Pin<Box<dyn Future<Output = Result<()>> + Send>>,
    /// How the capture has ended, if it has.
    outcome: Option<Result<()>>,
    batches: mpsc::Receiver<SourceBatch>,
    task: TaskContext,
}

impl<const MARIADB: bool> BinlogSource<MARIADB> {
    const FLAVOR: Flavor = if MARIADB { Flavor::MariaDb } else { Flavor::MySql };
}

impl<const MARIADB: bool> Source for BinlogSource<MARIADB> {
    const NAME: &str = match MARIADB {
        true => "io.debezium.connector.mariadb.MariaDbConnector",
        false => "io.debezium.connector.mysql.MySqlConnector",
    };
    const SIGNALS: bool = true;
    type Config = Config;

    fn validate(config: &Config, access: &Access) -> Result<(), ConfigError> {
        config.options(Self::FLAVOR, access).map(drop)
    }

    async fn check(config: Config, task: &TaskContext) -> Vec<ConfigError> {
        match config.options(Self::FLAVOR, task.access()) {
            Ok(options) => Box::pin(requirements::check(&options, task)).await,
            Err(error) => vec![error],
        }
    }

    async fn open(config: Config, task: &TaskContext) -> Result<Self> {
        let options = config.options(Self::FLAVOR, task.access()).map_err(ConnectError::fatal)?;
        if config.ignores_trust_store() {
            tracing::warn!(
                connector = task.connector(),
                "database.ssl.truststore has no effect and the server is not verified: \
                 set database.ssl.mode to verify_ca or verify_identity"
            );
        }
        let mut client = Client::connect(&options.connection, task).await?;
        let server = Server::inspect(&mut client).await?;
        if let Some(problem) = requirements::of_settings(&server, &options).pop() {
            return Err(ConnectError::fatal(problem.message));
        }
        if let Some(topic) = options.common.signal_topic() {
            task.read_signals_from(topic, &options.common.topic_prefix);
        }
        let (sender, batches) = mpsc::channel(1);
        Ok(Self {
            capture: Box::pin(Capture::new(options, server, task, sender)?.run(client)),
            outcome: None,
            batches,
            task: task.clone(),
        })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        if self.outcome.is_none() {
            tokio::select! {
                biased;
                Some(batch) = self.batches.recv() => return Ok(batch),
                outcome = &mut self.capture => self.outcome = Some(outcome),
                () = self.task.clock().sleep(POLL_WAIT) => {}
            }
        }
        // What was read before an error is still written.
        match (self.batches.try_recv(), &self.outcome) {
            (Ok(batch), _) => Ok(batch),
            (_, Some(Err(error))) => Err(error.clone()),
            (_, Some(Ok(()))) => {
                let mut batch = SourceBatch::new();
                if let Some(signal) = self.task.next_signal() {
                    let reason = "with snapshot.mode=initial_only, this connector takes no incremental snapshots";
                    batch.acknowledge(&signal, Err(reason.to_owned()));
                }
                Ok(batch)
            }
            _ => Ok(SourceBatch::new()),
        }
    }
}
