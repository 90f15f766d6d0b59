//! The SQL sink.
//!
//! A record becomes a [`row::Row`], then a [`change::Change`] for the columns of its table. If the table lacks a column
//! or a value does not [`fit`], [`ddl`] decides what [`alter`] changes first. [`plan`] groups changes into statements,
//! and [`apply`] runs them in the transactions of [`writer`]. Only those two, `alter`, `tables`, `offsets`,
//! `offset_keys`, `origins` and `check` do I/O.

mod alter;
mod apply;
mod change;
mod check;
mod config;
mod conflicts;
mod ddl;
pub mod direct;
mod encode;
mod fit;
mod key_lengths;
mod kind;
mod naming;
mod offset_keys;
mod offsets;
mod origins;
mod plan;
mod row;
mod statements;
mod tables;
#[cfg(test)]
mod tests;
mod units;
mod writer;

use std::marker::PhantomData;

use odeon_connect::{Access, ConfigError, ConnectError, Offsets, Result, Sink, SinkRecord};
use odeon_connect::{TaskContext, TopicPartition};
use odeon_connect_cdc::{reject_unsupported, unavailable};

use crate::database::Database;
pub(crate) use config::{ConfluentConfig, DebeziumConfig};
use config::{Settings, SinkConfig};
use offsets::OffsetsTable;
use writer::Writer;

pub(crate) struct SqlSink<C> {
    writer: Writer,
    config: PhantomData<C>,
}

/// The settings, after a check of the keys that the configuration struct does not have.
fn settings(config: &impl SinkConfig, task: &TaskContext) -> Result<Settings, ConfigError> {
    let mut settings = config.settings()?;
    settings.predates_0_1_2 = task.predates_0_1_2();
    // Debezium's default naming strategies have had several packages and names.
    let mut properties = task.properties().clone();
    properties.retain(|_, class| {
        !(class.starts_with("io.debezium.") && class.contains("naming.Default"))
    });
    reject_unsupported(&properties, settings.vendor.unsupported)?;
    Ok(settings)
}

impl<C: SinkConfig> Sink for SqlSink<C> {
    const NAME: &'static str = C::NAME;
    const ALIASES: &'static [&'static str] = C::ALIASES;
    const STORES_OFFSETS: bool = true;
    type Config = C;

    fn validate(config: &C, access: &Access) -> Result<(), ConfigError> {
        let endpoint = config.settings()?.endpoint;
        endpoint.add_stores(Default::default(), access).map(drop)
    }

    async fn check(config: C, task: &TaskContext) -> Vec<ConfigError> {
        let checked = match settings(&config, task) {
            Ok(settings) => Box::pin(check::check(&settings, task)).await,
            Err(error) => Err(error),
        };
        checked.unwrap_or_else(|error| vec![error])
    }

    async fn open(config: C, task: &TaskContext) -> Result<Self> {
        let settings = settings(&config, task).map_err(ConnectError::fatal)?;
        Ok(Self { writer: Writer::open(settings, task).await?, config: PhantomData })
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        Box::pin(self.writer.put(records)).await
    }

    async fn flush(&mut self, offsets: Offsets) -> Result<Offsets> {
        Box::pin(self.writer.flush(offsets)).await
    }

    async fn assigned(&mut self, partitions: &[TopicPartition]) -> Result<Offsets> {
        self.writer.assigned(partitions).await?;
        // Their last task may have added columns.
        self.writer.tables = Default::default();
        match &mut self.writer.offsets {
            Some(table) => table.load(&mut self.writer.database, partitions).await,
            None => Ok(Offsets::new()),
        }
    }

    async fn revoked(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.writer.revoked(partitions);
        if let Some(table) = &mut self.writer.offsets {
            table.release(&mut self.writer.database, partitions).await;
        }
        Ok(())
    }

    async fn forget_offsets(
        config: C,
        task: &TaskContext,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<()> {
        let settings = config.settings().map_err(ConnectError::fatal)?;
        let Some(name) = settings.offsets_table else {
            return Ok(());
        };
        let mut database = Database::connect(&settings.endpoint, task).await?;
        let table = OffsetsTable::new(name, database.dialect(), task);
        table.delete(&mut database, partitions).await
    }

    async fn close(&mut self) -> Result<()> {
        let partitions = self.writer.offsets.as_ref().map(|table| table.partitions());
        self.revoked(&partitions.unwrap_or_default()).await
    }
}
