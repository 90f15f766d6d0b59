//! Chooses the definition by which rows are decoded. It must belong to their position and agree with their table map.

use odeon_connect::Result;

use super::Stream;
use crate::binlog::table_map::TableMap;
use crate::labels;
use crate::position::BinlogPosition;
use crate::protocol::{Client, Failure};
use crate::table::{Table, TableName};

/// The result of a statement is confirmed with the server if the stream lags by no more than this.
const MAX_CONFIRMED_LAG_BYTES: u64 = 1 << 20;

impl Stream<'_> {
    /// The first definition that fits: the stored one, one that follows from the server's, or the map's own.
    pub(super) async fn definition(
        &mut self,
        name: &TableName,
        map: &TableMap,
    ) -> Result<Option<Table>> {
        let stored = self.stored_definition(name).cloned();
        let fitting = stored.clone().filter(|table| map.matches(table) && map.has_key_of(table));
        let fitting = fitting.map(|table| map.correct(table));
        if fitting.as_ref().is_some_and(|table| {
            !table.has_unknown_labels() || !self.searched_labels.insert(name.clone())
        }) {
            return Ok(fitting);
        }
        let mut client = self.capture.connect().await?;
        let derived = match self.derive(&mut client, name, map).await {
            Err(failure) if failure.error.is_fatal() && map.described.is_some() => None,
            derived => derived?,
        };
        client.close().await;
        let table = match (fitting, derived) {
            (Some(mut table), derived) => {
                derived.iter().for_each(|derived| table.learn_from(derived));
                Some(table)
            }
            (None, Some(derived)) if map.matches(&derived) => Some(derived),
            (None, derived) => {
                map.described_like(derived.as_ref().or(self.capture.definitions.table(name)))
            }
        };
        if table.is_some() && table != stored {
            self.capture.definitions.set_table(name, table.clone(), None);
            self.capture.task.count_event("definitions_read_again", 1);
        }
        Ok(table.map(|table| map.correct(table)))
    }

    /// The stored definition, unless it is from a later position.
    fn stored_definition(&self, name: &TableName) -> Option<&Table> {
        let definitions = &self.capture.definitions;
        definitions
            .table(name)
            .filter(|_| !definitions.read_at(name).is_some_and(|at| self.tracker.precedes(at)))
    }

    /// Whether the table has no events so far, so that an incremental snapshot can stand for its changes.
    pub(super) fn can_read_later(&self, name: &TableName) -> bool {
        let capture = &*self.capture;
        let is_new = capture.definitions.is_new(name) && capture.state.snapshot_end.is_none();
        (is_new || capture.is_being_added(name))
            && self.stored_definition(name).is_none()
            && capture.incremental.repairs(&name.id())
    }

    /// The server's current definition, with the statements after the stream's position undone.
    async fn derive(
        &mut self,
        client: &mut Client,
        name: &TableName,
        map: &TableMap,
    ) -> Result<Option<Table>, Failure> {
        let at = BinlogPosition::in_file(&self.origin.file, self.origin.offset);
        let Some((successor, mut table)) =
            self.lookahead.successor(self.capture, client, name, &at).await?
        else {
            return Ok(None);
        };
        // Once a table has events, none of its changes can be skipped, and a later one might not be decodable.
        if (successor.name != *name || !successor.alterations.is_empty())
            && self.capture.is_being_added(name)
            && self.can_read_later(name)
        {
            return Ok(None);
        }
        labels::resolve(client, &self.capture.server, &successor.name, &mut table).await?;
        let mut alterations = successor.alterations.iter().rev();
        Ok(alterations
            .try_fold(table, |table, alteration| alteration.undo(&table, map.has_metadata())))
    }

    /// Replaces the definitions that the statement ending at `offset` has produced by the server's, where those have
    /// not changed since. The server evaluates defaults and applies session settings that the parser does not know.
    pub(super) async fn confirm(&mut self, names: &[TableName], offset: u64) -> Result<()> {
        let (at, mut client) =
            (BinlogPosition::in_file(&self.origin.file, offset), self.capture.connect().await?);
        client.query("SET SESSION lock_wait_timeout = 1").await?;
        let is_lagging = self
            .capture
            .server
            .end(&mut client)
            .await?
            .is_after(&at.file, offset + MAX_CONFIRMED_LAG_BYTES);
        for name in if is_lagging { &[] } else { names } {
            let mut table =
                match self.lookahead.successor(self.capture, &mut client, name, &at).await {
                    Ok(Some((successor, table)))
                        if successor.name == *name && successor.alterations.is_empty() =>
                    {
                        table
                    }
                    Err(failure) if failure.code.is_none() && !failure.error.is_fatal() => {
                        return Err(failure.into());
                    }
                    // The parser's result stays, and is checked against each table map.
                    _ => continue,
                };
            if let Some(parsed) = self
                .capture
                .definitions
                .table(name)
                .filter(|_| self.capture.definitions.read_at(name).is_none())
            {
                // Other columns come from a change that is not in the binlog, and whose position is unknown.
                if parsed.columns.len() != table.columns.len() {
                    continue;
                }
                table.learn_from(parsed);
            }
            self.capture.definitions.set_table(name, Some(table), None);
        }
        client.close().await;
        Ok(())
    }
}
