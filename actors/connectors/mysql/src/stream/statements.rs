//! The statements in the binlog: the boundaries of transactions, and DDL.

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::{Change, SnapshotMark};

use super::Stream;
use crate::binlog::event::{Query, RawEvent};
use crate::captured::CapturedTable;
use crate::charset::Charset;
use crate::ddl::{self, Statement};
use crate::definitions::{Circumstances, Effect};
use crate::schema_changes::TableChange;
use crate::table::{Table, TableName};

impl Stream<'_> {
    pub(super) fn statement(&mut self, query: &Query, raw: &RawEvent) -> Result<()> {
        // The server writes these statements itself, always in this form.
        let sql = &query.sql[..];
        if sql == b"BEGIN" || sql.starts_with(b"XA START") {
            self.origin.thread = Some(query.thread);
            self.begin(raw);
            return Ok(());
        }
        // The server logs rows that it rolls back if the transaction has also changed a table that cannot roll back.
        if sql.starts_with(b"XA ROLLBACK") || (sql.starts_with(b"ROLLBACK") && self.has_rows) {
            self.capture.task.count_event("rollbacks_after_events", 1);
            let event =
                "read a rollback of changes that the binlog has; their events remain in the topics";
            self.warn(event, &String::from_utf8_lossy(sql));
        }
        let ends = sql == b"COMMIT"
            || sql == b"ROLLBACK"
            || sql.starts_with(b"XA COMMIT")
            || sql.starts_with(b"XA ROLLBACK");
        if !(ends || self.is_tentative || self.tracker.is_event_written()) {
            self.origin.row = 0;
            self.apply(query, raw.is_truncated)?;
        }
        if ends || !self.tracker.has_begun() {
            self.commit(raw)?;
        }
        Ok(())
    }

    fn apply(&mut self, query: &Query, is_truncated: bool) -> Result<()> {
        let capture = &mut *self.capture;
        let [client_charset, server_charset] = match query.collations {
            Some((client, server)) => {
                [client, server].map(|id| capture.server.collations.charset(id))
            }
            None => [None; 2],
        };
        let sql = client_charset
            .and_then(Charset::named)
            .unwrap_or(Charset::Utf8)
            .decode(&query.sql);
        let statement = ddl::parse(
            &sql,
            &capture.server.session(&query.database, query.sql_mode),
        );
        let (options, tracker) = (&capture.options, &self.tracker);
        match &statement {
            Statement::Other => return Ok(()),
            Statement::Truncate(name) if options.captures(name) => return self.truncate(name),
            Statement::Write(names) => {
                let Some(name) = names.iter().find(|name| options.captures(name)) else {
                    return Ok(());
                };
                let error = ConnectError::fatal(format!(
                    "a session has logged a change of the table {name} as a statement; binlog_format must be ROW in \
                     every session. To skip such changes, set event.processing.failure.handling.mode=warn"
                ));
                return self.tolerate(self.capture.options.on_bad_event, error);
            }
            _ => {}
        }
        let circumstances = Circumstances {
            tracks: &|database| options.tracks(database),
            precedes: &|position| position.follows(tracker.position(), tracker.gtid()),
            server_charset,
        };
        let mut effects = capture.definitions.apply(&statement, &circumstances);
        effects.retain(|effect| options.tracks(effect.database()));
        for name in effects.iter().filter_map(Effect::table) {
            if is_truncated {
                self.capture.definitions.set_table(name, None, None);
            }
            self.tables.retain(|_, mapped| mapped.name != *name);
            self.report_risks(name, &statement);
        }
        effects
            .iter()
            .try_for_each(|effect| self.describe(effect, &sql))
    }

    /// Warns where the topic may not match a captured table after a statement.
    fn report_risks(&mut self, name: &TableName, statement: &Statement) {
        if matches!(statement, Statement::AlterTable(_, alteration) if alteration.moves_rows)
            && self.capture.options.captures(name)
        {
            self.capture
                .task
                .count_event("partition_changes_without_events", 1);
            self.warn(
                "read a statement that adds or removes rows without events",
                name,
            );
        }
        let (start, gtid) = (self.tracker.position(), self.tracker.gtid());
        let is_ahead = self
            .capture
            .definitions
            .read_at(name)
            .is_some_and(|at| at.follows(start, gtid));
        if self.unverified.remove(name) && is_ahead {
            self.capture
                .task
                .count_event("tables_decoded_with_later_columns", 1);
            self.warn("has decoded a table's earlier rows with the column names from after this statement", name);
        }
    }

    fn describe(&mut self, effect: &Effect, sql: &str) -> Result<()> {
        let (kind, ddl) = match effect {
            Effect::Database(_) | Effect::Altered(_) => ("ALTER", sql.trim().to_owned()),
            Effect::Created(_) => ("CREATE", sql.trim().to_owned()),
            // One statement may name several tables, and each gets a record.
            Effect::Renamed(from, to) => (
                "ALTER",
                format!("RENAME TABLE {} TO {}", from.quoted(), to.quoted()),
            ),
            Effect::Dropped(name) => ("DROP", format!("DROP TABLE {}", name.quoted())),
        };
        let table = effect
            .table()
            .and_then(|name| self.capture.definitions.table(name));
        let table = table.filter(|_| kind != "DROP").cloned();
        let change = effect.table().map(|name| TableChange {
            kind,
            name,
            table: table.as_ref(),
        });
        self.capture.schema_change(
            (&self.origin, SnapshotMark::False),
            effect.database(),
            &ddl,
            change,
        )
    }

    fn truncate(&mut self, name: &TableName) -> Result<()> {
        let capture = &mut *self.capture;
        let prepare =
            |table: &Table| CapturedTable::new(name, table, &capture.options, &capture.emitter);
        // The event has no row, so it does not need the columns.
        let known = capture
            .definitions
            .table(name)
            .and_then(|table| prepare(table).ok());
        let table = known.map_or_else(|| prepare(&Table::default()), Ok)?;
        let source = self.origin.source(
            &capture.emitter,
            SnapshotMark::False,
            table.database,
            Some(table.table),
        )?;
        capture
            .emitter
            .emit(&table.events, Change::Truncate, source, &mut capture.events)
    }
}
