//! Finds the tables that the server has hidden from the account, and periodically checks the server's set-up.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_connect::Result;
use odeon_connect_cdc::copy::passes::Found;

use super::Stream;
use crate::position::BinlogPosition;
use crate::protocol::{Client, literal};
use crate::requirements;
use crate::table::TableName;

/// The time between two surveys, and that after a statement, which may be a grant.
const INTERVAL: Duration = Duration::from_secs(60);
const SHORT_INTERVAL: Duration = Duration::from_secs(2);
/// Either is at least this many times the duration of the last survey.
const IDLE_FACTOR: u32 = 20;
const VERSIONED: &str =
    "the table is system-versioned, which is not supported; leave it out of the copy's tables";

#[derive(Debug, Default)]
pub(super) struct Survey {
    due: Duration,
    earliest: Duration,
    /// The visible tables without a definition. Those that no statement up to `end` explains were hidden.
    pub(super) unknown: BTreeSet<TableName>,
    end: Option<BinlogPosition>,
    unmatched: Option<String>,
}

impl Survey {
    pub(super) fn run_early(&mut self) {
        self.due = self.earliest;
    }
}

impl Stream<'_> {
    /// Queues the snapshot of a captured table that neither the catalog nor a statement has shown before.
    pub(super) fn discover(&mut self, name: &TableName) -> Result<()> {
        let capture = &mut *self.capture;
        if !capture.definitions.contains(name)
            && capture.options.tracks(&name.database)
            && capture.options.captures(name)
            && !capture.is_being_added(name)
        {
            capture.incremental.repair(name.id(), "the table was not visible to the account")?;
            capture.definitions.set_table(name, None, None);
            self.cascades.invalidate(name, true);
        }
        Ok(())
    }

    /// Runs between transactions.
    pub(super) async fn advance_survey(&mut self) -> Result<()> {
        let Some(offset) = self.read_to else {
            return Ok(());
        };
        if self.survey.end.take_if(|end| !end.is_after(&self.origin.file, offset)).is_some() {
            for name in std::mem::take(&mut self.survey.unknown) {
                self.discover(&name)?;
            }
        }
        let start = self.capture.task.clock().monotonic();
        if self.survey.end.is_none() && start >= self.survey.due {
            // The stream can continue while the server rejects new connections.
            let failure = Box::pin(self.run_survey()).await.err();
            let problem =
                failure.map(|error| format!("failed to look for newly visible tables: {error}"));
            let interval = if problem.is_some() { SHORT_INTERVAL } else { INTERVAL };
            self.capture.incremental.problems().set_notice("survey", problem);
            let now = self.capture.task.clock().monotonic();
            self.survey.earliest = now + SHORT_INTERVAL.max((now - start) * IDLE_FACTOR);
            self.survey.due = self.survey.earliest.max(now + interval);
            self.cascades.unread.append(&mut self.cascades.failed);
            self.tables.retain(|_, mapped| !mapped.is_denied());
        }
        Ok(())
    }

    pub(super) async fn run_survey(&mut self) -> Result<()> {
        let mut client = self.capture.connect().await?;
        let mut names = self.visible_tables(&mut client, "BASE TABLE").await?;
        if let Some(passes) = self.capture.options.common.copy.clone() {
            let versioned = match self.capture.server.is_mariadb {
                true => self.visible_tables(&mut client, "SYSTEM VERSIONED").await?,
                false => BTreeSet::new(),
            };
            let found = |name: &TableName| {
                let obstacle = versioned.contains(name).then(|| VERSIONED.to_owned());
                (name.id(), Found { obstacle, ..Found::default() })
            };
            let copied = names.union(&versioned).filter(|name| self.capture.options.captures(name));
            passes.survey(copied.map(found).collect());
        }
        let capture = &*self.capture;
        self.survey.end = Some(capture.server.end(&mut client).await?);
        let unmatched =
            capture.options.common.unmatched_entries(names.iter().map(TableName::to_string));
        let mut problem = None;
        if let Some(text) = &unmatched {
            if requirements::may_hide_tables(&mut client).await? {
                problem = Some(format!(
                    "{text}. The server hides the tables that the account may not read: grant SELECT on them, or \
                     remove the entries"
                ));
            } else if unmatched != self.survey.unmatched {
                tracing::warn!(connector = capture.task.connector(), "{text}");
            }
        }
        let retention = requirements::rds_retention(&mut client).await?;
        capture.incremental.problems().set_notice("lists", problem);
        capture.incremental.problems().set_notice("retention", retention);
        names.retain(|name| !capture.definitions.contains(name));
        (self.survey.unknown, self.survey.unmatched) = (names, unmatched);
        client.close().await;
        Ok(())
    }

    /// Unlike the catalog of a snapshot, this reads no statistics, for which the server would open each table.
    async fn visible_tables(
        &mut self,
        client: &mut Client,
        kind: &str,
    ) -> Result<BTreeSet<TableName>> {
        let mut names = BTreeSet::new();
        for database in client.query("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA").await? {
            let database = database.get(0);
            if self.capture.options.tracks(database) {
                let sql = format!(
                    "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES \
                     WHERE TABLE_SCHEMA = {} AND TABLE_TYPE = '{kind}'",
                    literal("utf8mb4", database.as_bytes())
                );
                let rows = client.query(&sql).await?;
                names.extend(rows.iter().map(|row| TableName::new(row.get(0), row.get(1))));
            }
        }
        Ok(names)
    }
}
