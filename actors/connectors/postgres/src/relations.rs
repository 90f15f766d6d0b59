//! The tables of the stream: each relation message, and the topic, columns and key that its changes get.
//!
//! A message has a table's own name at the time of the change. It does not name the parent of a partition, and the
//! server sends no message when a parent is renamed. The parent comes from the inventory, or else from the catalog.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::Loss;

use crate::catalog::{self, ColumnInfo, TableInfo, TableName, key_cells};
use crate::inventory::{Entry, State};
use crate::keys::relation_columns;
use crate::pgoutput::Relation;
use crate::position::Lsn;
use crate::reader::Reader;
use crate::session::Session;
use crate::table::CapturedTable;
use crate::visibility::{FLUSHED, precedes};

/// The least time between two checks of the parents' names.
const PARENT_INTERVAL: Duration = Duration::from_millis(50);

enum Route {
    Captured(Box<CapturedTable>),
    Skipped,
    /// Skipped while its ancestors keep their names.
    SkippedChild,
}

#[derive(Default)]
pub(crate) struct Relations {
    messages: HashMap<u32, Relation>,
    /// A table gets its route at its first change after a message.
    routes: HashMap<u32, Route>,
    /// The ancestors of skipped tables. They had these names when the log ended at `parents_checked`.
    parents: BTreeMap<u32, TableName>,
    parents_checked: Lsn,
    next_parent_check: Duration,
}

impl Relations {
    /// The server describes a table before its first change, and again after it has been altered.
    pub(crate) fn announce(&mut self, relation: Relation) {
        self.routes.remove(&relation.oid);
        self.messages.insert(relation.oid, relation);
    }

    /// Has a table described again at its next change, or forgets one that has been dropped.
    pub(crate) fn invalidate(&mut self, oid: u32, exists: bool) {
        if !exists {
            self.messages.remove(&oid);
        }
        self.routes.remove(&oid);
    }

    /// The table, if it has been resolved and is captured.
    pub(crate) fn captured(&mut self, oid: u32) -> Option<&mut CapturedTable> {
        match self.routes.get_mut(&oid)? {
            Route::Captured(table) => Some(table),
            _ => None,
        }
    }

    /// Whether the table's route is known for a transaction that commits at `commit`.
    pub(crate) fn is_resolved(&self, oid: u32, commit: Lsn) -> bool {
        match self.routes.get(&oid) {
            Some(Route::SkippedChild) => commit < self.parents_checked,
            route => route.is_some(),
        }
    }

    /// Finds the route of a table for a change by transaction `xid`.
    pub(crate) async fn resolve(&mut self, reader: &mut Reader, oid: u32, xid: u32) -> Result<()> {
        let mut session = reader.take_session().await?;
        if self.routes.contains_key(&oid) {
            reader
                .task
                .clock()
                .sleep(self.next_parent_check.saturating_sub(reader.now()))
                .await;
            self.next_parent_check = reader.now() + PARENT_INTERVAL;
            self.check_parents(&mut session).await?;
        }
        if !self.routes.contains_key(&oid) {
            let route = self.route(reader, &mut session, oid, xid).await?;
            self.routes.insert(oid, route);
        }
        reader.keep_session(session);
        Ok(())
    }

    async fn check_parents(&mut self, session: &mut Session) -> Result<()> {
        self.parents_checked = Lsn::try_from(
            session
                .query(&format!("SELECT {FLUSHED}"))
                .await?
                .concat()
                .concat(),
        )?;
        let oids: Vec<_> = self.parents.keys().map(u32::to_string).collect();
        let sql = format!(
            "SELECT nspname AS schema, relname AS name FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE c.oid = ANY ('{{{}}}') ORDER BY c.oid",
            oids.join(",")
        );
        let names: Vec<TableName> = session.select(&sql).await?;
        if !names.iter().eq(self.parents.values()) {
            self.parents.clear();
            self.routes
                .retain(|_, route| !matches!(route, Route::SkippedChild));
        }
        Ok(())
    }

