//! The offsets table, which is updated in the transaction of the rows.
//!
//! A partition's row has two offsets. The records before `next_offset` are written. Consuming resumes earlier, at
//! `resume_offset`, because the worker writes dead letters after the transaction: the records between the two are read
//! again only to find the bad ones. `rejected` lists those that the sink rejected.

use std::collections::BTreeMap;

use odeon_connect::{ConnectError, Offsets, Result, TopicPartition};

use crate::database::{Database, SqlError, SqlResult};
use crate::dialect::{Dialect, Param};
use crate::table::TableName;

const THIS_PARTITION: &str = "connector = ? AND topic = ? AND kafka_partition = ?";

#[derive(Debug, Clone, Default)]
pub(super) struct Stored {
    next: i64,
    resume: i64,
    rejected: Vec<i64>,
}

pub(super) struct OffsetsTable {
    dialect: Dialect,
    name: TableName,
    connector: Param,
    /// The assigned partitions that have a row.
    stored: BTreeMap<TopicPartition, Stored>,
    /// The offsets of the last flush. The worker has written the dead letters before them when it calls again.
    flushed: Offsets,
}

/// What an earlier run did with a record.
#[derive(PartialEq)]
pub(super) enum History {
    New,
    Written,
    Rejected,
}

impl OffsetsTable {
    pub(super) fn new(name: TableName, dialect: Dialect, connector: &str) -> Self {
        Self {
            dialect,
            name,
            connector: Param::text(connector),
            stored: BTreeMap::new(),
            flushed: Offsets::new(),
        }
    }

    /// Fills in the table's name, which may contain a question mark.
    fn sql(&self, start: &str, rest: &str) -> String {
        let (name, rest) = (
            self.name.quoted(self.dialect),
            self.dialect.placeholders(rest),
        );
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
                Dialect::MySql => (
                    "VARCHAR(255) CHARSET utf8mb4 COLLATE utf8mb4_bin",
                    "LONGTEXT",
                ),
            };
            let columns = format!(
                "(connector {name}, topic {name}, kafka_partition int, next_offset bigint NOT NULL, \
                 resume_offset bigint NOT NULL, rejected {list} NOT NULL, \
                 PRIMARY KEY (connector, topic, kafka_partition))"
            );
            database
                .run(&self.sql("CREATE TABLE IF NOT EXISTS", &columns))
                .await?;
        }
        Ok(())
    }

    /// Reads the rows of new partitions, and returns where they resume.
    pub(super) async fn load(
        &mut self,
        database: &mut Database,
        partitions: &[TopicPartition],
    ) -> Result<Offsets> {
        let select = "SELECT concat(next_offset), concat(resume_offset), rejected FROM";
        let sql = self.sql(select, &format!("WHERE {THIS_PARTITION}"));
        let mut starts = Offsets::new();
        self.forget(partitions);
        for partition in partitions {
            for row in database
                .query(&sql, &self.key(partition).each_ref())
                .await?
            {
                let stored = Stored {
                    next: row[0].parse()?,
                    resume: row[1].parse()?,
                    rejected: row[2]
                        .split(',')
                        .filter_map(|one| one.parse().ok())
                        .collect(),
                };
                starts.insert(partition.clone(), stored.resume);
                self.stored.insert(partition.clone(), stored);
            }
        }
        Ok(starts)
    }

    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.stored.remove(partition);
            self.flushed.remove(partition);
        }
    }

    pub(super) fn flushed(&mut self, offsets: &Offsets) {
        self.flushed.clone_from(offsets);
    }

    pub(super) fn history(&self, partition: &TopicPartition, offset: i64) -> Result<History> {
        Ok(match self.stored.get(partition) {
            Some(stored) if offset < stored.resume => {
                return Err(ConnectError::fatal(format!(
                    "the offsets table {} is at offset {} of {partition}, which is beyond the partition's end; if the \
                     topic was recreated, stop the connector and reset its offsets",
                    self.name, stored.resume
                )));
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
        rejected: &[i64],
    ) -> SqlResult<Stored> {
        let old = self.stored.get(partition);
        let mut new = old.cloned().unwrap_or_default();
        let flushed = self.flushed.get(partition).copied();
        new.next = offsets.end;
        new.resume = old
            .map_or(offsets.start, |old| old.resume)
            .max(flushed.unwrap_or(0));
        new.rejected.retain(|offset| *offset >= new.resume);
        new.rejected.extend(rejected);
        new.rejected.sort_unstable();
        new.rejected.dedup();
        let list: Vec<_> = new.rejected.iter().map(i64::to_string).collect();
        let mut params = vec![
            Param::Int(new.next),
            Param::Int(new.resume),
            Param::text(list.join(",")),
        ];
        params.extend(self.key(partition));
        params.extend(old.map(|old| Param::Int(old.next)));
        let sql = match old {
            Some(_) => {
                let set = "SET next_offset = ?, resume_offset = ?, rejected = ?";
                self.sql(
                    "UPDATE",
                    &format!("{set} WHERE {THIS_PARTITION} AND next_offset = ?"),
                )
            }
            None => {
                let columns =
                    "next_offset, resume_offset, rejected, connector, topic, kafka_partition";
                self.sql(
                    "INSERT INTO",
                    &format!("({columns}) VALUES (?, ?, ?, ?, ?, ?)"),
                )
            }
        };
        let problem = match database
            .execute(&sql, &params.iter().collect::<Vec<_>>())
            .await
        {
            Ok(1) => return Ok(new),
            Ok(_) => "another task has changed it".into(),
            Err(SqlError::Data(message) | SqlError::Schema(message)) => message,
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
                drop(self.advance(database, partition, offsets, &[]).await);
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
            database
                .execute(&sql, &self.key(partition).each_ref())
                .await?;
        }
        Ok(())
    }
}
