//! The tables of the stream: each relation message, and the topic, columns and key that its changes get.
//!
//! A message has a table's own name at the time of the change. It does not name the parent of a partition, and the
//! server sends no message when a partitioned table is renamed. Such names come from the inventory and the catalog.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::Loss;
use postgres_protocol::escape::escape_literal;

use crate::catalog::{self, ColumnInfo, TableInfo, TableName, key_cells};
use crate::inventory::{Entry, State};
use crate::keys::relation_columns;
use crate::pgoutput::Relation;
use crate::position::Lsn;
use crate::publication;
use crate::reader::Reader;
use crate::session::Session;
use crate::table::CapturedTable;
use crate::visibility::{FLUSHED, precedes};

/// The least time between two checks of the parents' names.
const PARENT_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Route {
    /// `None` if the table is not captured.
    table: Option<CapturedTable>,
    /// Whether the route depends on the names in [`Relations::parents`].
    has_parents: bool,
    /// The transaction that renames the parent, if the stream has not reached it.
    until: Option<u32>,
}

#[derive(Default)]
pub(crate) struct Relations {
    messages: HashMap<u32, Relation>,
    /// The table of the last message. That of a partitioned table is followed by that of its partition.
    last_announced: u32,
    /// A table gets its route at its first change after a message.
    routes: HashMap<u32, Route>,
    /// The tables that can be renamed without a message. They had these names when the log ended at `parents_checked`.
    parents: BTreeMap<u32, TableName>,
    parents_checked: Lsn,
    next_parent_check: Duration,
}

impl Relations {
    /// The server describes a table before its first change, and again after it has been altered.
    pub(crate) fn announce(&mut self, relation: Relation) {
        self.last_announced = relation.oid;
        self.routes.remove(&relation.oid);
        self.messages.insert(relation.oid, relation);
    }

    /// Has a table described again at its next change, or forgets one that has been dropped.
    pub(crate) fn invalidate(&mut self, oid: u32, table: Option<&TableInfo>) {
        match (table, self.messages.get_mut(&oid)) {
            (None, _) => drop(self.messages.remove(&oid)),
            (Some(table), Some(message)) if table.is_partitioned => {
                (message.schema, message.name) =
                    (table.name.schema.clone(), table.name.name.clone());
            }
            _ => {}
        }
        self.routes.remove(&oid);
    }

    /// The table, if it has been resolved and is captured.
    pub(crate) fn captured(&mut self, oid: u32) -> Option<&mut CapturedTable> {
        self.routes.get_mut(&oid)?.table.as_mut()
    }

    /// Whether the table's route is known for a transaction that commits at `commit`.
    pub(crate) fn is_resolved(&mut self, oid: u32, xid: u32, commit: Lsn) -> bool {
        match self.routes.get(&oid) {
            Some(Route {
                until: Some(until), ..
            }) if !precedes(xid, *until) => {
                self.routes.remove(&oid);
                false
            }
            route => route.is_some_and(|route| !route.has_parents || commit < self.parents_checked),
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
            self.routes.retain(|_, route| !route.has_parents);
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
        let info = current_table(reader, session, oid, xid).await?;
        let (info, mut route) = (info.as_ref(), Route::default());
        let is_named = reader.options.captures(&relation.schema, &relation.name);
        let mut target = earlier_target(reader, relation);
        if let Some(info) = info.filter(|info| info.is_partitioned || !is_named) {
            let parents = info.lineage().skip((!info.is_partitioned).into());
            for name in parents.clone() {
                self.parents
                    .entry(info.oid_of(name))
                    .or_insert_with(|| name.clone());
                route.has_parents = true;
            }
            let current = catalog::captured_as(&reader.options, parents)
                .map(|name| (name.clone(), info.oid_of(name)));
            if let Some((name, root)) = target
                .take()
                .filter(|earlier| current.as_ref() != Some(earlier))
            {
                if current.as_ref().is_some_and(|current| current.1 == root) {
                    route.until = renamed_by(session, root, &name).await?;
                    if route.until.is_none_or(|until| precedes(xid, until)) {
                        let losses = reader.emitter.losses();
                        losses.count(Loss::NameUnknown, &name.to_string(), "");
                    }
                }
                if route
                    .until
                    .take_if(|until| !precedes(xid, *until))
                    .is_none()
                {
                    // The change may be later than the name, and then does not belong in that topic.
                    reader.inventory.mark_missing(|entry| entry.name == name);
                    target = Some((name, root));
                }
            }
            target = target.or(current);
        }
        if info.is_none()
            && !reader.inventory.contains(oid)
            && (target.is_none() || self.last_announced != oid)
        {
            report_orphan(reader, relation);
        }
        if let Some(target) = target {
            route.table = Some(describe(reader, session, relation, info, target, xid).await?);
        } else {
            reader.inventory.observe(oid, None);
        }
        Ok(route)
    }
}

/// Describes a captured table for a change by transaction `xid`, and records it in the inventory.
async fn describe(
    reader: &mut Reader,
    session: &mut Session,
    relation: &Relation,
    info: Option<&TableInfo>,
    (name, root): (TableName, u32),
    xid: u32,
) -> Result<CapturedTable> {
    let oid = relation.oid;
    let mut current = catalog::columns_as(
        session,
        oid,
        info.and_then(|info| info.inherited_root(root)),
    )
    .await?;
    // The full identity shows generated columns, because a consumer may have to compare whole rows.
    if relation.identity != b'f'
        && current.iter().any(|column| column.is_generated)
        && publication::hides_generated(session, &reader.options.publication).await?
    {
        current
            .iter_mut()
            .for_each(|column| column.is_hidden |= column.is_generated);
    }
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
        is_partitioned: info.is_some_and(|info| info.is_partitioned)
            || reader
                .inventory
                .get(oid)
                .is_some_and(|known| known.is_partitioned),
        key: key_cells(&columns)
            .into_iter()
            .map(|cell| columns[cell].name.clone())
            .collect(),
        columns: columns.into_iter().map(|column| column.name).collect(),
        membership: None,
        version: None,
    };
    // No consumer can match events without a key to the rows, which have one by now.
    let lacks_key = entry.key.is_empty() && is_key_later && !key_cells(&current).is_empty();
    let is_replaced = info.map_or(!reader.inventory.contains(oid), |info| {
        is_key_later && info.key != entry.key
    });
    if lacks_key || is_replaced && relation.identity != b'd' {
        reader.task.count_event("keys_not_in_log", 1);
        tracing::warn!(
            connector = reader.task.connector(),
            table = ?table.events.name(),
            key = ?entry.key,
            "the log does not name the key that a table had before later DDL; its changes get the last known key"
        );
    }
    reader.inventory.observe(oid, Some(entry));
    if lacks_key {
        reader.inventory.mark_missing(|entry| entry.root == root);
    }
    Ok(table)
}