    async fn route(
        &mut self,
        reader: &mut Reader,
        session: &mut Session,
        oid: u32,
        xid: u32,
    ) -> Result<Route> {
        let relation = self.messages.get(&oid).ok_or_else(|| {
            ConnectError::retriable(format!(
                "PostgreSQL sent a change of table {oid} without describing it"
            ))
        })?;
        let is_visible = catalog::await_visible(session, &reader.task, xid).await?;
        let info = catalog::tables(session, Some(oid)).await?.pop();
        if info.is_none() && !is_visible {
            return Err(ConnectError::retriable(format!(
                "transaction {xid}, which creates a table, is not visible yet; \
                 it may be waiting for a synchronous standby"
            )));
        }
        let Some((name, root)) = captured_as(reader, relation, info.as_ref()) else {
            reader.inventory.observe(oid, None);
            let Some(child) = info.filter(|info| !info.ancestors.is_empty()) else {
                return Ok(Route::Skipped);
            };
            for (oid, name) in std::iter::zip(child.ancestor_oids, child.ancestors) {
                self.parents.entry(oid).or_insert(name);
            }
            return Ok(Route::SkippedChild);
        };
        let info = info.as_ref();
        let current = catalog::columns_as(
            session,
            oid,
            info.and_then(|info| info.inherited_root(root)),
        )
        .await?;
        // A table that was created and dropped while the connector lagged has the key of the one that it replaced.
        let namesake = || {
            reader
                .inventory
                .entries()
                .map(|(_, entry)| entry)
                .filter(|entry| entry.name == name)
                .last()
        };
        let stored = reader.inventory.get(oid).or_else(namesake);
        let is_key_later =
            info.is_some_and(|info| info.key_xid.is_none_or(|created| precedes(xid, created)));
        let columns = relation_columns(relation, &current, stored, is_key_later);
        let table = reader
            .describe(session, &name, &columns)
            .await?
            .with_identity(relation);
        if !is_key_later && !table.events.has_custom_key() {
            check_generated_key(&name, &current, &columns)?;
        }
        // The chunk may have other columns than the changes that follow.
        if reader.incremental.held() == Some(&name.id()) {
            reader.incremental.discard();
        }
        let entry = Entry {
            name,
            root,
            state: State::New,
            is_partitioned: info.is_some_and(|info| info.is_partitioned),
            key: key_cells(&columns)
                .into_iter()
                .map(|cell| columns[cell].name.clone())
                .collect(),
            columns: columns.into_iter().map(|column| column.name).collect(),
            version: None,
        };
        reader.inventory.observe(oid, Some(entry));
        Ok(Route::Captured(table.into()))
    }
}

/// The name that a table's events get, and the OID of the table that has this name.
fn captured_as(
    reader: &mut Reader,
    relation: &Relation,
    info: Option<&TableInfo>,
) -> Option<(TableName, u32)> {
    let options = &reader.options;
    if options.captures(&relation.schema, &relation.name) {
        return Some((
            TableName {
                schema: relation.schema.clone(),
                name: relation.name.clone(),
            },
            relation.oid,
        ));
    }
    let current = info.and_then(|info| {
        catalog::captured_as(options, info.ancestors.iter())
            .map(|name| (name.clone(), info.oid_of(name)))
    });
    let stored = reader
        .inventory
        .get(relation.oid)
        .filter(|entry| entry.root != relation.oid);
    let Some(stored) =
        stored.filter(|entry| options.captures(&entry.name.schema, &entry.name.name))
    else {
        return current;
    };
    let stored = (stored.name.clone(), stored.root);
    // The change may have been made after the table left its parent, and then does not belong in that topic.
    if info.is_some() && current.as_ref() != Some(&stored) {
        reader
            .inventory
            .mark_missing(|entry| entry.name == stored.0);
    }
    Some(stored)
}

/// Fails if the log lacks a column of the key, so that snapshot and stream would disagree on it.
fn check_generated_key(
    table: &TableName,
    current: &[ColumnInfo],
    sent: &[ColumnInfo],
) -> Result<()> {
    let mut generated = current
        .iter()
        .filter(|column| column.is_generated && column.key_place.is_some());
    let unsent = generated.find(|column| sent.iter().all(|sent| sent.name != column.name));
    unsent.map_or(Ok(()), |column| {
        Err(ConnectError::fatal(format!(
            "the key of table {table} has the generated column {}, which the publication does not send; \
             choose other columns with message.key.columns, or exclude the table",
            column.name
        )))
    })
}

/// Of the captured tables of one `TRUNCATE`, one for each topic that has lost all its rows.
pub(crate) async fn emptied(reader: &mut Reader, truncated: &[u32], xid: u32) -> Result<Vec<u32>> {
    let mut session = reader.take_session().await?;
    let (mut roots, mut emptied) = (Vec::new(), Vec::new());
    for &oid in truncated {
        let Some(entry) = reader
            .inventory
            .get(oid)
            .filter(|entry| !roots.contains(&entry.root))
        else {
            continue;
        };
        roots.push(entry.root);
        // A partitioned table stands for its partitions.
        let is_whole = entry.root == oid && entry.is_partitioned;
        let spared = reader.inventory.entries().filter(|(other, member)| {
            !is_whole
                && member.root == entry.root
                && !member.is_partitioned
                && !truncated.contains(other)
        });
        let spared: Vec<_> = spared.collect();
        let root_exists = spared.is_empty()
            || !catalog::tables(&mut session, Some(entry.root))
                .await?
                .is_empty();
        let mut keeps_rows = !root_exists;
        for (other, member) in spared {
            keeps_rows = keeps_rows
                || catalog::tables(&mut session, Some(other))
                    .await?
                    .iter()
                    .any(|table| {
                        // A resumed snapshot also lists the partitions that were added after this change.
                        let is_later = member.state == State::Missing
                            && table.attach_xid.is_some_and(|at| precedes(xid, at));
                        !is_later
                            && (other == entry.root || table.ancestor_oids.contains(&entry.root))
                    });
        }
        match keeps_rows {
            true => {
                reader
                    .emitter
                    .losses()
                    .count(Loss::PartitionRemoved, &entry.name.to_string(), "")
            }
            false => emptied.push(oid),
        }
    }
    reader.keep_session(session);
    Ok(emptied)
}
