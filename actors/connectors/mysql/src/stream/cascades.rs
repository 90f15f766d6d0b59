//! Reports the tables that a foreign key's action may have changed. InnoDB does not log those rows.
//!
//! The keys come from `SHOW CREATE TABLE`, which needs no privilege beyond those of a snapshot.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::Result;

use super::Stream;
use super::row_changes::MappedTable;
use crate::binlog::event::{Change, RawEvent, Rows};
use crate::binlog::rows::{self, Layout};
use crate::binlog::table_map::{self, TableMap};
use crate::ddl::{self, Cascade};
use crate::reader::Reader;
use crate::table::{Table, TableName, same_name};

#[derive(Debug, Default)]
pub(super) struct Cascades {
    /// By parent, each with the table that has it.
    keys: BTreeMap<TableName, Vec<(TableName, Cascade)>>,
    /// The definitions of the parents that are not captured.
    parents: BTreeMap<TableName, Table>,
    /// The tables whose keys are read before the next rows, and those that were locked or denied at the last attempt.
    pub(super) unread: BTreeSet<TableName>,
    pub(super) failed: BTreeSet<TableName>,
}

impl Cascades {
    /// Has the keys of a captured table or a parent, and those that refer to it, read again.
    pub(super) fn invalidate(&mut self, name: &TableName, is_captured: bool) {
        let children = self.keys.get(name).into_iter().flatten().map(|(child, _)| child);
        self.unread.extend(children.chain(is_captured.then_some(name)).cloned());
    }

    /// The tables that an update of a column, or else a delete, may change directly or through others.
    fn affected<'a>(
        &'a self,
        parent: &'a TableName,
        column: Option<&'a str>,
    ) -> BTreeSet<&'a TableName> {
        let (mut pending, mut seen) = (vec![(parent, column)], BTreeSet::new());
        while let Some((parent, column)) = pending.pop() {
            for (child, key) in self.keys.get(parent).into_iter().flatten() {
                for (own, referenced) in key.columns.iter().zip(&key.referenced) {
                    let follows = column.map_or(key.follows_deletes, |column| {
                        key.follows_updates && same_name(column, referenced)
                    });
                    let change =
                        (child, (column.is_some() || !key.deletes).then_some(own.as_str()));
                    if follows && seen.insert(change) {
                        pending.push(change);
                    }
                }
            }
        }
        seen.into_iter().map(|(table, _)| table).collect()
    }
}

