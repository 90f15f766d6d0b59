//! The problems of single tables, which a task reports in its status while it captures the others.
//!
//! A table that is left out, or whose snapshot waits, is reported until that ends. An incomplete topic may lack
//! deletes, which no snapshot delivers, so its report is stored and lasts until an operator acknowledges it.

mod dropped;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use odeon_connect::{Result, SourceBatch, TaskContext, json};
use serde_json::Value as Json;

use crate::copy::passes::Passes;
use crate::{TableId, signal, stored};

/// These limits keep the stored state within one record. Further incomplete tables share one report.
const MAX_INCOMPLETE: usize = 200;
const MAX_CAUSE_BYTES: usize = 600;
const MAX_VACATED: usize = 500;

#[derive(Debug, Default)]
struct State {
    /// The cause for each table. `None` stands for all tables.
    incomplete: BTreeMap<Option<TableId>, String>,
    /// The latest names that tables have given up.
    vacated: VecDeque<TableId>,
    /// Whether those two differ from their stored form.
    has_changes: bool,
    left_out: Vec<(TableId, String)>,
    postponed: BTreeMap<TableId, String>,
    wait: Option<String>,
    /// A copy repairs an incomplete table instead of reporting it.
    copy: Option<Passes>,
    /// The problems of the server's set-up, by subject.
    notices: BTreeMap<&'static str, String>,
    dropped: dropped::Dropped,
}

impl State {
    fn is_left_out(&self, table: &TableId) -> bool {
        self.left_out.iter().any(|(other, _)| other == table)
    }
}

/// The problems of one task. Clones share them.
#[derive(Debug, Clone)]
pub struct Problems {
    task: TaskContext,
    partition: Arc<Json>,
    state: Arc<Mutex<State>>,
}

impl Problems {
    /// How long a source searches the skipped part of its log, before it calls [`Self::discard_position`] anyway.
    pub const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

