//! What the connector remembers of each table, because PostgreSQL's log has no DDL. This module does no I/O.
//!
//! The inventory describes the tables at the stream's position, and is committed with it. A table that has a captured
//! name now, but had another name or was not published before, has rows that its topic lacks. Tables that are not
//! captured are listed too, so that they differ from new tables, whose rows are all in the log.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::{Position, Result, SourceBatch, json};
use odeon_connect_cdc::{Problems, stored};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::catalog::{TableInfo, TableName};
use crate::layout::Layout;
use crate::shape::Shape;

/// The tables of this many consecutive OIDs share a source partition.
const PAGE_OIDS: u32 = 256;

/// Whether a table's topic has its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// It has them, or an incremental snapshot is queued.
    Complete,
    /// A snapshot must read them.
    Missing,
    /// The stream met the table before a review of the catalog did.
    New,
    /// A resumed snapshot read them after DDL that the stream has not reached. An older change would make them stale.
    Ahead,
    /// The server does not send the table's changes.
    Unpublished,
}

/// A captured table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The name that its events get, and the OID of the table that has this name.
    #[serde(flatten)]
    pub(crate) name: TableName,
    pub(crate) root: u32,
    pub(crate) state: State,
    pub(crate) is_partitioned: bool,
    pub(crate) columns: Vec<String>,
    pub(crate) key: Vec<String>,
    /// See [`Layout::membership`].
    pub(crate) membership: Option<[u32; 2]>,
    /// [`TableInfo::version`] at the start of the initial snapshot, until the snapshot has read the table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i64>,
    /// Whether the table was created after the connector began, and its first rows have yet to be read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_new: bool,
    /// The columns at the last review or snapshot. Formats before 17 lack them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shape: Option<Shape>,
}

