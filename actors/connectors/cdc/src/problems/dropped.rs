//! Events that the worker drops, because their topic does not accept them or `errors.tolerance=all` skips them.
//!
//! A source reads ahead of the worker, so the batches that it has already built would overwrite a report in the
//! ordinary state. Each table therefore gets a source partition of its own, which commits with the affected batch.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use odeon_connect::{Obstacle, Result, SourceBatch, Unwritable, json};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{Problems, State};
use crate::{Incremental, TableId, stored};

#[derive(Debug, Serialize, Deserialize)]
struct Note {
    cause: String,
    /// At most one of each kind. The end of each queues a snapshot.
    obstacles: Vec<Obstacle>,
}

#[derive(Debug, Default)]
pub(super) struct Dropped {
    prefix: String,
    /// The table of each topic that this run writes.
    tables: BTreeMap<String, TableId>,
    /// `None` stands for all tables.
    notes: BTreeMap<Option<TableId>, Note>,
    changed: BTreeSet<Option<TableId>>,
}

impl Dropped {
    pub(super) fn store(&mut self, batch: &mut SourceBatch) {
        for table in std::mem::take(&mut self.changed) {
            self.write(&table, batch);
        }
    }

    fn write(&self, table: &Option<TableId>, batch: &mut SourceBatch) {
        let partition =
            json!({"dropped_events_of": self.prefix, "of_table": json!(table).to_string()});
        let offset = self.notes.get(table).map(|note| json!({"note": json!(note).to_string()}));
        batch.set_position(partition, offset.unwrap_or(Json::Null));
    }
}

impl State {
    /// Forgets the notes of the reports that end. A table without a report of its own is part of that for all tables.
    pub(super) fn forget_dropped(&mut self, is_removed: &impl Fn(Option<&TableId>) -> bool) {
        let Dropped { notes, changed, .. } = &mut self.dropped;
        let ended = notes.extract_if(.., |table, _| {
            is_removed(table.as_ref()) || is_removed(None) && !self.incomplete.contains_key(table)
        });
        changed.extend(ended.map(|(table, _)| table));
    }
}

impl Problems {
    pub(super) fn load_dropped(&self, prefix: &str) -> Result<()> {
        self.state().dropped.prefix = prefix.to_owned();
        for position in self.task.positions() {
            if position.partition["dropped_events_of"] == prefix
                && let Some(note) = stored::json_text::<Note>(&position.offset, "note")?
            {
                let table = stored::json_text::<Option<TableId>>(&position.partition, "of_table")?
                    .flatten();
                self.mark_incomplete(table.as_ref(), &note.cause);
                self.state().dropped.notes.insert(table, note);
            }
        }
        Ok(())
    }

    /// Has the worker report the events that it cannot write, and continue unless the task `is_strict`.
    pub fn watch_writes(&self, is_strict: bool) {
        let problems = self.clone();
        self.task.on_unwritable(move |events, batch| problems.unwritable(events, is_strict, batch));
    }

    /// Names the table of a topic. Call it before the topic's first event.
    pub fn register_topic(&self, topic: &str, table: TableId) {
        self.state().dropped.tables.insert(topic.to_owned(), table);
    }

    /// The table of a registered topic.
    pub fn table_of(&self, topic: &str) -> Option<TableId> {
        self.state().dropped.tables.get(topic).cloned()
    }

    /// Returns whether the worker may drop the events.
    fn unwritable(&self, events: &[Unwritable], is_strict: bool, batch: &mut SourceBatch) -> bool {
        if let Some(passes) = &self.state().copy {
            passes.unwritable(events, batch);
            return true;
        }
        if let Some(topic) = self.task.take_skipped_topic() {
            let cause = format!(
                "errors.tolerance=all has skipped records, first for topic {topic}. Remove the cause, which the log \
                 names, or a snapshot skips them too"
            );
            self.note(None, cause, None, batch);
        }
        let is_written = |event: &Unwritable| matches!(event.obstacle, Obstacle::Recreated { .. });
        let may_drop = |event: &Unwritable| !is_strict && self.table_of(&event.topic).is_some();
        let continues = events.iter().all(|event| is_written(event) || may_drop(event));
        for event in events {
            if let Some(table) = self.table_of(&event.topic)
                && (continues || is_written(event))
            {
                self.note(Some(table), event.obstacle.to_string(), Some(&event.obstacle), batch);
            }
        }
        continues
    }

