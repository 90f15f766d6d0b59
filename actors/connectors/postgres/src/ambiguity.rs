//! Changes whose parent, name or key the log does not show, and that later DDL has removed from the catalog.
//!
//! Such a change is reported if a topic could stay wrong. This module does no I/O.

use std::collections::BTreeSet;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::Loss;

use crate::catalog::{ColumnInfo, TableInfo, TableName, key_cells};
use crate::config::Options;
use crate::inventory::Inventory;
use crate::layout::Layout;
use crate::pgoutput::Relation;
use crate::reader::Reader;
use crate::visibility::precedes;

/// What a change does to a key. An update of the key does both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Write,
    Removal,
}

/// What is unknown about the changes of one table.
#[derive(Debug)]
pub(crate) struct Ambiguity {
    table: TableName,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// The table with this name may have been a part of the captured table.
    Parent(TableName),
    /// The table may have had another name before its present one. A snapshot delivers its rows, but no removal.
    Renamed,
    /// Another table took the name in this transaction. A snapshot does not remove a later write to the old table.
    SwappedOut(u32),
}

impl Ambiguity {
    pub(crate) fn parent(relation: &Relation, table: TableName) -> Self {
        let part = TableName { schema: relation.schema.clone(), name: relation.name.clone() };
        Self { table, kind: Kind::Parent(part) }
    }

    pub(crate) fn renamed(table: &TableName) -> Self {
        Self { table: table.clone(), kind: Kind::Renamed }
    }

    pub(crate) fn swapped_out(table: &TableName, xid: u32) -> Self {
        Self { table: table.clone(), kind: Kind::SwappedOut(xid) }
    }

    /// Whether a change by transaction `xid` could leave a topic wrong. A running task follows the names of
    /// partitioned tables, so those are in doubt only in the backlog.
    pub(crate) fn affects(&self, effect: Effect, xid: u32, is_backlog: bool) -> bool {
        match self.kind {
            Kind::Parent(_) => effect == Effect::Write,
            Kind::Renamed => is_backlog && effect == Effect::Removal,
            Kind::SwappedOut(swap) => is_backlog && effect == Effect::Write && !precedes(xid, swap),
        }
    }

    pub(crate) fn report(&self, reader: &Reader) -> Result<()> {
        let table = self.table.quoted();
        let (loss, problem) = match &self.kind {
            Kind::Parent(part) => (
                Loss::ParentUnknown,
                format!(
                    "table {} was dropped or detached before its changes were read, and the log does not show whether \
                     they belong to the captured table {table}",
                    part.quoted()
                ),
            ),
            Kind::Renamed | Kind::SwappedOut(_) => (
                Loss::NameUnknown,
                format!(
                    "the partitioned table {table} was renamed before its changes were read, and the log does not show \
                     which name it had at each"
                ),
            ),
        };
        stop_or_count(reader, loss, &self.table, &problem)
    }
}

/// Reports changes whose key is unknown. `columns` have the last known one.
pub(crate) fn report_key(reader: &Reader, table: &TableName, columns: &[ColumnInfo]) -> Result<()> {
    let key: Vec<_> = key_cells(columns).into_iter().map(|cell| &columns[cell].name).collect();
    let problem = format!(
        "the key of table {} was changed or dropped before its changes were read, and without the default replica \
         identity the log does not show which key each had; the last known key is {key:?}",
        table.quoted()
    );
    stop_or_count(reader, Loss::KeyUnknown, table, &problem)
}

pub(crate) fn stop_or_count(
    reader: &Reader,
    loss: Loss,
    table: &TableName,
    problem: &str,
) -> Result<()> {
    if reader.options.is_strict {
        return Err(ConnectError::fatal(format!(
            "{problem}. To continue, set event.processing.failure.handling.mode=warn"
        )));
    }
    reader.problems().mark_incomplete(Some(&table.id()), problem);
    reader.emitter.losses().count(loss, &table.to_string(), "");
    Ok(())
}

/// A table that may have belonged to a captured table at the change of transaction `xid`, although it does not now.
pub(crate) struct Orphan<'a> {
    pub(crate) relation: &'a Relation,
    /// `None` if the table has been dropped.
    pub(crate) info: Option<&'a TableInfo>,
    pub(crate) xid: u32,
    /// Whether its changes have a topic.
    pub(crate) is_routed: bool,
    /// Whether the server has sent the change under the name of a partitioned table.
    pub(crate) is_partitioned: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Parent {
    /// With its OID.
    Certain(TableName, u32),
    Possible(TableName),
}

