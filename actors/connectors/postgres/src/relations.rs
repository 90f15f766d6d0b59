//! The tables of the stream: each relation message, and the topic, columns and key that its changes get.
//!
//! A message has a table's own name at the time of the change. It does not name the parent of a partition, and the
//! server sends no message when a partitioned table is renamed. Such names come from the inventory and the catalog.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use odeon_connect::{ConnectError, Result};
use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use crate::ambiguity::{self, Ambiguity, Effect, Orphan, Parent};
use crate::catalog::{self, ColumnInfo, TableInfo, TableName, key_cells};
use crate::inventory::{Entry, State};
use crate::keys::{self, relation_columns};
use crate::layout::Layout;
use crate::pgoutput::Relation;
use crate::position::Lsn;
use crate::reader::Reader;
use crate::session::Session;
use crate::table::{CapturedTable, check_unsent};
use crate::visibility::{self, precedes};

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
    ambiguity: Option<Ambiguity>,
    /// Why the changes of a captured table are skipped.
    failure: Option<(TableName, ConnectError)>,
}

/// The name that a table's events get, and the OID of the table that has this name.
type Target = (TableName, u32);

#[derive(Deserialize)]
struct Rename {
    xid: u32,
    /// Whether an older table has taken the former name.
    is_swap: bool,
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

    /// Has the skipped tables described again, since DDL on another table may have removed the cause.
    pub(crate) fn retry_failed(&mut self) {
        self.routes.retain(|_, route| route.failure.is_none());
    }

    /// Reports a change that is skipped, or that may belong in a topic that its route does not lead to.
    pub(crate) fn check(
        &mut self,
        reader: &mut Reader,
        oid: u32,
        xid: u32,
        effect: Effect,
    ) -> Result<()> {
        let Some(route) = self.routes.get_mut(&oid) else {
            return Ok(());
        };
        if let Some((name, error)) = &route.failure {
            reader.incremental.skipped(name.id(), error)?;
        }
        let ambiguity = route
            .ambiguity
            .take_if(|ambiguity| ambiguity.affects(effect, xid, reader.is_backlog(xid)));
        ambiguity.map_or(Ok(()), |ambiguity| ambiguity.report(reader))
    }

    /// Whether the table's route is known for a transaction that commits at `commit`.
    pub(crate) fn is_resolved(&mut self, oid: u32, xid: u32, commit: Lsn) -> bool {
        match self.routes.get(&oid) {
            Some(Route { until: Some(until), .. }) if !precedes(xid, *until) => {
                self.routes.remove(&oid);
                false
            }
            route => route.is_some_and(|route| !route.has_parents || commit < self.parents_checked),
        }
    }

    /// Finds the route of a table for a change by transaction `xid`. `layout` is the last one that was read.
    pub(crate) async fn resolve(
        &mut self,
        reader: &mut Reader,
        layout: &Layout,
        oid: u32,
        xid: u32,
    ) -> Result<()> {
        let mut session = reader.take_session().await?;
        if self.routes.contains_key(&oid) {
            reader.task.clock().sleep(self.next_parent_check.saturating_sub(reader.now())).await;
            self.next_parent_check = reader.now() + PARENT_INTERVAL;
            self.check_parents(&mut session).await?;
        }
        if !self.routes.contains_key(&oid) {
            let route = self.route(reader, &mut session, layout, oid, xid).await?;
            self.routes.insert(oid, route);
        }
        reader.keep_session(session);
        Ok(())
    }

    async fn check_parents(&mut self, session: &mut Session) -> Result<()> {
        self.parents_checked = visibility::flushed(session).await?;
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
        layout: &Layout,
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
                self.parents.entry(info.oid_of(name)).or_insert_with(|| name.clone());
                route.has_parents = true;
            }
            let current = catalog::captured_as(&reader.options, parents)
                .map(|name| (name.clone(), info.oid_of(name)));
            target = match target.filter(|earlier| current.as_ref() != Some(earlier)) {
                Some(earlier) => {
                    Some(route.choose(reader, session, info, (earlier, current), xid).await?)
                }
                None => current,
            };
        }
        let orphan = Orphan {
            relation,
            info,
            xid,
            is_routed: target.is_some(),
            is_partitioned: self.last_announced != oid,
        };
        // The layout may be some seconds old, so a finding is confirmed.
        if orphan.parent(&reader.options, &reader.inventory, layout).is_some() {
            let layout = Layout::read(session, &reader.options).await?;
            match orphan.parent(&reader.options, &reader.inventory, &layout) {
                Some(Parent::Certain(name, root)) => target = Some((name, root)),
                Some(Parent::Possible(name)) => {
                    route.ambiguity = Some(Ambiguity::parent(relation, name))
                }
                None => {}
            }
        }
        if let Some(target) = target {
            let name = target.0.clone();
            match describe(reader, session, layout, relation, info, target, xid).await {
                Err(error) if reader.tolerates(&error) => route.failure = Some((name, error)),
                table => route.table = Some(table?),
            }
        } else {
            reader.inventory.observe(oid, None);
        }
        Ok(route)
    }
}

