//! Acts on a changed catalog: queues snapshots of tables whose topics lack rows, extends a filtered publication, and
//! reports tables that the publication lacks or harms.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::Loss;

use crate::catalog::{TableName, list};
use crate::chunks::ONLY_TABLE;
use crate::connection::{has_code, quote};
use crate::inventory::State;
use crate::layout::Layout;
use crate::publication;
use crate::reader::Reader;
use crate::relations::Relations;
use crate::visibility::{self, View};

const REASON: &str = "the table was renamed, replaced, attached, altered or newly included";

/// A layout that waits for the stream to reach its view.
pub(crate) struct Review {
    pub(crate) layout: Arc<Layout>,
    pub(crate) view: View,
    /// The inventory's tables that the layout lacked when it was read.
    pub(crate) dropped: Vec<u32>,
}

impl Review {
    /// Updates the inventory, and has the stream describe the changed tables again. It adds the transactions that the
    /// snapshots must wait for to `unconfirmed`.
    pub(crate) async fn apply(
        self,
        reader: &mut Reader,
        relations: &mut Relations,
        unconfirmed: &mut Vec<u32>,
    ) -> Result<()> {
        let layout = &*self.layout;
        if !extend_publication(reader, layout).await? {
            self.check_replacements(reader)?;
        }
        self.count_removed_partitions(reader);
        let (mut entries, names) = (reader.inventory.review(layout), layout.names());
        // The snapshot of a whole table comes first, and then stands for those of its partitions.
        entries.sort_by_key(|(oid, entry)| entry.as_ref().is_some_and(|entry| entry.root != *oid));
        reader.inventory.remove(&self.dropped);
        let (mut changed, mut repaired) = (self.dropped, Vec::new());
        for (oid, mut entry) in entries {
            if let Some(entry) = entry.as_mut().filter(|entry| entry.state == State::Missing) {
                let table = entry.name.id();
                let queued = match (entry.root == oid, entry.is_partitioned) {
                    (true, _) if names.binary_search(&table).is_ok() => {
                        reader.incremental.repair(table, REASON)
                    }
                    (false, false) => {
                        reader
                            .incremental
                            .repair_rows(table, format!("{ONLY_TABLE}{oid}"), REASON)
                    }
                    _ => Ok(()),
                };
                match queued {
                    Ok(()) => entry.state = State::Complete,
                    // The queue is full, so a later review adds the table.
                    Err(_) => reader.inventory.needs_review = true,
                }
                repaired.push(oid.to_string());
            }
            // The message of a partitioned table may have an older name than its entry.
            let is_partitioned = layout.table(oid).is_some_and(|table| table.is_partitioned);
            changed.extend((reader.inventory.set(oid, entry) || is_partitioned).then_some(oid));
        }
        // The stream lacks what an open transaction wrote before the table was published.
        if !repaired.is_empty()
            && layout
                .publication
                .as_ref()
                .is_some_and(|publication| !publication.has_all_tables)
        {
            let mut session = reader.take_session().await?;
            let condition = format!("relation = ANY ('{{{}}}')", repaired.join(","));
            unconfirmed.extend(visibility::writers(&mut session, &condition).await?);
            reader.keep_session(session);
        }
        for oid in changed {
            relations.invalidate(oid, layout.table(oid));
        }
        Ok(())
    }

    /// Fails if a streamed table's name now belongs to a table that is not published.
    fn check_replacements(&self, reader: &Reader) -> Result<()> {
        let streamed = reader
            .inventory
            .entries()
            .filter(|(_, entry)| !entry.is_partitioned && entry.state != State::Unpublished);
        let streamed: std::collections::BTreeMap<_, _> = streamed
            .map(|(_, entry)| (&entry.name, entry.root))
            .collect();
        let replaced = self.layout.captured().find(|(table, root)| {
            !self.layout.is_published(table)
                && streamed.get(&root.name).is_some_and(|oid| *oid != root.oid)
        });
        replaced.map_or(Ok(()), |(_, root)| {
            let (table, publication) = (root.name.quoted(), quote(&reader.options.publication));
            Err(ConnectError::retriable(format!(
                "table {table} was replaced by one whose changes are not published; give it a primary key and run \
                 ALTER PUBLICATION {publication} ADD TABLE {table}, or exclude it"
            )))
        })
    }

    fn count_removed_partitions(&self, reader: &Reader) {
        for (oid, entry) in reader
            .inventory
            .entries()
            .filter(|(oid, entry)| entry.root != *oid)
        {
            let has_left = match self.layout.table(oid) {
                Some(table) => !table.ancestor_oids.contains(&entry.root),
                None => self.dropped.contains(&oid),
            };
            if has_left && self.layout.table(entry.root).is_some() {
                reader
                    .emitter
                    .losses()
                    .count(Loss::PartitionRemoved, &entry.name.to_string(), "");
            }
        }
    }
}

/// Adds the captured tables that a filtered publication lacks, and returns whether there were any.
async fn extend_publication(reader: &mut Reader, layout: &Layout) -> Result<bool> {
    let plan = publication::plan(
        &reader.options,
        &reader.server,
        layout.publication.as_ref(),
        &layout.tables,
    );
    if let Err(error) = &plan {
        tracing::warn!(connector = reader.task.connector(), reason = ?error.message, "cannot extend the publication");
    }
    let Ok(Some(statement)) = plan else {
        return Ok(false);
    };
    let mut session = reader.take_session().await?;
    tracing::info!(
        connector = reader.task.connector(),
        ?statement,
        "extending the publication"
    );
    let result = session
        .query(&format!("SET LOCAL lock_timeout = 100; {statement}"))
        .await;
    // A vacuum or an index build holds the table. The other tables continue to stream.
    if result.as_ref().is_err_and(|error| has_code(error, "55P03")) {
        reader.inventory.needs_review = true;
        session.close().await;
        return Ok(true);
    }
    // The layout may be out of date, and the next start plans again.
    result.map_err(|error| {
        ConnectError::retriable(format!("failed to extend the publication: {error}"))
    })?;
    reader.keep_session(session);
    Ok(true)
}

/// Warns of the problems that `layout` has and `previous` did not.
pub(crate) fn warn(reader: &Reader, previous: &Layout, layout: &Layout) {
    let report = |counter, text: &str, find: &dyn Fn(&Layout) -> Vec<&TableName>| {
        let known = BTreeSet::from_iter(find(previous));
        let tables: BTreeSet<_> = find(layout)
            .into_iter()
            .filter(|name| !known.contains(name))
            .collect();
        if !tables.is_empty() {
            reader.task.count_event(counter, 1);
            let (connector, publication) = (reader.task.connector(), &reader.options.publication);
            tracing::warn!(connector, ?publication, tables = ?list(tables), "{text}");
        }
    };
    report(
        "starts_with_unpublished_tables",
        "the changes of some captured tables are not streamed; add them with ALTER PUBLICATION ... ADD TABLE",
        &|layout| {
            layout
                .publication
                .iter()
                .flat_map(|own| own.missing(&reader.options, &layout.tables))
                .collect()
        },
    );
    report(
        "published_tables_without_identity",
        "PostgreSQL rejects UPDATE and DELETE on some published tables; give each a replica identity, and if that has \
         a generated column, run ALTER PUBLICATION ... SET (publish_generated_columns = stored)",
        &|layout| {
            layout
                .publication
                .iter()
                .flat_map(|own| own.harmed(&reader.server, &layout.tables))
                .collect()
        },
    );
}
