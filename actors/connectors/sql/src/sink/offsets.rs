//! The offsets table, which is updated in the transaction of the rows.

mod stored;

use std::collections::BTreeMap;

use odeon_connect::{
    Bookmark, ConnectError, Offsets, Result, SinkRecord, TaskContext, TopicPartition,
};

use crate::database::{Database, SqlError, SqlResult};
use crate::dialect::{Dialect, Param};
use crate::table::TableName;
use stored::Stored;

const THIS_PARTITION: &str = "connector = ? AND topic = ? AND kafka_partition = ?";

pub(super) struct OffsetsTable {
    dialect: Dialect,
    name: TableName,
    task: TaskContext,
    connector: Param,
    /// The assigned partitions that have a row.
    stored: BTreeMap<TopicPartition, Stored>,
    /// The offsets of the last flush. The worker has written the dead letters before them when it calls again.
    flushed: Offsets,
    /// The offset after the last record that each partition has delivered.
    consumed: Offsets,
    /// The id of the current records' topic, if their partition has no row.
    topic_id: Option<String>,
}

/// What an earlier run did with a record.
#[derive(PartialEq)]
pub(super) enum History {
    New,
    Written,
    Rejected,
}

impl OffsetsTable {
    pub(super) fn new(name: TableName, dialect: Dialect, task: &TaskContext) -> Self {
        Self {
            dialect,
            name,
            task: task.clone(),
            connector: Param::text(task.connector()),
            consumed: Offsets::new(),
            topic_id: None,
            stored: BTreeMap::new(),
            flushed: Offsets::new(),
        }
    }

    /// Fills in the table's name, which may contain a question mark.
    fn sql(&self, start: &str, rest: &str) -> String {
        let (name, rest) = (self.name.quoted(self.dialect), self.dialect.placeholders(rest));
        format!("{start} {name} {rest}")
    }

    fn key(&self, partition: &TopicPartition) -> [Param; 3] {
        let (topic, index) = (Param::text(&*partition.topic), partition.partition.into());
        [self.connector.clone(), topic, Param::Int(index)]
    }

    pub(super) async fn create(&self, database: &mut Database) -> Result<()> {
        if database.describe(&self.name).await?.is_none() {
            let (name, list) = match self.dialect {
                Dialect::Postgres => ("text", "text"),
                Dialect::MySql => ("VARCHAR(255) CHARSET utf8mb4 COLLATE utf8mb4_bin", "LONGTEXT"),
            };
            let columns = format!(
                "(connector {name}, topic {name}, kafka_partition int, next_offset bigint NOT NULL, \
                 resume_offset bigint NOT NULL, rejected {list} NOT NULL, \
                 PRIMARY KEY (connector, topic, kafka_partition))"
            );
            let created = database.run(&self.sql("CREATE TABLE IF NOT EXISTS", &columns)).await;
            // Another task may have created it at the same time.
            if let Err(error) = created
                && database.describe(&self.name).await?.is_none()
            {
                return Err(self.unusable(error));
            }
        }
        Ok(())
    }

    fn unusable(&self, error: SqlError) -> ConnectError {
        match error {
            SqlError::Data(cause) | SqlError::Schema(cause) => ConnectError::fatal(format!(
                "the sink cannot use the offsets table {}: {cause}",
                self.name
            )),
            other => other.into(),
        }
    }

    /// Reads the rows of new partitions, compares them with their logs, and returns where they resume.
    pub(super) async fn load(
        &mut self,
        database: &mut Database,
        partitions: &[TopicPartition],
    ) -> Result<Offsets> {
        let select = "SELECT concat(next_offset), concat(resume_offset), rejected FROM";
        let sql = self.sql(select, &format!("WHERE {THIS_PARTITION}"));
        let mut starts = Offsets::new();
        self.create(database).await?;
        self.forget(partitions);
        for partition in partitions {
            let rows = database.query(&sql, &self.key(partition).each_ref()).await;
            for row in rows.map_err(|error| self.unusable(error))? {
                let invalid =
                    || self.unusable(SqlError::data(format!("the row of {partition} is invalid")));
                let old = Stored::parse(&row[0], &row[1], &row[2]).ok_or_else(invalid)?;
                let log = self.task.inspect_log(partition, old.last).await?;
                let (range, new) = (log.offsets.clone(), old.compare(log));
                if new != old {
                    self.replace(database, partition, Some(&old), &new).await?;
                }
                if new.next < old.next {
                    tracing::warn!(
                        connector = self.task.connector(),
                        %partition,
                        "the topic was recreated; the SQL sink writes the new topic from its beginning"
                    );
                }
                // Written records that have expired are not a gap.
                starts.insert(
                    partition.clone(),
                    new.resume.max(new.next.min(range.start)).min(range.end),
                );
                self.consumed.insert(partition.clone(), new.resume);
                self.stored.insert(partition.clone(), new);
            }
        }
        Ok(starts)
    }

    /// The error of a partition whose log has lost written records.
    pub(super) fn divergence(&self, partition: &TopicPartition) -> Option<ConnectError> {
        let stored = self.stored.get(partition).filter(|stored| stored.has_diverged)?;
        Some(self.diverged(partition, stored.next))
    }

    fn diverged(&self, partition: &TopicPartition, next: i64) -> ConnectError {
        ConnectError::fatal(format!(
            "the offsets table {} is at offset {next} of {partition}, but the partition has lost records before it, \
             as after a restore or a failover, and new records take their offsets. Stop the connector, set its offset \
             to the first record that the database lacks with `odeon connector reset-offsets --file`, and resume it",
            self.name
        ))
    }