impl Route {
    /// Chooses between the last known target of a table and its present one, which differs.
    async fn choose(
        &mut self,
        reader: &mut Reader,
        session: &mut Session,
        info: &TableInfo,
        ((name, root), current): (Target, Option<Target>),
        xid: u32,
    ) -> Result<Target> {
        let is_member = root == info.oid || info.ancestor_oids.contains(&root);
        let rename = if is_member { last_rename(session, root, &name).await? } else { None };
        match (rename, current.filter(|current| current.1 == root)) {
            // Transaction ids give the order of commits only roughly, and the topic of a name that changes hands
            // needs all the changes that were made under it.
            (Some(rename), _) if rename.is_swap => {
                self.ambiguity = Some(Ambiguity::swapped_out(&name, rename.xid))
            }
            (Some(rename), Some(current)) => {
                let is_swapped_in = reader
                    .inventory
                    .entries()
                    .any(|(_, entry)| entry.name == current.0 && entry.root != root);
                if is_swapped_in || !precedes(xid, rename.xid) {
                    return Ok(current);
                }
                self.until = Some(rename.xid);
                self.ambiguity = Some(Ambiguity::renamed(&name));
            }
            _ => {}
        }
        // The change may be later than the name, and then does not belong in that topic.
        reader.inventory.mark_missing(|entry| entry.name == name);
        Ok((name, root))
    }
}

/// Describes a captured table for a change by transaction `xid`, and records it in the inventory.
async fn describe(
    reader: &mut Reader,
    session: &mut Session,
    layout: &Layout,
    relation: &Relation,
    info: Option<&TableInfo>,
    (name, root): Target,
    xid: u32,
) -> Result<CapturedTable> {
    let oid = relation.oid;
    let current =
        catalog::columns_as(session, oid, info.and_then(|info| info.inherited_root(root))).await?;
    // A table that was created and dropped while the connector lagged has the key of the one that it replaced.
    let namesake = || {
        reader.inventory.entries().map(|(_, entry)| entry).filter(|entry| entry.name == name).last()
    };
    let stored = reader.inventory.get(oid).or_else(namesake);
    let is_key_later =
        info.is_some_and(|info| info.key_xid.is_none_or(|created| precedes(xid, created)));
    let columns = relation_columns(relation, &current, stored, is_key_later);
    let mut table = reader.describe(session, &name, root, &columns).await?.with_identity(relation);
    table.is_key_deferrable = info.is_some_and(|info| info.is_key_deferrable);
    if let Some(info) = info.filter(|_| !is_key_later) {
        check_unsent(reader, &name, &columns, unsent(reader, layout, info, &current, &columns))?;
    }
    let is_key_in_doubt = (is_key_later || info.is_none() && !reader.inventory.contains(oid))
        && !table.events.has_custom_key()
        && keys::is_replaced(relation, &current, &columns);
    if is_key_in_doubt
        && (info.is_none() || reader.is_backlog(xid) || !reader.incremental.repairs(&name.id()))
    {
        ambiguity::report_key(reader, &name, &columns)?;
    }
    // The chunk may have other columns than the changes that follow.
    if reader.incremental.held() == Some(&name.id()) {
        reader.incremental.discard();
    }
    // No consumer can match events without a key to the rows, which have one by now.
    let lacks_key =
        key_cells(&columns).is_empty() && is_key_later && !key_cells(&current).is_empty();
    let is_partitioned = info.is_some_and(|info| info.is_partitioned)
        || reader.inventory.get(oid).is_some_and(|known| known.is_partitioned);
    reader.inventory.observe(oid, Some(streamed_entry((name, root), is_partitioned, columns)));
    if lacks_key || is_key_in_doubt {
        reader.inventory.mark_missing(|entry| entry.root == root);
    }
    Ok(table)
}

fn streamed_entry((name, root): Target, is_partitioned: bool, columns: Vec<ColumnInfo>) -> Entry {
    Entry {
        name,
        root,
        state: State::New,
        is_partitioned,
        key: key_cells(&columns).into_iter().map(|cell| columns[cell].name.clone()).collect(),
        columns: columns.into_iter().map(|column| column.name).collect(),
        membership: None,
        version: None,
        is_new: false,
        shape: None,
    }
}

/// The `current` columns that a change lacks, except for generated ones that were added after it.
fn unsent<'a>(
    reader: &Reader,
    layout: &Layout,
    info: &TableInfo,
    current: &'a [ColumnInfo],
    sent: &[ColumnInfo],
) -> impl Iterator<Item = &'a ColumnInfo> {
    current.iter().filter(move |column| {
        let mut publication = layout.publication.iter();
        sent.iter().all(|sent| sent.name != column.name)
            && (column.key_place.is_some()
                || !publication.any(|own| own.sends_generated(&reader.server, info, &column.name)))
    })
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

/// The captured name in the message or else that of the stored parent, with the OID of the table that had this name.
fn earlier_target(reader: &Reader, relation: &Relation) -> Option<Target> {
    let own = TableName { schema: relation.schema.clone(), name: relation.name.clone() };
    let parent = reader.inventory.get(relation.oid).filter(|entry| entry.root != relation.oid);
    let mut targets = std::iter::once((own, relation.oid))
        .chain(parent.map(|entry| (entry.name.clone(), entry.root)));
    targets.find(|(name, _)| reader.options.captures(&name.schema, &name.name))
}

/// The rename of a table that no longer has the name `old`. It also renamed the table's row type.
async fn last_rename(session: &mut Session, table: u32, old: &TableName) -> Result<Option<Rename>> {
    let sql = format!(
        "WITH holder AS (SELECT c.oid, a.xmin AS created FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            JOIN pg_attribute a ON attrelid = c.oid AND attnum = -1 WHERE nspname = {} AND relname = {})
        SELECT t.xmin::text::int8 AS xid, EXISTS (SELECT FROM holder WHERE age(created) >= age(t.xmin)) AS is_swap
        FROM pg_class own JOIN pg_type t ON t.oid = own.reltype
        WHERE own.oid = {table} AND own.oid NOT IN (SELECT oid FROM holder)",
        escape_literal(&old.schema),
        escape_literal(&old.name)
    );
    Ok(session.select(&sql).await?.pop())
}