    pub(crate) fn load(prefix: &str, task: &TaskContext) -> Result<Self> {
        let partition = json!({"table_problems_of": prefix});
        let offset = task.position(&partition).unwrap_or(&Json::Null);
        let incomplete: Vec<(Option<TableId>, String)> =
            stored::json_text(offset, "incomplete")?.unwrap_or_default();
        let state = State {
            incomplete: incomplete.into_iter().collect(),
            vacated: stored::json_text(offset, "vacated")?.unwrap_or_default(),
            ..State::default()
        };
        let problems =
            Self { task: task.clone(), partition: partition.into(), state: Arc::new(state.into()) };
        problems.load_dropped(prefix)?;
        problems.show();
        Ok(problems)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn of_copy(self, copy: Option<Passes>) -> Self {
        self.state().copy = copy;
        self
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.state().has_changes
    }

    /// Adds the stored state to a batch if it has changed. Call it for every batch that has a position.
    pub fn store(&self, batch: &mut SourceBatch) {
        let mut state = self.state();
        state.dropped.store(batch);
        if std::mem::take(&mut state.has_changes) {
            let offset = json!({
                "incomplete": json!(Vec::from_iter(&state.incomplete)).to_string(),
                "vacated": json!(state.vacated).to_string(),
            });
            batch.set_position(Json::clone(&self.partition), offset);
        }
    }

    /// Reports that the topic of a table, or of any table, may lack changes. Returns false if that is known.
    pub fn mark_incomplete(&self, table: Option<&TableId>, cause: &str) -> bool {
        if let Some(passes) = &self.state().copy {
            passes.repair(table);
            return false;
        }
        let (mut state, mut table) = (self.state(), table.cloned());
        let mut cause = cause[..cause.floor_char_boundary(MAX_CAUSE_BYTES)].to_owned();
        if table.is_some()
            && state.incomplete.len() >= MAX_INCOMPLETE
            && !state.incomplete.contains_key(&table)
        {
            (table, cause) = (None, format!("more than {MAX_INCOMPLETE} tables have a problem"));
        }
        if state.incomplete.contains_key(&table) {
            return false;
        }
        self.log(&self.describe(&state, table.as_ref(), &cause));
        state.incomplete.insert(table, cause);
        state.has_changes = true;
        drop(state);
        self.show();
        true
    }

    /// Reports that the rows of a table have new values, which no automatic snapshot delivers.
    pub fn mark_reshaped(&self, table: &TableId) {
        let cause = "a column was added, renamed, converted or newly included, and older rows have no event for that";
        self.mark_incomplete(Some(table), cause);
    }

    /// Notes that a captured table was dropped, renamed or excluded, so that its rows remain in the topic of this name.
    pub fn vacate(&self, name: TableId) {
        let mut state = self.state();
        state.vacated.retain(|other| *other != name);
        state.vacated.push_back(name);
        state.has_changes = true;
        if state.vacated.len() > MAX_VACATED {
            // Forgetting many at a time keeps the next dropped table from repeating an acknowledged report.
            state.vacated.drain(..MAX_VACATED / 2);
            drop(state);
            let cause = format!(
                "more than {MAX_VACATED} tables were dropped, renamed or excluded, and no event removes their rows; \
                 a table that takes one of the older names is no longer reported"
            );
            self.mark_incomplete(None, &cause);
        }
    }

    /// Notes that a captured table has this name. Its topic is incomplete if the name was given up before, even by the
    /// same table.
    pub fn occupy(&self, name: &TableId) {
        let mut state = self.state();
        let Some(index) = state.vacated.iter().position(|other| other == name) else {
            return;
        };
        state.vacated.remove(index);
        state.has_changes = true;
        drop(state);
        let cause = "the table was replaced or has returned, and no event removes the rows that it now lacks";
        self.mark_incomplete(Some(name), cause);
    }

    /// Ends the reports of incomplete topics for the tables that are no longer captured.
    pub fn retain(&self, is_captured: impl Fn(&TableId) -> bool) {
        self.remove(|table| table.is_some_and(|table| !is_captured(table)));
    }

    /// Ends the reports of the incomplete topics that `entries` name, or of all. That of a table which is still left
    /// out stays, because more deletes may be missed.
    pub(crate) fn acknowledge(&self, entries: &[String]) -> Result<(), String> {
        let mut tables = Vec::from_iter(self.state().incomplete.keys().flatten().cloned());
        tables.retain(|table| !self.state().is_left_out(table));
        let mut named = Vec::from_iter(tables.iter().filter(|_| entries.is_empty()));
        for entry in entries {
            let found = signal::named(entry, &tables)?;
            if found.is_empty() {
                return Err(format!(
                    "no streamed table with an incomplete topic matches {entry:?}; expected SCHEMA.TABLE or \
                     DATABASE.TABLE"
                ));
            }
            named.extend(found);
        }
        self.remove(|table| table.map_or(entries.is_empty(), |table| named.contains(&table)));
        Ok(())
    }

    fn remove(&self, is_removed: impl Fn(Option<&TableId>) -> bool) {
        let mut state = self.state();
        let before = state.incomplete.len();
        state.forget_dropped(&is_removed);
        state.incomplete.retain(|table, _| !is_removed(table.as_ref()));
        state.has_changes |= state.incomplete.len() != before;
        drop(state);
        self.show();
    }

    /// Replaces the tables that the server does not stream. Each text names its table and the remedy.
    pub fn set_left_out(&self, tables: Vec<(TableId, String)>) {
        for table in tables.iter().filter(|table| !self.state().left_out.contains(table)) {
            self.log(&table.1);
        }
        self.state().left_out = tables;
        self.show();
    }

    /// Sets or ends the problem of a part of the server's set-up. Returns whether that is a change.
    pub fn set_notice(&self, subject: &'static str, text: Option<String>) -> bool {
        if self.state().notices.get(subject) == text.as_ref() {
            return false;
        }
        self.state().notices.remove(subject);
        if let Some(text) = text {
            self.log(&text);
            self.state().notices.insert(subject, text);
        }
        self.show();
        true
    }

    /// Reports that the topics may lack changes, if this is the first start after a reset of the offsets.
    pub fn check_reset(&self) {
        if self.task.follows_reset() {
            self.mark_incomplete(
                None,
                "the connector's offsets were reset, so it skipped the unread part of the log",
            );
        }
    }

    /// Reports that the topics may lack the changes after a position that `snapshot.mode=always` discards.
    pub fn discard_position(&self) {
        let cause = "snapshot.mode is always, so the task skipped the unread part of the log when it started; \
                     snapshot.mode=when_needed avoids that";
        self.mark_incomplete(None, cause);
    }

    /// Sets the lock that the whole task waits for.
    pub fn set_wait(&self, wait: Option<String>) {
        self.state().wait = wait;
        self.show();
    }

    pub(crate) fn postpone(&self, table: TableId, text: String) {
        self.state().postponed.insert(table, text);
        self.show();
    }

    pub(crate) fn retain_postponed(&self, is_waiting: impl Fn(&TableId) -> bool) {
        if !self.state().postponed.is_empty() {
            self.state().postponed.retain(|table, _| is_waiting(table));
            self.show();
        }
    }

    fn describe(&self, state: &State, table: Option<&TableId>, cause: &str) -> String {
        let connector = argument(self.task.connector());
        let Some(table) = table else {
            return format!(
                "the topics may lack changes, including deletes: {cause}. To repair their copies, let them catch \
                 up, empty them and run `odeon connector snapshot {connector} '.*'`. To end this report, run \
                 `odeon connector acknowledge {connector}`"
            );
        };
        if state.is_left_out(table) {
            return format!(
                "the topic of table {table} may lack changes, including deletes: {cause}. A copy can be repaired \
                 only once the table is streamed"
            );
        }
        let arguments = format!("{connector} {}", argument(&table.to_string()));
        format!(
            "the topic of table {table} may lack changes, including deletes: {cause}. To repair a copy, let it catch \
             up, empty it and run `odeon connector snapshot {arguments}`. To end this report, run \
             `odeon connector acknowledge {arguments}`"
        )
    }

    fn log(&self, problem: &str) {
        tracing::warn!(
            connector = self.task.connector(),
            ?problem,
            "change data capture is incomplete"
        );
    }

    fn texts(&self) -> Vec<String> {
        let state = self.state();
        let left_out = state.left_out.iter().map(|(_, text)| text);
        let current = state.wait.iter().chain(state.postponed.values()).chain(left_out);
        let lasting = state.incomplete.iter();
        let lasting = lasting.map(|(table, cause)| self.describe(&state, table.as_ref(), cause));
        state.notices.values().chain(current).cloned().chain(lasting).collect()
    }

    fn show(&self) {
        self.task.set_problems(self.texts());
    }
}

/// Quotes a name for a POSIX shell.
fn argument(text: &str) -> String {
    match text.chars().all(crate::names::is_topic_character) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(batch: &SourceBatch) -> Problems {
        let task = TaskContext::new("c", 0, 1).with_positions(batch.positions().to_vec());
        Problems::load("p", &task).unwrap()
    }

    #[test]
    fn the_stored_form_of_format_14_outlasts_a_restart_until_it_is_acknowledged() {
        let (table, mut batch) = (TableId::new("s", "it's"), SourceBatch::new());
        let problems = load(&batch);
        problems.vacate(table.clone());
        problems.mark_incomplete(None, "restored");
        problems.store(&mut batch);
        let offset = json!({
            "incomplete": r#"[[null,"restored"]]"#,
            "vacated": r#"[{"namespace":"s","table":"it's"}]"#,
        });
        assert_eq!(
            json!(batch.positions()),
            json!([{"partition": {"table_problems_of": "p"}, "offset": offset}])
        );

        let problems = load(&batch);
        problems.occupy(&table);
        assert!(problems.texts()[1].ends_with(r"acknowledge c 's.it'\''s'`"));

        problems.set_left_out(vec![(table, "no key".to_owned())]);
        assert!(problems.acknowledge(&["s.it's".to_owned()]).is_err());
        problems.acknowledge(&[]).unwrap();
        problems.set_left_out(Vec::new());
        assert_eq!(problems.texts().len(), 1);
        problems.acknowledge(&["s.it's".to_owned()]).unwrap();
        assert!(problems.texts().is_empty());
    }

    #[test]
    fn forgetting_names_is_reported_until_it_is_acknowledged() {
        let table = |number: usize| TableId::new("s", &format!("t{number}"));
        let mut batch = SourceBatch::new();
        let problems = load(&batch);
        (0..MAX_VACATED).for_each(|number| problems.vacate(table(number)));
        assert!(problems.texts().is_empty());
        problems.vacate(table(MAX_VACATED));
        problems.store(&mut batch);

        let problems = load(&batch);
        assert!(problems.texts()[0].contains("more than 500 tables were dropped"));
        problems.acknowledge(&[]).unwrap();
        problems.vacate(table(MAX_VACATED + 1));
        assert!(problems.texts().is_empty());
        problems.occupy(&table(MAX_VACATED));
        assert!(problems.texts()[0].contains("s.t500 may lack"));
    }

    #[test]
    fn the_stored_state_fits_into_a_record() {
        let mut batch = SourceBatch::new();
        let problems = load(&batch);
        for number in 0..MAX_VACATED {
            let table = TableId::new(&"表".repeat(64), &format!("{number:表>64}"));
            problems.mark_incomplete(Some(&table), &"é".repeat(900));
            problems.vacate(table);
        }
        problems.store(&mut batch);
        assert!(batch.positions()[0].offset.to_string().len() < 512 << 10);
        assert!(problems.texts()[0].contains("more than 200 tables"));
    }
}
