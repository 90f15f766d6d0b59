//! The capture as the source of `odeon copy`. Its functions take the properties of the ordinary connector.

use odeon_connect::data::config;
use odeon_connect::{
    ConfigError, ConnectError, Properties, Result, Source, SourceBatch, TaskContext,
};
use odeon_connect_cdc::copy::passes::Passes;

use crate::config::Config;
use crate::source::BinlogSource;

/// A running capture whose records are the messages of a copy.
pub struct Capture(BinlogSource<false>);

impl std::fmt::Debug for Capture {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Capture").finish_non_exhaustive()
    }
}

fn parse(properties: &Properties, passes: Passes) -> Result<Config, ConfigError> {
    let mut config = config::parse::<Config>(properties).map_err(|mut errors| errors.remove(0))?;
    config.common.copy = Some(passes);
    Ok(config)
}

impl Capture {
    /// See [`Source::check`].
    pub async fn check(
        properties: &Properties,
        passes: Passes,
        task: &TaskContext,
    ) -> Vec<ConfigError> {
        match parse(properties, passes) {
            Ok(config) => Box::pin(BinlogSource::<false>::check(config, task)).await,
            Err(error) => vec![error],
        }
    }

    /// See [`Source::open`].
    pub async fn open(properties: &Properties, passes: Passes, task: &TaskContext) -> Result<Self> {
        let config = parse(properties, passes).map_err(ConnectError::fatal)?;
        Box::pin(BinlogSource::<false>::open(config, task)).await.map(Self)
    }

    /// See [`Source::poll`].
    pub async fn poll(&mut self) -> Result<SourceBatch> {
        self.0.poll().await
    }
}
