//! Reports a table that may differ from its topic although every record is written.

use std::collections::{HashMap, HashSet};

use odeon_connect::{Result, SinkRecord, TaskContext, TopicPartition};

use super::change::Change;
use super::config::{InsertMode, KeyMode, Settings};
use super::row::Operation;
use crate::database::{Database, SqlError, SqlResult};
use crate::table::TableName;

/// The most pairs of a partition and a table that are cached.
const MAX_KNOWN: usize = 10_000;

/// The pin that has the offset at which the record's partition first wrote to the table.
fn first_subject(record: &SinkRecord, table: &TableName) -> String {
    format!("first:{}:{table}", record.original().partition)
}

/// The offset at which the record's partition first wrote to the table, if this connector has written to it.
pub(super) async fn first_offset(
    record: &SinkRecord,
    table: &TableName,
    task: &TaskContext,
) -> SqlResult<Option<i64>> {
    let first = task.pin(&first_subject(record, table), "").await.map_err(SqlError::Other)?;
    Ok(first.parse().ok())
}

/// Reports a missing table that had earlier records. Call it before the table is created, which removes the evidence.
pub(super) async fn check_missing(
    database: &mut Database,
    record: &SinkRecord,
    table: &TableName,
    task: &TaskContext,
) -> SqlResult<()> {
    let first = first_offset(record, table, task).await?;
    if first.is_none_or(|first| first >= record.original().offset) {
        return Ok(());
    }
    // MySQL's catalog also lacks a table on which the user has no privilege.
    let probe = format!("SELECT 'found' FROM {} LIMIT 0", table.quoted(database.dialect()));
    match database.query(&probe, &[]).await {
        Ok(_) | Err(SqlError::Schema(_)) => {}
        Err(error) => return Err(error),
    }
    let topic = &record.original().partition.topic;
    let text = format!(
        "the table {table} was missing, and the sink creates it again without the earlier rows of {topic}. To write \
         them again, reset the sink's offsets, or take a snapshot in the source"
    );
    task.report(topic, &text).await.map_err(SqlError::Other)
}

/// The tables to which each partition has written since the task started.
#[derive(Default)]
pub(super) struct Origins {
    known: HashMap<TopicPartition, HashSet<TableName>>,
    count: usize,
}

impl Origins {
    pub(super) fn is_known(&self, record: &SinkRecord, table: &TableName) -> bool {
        self.known.get(&record.original().partition).is_some_and(|tables| tables.contains(table))
    }

    /// Call it before the change is written.
    pub(super) async fn check(
        &mut self,
        record: &SinkRecord,
        change: &Change,
        settings: &Settings,
        task: &TaskContext,
    ) -> Result<()> {
        let (topic, table) = (&*record.original().partition.topic, &change.table.name);
        if !self.is_known(record, table) {
            Box::pin(self.add(record, table, settings, task)).await?;
        }
        if change.operation == Operation::Truncate && task.partition_count(topic).await? > 1 {
            let text = format!(
                "a truncate event has no order among the partitions of {topic}, so {table} may lack later rows or \
                 keep earlier ones. Once the sink has caught up, empty the table, and take a snapshot in the source. \
                 A topic with one partition avoids this"
            );
            task.report(topic, &text).await?;
        }
        Ok(())
    }

    async fn add(
        &mut self,
        record: &SinkRecord,
        table: &TableName,
        settings: &Settings,
        task: &TaskContext,
    ) -> Result<()> {
        let (partition, offset) = (&record.original().partition, record.original().offset);
        let (topic, format) = (&*partition.topic, &settings.name_format);
        let first = task.pin(&first_subject(record, table), &offset.to_string()).await?;
        let first: i64 = first.parse()?;
        let overwrites = matches!(settings.key_mode, KeyMode::RecordKey | KeyMode::RecordValue)
            && (settings.deletes || settings.insert_mode != InsertMode::Insert);
        // A fixed name merges topics on purpose. So may another, so an acknowledged report does not return.
        if first == offset && overwrites && (format.uses_source() || format.uses_topic()) {
            let owner = task.pin(&format!("table:{table}"), topic).await?;
            if owner != topic {
                let text = format!(
                    "the topics {owner} and {topic} share the table {table}, where equal keys overwrite and delete \
                     each other's rows. Unless that is intended, give each topic a new table with {}, and reset the \
                     sink's offsets",
                    settings.vendor.name_format
                );
                task.report(topic, &text).await?;
            }
        }
        if self.count == MAX_KNOWN {
            *self = Self::default();
        }
        self.count += 1;
        self.known.entry(partition.clone()).or_default().insert(table.clone());
        Ok(())
    }
}