impl Orphan<'_> {
    /// The captured table to which the change belonged, or may have.
    pub(crate) fn parent(
        &self,
        options: &Options,
        inventory: &Inventory,
        layout: &Layout,
    ) -> Option<Parent> {
        let oid = self.relation.oid;
        let has_left = self.info.is_none_or(|info| {
            info.moved_xid.is_some_and(|moved| {
                !inventory.contains(oid) || !precedes(moved, self.xid) || !layout.is_published(info)
            })
        });
        let may_be_part = has_left && !self.is_routed && !inventory.has_other_parent(oid);
        let may_be_renamed = self.is_partitioned && self.info.is_none() && !inventory.contains(oid);
        let mut roots = BTreeSet::new();
        if may_be_part {
            roots = parents(inventory, layout);
        }
        if may_be_renamed {
            let vacated = inventory.entries().filter(|(_, entry)| {
                layout.table(entry.root).is_none_or(|root| root.name != entry.name)
            });
            roots.extend(vacated.map(|(_, entry)| entry.root));
        }
        let mut candidates = roots.into_iter().filter_map(|root| {
            let name = inventory
                .get(root)
                .map(|entry| &entry.name)
                .or(layout.table(root).map(|table| &table.name))?;
            let is_own = name.schema == self.relation.schema && name.name == self.relation.name;
            (!is_own
                && self.resembles(inventory, layout, root)
                && options.captures(&name.schema, &name.name))
            .then(|| (name.clone(), root))
        });
        let (name, root) = candidates.next()?;
        let is_certain = candidates.next().is_none()
            && layout.table(root).is_some_and(|table| table.name == name)
            && self.is_sent_through(inventory, layout, root);
        Some(if is_certain { Parent::Certain(name, root) } else { Parent::Possible(name) })
    }

    /// Whether only the partitioned table `root` can have made the server send the change: the table is not
    /// published now, and no other published parent has its columns.
    fn is_sent_through(&self, inventory: &Inventory, layout: &Layout, root: u32) -> bool {
        let additions =
            layout.publication.iter().flat_map(|publication| publication.additions.keys());
        let parents = additions.filter(|oid| {
            layout.table(**oid).is_some_and(|table| table.is_partitioned)
                && self.resembles(inventory, layout, **oid)
        });
        self.info.is_some_and(|info| !layout.is_published(info)) && parents.eq([&root])
    }

    fn resembles(&self, inventory: &Inventory, layout: &Layout, oid: u32) -> bool {
        let columns = self.relation.columns.iter().map(|column| &column.name);
        had_columns(inventory, layout, oid, &columns.collect())
    }
}

/// Whether a table may have had these columns between the last review and now.
fn had_columns(
    inventory: &Inventory,
    layout: &Layout,
    oid: u32,
    columns: &BTreeSet<&String>,
) -> bool {
    let table = layout.table(oid);
    let known = [inventory.get(oid).map(|entry| &entry.columns), table.map(|table| &table.columns)];
    let mut known = known.into_iter().flatten().map(BTreeSet::from_iter);
    let Some(earlier) = known.next() else {
        return false;
    };
    let later = known.next().unwrap_or_else(|| earlier.clone());
    let is_generated = |name| table.is_some_and(|table| table.generated_columns.contains(name));
    earlier.intersection(&later).all(|name| columns.contains(name) || is_generated(name))
        && (earlier != later || columns.is_subset(&earlier))
}

/// Finds a table that has joined and left a captured parent since the last review, where the publication names that
/// parent's partitions one by one. The server has sent none of its changes.
pub(crate) fn unpublished_partition(inventory: &Inventory, layout: &Layout) -> Option<Ambiguity> {
    let publication = layout.publication.as_ref().filter(|publication| publication.is_marked)?;
    let mut moved = layout.tables.iter().filter(|table| {
        table.moved_xid.is_some()
            && table.ancestors.is_empty()
            && !inventory.contains(table.oid)
            && layout.root(table).is_none()
    });
    moved.find_map(|table| {
        let columns = table.columns.iter().collect();
        let parent = layout.tables.iter().find(|parent| {
            parent.is_partitioned
                && !parent.has_primary_key
                && !publication.additions.contains_key(&parent.oid)
                && inventory.get(parent.oid).is_some()
                && had_columns(inventory, layout, parent.oid, &columns)
        })?;
        Some(Ambiguity {
            table: layout.root(parent)?.name.clone(),
            kind: Kind::Parent(table.name.clone()),
        })
    })
}

/// The captured tables whose parts the server describes under their own names, at the last review or now.
fn parents(inventory: &Inventory, layout: &Layout) -> BTreeSet<u32> {
    let earlier =
        inventory.entries().filter(|(oid, entry)| entry.is_partitioned || entry.root != *oid);
    let current = layout.tables.iter().filter_map(|table| {
        layout.root(table).filter(|root| table.is_partitioned || root.oid != table.oid)
    });
    let mut roots: BTreeSet<_> = earlier.map(|(_, entry)| entry.root).collect();
    roots.extend(current.map(|root| root.oid));
    // Only `publish_via_partition_root` gives a partitioned table an entry in the publication.
    roots.retain(|oid| {
        layout.table(*oid).is_none_or(|root| !(root.is_partitioned && layout.is_published(root)))
    });
    roots
}
