//! The statements in the binlog: the boundaries of transactions, and DDL.

use std::mem::discriminant;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::{Change, SnapshotMark};

use super::Stream;
use crate::binlog::event::{Query, RawEvent};
use crate::captured::CapturedTable;
use crate::ddl::{Alteration, Definition, RowMovement, Statement};
use crate::definitions::{Circumstances, Effect};
use crate::schema_changes::TableChange;
use crate::server::Server;
use crate::table::{Table, TableName};

const RENAMED: &str = "a table was renamed to this name";

impl Stream<'_> {
    pub(super) async fn statement(&mut self, query: &Query, raw: &RawEvent) -> Result<()> {
        // The server writes these statements itself, always in this form.
        let sql = &query.sql[..];
        if sql == b"BEGIN" || sql.starts_with(b"XA START") {
            self.origin.thread = Some(query.thread);
            self.begin(raw);
            return Ok(());
        }
        // The server logs rows that it rolls back if the transaction has also changed a table that cannot roll back.
        if sql.starts_with(b"ROLLBACK") && self.has_rows {
            self.capture.task.count_event("rollbacks_after_events", 1);
            let event =
                "read a rollback of changes that the binlog has; their events remain in the topics";
            self.warn(event, &String::from_utf8_lossy(sql));
        }
        let ends = sql == b"COMMIT"
            || sql == b"ROLLBACK"
            || sql.starts_with(b"XA COMMIT")
            || sql.starts_with(b"XA ROLLBACK");
        let mut changed = Vec::new();
        if !(ends || self.is_tentative || self.tracker.is_event_written()) {
            self.origin.row = 0;
            if !self.tracker.has_begun() {
                self.survey.run_early();
            }
            changed = Box::pin(self.apply(query, raw.is_truncated)).await?;
        }
        if ends || !self.tracker.has_begun() {
            self.commit(raw)?;
        }
        if !changed.is_empty() {
            Box::pin(self.confirm(&changed, raw.end)).await?;
        }
        Ok(())
    }

    /// Returns the captured tables that have a new definition.
    async fn apply(&mut self, query: &Query, is_truncated: bool) -> Result<Vec<TableName>> {
        let (sql, mut statement) = self.capture.parse(query).await?;
        let list_change = self.capture.list_change.as_ref();
        match &mut statement {
            Statement::Other => return Ok(Vec::new()),
            // The tables that such a database had at this position are unknown, so this may have done nothing.
            Statement::CreateTable { name, definition, if_not_exists: true }
                if list_change.is_some_and(|change| change.adds_database(&name.database)) =>
            {
                *definition = Definition::Unreadable
            }
            // The server itself prints the statement for a `CREATE TABLE ... SELECT`.
            Statement::CreateTable { definition: Definition::Columns(table), .. }
                if self.tracker.has_begun() =>
            {
                table.mark_unknown_labels()
            }
            _ => {}
        }
        self.follow_rows(&statement, &sql).await?;
        let capture = &mut *self.capture;
        let circumstances = Circumstances {
            tracks: &|database| capture.options.tracks(database),
            precedes: &|position| self.tracker.precedes(position),
            server_charset: query
                .collations
                .and_then(|(_, server)| capture.server.charsets.of_collation(server)),
        };
        let mut changed = Vec::new();
        for effect in capture.definitions.apply(&statement, &circumstances) {
            if let Some(name) = effect.table() {
                if is_truncated {
                    self.capture.definitions.set_table(name, None, None);
                }
                self.tables.retain(|_, mapped| mapped.name != *name);
                self.searched_labels.remove(name);
                self.survey.unknown.remove(name);
                self.cascades.invalidate(name, self.capture.options.captures(name));
                self.discard_chunk(name);
                if self.capture.options.captures(name) && !matches!(effect, Effect::Dropped(_)) {
                    changed.push(name.clone());
                }
            }
            if self.capture.options.tracks(effect.database()) {
                self.describe(&effect, &sql)?;
            }
        }
        Ok(changed)
    }

    /// Keeps the topics in step with a statement that changes or moves rows without row events.
    async fn follow_rows(&mut self, statement: &Statement, sql: &str) -> Result<()> {
        match statement {
            Statement::Truncate(name) => self.truncate(name).await,
            Statement::Write(names) => {
                for name in names {
                    self.write(name, sql).await?;
                }
                Ok(())
            }
            Statement::CreateTable { name, .. } => {
                self.occupy(name);
                Ok(())
            }
            Statement::AlterTable(name, alteration) => self.alter(name, alteration).await,
            Statement::RenameTables(pairs) => {
                (1..).zip(pairs).try_for_each(|(next, (from, to))| {
                    // In a swap, a snapshot stays with the name.
                    let is_swap = pairs[next..].iter().any(|(_, other)| other == from);
                    self.rename(from, Some(if is_swap { from } else { to }))?;
                    if is_swap {
                        self.occupy(to);
                        self.repair(to, RENAMED)
                    } else {
                        Ok(())
                    }
                })
            }
            Statement::DropTables(names) => {
                names.iter().try_for_each(|name| self.rename(name, None))
            }
            Statement::DropDatabase(database) => {
                let names =
                    self.capture.definitions.names().filter(|name| name.database == *database);
                names
                    .cloned()
                    .collect::<Vec<_>>()
                    .iter()
                    .try_for_each(|name| self.rename(name, None))
            }
            _ => Ok(()),
        }
    }

    async fn write(&mut self, name: &TableName, sql: &str) -> Result<()> {
        if !self.capture.options.captures(name) {
            return Ok(());
        }
        // MySQL 5.7 logs this statement for a `MEMORY` table that has lost its rows in a restart.
        let rest = sql.strip_prefix(&format!("DELETE FROM {}", name.quoted()));
        if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(" /* generated by server")) {
            let mut client = self.capture.connect().await?;
            let engine = Server::table_property(&mut client, name, "ENGINE").await?;
            client.close().await;
            if matches!(engine.as_str(), "MEMORY" | "") {
                return self.truncate(name).await;
            }
        }
        let error = ConnectError::fatal(format!(
            "a session has logged a change of the table {name} as a statement; binlog_format must be ROW in \
             every session"
        ));
        self.skip(name, &error)
    }

    async fn alter(&mut self, name: &TableName, alteration: &Alteration) -> Result<()> {
        const MOVED_IN: &str = "a statement added rows without events";
        if self.capture.state.snapshot_end.as_ref().is_some_and(|end| self.tracker.precedes(end))
            && alteration.changes_events()
        {
            self.repair(name, "the table was altered during a snapshot")?;
        }
        self.discover(name)?;
        self.cascades.invalidate(name, false);
        let (old, settings) = (self.stored_definition(name), &self.capture.options.common);
        let is_included =
            |column: &str| settings.includes_column(&name.database, &name.table, column);
        if alteration.changes_values(old.unwrap_or(&Table::default()), is_included) {
            let new = old.and_then(|old| alteration.apply(old, None));
            let key = |table: &Table| {
                let columns = table.key().into_iter().map(|at| &table.columns[at]);
                Vec::from_iter(
                    columns.map(|one| (one.name.clone(), one.kind().as_ref().map(discriminant))),
                )
            };
            let keeps_key = old
                .zip(new)
                .is_none_or(|(old, new)| !old.key().is_empty() && key(old) == key(&new));
            self.capture.reshaped(name, keeps_key)?;
        }
        match &alteration.movement {
            None => {}
            Some(RowMovement::Truncated) => self.truncate(name).await?,
            Some(RowMovement::Removed) => self.report_removal(name),
            Some(RowMovement::Imported | RowMovement::Attached(_)) => {
                self.repair(name, MOVED_IN)?
            }
            Some(RowMovement::Detached(other)) => {
                self.report_removal(name);
                self.repair(other, MOVED_IN)?;
            }
            Some(RowMovement::Exchanged(other)) => {
                for name in [name, other] {
                    self.report_removal(name);
                    self.repair(name, MOVED_IN)?;
                }
            }
        }
        alteration
            .new_name
            .iter()
            .filter(|to| *to != name)
            .try_for_each(|to| self.rename(name, Some(to)))
    }

    /// The rows of a renamed table must reach the topic of its new name. `None` means that it is dropped.
    fn rename(&mut self, from: &TableName, to: Option<&TableName>) -> Result<()> {
        let to = to.filter(|to| self.capture.options.captures(to));
        // `DROP TABLE IF EXISTS` is logged for a table that never existed too.
        let existed = self.capture.definitions.contains(from);
        if existed && self.capture.options.captures(from) {
            self.capture.incremental.problems().vacate(from.id());
        }
        if let Some(to) = to {
            self.occupy(to);
        }
        self.discard_chunk(from);
        self.survey.unknown.remove(from);
        self.cascades.invalidate(from, existed && self.capture.options.captures(from));
        self.capture.incremental.rename(&from.id(), to.map(TableName::id));
        to.map_or(Ok(()), |to| self.repair(to, RENAMED))
    }

    fn occupy(&self, name: &TableName) {
        if self.capture.options.captures(name) {
            self.capture.incremental.problems().occupy(&name.id());
        }
    }

    fn repair(&mut self, name: &TableName, reason: &str) -> Result<()> {
        self.discard_chunk(name);
        match self.capture.options.captures(name) {
            true => self.capture.incremental.repair(name.id(), reason),
            false => Ok(()),
        }
    }

    fn report_removal(&self, name: &TableName) {
        if self.capture.options.captures(name) {
            self.capture.task.count_event("partition_changes_without_events", 1);
            self.warn(
                "read a statement that removes rows without events; they remain in the topic",
                name,
            );
        }
    }

    fn describe(&mut self, effect: &Effect, sql: &str) -> Result<()> {
        let (kind, ddl) = match effect {
            Effect::Database(_) | Effect::Altered(_) => ("ALTER", sql.trim().to_owned()),
            Effect::Created(_) => ("CREATE", sql.trim().to_owned()),
            // One statement may name several tables, and each gets a record.
            Effect::Renamed(from, to) => {
                ("ALTER", format!("RENAME TABLE {} TO {}", from.quoted(), to.quoted()))
            }
            Effect::Dropped(name) => ("DROP", format!("DROP TABLE {}", name.quoted())),
        };
        let table = effect.table().and_then(|name| self.capture.definitions.table(name));
        let table = table.filter(|_| kind != "DROP").cloned();
        let change = effect.table().map(|name| TableChange { kind, name, table: table.as_ref() });
        self.capture.schema_change(
            (&self.origin, SnapshotMark::False),
            effect.database(),
            &ddl,
            change,
        )
    }

    async fn truncate(&mut self, name: &TableName) -> Result<()> {
        if !self.capture.options.captures(name) {
            return Ok(());
        }
        let known = self.capture.definitions.table(name).cloned().unwrap_or_default();
        let table = match CapturedTable::new(name, &known, self.capture).await {
            // The event has no row, so it does not need the columns.
            Err(error) if error.is_fatal() => {
                CapturedTable::new(name, &Table::default(), self.capture).await
            }
            table => table,
        };
        let table = match table {
            Ok(table) => table,
            Err(error) => return self.skip(name, &error),
        };
        self.discard_chunk(name);
        self.emit_change(&table, Change::Truncate)
    }
}
