//! Acts on a changed catalog: queues snapshots of tables whose topics lack rows, and reports missed deletes.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_connect::Result;
use odeon_connect_cdc::{Loss, TableId};

use crate::ambiguity;
use crate::catalog::{TableInfo, TableName};
use crate::chunks::ONLY_TABLE;
use crate::config::Autocreate;
use crate::inventory::{Entry, State};
use crate::layout::Layout;
use crate::reader::Reader;
use crate::relations::Relations;
use crate::unpublished;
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
        if let Some(ambiguity) = ambiguity::unpublished_partition(&reader.inventory, layout) {
            ambiguity.report(reader)?;
        }

        let replacements = self.replacements(reader);
        if !unpublished::check_replacements(reader, layout, &replacements).await? {
            reader.inventory.needs_review = true;
            return Ok(());
        }
        unpublished::check_left_out(reader, layout)?;
        self.count_removed_partitions(reader);
        let (mut entries, names) = (reader.inventory.review(layout), layout.names());
        // The snapshot of a whole table comes first, and then stands for those of its partitions.
        entries.sort_by_key(|(oid, entry)| entry.as_ref().is_some_and(|entry| entry.root != *oid));
        reader.inventory.remove(&self.dropped);
        reader.inventory.set_other_parts(layout);
        let (mut changed, mut repaired) = (self.dropped, Vec::new());
        for (oid, mut entry) in entries {
            if let Some(entry) = &entry
                && reader.inventory.is_interrupted(oid, entry)
            {
                reader.problems().mark_incomplete(Some(&entry.name.id()), unpublished::INTERRUPTED);
            }
            if let Some(entry) = entry.as_mut().filter(|entry| entry.state == State::Complete)
                && layout.table(oid).is_some_and(|table| reader.inventory.is_reshaped(table))
            {
                // Without a key, or with another one, a snapshot would repeat the rows instead of replacing them.
                let old = reader.inventory.get(oid).and_then(|known| known.shape.as_ref());
                let keeps_key =
                    old.zip(entry.shape.as_ref()).is_none_or(|(old, new)| old.key == new.key);
                let has_key = !entry.key.is_empty()
                    || layout.table(entry.root).is_some_and(|root| !root.key.is_empty());
                if has_key && keeps_key && reader.incremental.repairs(&entry.name.id()) {
                    entry.state = State::Missing;
                } else {
                    reader.problems().mark_reshaped(&entry.name.id());
                }
            }
            if let Some(entry) = entry.as_mut().filter(|entry| entry.state == State::Missing) {
                match queue_snapshot(reader, oid, entry, &names) {
                    Ok(()) => {
                        entry.state = State::Complete;
                        entry.is_new = false;
                    }
                    // The queue is full, so a later review adds the table.
                    Err(_) => reader.inventory.needs_review = true,
                }
                repaired.push(oid.to_string());
            }
            // The message of a partitioned table may have an older name than its entry.
            let is_partitioned = layout.table(oid).is_some_and(|table| table.is_partitioned);
            changed.extend((reader.inventory.set(oid, entry) || is_partitioned).then_some(oid));
        }
        reader.inventory.report_vacated(reader.incremental.problems());
        for (_, root) in layout.captured() {
            reader.problems().occupy(&root.name.id());
        }
        relations.retry_failed();
        // The stream lacks what an open transaction wrote before the table was published.
        if !repaired.is_empty()
            && layout.publication.as_ref().is_some_and(|publication| !publication.has_all_tables)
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

    /// The tables with rows, each with its root, whose events get a name that a streamed table has given up.
    fn replacements(&self, reader: &Reader) -> Vec<(&TableInfo, &TableInfo)> {
        let vacated = reader.inventory.entries().filter(|(_, entry)| {
            let has_left = match self.layout.table(entry.root) {
                Some(root) => root.name != entry.name,
                None => self.dropped.contains(&entry.root),
            };

            has_left && !entry.is_partitioned && entry.state != State::Unpublished && !entry.is_new
        });
        let vacated: BTreeSet<_> = vacated.map(|(_, entry)| &entry.name).collect();
        let captured = self.layout.captured();
        captured.filter(|(_, root)| vacated.contains(&root.name)).collect()
    }

    fn count_removed_partitions(&self, reader: &Reader) {
        for (oid, entry) in reader.inventory.entries().filter(|(oid, entry)| entry.root != *oid) {
            let has_left = match self.layout.table(oid) {
                Some(table) => !table.ancestor_oids.contains(&entry.root),
                None => self.dropped.contains(&oid),
            };
            if has_left && self.layout.table(entry.root).is_some() {
                reader.emitter.losses().count(Loss::PartitionRemoved, &entry.name.to_string(), "");
            }
        }
    }
}

/// Queues the snapshot of the table `oid`. `names` are the tables that have a topic.
fn queue_snapshot(reader: &mut Reader, oid: u32, entry: &Entry, names: &[TableId]) -> Result<()> {
    let table = entry.name.id();
    let condition = match (entry.root == oid, entry.is_partitioned) {
        (true, _) if names.binary_search(&table).is_ok() => None,
        (false, false) => Some(format!("{ONLY_TABLE}{oid}")),
        _ => return Ok(()),
    };
    // The connector publishes a new table late, so its first changes must come from a snapshot.
    let is_extended = matches!(reader.options.autocreate, None | Some(Autocreate::Filtered));
    if entry.is_new && is_extended && !reader.incremental.repairs(&table) {
        return reader.incremental.read_new(table, condition);
    }
    match condition {
        Some(condition) => reader.incremental.repair_rows(table, condition, REASON),
        None => reader.incremental.repair(table, REASON),
    }
}

/// Counts the problems that `layout` has and `previous` did not.
pub(crate) fn count_problems(reader: &Reader, previous: &Layout, layout: &Layout) {
    let find = |layout: &Layout| -> [BTreeSet<TableName>; 2] {
        let (server, tables) = (&reader.server, &layout.tables);
        let found = layout
            .publication
            .as_ref()
            .map(|own| [own.missing(&reader.options, server, tables), own.harmed(server, tables)]);
        found
            .unwrap_or_default()
            .map(|tables| tables.iter().map(|table| table.name.clone()).collect())
    };
    let counters = ["starts_with_unpublished_tables", "published_tables_without_identity"];
    for ((counter, known), tables) in counters.into_iter().zip(find(previous)).zip(find(layout)) {
        if !tables.is_subset(&known) {
            reader.task.count_event(counter, 1);
        }
    }
}