impl Stream<'_> {
    /// Reads the keys of the unread tables, and of their ancestors that are not captured.
    async fn read_cascades(&mut self) -> Result<()> {
        let (capture, cascades) = (&*self.capture, &mut self.cascades);
        let mut client = capture.connect().await?;
        client.query("SET SESSION lock_wait_timeout = 1").await?;
        let (mut found, mut seen) = (BTreeMap::new(), cascades.unread.clone());
        while let Some(name) = cascades.unread.pop_first() {
            let created = match capture.server.definition(&mut client, &name).await {
                Err(failure) if failure.code.is_some() || failure.error.is_fatal() => {
                    let is_known =
                        capture.definitions.contains(&name) || !capture.options.captures(&name);
                    cascades.failed.extend(is_known.then_some(name));
                    continue;
                }
                created => created?,
            };
            let sql = created.as_ref().map_or("", |created| &created.sql);
            let keys = ddl::cascades(sql, &capture.server.session(&name.database, 0));
            for Cascade { parent, .. } in &keys {
                if !capture.options.captures(parent) && seen.insert(parent.clone()) {
                    cascades.unread.insert(parent.clone());
                }
            }
            match created.filter(|_| !capture.options.captures(&name)) {
                Some(created) => cascades.parents.insert(name.clone(), created.table),
                None => cascades.parents.remove(&name),
            };
            found.insert(name, keys);
        }
        client.close().await;
        self.cascades.keys.retain(|_, keys| {
            keys.retain(|(child, _)| !found.contains_key(child));
            !keys.is_empty()
        });
        for (name, keys) in found {
            if !keys.is_empty() && self.capture.options.captures(&name) {
                self.warn("captures a table whose foreign key changes rows without events", &name);
            }
            for key in keys {
                self.cascades.keys.entry(key.parent.clone()).or_default().push((name.clone(), key));
            }
        }
        Ok(())
    }

    /// Checks a rows event of any table for changes that cascade. What cannot be read may be such a change.
    pub(super) async fn check_cascades(&mut self, id: u64, raw: &RawEvent) -> Result<()> {
        if !self.cascades.unread.is_empty() {
            Box::pin(self.read_cascades()).await?;
        }
        let with_keys = |mapped: &MappedTable| self.cascades.keys.get(&mapped.name);
        let Some((mapped, keys)) =
            self.tables.get(&id).and_then(|one| Some((one, with_keys(one)?)))
        else {
            return Ok(());
        };
        let rows = raw.rows().ok();
        let change = rows.as_ref().map(|rows| &rows.change);
        if matches!(change, None | Some(Change::Delete)) {
            self.report_cascade(&mapped.name, None);
        }
        if !matches!(change, Some(Change::Insert | Change::Delete)) {
            let keys = keys.iter().filter(|(_, key)| key.follows_updates);
            for column in BTreeSet::from_iter(keys.flat_map(|(_, key)| &key.referenced)) {
                if rows.as_ref().and_then(|rows| self.updates(mapped, rows, column)) != Some(false)
                {
                    self.report_cascade(&mapped.name, Some(column));
                }
            }
        }
        Ok(())
    }

    /// Whether an update changes a column, if that can be found out. Neither has to be captured.
    fn updates(&self, mapped: &MappedTable, rows: &Rows, column: &str) -> Option<bool> {
        let (server, (name, rest)) = (&self.capture.server, table_map::name(&mapped.event).ok()?);
        let map = TableMap::parse(rest, &server.charsets, server.is_mariadb).ok()?;
        let mut known =
            self.stored_definition(&name).into_iter().chain(self.cascades.parents.get(&name));
        let at = known.find(|table| rows.is_complete && map.matches(table))?.position(column)?;
        let layout = Vec::from_iter(
            map.storage.iter().map(|&storage| Layout { storage, is_unsigned: false }),
        );
        let (mut reader, mut before, mut after) =
            (Reader::new(&rows.images), Vec::new(), Vec::new());
        while !reader.is_empty() {
            rows::image(&mut reader, &layout, &mut before).ok()?;
            match rows.change {
                Change::PartialUpdate => {
                    rows::partial_image(&mut reader, &layout, &before, &mut after).ok()?
                }
                _ => rows::image(&mut reader, &layout, &mut after).ok()?,
            }
            if before.get(at) != after.get(at) {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Reports the effects of an update of `column`, or else of a delete.
    fn report_cascade(&self, parent: &TableName, column: Option<&str>) {
        for child in self.cascades.affected(parent, column) {
            if self.capture.options.captures(child) {
                let cause = format!(
                    "a foreign key passes changes of {parent} on to it, and the binlog lacks those rows"
                );
                self.capture.incremental.problems().mark_incomplete(Some(&child.id()), &cause);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_affects_the_tables_that_its_actions_reach() {
        let mut cascades = Cascades::default();
        for (child, parent, actions) in [
            ("b", "a", "ON DELETE CASCADE"),
            ("b", "b", "ON DELETE CASCADE"),
            ("c", "b", "ON DELETE SET NULL"),
            ("d", "c", "ON DELETE CASCADE ON UPDATE CASCADE"),
            ("e", "a", "ON DELETE RESTRICT ON UPDATE CASCADE"),
        ] {
            let sql = format!(
                "CREATE TABLE `t` (CONSTRAINT `k` FOREIGN KEY (`p`) REFERENCES `{parent}` (`id`) {actions})"
            );
            let key = ddl::cascades(&sql, &ddl::Session::default()).remove(0);
            cascades
                .keys
                .entry(key.parent.clone())
                .or_default()
                .push((TableName::new("", child), key));
        }
        let parent = TableName::new("", "a");
        for (column, expected) in [(None, "bc"), (Some("ID"), "e"), (Some("n"), "")] {
            let affected = cascades.affected(&parent, column);
            assert_eq!(String::from_iter(affected.iter().map(|name| &*name.table)), expected);
        }
    }
}