impl Entry {
    pub(crate) fn new(layout: &Layout, table: &TableInfo, root: &TableInfo, state: State) -> Self {
        Self {
            name: root.name.clone(),
            root: root.oid,
            state,
            is_partitioned: table.is_partitioned,
            columns: table.columns.clone(),
            key: table.key.clone(),
            membership: layout.membership(table),
            version: None,
            is_new: false,
            shape: Shape::of(table),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// By OID; `None` for a table that is not captured.
    tables: BTreeMap<u32, Option<Entry>>,
    /// The partitions and children among the tables that are not captured.
    other_parts: BTreeSet<u32>,
    /// The pages that the next batch must store.
    changed: BTreeSet<u32>,
    /// The tables that have given up the name of a topic since [`Self::report_vacated`].
    vacated: Vec<TableName>,
    /// Whether a state waits for [`Self::review`].
    pub(crate) needs_review: bool,
}

impl Inventory {
    pub(crate) fn load(positions: &[Position], prefix: &str) -> Result<Self> {
        let mut inventory = Self::default();
        for page in positions.iter().filter(|position| position.partition["tables_of"] == prefix) {
            let tables = stored::json_text(&page.offset, "tables")?;
            inventory
                .tables
                .append(&mut tables.ok_or_else(|| stored::unreadable("tables", "it is missing"))?);
            let parts: Option<Vec<u32>> = stored::json_text(&page.offset, "other_parts")?;
            inventory.other_parts.extend(parts.into_iter().flatten());
        }
        Ok(inventory)
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Adds the changed pages to a batch.
    pub(crate) fn store(&mut self, prefix: &str, batch: &mut SourceBatch) {
        for page in std::mem::take(&mut self.changed) {
            let first = page * PAGE_OIDS;
            let oids = first..=first + (PAGE_OIDS - 1);
            let tables: BTreeMap<_, _> = self.tables.range(oids.clone()).collect();
            let parts: Vec<_> = self.other_parts.range(oids).collect();
            let mut offset = Json::Null;
            if !tables.is_empty() {
                offset["tables"] = json!(tables).to_string().into();
                if !parts.is_empty() {
                    offset["other_parts"] = json!(parts).to_string().into();
                }
            }
            batch.set_position(json!({"tables_of": prefix, "tables_page": page}), offset);
        }
    }

    pub(crate) fn contains(&self, oid: u32) -> bool {
        self.tables.contains_key(&oid)
    }

    pub(crate) fn get(&self, oid: u32) -> Option<&Entry> {
        self.tables.get(&oid)?.as_ref()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (u32, &Entry)> {
        self.tables.iter().filter_map(|(oid, entry)| Some((*oid, entry.as_ref()?)))
    }

    /// Returns whether the entry has changed.
    pub(crate) fn set(&mut self, oid: u32, entry: Option<Entry>) -> bool {
        let is_change = self.tables.get(&oid) != Some(&entry);
        if is_change {
            self.changed.insert(oid / PAGE_OIDS);
            self.vacate(oid, entry.as_ref().map(|entry| &entry.name));
            self.tables.insert(oid, entry);
        }
        is_change
    }

    fn vacate(&mut self, oid: u32, new_name: Option<&TableName>) {
        let has_events = |entry: &&Entry| !(entry.is_new && entry.state == State::Unpublished);
        if let Some(old) = self.get(oid).filter(has_events)
            && old.root == oid
            && new_name != Some(&old.name)
        {
            let name = old.name.clone();
            self.vacated.push(name);
        }
    }

    pub(crate) fn report_vacated(&mut self, problems: &Problems) {
        for name in self.vacated.drain(..) {
            problems.vacate(name.id());
        }
    }

    /// Whether a streamed table has left the publication, if only for a time, when it gets this entry.
    pub(crate) fn is_interrupted(&self, oid: u32, entry: &Entry) -> bool {
        self.get(oid).is_some_and(|known| {
            let has_returned = known.membership.is_some() && known.membership != entry.membership;
            known.state == State::Complete
                && known.name == entry.name
                && !entry.is_partitioned
                && (entry.state == State::Unpublished || has_returned)
        })
    }

    /// Has the streamed tables that the publication lacks read again, and returns their names. In a restored database,
    /// adding one again can give it the same membership, so no review would notice.
    pub(crate) fn mark_unpublished(&mut self, layout: &Layout) -> Vec<TableName> {
        let mut names = Vec::new();
        for (table, root) in layout.captured() {
            let entry = Entry::new(layout, table, root, State::Unpublished);
            if layout.is_deferred(table) && self.is_interrupted(table.oid, &entry) {
                names.push(entry.name);
            }
        }
        self.mark_missing(|entry| entry.state == State::Complete && names.contains(&entry.name));
        names
    }

    /// Whether a change of a table's columns has given its rows values that its topic lacks.
    pub(crate) fn is_reshaped(&self, table: &TableInfo) -> bool {
        self.get(table.oid).is_some_and(|known| match &known.shape {
            Some(shape) => shape.is_outdated(table),
            None => {
                known.state == State::New && table.attributes.iter().any(|column| column.is_filled)
            }
        })
    }

    /// Whether a table had a parent that is not captured, at the last review.
    pub(crate) fn has_other_parent(&self, oid: u32) -> bool {
        self.other_parts.contains(&oid)
    }

    /// Records the tables for [`Self::has_other_parent`].
    pub(crate) fn set_other_parts(&mut self, layout: &Layout) {
        let parts = layout
            .tables
            .iter()
            .filter(|table| !table.ancestors.is_empty() && layout.root(table).is_none());
        let parts: BTreeSet<_> = parts.map(|table| table.oid).collect();
        let changed = parts.symmetric_difference(&self.other_parts);
        self.changed.extend(changed.map(|oid| oid / PAGE_OIDS));
        self.other_parts = parts;
    }

    /// The listed tables that the layout no longer has.
    pub(crate) fn dropped(&self, layout: &Layout) -> Vec<u32> {
        self.tables.keys().copied().filter(|oid| layout.table(*oid).is_none()).collect()
    }

    pub(crate) fn remove(&mut self, oids: &[u32]) {
        for oid in oids {
            self.vacate(*oid, None);
            self.tables.remove(oid);
            self.changed.insert(oid / PAGE_OIDS);
        }
    }

    /// Starts again from a layout. `is_unread` selects the tables that the initial snapshot has yet to read.
    pub(crate) fn reset(&mut self, layout: &Layout, is_unread: impl Fn(&TableInfo) -> bool) {
        self.remove(&self.dropped(layout));
        self.set_other_parts(layout);
        for table in &layout.tables {
            let entry =
                layout.root(table).map(|root| match !table.is_partitioned && is_unread(table) {
                    _ if layout.is_deferred(table) => Entry {
                        is_new: true,
                        ..Entry::new(layout, table, root, State::Unpublished)
                    },
                    true => Entry {
                        version: Some(table.version),
                        ..Entry::new(layout, table, root, State::Missing)
                    },
                    false => Entry::new(layout, table, root, settled(layout, table)),
                });
            self.set(table.oid, entry);
        }
    }

    /// The entry that a table gets when the initial snapshot has read it, or `None` if it has done so already.
    pub(crate) fn after_snapshot(
        &self,
        layout: &Layout,
        table: &TableInfo,
        root: &TableInfo,
    ) -> Option<Entry> {
        let mut entry = Entry::new(layout, table, root, settled(layout, table));
        let known = self.get(table.oid);
        let same = known.filter(|known| known.name == root.name);
        if same.is_some_and(|same| same.state != State::Missing) {
            return None;
        }
        if entry.state == State::Complete
            && same.is_none_or(|same| same.version != Some(table.version))
        {
            entry.state = State::Ahead;
        }
        // The stream starts with the columns and the key of the snapshot's start.
        if let Some(known) = known {
            (entry.columns, entry.key) = (known.columns.clone(), known.key.clone());
        }
        Some(entry)
    }

    /// Records a table as the stream describes it. The entry's state is decided here.
    pub(crate) fn observe(&mut self, oid: u32, mut entry: Option<Entry>) {
        if let Some(entry) = &mut entry {
            self.mark_missing(|other| other.state == State::Ahead && other.name == entry.name);
            entry.membership = self.get(oid).and_then(|known| known.membership);
            entry.state = self.state_as(oid, &entry.name);
            entry.is_new = self.is_new(oid);
            entry.shape = self.get(oid).and_then(|known| known.shape.clone());
            self.needs_review |= entry.state != State::Complete;
        }
        self.set(oid, entry);
    }

    /// Has the next review read these tables again.
    pub(crate) fn mark_missing(&mut self, is_affected: impl Fn(&Entry) -> bool) {
        for (oid, entry) in &mut self.tables {
            if let Some(entry) = entry.as_mut().filter(|entry| is_affected(entry)) {
                (entry.state, self.needs_review) = (State::Missing, true);
                self.changed.insert(oid / PAGE_OIDS);
            }
        }
    }

    /// See [`Entry::is_new`].
    pub(crate) fn is_new(&self, oid: u32) -> bool {
        self.get(oid).map_or(!self.contains(oid), |known| known.is_new)
    }

    /// The state of a published table whose events get this name from now on.
    fn state_as(&self, oid: u32, name: &TableName) -> State {
        match self.tables.get(&oid) {
            None => State::New,
            Some(Some(known)) if known.name == *name && known.state != State::Unpublished => {
                known.state
            }
            Some(_) => State::Missing,
        }
    }

    /// Whether a table has had its present name and its place in the publication since the last review.
    fn is_streamed(&self, layout: &Layout, oid: u32) -> bool {
        self.get(oid).zip(layout.table(oid)).is_some_and(|(known, table)| {
            known.state == State::Complete
                && layout.root(table).is_some_and(|root| root.name == known.name)
                && known.membership == layout.membership(table)
        })
    }

    /// The entries for a layout that the stream has reached. Those that need a snapshot are [`State::Missing`].
    pub(crate) fn review(&self, layout: &Layout) -> Vec<(u32, Option<Entry>)> {
        let has_all_tables =
            layout.publication.as_ref().is_some_and(|publication| publication.has_all_tables);
        let state = |table: &TableInfo, root: &TableInfo| {
            let is_published_by_parent = || {
                let publication = layout.publication.as_ref();
                publication
                    .is_some_and(|publication| !publication.additions.contains_key(&table.oid))
                    && table.ancestor_oids.iter().any(|oid| self.is_streamed(layout, *oid))
            };
            let membership = self.get(table.oid).and_then(|known| known.membership);
            match (settled(layout, table), self.state_as(table.oid, &root.name)) {
                (State::Unpublished, _) => State::Unpublished,
                _ if membership.is_some() && membership != layout.membership(table) => {
                    State::Missing
                }
                (_, State::Complete | State::Ahead) => State::Complete,
                // The log has all rows of a table that was published from its creation on. `SET LOGGED` rewrites.
                (_, State::New)
                    if !table.is_rewritten
                        && (has_all_tables
                            || table.is_created_as_partition() && is_published_by_parent()) =>
                {
                    State::Complete
                }
                _ => State::Missing,
            }
        };
        let entry = |table: &TableInfo| {
            let root = layout.root(table)?;
            let state = state(table, root);
            Some(Entry {
                is_new: state != State::Complete && self.is_new(table.oid),
                ..Entry::new(layout, table, root, state)
            })
        };
        layout.tables.iter().map(|table| (table.oid, entry(table))).collect()
    }
}

/// The state of a table that needs no snapshot.
fn settled(layout: &Layout, table: &TableInfo) -> State {
    match table.is_partitioned || layout.is_published(table) {
        true => State::Complete,
        false => State::Unpublished,
    }
}