/// The table in the catalog once transaction `xid` is visible, unless it has been dropped.
async fn current_table(
    reader: &Reader,
    session: &mut Session,
    oid: u32,
    xid: u32,
) -> Result<Option<TableInfo>> {
    let is_visible = catalog::await_visible(session, &reader.task, xid).await?;
    let info = catalog::tables(session, Some(oid)).await?.pop();
    if info.is_none() && !is_visible {
        return Err(ConnectError::retriable(format!(
            "transaction {xid}, which creates a table, is not visible yet; it may be waiting for a synchronous standby"
        )));
    }
    Ok(info)
}

/// Reports a table that was created and dropped while the connector lagged, if it resembles a captured one.
fn report_orphan(reader: &Reader, relation: &Relation) {
    let columns = || relation.columns.iter().map(|column| &column.name);
    if reader
        .inventory
        .entries()
        .any(|(_, entry)| columns().eq(&entry.columns))
    {
        let name = format!("{}.{}", relation.schema, relation.name);
        reader
            .emitter
            .losses()
            .count(Loss::ParentUnknown, &name, "");
    }
}

/// The captured name in the message or else that of the stored parent, with the OID of the table that had this name.
fn earlier_target(reader: &Reader, relation: &Relation) -> Option<(TableName, u32)> {
    let own = TableName {
        schema: relation.schema.clone(),
        name: relation.name.clone(),
    };
    let parent = reader
        .inventory
        .get(relation.oid)
        .filter(|entry| entry.root != relation.oid);
    let mut targets = std::iter::once((own, relation.oid))
        .chain(parent.map(|entry| (entry.name.clone(), entry.root)));
    targets.find(|(name, _)| reader.options.captures(&name.schema, &name.name))
}

/// The transaction that renamed a table, which also renamed its row type. Transaction ids give the order of commits
/// only roughly, so there is none if the table was swapped out: the topic of its old name needs all its changes.
async fn renamed_by(session: &mut Session, table: u32, old: &TableName) -> Result<Option<u32>> {
    let sql = format!(
        "SELECT t.xmin FROM pg_class own JOIN pg_type t ON t.oid = own.reltype WHERE own.oid = {table} AND NOT EXISTS (
            SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute a ON attrelid = c.oid
            WHERE nspname = {} AND relname = {} AND attnum = -1 AND age(a.xmin) >= age(t.xmin))",
        escape_literal(&old.schema),
        escape_literal(&old.name)
    );
    Ok(session
        .query(&sql)
        .await?
        .concat()
        .first()
        .map(|xid| xid.parse())
        .transpose()?)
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