    fn note(
        &self,
        table: Option<TableId>,
        cause: String,
        obstacle: Option<&Obstacle>,
        batch: &mut SourceBatch,
    ) {
        self.mark_incomplete(table.as_ref(), &cause);
        let mut state = self.state();
        let dropped = &mut state.dropped;
        let note =
            dropped.notes.entry(table.clone()).or_insert(Note { cause, obstacles: Vec::new() });
        if let Some(new) = obstacle {
            match note.obstacles.iter().position(|old| discriminant(old) == discriminant(new)) {
                Some(at) if size(&note.obstacles[at]) < size(new) => {
                    note.obstacles[at] = new.clone()
                }
                Some(_) => {}
                None => note.obstacles.push(new.clone()),
            }
        }
        dropped.write(&table, batch);
        // A batch that is already built may have an older note.
        dropped.changed.insert(table);
        state.has_changes = true;
    }
}

fn size(obstacle: &Obstacle) -> usize {
    if let Obstacle::TooLarge { bytes, .. } = obstacle { *bytes } else { 0 }
}

impl Incremental {
    /// Queues snapshots of the tables whose topics accept their events again. Call it while the task streams.
    pub fn repair_dropped(&mut self) {
        let (problems, mut ended) = (self.problems().clone(), Vec::new());
        for (table, note) in &problems.state().dropped.notes {
            let obstacles = note.obstacles.iter().filter(|one| problems.task.has_ended(one));
            ended.extend(obstacles.filter_map(|one| Some((table.clone()?, one.clone()))));
        }
        for (table, obstacle) in ended {
            // If the queue is full, a later call adds the table.
            if self.repair(table.clone(), "its topic accepts the events that it lacks").is_ok() {
                let (mut state, table) = (problems.state(), Some(table));
                if let Some(note) = state.dropped.notes.get_mut(&table) {
                    note.obstacles.retain(|other| *other != obstacle);
                }
                state.dropped.changed.insert(table);
                state.has_changes = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use odeon_connect::TaskContext;

    use super::*;

    fn load(batch: &SourceBatch) -> Problems {
        let task = TaskContext::new("c", 0, 1).with_positions(batch.positions().to_vec());
        Problems::load("p", &task).unwrap()
    }

    #[test]
    fn a_dropped_event_is_stored_with_its_own_batch_in_format_17_until_it_is_acknowledged() {
        let mut batch = SourceBatch::new();
        let (problems, obstacle) = (load(&batch), Obstacle::Keyless { topic: "p.s.t".into() });
        let events = [Unwritable { topic: "p.s.t".into(), obstacle: obstacle.clone() }];
        assert!(!problems.unwritable(&events, false, &mut batch));
        problems.register_topic("p.s.t", TableId::new("s", "t"));
        assert!(!problems.unwritable(&events, true, &mut batch));
        assert!(problems.texts().is_empty());
        assert!(problems.unwritable(&events, false, &mut batch));
        let partition =
            json!({"dropped_events_of": "p", "of_table": r#"{"namespace":"s","table":"t"}"#});
        let note = json!({"cause": obstacle.to_string(), "obstacles": [obstacle]}).to_string();
        assert_eq!(
            json!(batch.positions()),
            json!([{"partition": partition, "offset": {"note": note}}])
        );

        let (problems, mut next) = (load(&batch), SourceBatch::new());
        assert!(problems.texts()[0].contains("s.t may lack"));
        problems.acknowledge(&[]).unwrap();
        problems.store(&mut next);
        assert_eq!(json!(next.positions()[0]), json!({"partition": partition, "offset": null}));
    }
}