    /// Prepares for records of one partition. If it has gone back, its row is compared with its log again.
    pub(super) async fn receive(
        &mut self,
        database: &mut Database,
        records: &[SinkRecord],
    ) -> Result<()> {
        let (first, last) = (records[0].original(), records[records.len() - 1].original());
        let partition = &first.partition;
        if self.consumed.get(partition) > Some(&first.offset) {
            self.load(database, std::slice::from_ref(partition)).await?;
        }
        if !self.stored.contains_key(partition) {
            self.topic_id = Some(self.task.inspect_log(partition, None).await?.topic_id);
        }
        self.consumed.insert(partition.clone(), last.offset + 1);
        self.divergence(partition).map_or(Ok(()), Err)
    }

    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.stored.remove(partition);
            self.flushed.remove(partition);
            self.consumed.remove(partition);
        }
    }

    pub(super) fn flushed(&mut self, offsets: &Offsets) {
        self.flushed.clone_from(offsets);
    }

    pub(super) fn history(&self, partition: &TopicPartition, offset: i64) -> Result<History> {
        Ok(match self.stored.get(partition) {
            Some(stored) if offset < stored.resume => {
                return Err(self.diverged(partition, stored.next));
            }
            Some(stored) if stored.rejected.binary_search(&offset).is_ok() => History::Rejected,
            Some(stored) if offset < stored.next => History::Written,
            _ => History::New,
        })
    }

    /// Moves a partition past `offsets` if its row is as this task left it. Otherwise another task has written.
    ///
    /// Returns the row, for [`committed`](Self::committed).
    pub(super) async fn advance(
        &self,
        database: &mut Database,
        partition: &TopicPartition,
        offsets: std::ops::Range<i64>,
        last: Option<Bookmark>,
        rejected: &[i64],
    ) -> SqlResult<Stored> {
        let old = self.stored.get(partition);
        let mut new = old.cloned().unwrap_or_default();
        let flushed = self.flushed.get(partition).copied();
        new.next = offsets.end;
        new.last = last.or(new.last);
        new.topic_id = new.topic_id.or_else(|| self.topic_id.clone());
        new.resume = old.map_or(offsets.start, |old| old.resume).max(flushed.unwrap_or(0));
        new.rejected.retain(|offset| *offset >= new.resume);
        new.rejected.extend(rejected);
        new.rejected.sort_unstable();
        new.rejected.dedup();
        self.replace(database, partition, old, &new).await?;
        Ok(new)
    }

    async fn replace(
        &self,
        database: &mut Database,
        partition: &TopicPartition,
        old: Option<&Stored>,
        new: &Stored,
    ) -> SqlResult<()> {
        let mut params =
            vec![Param::Int(new.next), Param::Int(new.resume), Param::text(new.list())];
        params.extend(self.key(partition));
        params.extend(old.map(|old| Param::Int(old.next)));
        let sql = match old {
            Some(_) => {
                let set = "SET next_offset = ?, resume_offset = ?, rejected = ?";
                self.sql("UPDATE", &format!("{set} WHERE {THIS_PARTITION} AND next_offset = ?"))
            }
            None => {
                let columns =
                    "next_offset, resume_offset, rejected, connector, topic, kafka_partition";
                self.sql("INSERT INTO", &format!("({columns}) VALUES (?, ?, ?, ?, ?, ?)"))
            }
        };
        let problem = match database.execute(&sql, &params.iter().collect::<Vec<_>>()).await {
            Ok(1) => return Ok(()),
            Ok(_) => "another task has changed it".into(),
            Err(
                SqlError::Data(message) | SqlError::Duplicate(message) | SqlError::Schema(message),
            ) => message.to_string(),
            Err(other) => return Err(other),
        };
        let name = &self.name;
        let message = format!(
            "failed to update the row of {partition} in the offsets table {name}: {problem}"
        );
        Err(SqlError::Other(ConnectError::retriable(message)))
    }

    pub(super) fn committed(&mut self, partition: &TopicPartition, row: Stored) {
        self.stored.insert(partition.clone(), row);
    }

    /// Stores the flushed offsets of partitions that this task gives up, so that no dead letter is written again.
    pub(super) async fn release(&mut self, database: &mut Database, partitions: &[TopicPartition]) {
        for partition in partitions {
            if let Some((stored, &flushed)) =
                self.stored.get(partition).zip(self.flushed.get(partition))
            {
                let offsets = flushed..flushed.max(stored.next);
                // If this fails, the next task reads a few records again.
                drop(self.advance(database, partition, offsets, None, &[]).await);
            }
        }
        self.forget(partitions);
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.stored.keys().cloned().collect()
    }

    /// Deletes the rows of some partitions or of all, so that they resume at the group's offsets.
    pub(super) async fn delete(
        &self,
        database: &mut Database,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<()> {
        if database.describe(&self.name).await?.is_none() {
            return Ok(());
        }
        let Some(partitions) = partitions else {
            let sql = self.sql("DELETE FROM", "WHERE connector = ?");
            database.execute(&sql, &[&self.connector]).await?;
            return Ok(());
        };
        let sql = self.sql("DELETE FROM", &format!("WHERE {THIS_PARTITION}"));
        for partition in partitions {
            database.execute(&sql, &self.key(partition).each_ref()).await?;
        }
        Ok(())
    }
}
