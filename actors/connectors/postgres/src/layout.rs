//! The database's tables and the publication at one moment, and which table's topic gets whose rows.

use std::collections::BTreeMap;

use odeon_connect::Result;
use odeon_connect_cdc::TableId;

use crate::catalog::{self, TableInfo};
use crate::config::Options;
use crate::publication::Publication;
use crate::session::Session;

#[derive(Debug, Default)]
pub(crate) struct Layout {
    /// In the order of their OIDs.
    pub(crate) tables: Vec<TableInfo>,
    pub(crate) publication: Option<Publication>,
    /// For each captured table, the OID of its root: the table itself, or the ancestor whose name its events get.
    roots: BTreeMap<u32, u32>,
}

impl Layout {
    pub(crate) async fn read(session: &mut Session, options: &Options) -> Result<Self> {
        let tables = catalog::tables(session, None).await?;
        let publication = match options.streams() {
            true => Publication::read(session, options, &tables).await?,
            false => None,
        };
        Ok(Self::new(options, tables, publication))
    }

    pub(crate) fn new(
        options: &Options,
        mut tables: Vec<TableInfo>,
        publication: Option<Publication>,
    ) -> Self {
        let none = Publication::default();
        let (published, mut roots) = (publication.as_ref().unwrap_or(&none), BTreeMap::new());
        for table in &mut tables {
            let mut attributes = std::mem::take(&mut table.attributes);
            let Some(root) = published.captured_as(options, table) else {
                continue;
            };
            roots.insert(table.oid, table.oid_of(root));
            let listed = published.entry(table).and_then(|entry| entry.columns.as_ref());
            attributes.retain(|column| {
                listed.unwrap_or(&table.columns).contains(&column.name)
                    && options.common.includes_column(&root.schema, &root.name, &column.name)
            });
            table.attributes = attributes;
        }
        Self { tables, publication, roots }
    }

    pub(crate) fn table(&self, oid: u32) -> Option<&TableInfo> {
        self.tables.get(self.tables.binary_search_by_key(&oid, |table| table.oid).ok()?)
    }

    /// The table whose name the events of `table` get, if it is captured.
    pub(crate) fn root(&self, table: &TableInfo) -> Option<&TableInfo> {
        self.table(*self.roots.get(&table.oid)?)
    }

    /// The captured tables that have rows of their own, each with its root.
    pub(crate) fn captured(&self) -> impl Iterator<Item = (&TableInfo, &TableInfo)> {
        let with_rows = self.tables.iter().filter(|table| !table.is_partitioned);
        with_rows.filter_map(|table| Some((table, self.root(table)?)))
    }

    /// The part of [`Self::captured`] that the initial snapshot reads, by name.
    pub(crate) fn snapshot_tables(&self, options: &Options) -> Vec<(&TableInfo, &TableInfo)> {
        let mut tables: Vec<_> = self.captured().collect();
        tables.retain(|(_, root)| options.common.snapshots(&root.name.schema, &root.name.name));
        tables.sort_by_cached_key(|(table, _)| table.name.to_string());
        tables
    }

    /// The names that have a topic.
    pub(crate) fn names(&self) -> Vec<TableId> {
        let mut names: Vec<_> = self.captured().map(|(_, root)| root.name.id()).collect();
        names.sort();
        names.dedup();
        names
    }

    /// Whether the server sends the table's changes.
    pub(crate) fn is_published(&self, table: &TableInfo) -> bool {
        self.publication.as_ref().is_some_and(|publication| publication.entry(table).is_some())
    }

    /// Whether a table is read only once the connector has published it, so that its topic has no stale rows.
    pub(crate) fn is_deferred(&self, table: &TableInfo) -> bool {
        self.publication.as_ref().is_some_and(|own| own.is_extended)
            && table.is_logged
            && !table.is_partitioned
            && (table.is_partition || self.roots.get(&table.oid) == Some(&table.oid))
            && !self.is_published(table)
    }

    /// Changes when a table leaves its parent or the publication and returns, so that its topic may have a gap.
    pub(crate) fn membership(&self, table: &TableInfo) -> Option<[u32; 2]> {
        let publication = self.publication.as_ref()?;
        let mut lineage = std::iter::once(&table.oid).chain(&table.ancestor_oids);
        let addition = lineage.find_map(|oid| publication.additions.get(oid).copied());
        let is_independent = self.roots.get(&table.oid) == Some(&table.oid)
            && (publication.has_all_tables || publication.additions.contains_key(&table.oid));
        Some([addition.unwrap_or(0), table.attach_xid.filter(|_| !is_independent).unwrap_or(0)])
    }

    /// The table itself if the user may read it, or else the nearest ancestor through which the user may.
    pub(crate) fn readable(&self, table: &TableInfo) -> Option<&TableInfo> {
        let lineage = std::iter::once(&table.oid).chain(&table.ancestor_oids);
        lineage.filter_map(|oid| self.table(*oid)).find(|table| table.is_readable)
    }
}
