//! Relates the server's current definition of a table to an earlier position of the binlog.
//!
//! The current definition applies to earlier rows only if no statement has changed the table since. The statements
//! between the stream and the end of the binlog are therefore read in advance, each part of the binlog at most once.

use std::time::Duration;

use odeon_connect::{ConnectError, Result};

use crate::binlog::event::Event;
use crate::binlog::scan::Scan;
use crate::capture::Capture;
use crate::ddl::{Alteration, Definition, Statement};
use crate::position::BinlogPosition;
use crate::protocol::{Client, Failure};
use crate::table::{Table, TableName};

const MAX_DDL_BYTES: usize = 16 << 20;
const MAX_ATTEMPTS: usize = 20;
/// The most copies of one table that are followed.
const MAX_COPIES: usize = 16;

/// A current table that descends from an earlier one.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Successor {
    pub(crate) name: TableName,
    /// The changes in between, oldest first.
    pub(crate) alterations: Vec<Alteration>,
}

#[derive(Debug, Default)]
pub(crate) struct Lookahead {
    /// Each with its end and the size of its text.
    statements: Vec<(Statement, BinlogPosition, usize)>,
    scanned: BinlogPosition,
}

impl Lookahead {
    /// What has become of the table that had this name at `at`, with its current definition.
    pub(crate) async fn successor(
        &mut self,
        capture: &mut Capture,
        client: &mut Client,
        name: &TableName,
        at: &BinlogPosition,
    ) -> Result<Option<(Successor, Table)>, Failure> {
        self.statements.retain(|(_, end, _)| end.is_after(&at.file, at.offset));
        if !self.has_scanned(at) {
            self.scanned = at.clone();
        }
        for _ in 0..MAX_ATTEMPTS {
            let Some(successor) = self.follow(name) else {
                return Ok(None);
            };
            let created = capture.server.definition(client, &successor.name).await?;
            let end = capture.server.end(client).await?;
            if !self.has_scanned(&end) {
                self.scan(capture).await?;
            }
            if !self.has_scanned(&end) {
                // The server sends events only after it has synced them.
                capture.task.clock().sleep(Duration::from_millis(50)).await;
            } else if self.follow(name).as_ref() == Some(&successor) {
                return Ok(created.map(|created| (successor, created.table)));
            }
        }
        Err(ConnectError::retriable(format!(
            "the table {name} kept changing while its definition was read"
        ))
        .into())
    }

    fn has_scanned(&self, position: &BinlogPosition) -> bool {
        !position.is_after(&self.scanned.file, self.scanned.offset)
    }

    async fn scan(&mut self, capture: &mut Capture) -> Result<()> {
        let mut scan =
            Scan::open(capture.connect().await?, &self.scanned, capture.server.is_mariadb).await?;
        let mut bytes: usize = self.statements.iter().map(|(.., bytes)| bytes).sum();
        let mut is_tentative = false;
        while let Some((event, _)) = scan.next().await? {
            match event {
                Event::Start(start) => is_tentative = start.is_tentative,
                Event::Query(query) if !is_tentative => match capture.parse(&query).await? {
                    (_, Statement::Other | Statement::Write(_) | Statement::Truncate(_)) => {}
                    (sql, statement) => {
                        bytes += sql.len();
                        self.statements.push((statement, scan.position.clone(), sql.len()));
                        self.scanned = scan.position.clone();
                    }
                },
                _ => {}
            }
            if bytes > MAX_DDL_BYTES {
                return Err(ConnectError::fatal(
                    "more than 16 MiB of DDL follow this position in the binlog",
                ));
            }
        }
        self.scanned = scan.position;
        Ok(())
    }

    /// The table itself if it still exists, or else a copy of it, such as an online schema change makes.
    fn follow(&self, name: &TableName) -> Option<Successor> {
        let mut tables = vec![Successor { name: name.clone(), alterations: Vec::new() }];
        for (statement, ..) in &self.statements {
            match statement {
                Statement::CreateTable { name, definition, if_not_exists: false } => {
                    tables.retain(|table| table.name != *name);
                    let original = tables
                        .iter()
                        .find(|table| *definition == Definition::Like(table.name.clone()));
                    tables.extend(
                        original.map(|table| Successor { name: name.clone(), ..table.clone() }),
                    );
                    tables.truncate(MAX_COPIES);
                }
                Statement::AlterTable(name, alteration) => {
                    for table in tables.iter_mut().filter(|table| table.name == *name) {
                        table.alterations.push(alteration.clone());
                        table.name.clone_from(alteration.new_name.as_ref().unwrap_or(name));
                    }
                }
                Statement::RenameTables(pairs) => {
                    for (from, to) in pairs {
                        let renamed = tables.iter_mut().filter(|table| table.name == *from);
                        renamed.for_each(|table| table.name.clone_from(to));
                    }
                }
                Statement::DropTables(names) => tables.retain(|table| !names.contains(&table.name)),
                Statement::DropDatabase(name) => {
                    tables.retain(|table| table.name.database != *name)
                }
                _ => {}
            }
        }
        tables.into_iter().next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl::{Session, parse};

    #[test]
    fn a_table_is_followed_through_renames_and_copies_but_not_to_another_table_of_its_name() {
        let swap = "CREATE TABLE g LIKE t; ALTER TABLE g ADD n int; RENAME TABLE t TO old, g TO t";
        for (script, expected) in [
            ("CREATE TABLE IF NOT EXISTS t (a int); ALTER TABLE u DROP a", Some(("t", 0))),
            (swap, Some(("old", 0))),
            (&format!("{swap}; DROP TABLE old"), Some(("t", 1))),
            ("DROP TABLE t; CREATE TABLE t (a int)", None),
        ] {
            let entry = |sql| (parse(sql, &Session::default()), BinlogPosition::default(), 0);
            let ahead = Lookahead {
                statements: script.split(';').map(entry).collect(),
                ..Lookahead::default()
            };
            let found = ahead.follow(&TableName::new("", "t"));
            assert_eq!(
                found.as_ref().map(|found| (&*found.name.table, found.alterations.len())),
                expected,
                "{script}"
            );
        }
    }
}
