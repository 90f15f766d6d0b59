//! The capture as the source of `odeon copy`. Its functions take the properties of the ordinary connector.

pub(crate) mod hooks;

use odeon_connect::data::config;
use odeon_connect::{
    ConfigError, ConnectError, Position, Properties, Result, Source, SourceBatch, TaskContext,
};
use odeon_connect_cdc::copy::passes::Passes;
use postgres_protocol::escape::escape_literal;

use crate::config::Config;
use crate::connection::quote;
use crate::publication::Publication;
use crate::session::{Mode, Session};
use crate::slot;
use crate::source::PostgresSource;

/// A running capture whose records are the messages of a copy.
pub struct Capture(PostgresSource);

impl std::fmt::Debug for Capture {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Capture").finish_non_exhaustive()
    }
}

fn parse(properties: &Properties, passes: Option<Passes>) -> Result<Config, ConfigError> {
    let mut config = config::parse::<Config>(properties).map_err(|mut errors| errors.remove(0))?;
    config.common.copy = passes;
    Ok(config)
}

impl Capture {
    /// See [`Source::check`].
    pub async fn check(
        properties: &Properties,
        passes: Passes,
        task: &TaskContext,
    ) -> Vec<ConfigError> {
        match parse(properties, Some(passes)) {
            Ok(config) => Box::pin(PostgresSource::check(config, task)).await,
            Err(error) => vec![error],
        }
    }

    /// See [`Source::open`].
    pub async fn open(properties: &Properties, passes: Passes, task: &TaskContext) -> Result<Self> {
        let config = parse(properties, Some(passes)).map_err(ConnectError::fatal)?;
        Box::pin(PostgresSource::open(config, task)).await.map(Self)
    }

    /// See [`Source::poll`].
    pub async fn poll(&mut self) -> Result<SourceBatch> {
        self.0.poll().await
    }

    /// See [`Source::committed`].
    pub async fn committed(&mut self, positions: &[Position]) -> Result<()> {
        self.0.committed(positions).await
    }
}

/// Drops the slot of a capture that has stopped, and the publication if the capture created it.
///
/// # Errors
/// The server cannot be reached, or the slot stays in use.
pub async fn release(properties: &Properties, task: &TaskContext) -> Result<()> {
    let options = parse(properties, None)
        .and_then(|config| config.options_of(task))
        .map_err(ConnectError::fatal)?;
    let mut session =
        Box::pin(Session::connect(&options.connection, task, Mode::Sql, "odeon-connect")).await?;
    if slot::take_over(&mut session, task, &options.slot, "").await?.is_some() {
        session
            .query(&format!("SELECT pg_drop_replication_slot({})", escape_literal(&options.slot)))
            .await?;
    }
    if Publication::read(&mut session, &options, &[]).await?.is_some_and(|own| own.is_marked) {
        match session
            .query(&format!("DROP PUBLICATION IF EXISTS {}", quote(&options.publication)))
            .await
        {
            // Another role owns it, or the server is a standby.
            Err(error) if matches!(error.sql_state(), Some("42501" | "25006")) => {
                session.drain().await?
            }
            dropped => drop(dropped?),
        }
    }
    session.close().await;
    Ok(())
}
