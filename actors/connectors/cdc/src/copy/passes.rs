//! The source's side of a copy: which table is read next, and where its digests stand among its changes.
//!
//! A source with [`Settings::copy`](crate::Settings::copy) reads chunks as [`Incremental`](crate::Incremental)
//! describes, but gives them and all changes to [`Passes`]. The messages have these properties:
//! - Every change that the first query of a pass did not see follows `Begin`.
//! - An entry with a digest stands where the preceding changes give exactly that row.
//! - Every row that exists at `End` has been listed or written since `Begin`. A restart may list a row twice.

mod outbox;
mod plan;
mod reading;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use odeon_connect::copies::TableStatus;
use odeon_connect::{Obstacle, Position, Result, SourceBatch, TaskContext, Unwritable, json};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::wire::{Body, Kind, Request};
use crate::{Change, ChunkRequest, Events, Flavor, Table, TableId, names, stored, temporal};
use plan::{Plan, Start};
pub use reading::{Coverage, Reading};
use state::State;

/// Why a table without a key is not copied.
pub const NO_KEY: &str =
    "the table has no primary key; give it one, or leave it out of the copy's tables";
/// Why a table with an oversized row is not copied.
pub const LARGE_ROW: &str =
    "a row is larger than 24 MiB, as values or as text; shorten or delete it";
/// The largest row, with the rest of its message.
pub const MAX_RECORD_BYTES: usize = reading::MAX_ROW_BYTES + (4 << 20);
/// The key of an offset's JSON text.
const STATE: &str = "state";
/// How soon a chunk that had to wait is read again.
const RETRY_MS: i64 = 2_000;

/// What is known of the order of a change and the held chunk's query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The query saw the change.
    Seen,
    /// The query did not see it, so the held row precedes it.
    Unseen,
    /// Nothing is known. The held row precedes the change, without a digest.
    Uncertain,
    /// The change has whole images of its row. The held row stands beside the first image that it equals.
    ByImage,
}

/// A selected table in the source's catalog.
#[derive(Debug, Default)]
pub struct Found {
    /// A text that changes when DDL may have changed the table's rows.
    pub definition: String,
    /// Why the table cannot be copied, and the remedy.
    pub obstacle: Option<String>,
}

/// The settings of a copy's source.
pub struct Options {
    /// The start of the topics' names.
    pub topic_prefix: String,
    /// The kind of the target's server.
    pub target: Flavor,
    /// The time from a table's last pass to its next verification.
    pub verify_interval_ms: u64,
    /// Whether the copy has a table.
    pub selects: Box<dyn Fn(&TableId) -> bool + Send + Sync>,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("topic_prefix", &self.topic_prefix).finish_non_exhaustive()
    }
}

/// The database that the position belongs to.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Database {
    identity: String,
    /// When the last restore was detected.
    restored_ms: Option<i64>,
    #[serde(skip)]
    has_changed: bool,
    #[serde(skip)]
    is_released: bool,
}

/// The passes of one task. Clones share them.
#[derive(Debug, Clone)]
pub struct Passes {
    options: Arc<Options>,
    task: Arc<TaskContext>,
    database: Arc<Mutex<Database>>,
    state: Arc<Mutex<State>>,
}

impl Passes {
    /// Continues with the passes that the task's positions have.
    ///
    /// # Errors
    /// The stored state cannot be read.
    pub fn load(options: Options, task: &TaskContext) -> Result<Self> {
        let mut state = State::default();
        for Position { partition, offset } in task.positions() {
            let id = || {
                TableId::deserialize(partition).map_err(|error| stored::unreadable("table", error))
            };
            if partition["copy"] == "table"
                && let Some(plan) = stored::json_text::<Plan>(offset, STATE)?
            {
                state.plans.insert(id()?, plan);
            } else if partition["copy"] == "dropped" && !offset.is_null() {
                state.dropped.insert(id()?);
            }
        }
        for id in state.dropped.clone() {
            state.update(&id, Plan::restart);
        }
        let offset = task.position(&json!({"copy": "database"})).unwrap_or(&Json::Null);
        let database: Database = stored::json_text(offset, STATE)?.unwrap_or_default();
        Ok(Self {
            options: Arc::new(options),
            task: Arc::new(task.clone()),
            database: Arc::new(Mutex::new(database)),
            state: Arc::new(Mutex::new(state)),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn database(&self) -> MutexGuard<'_, Database> {
        self.database.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> i64 {
        self.task.clock().now_ms()
    }

    /// The settings.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// A table's topic. The checksum separates the names that differ only in what a topic's name cannot have.
    pub(crate) fn topic(&self, id: &TableId) -> String {
        let name = names::topic(&id.to_string(), false);
        let sum = checksum(&format!("{}\0{}", id.namespace, id.table));
        format!("{}.t.{name:.128}-{sum:016x}", self.options.topic_prefix)
    }

    /// Notes that streaming starts without an earlier position, in the database with this identity.
    pub fn start_over(&self, identity: String) {
        self.state().update_all(Plan::restart);
        let mut database = self.database();
        (database.identity, database.has_changed) = (identity, true);
    }

    /// Notes that the database has lost transactions that were read, so that the sink waits for an approval.
    pub fn note_restore(&self) {
        let mut database = self.database();
        (database.restored_ms, database.has_changed) = (Some(self.now_ms()), true);
    }

    /// Takes all selected tables of the catalog, and repairs those that are new or have changed.
    pub fn survey(&self, tables: BTreeMap<TableId, Found>) {
        let status = |id: &TableId| TableStatus { table: id.to_string(), ..TableStatus::default() };
        self.task.set_tables(tables.keys().map(status).collect());
        self.state().survey(tables, self.now_ms());
    }

    /// Cancels the pass of a table that DDL has changed, and repairs the table.
    pub fn restart(&self, id: &TableId) {
        self.state().update(id, Plan::restart);
    }

    /// Queues a repair of a table, or of all. Such repairs take at most a tenth of the time.
    pub fn repair(&self, id: Option<&TableId>) {
        let queue = |plan: &mut Plan| plan.queue_repair(Start::AfterPause);
        match id {
            Some(id) => self.state().update(id, queue),
            None => self.state().update_all(queue),
        }
    }

    /// Reports that a table or one of its changes cannot be read. Repairs are tried until one ends.
    pub fn fail(&self, id: &TableId, reason: &str) {
        self.state().fail(id, reason, self.now_ms());
    }

    /// Fails the tables whose messages the worker drops from `batch`. The sink itself notices a recreated topic.
    ///
    /// Later batches may already have older plans, so the loss has a partition of its own until the next `store`.
    pub(crate) fn unwritable(&self, messages: &[Unwritable], batch: &mut SourceBatch) {
        for Unwritable { topic, obstacle } in messages {
            if matches!(obstacle, Obstacle::Recreated { .. }) {
                continue;
            }
            let reason = format!(
                "its topic rejects a large record; run `odeon topic alter {topic} --set \
                 max.message.bytes={MAX_RECORD_BYTES}`. The source's producer.override.max.request.size must be \
                 as large"
            );
            let mut state = self.state();
            if let Some(id) = state.plans.keys().find(|id| self.topic(id) == **topic).cloned() {
                state.fail(&id, &reason, self.now_ms());
                batch.set_position(partition("dropped", &id), json!({"dropped": true}));
                state.dropped.insert(id);
            }
        }
    }

    pub(crate) fn next_chunk(&self) -> Option<ChunkRequest> {
        let interval_ms = self.options.verify_interval_ms.try_into().unwrap_or(i64::MAX);
        self.state().next_chunk(self.now_ms(), interval_ms)
    }

    /// Lets the other tables go before the requested chunk's, and returns that table.
    pub(crate) fn postpone(&self) -> Option<TableId> {
        let mut state = self.state();
        let (id, _) = state.requested.take()?;
        state.plans.get_mut(&id)?.retry_ms = self.now_ms() + RETRY_MS;
        Some(id)
    }

    /// Whether a table has been postponed, and has neither been read nor been reported as unavailable since.
    pub(crate) fn is_postponed(&self, id: &TableId) -> bool {
        self.state().plans.get(id).is_some_and(|plan| plan.retry_ms > 0 && plan.reported.is_none())
    }

    /// Takes the result of a request. `next` is the cursor after it, or `None` at the table's end.
    pub fn hold(&self, request: &ChunkRequest, reading: Reading, next: Option<Vec<String>>) {
        let mut state = self.state();
        state.update(&request.table, |plan| plan.retry_ms = 0);
        state.hold(request, reading, next, self.now_ms());
    }

    /// Whether a chunk waits for the stream.
    pub fn is_holding(&self) -> bool {
        self.state().held.is_some()
    }

    pub(crate) fn discard(&self) {
        self.state().held = None;
    }

    /// Writes the held chunk. The stream must have reached its high watermark.
    pub fn release(&self, events: &mut Events) {
        let mut state = self.state();
        if state.release(self.now_ms()).is_some() {
            state.outbox.account(events);
        }
    }

    /// Writes a change from the log. `unavailable` has the indexes of the columns whose values it lacks.
    pub fn change(
        &self,
        id: &TableId,
        table: &Table,
        change: Change,
        unavailable: Vec<usize>,
        order: Order,
        events: &mut Events,
    ) {
        let mut state = self.state();
        if let Err(reason) = state.change(id, table, change, unavailable, order) {
            state.fail(id, &reason, self.now_ms());
        }
        state.outbox.account(events);
    }

    /// Applies a signal entirely, or returns why it is rejected.
    pub(crate) fn apply(&self, signal: &[u8]) -> Result<(), String> {
        if is_release(signal) {
            self.database().is_released = true;
            return Ok(());
        }
        let request = serde_json::from_slice::<Request>(signal)
            .map_err(|error| format!("the signal is not a request of `odeon copy`: {error}"))?;
        let (kind, tables, ticket) = match request {
            Request::Verify { tables, ticket } => (Kind::Verify, tables, ticket),
            Request::Repair { tables, ticket } => (Kind::Repair, tables, ticket),
            Request::Approve { table, token } => {
                for id in self.named(&[table], false)? {
                    self.state().outbox.push(&id, Body::Approve { token: token.clone() });
                }
                return Ok(());
            }
        };
        // The sink may name a dropped table among others.
        for id in self.named(&tables, ticket > 0)? {
            let mut state = self.state();
            state.update(&id, |plan| plan.request(kind, ticket, self.now_ms()));
            if !state.plans.contains_key(&id) {
                state.outbox.push(
                    &id,
                    Body::Unavailable { reason: plan::Hindrance::Gone.text().to_owned() },
                );
            }
        }
        Ok(())
    }

    /// The tables with these names or topics, or all if there are none.
    fn named(&self, names: &[String], must_exist: bool) -> Result<Vec<TableId>, String> {
        let mut tables = Vec::from_iter(self.state().plans.keys().cloned());
        let mut unknown = Vec::from_iter(names);
        tables.retain(|id| {
            let own = [id.to_string(), self.topic(id)];
            unknown.retain(|name| !own.contains(name));
            names.is_empty() || own.iter().any(|name| names.contains(name))
        });
        // The sink still knows the dropped tables that this side has forgotten.
        let dropped = unknown.iter().filter(|name| !name.starts_with(&self.options.topic_prefix));
        tables.extend(
            dropped.filter_map(|name| name.split_once('.')).map(|(a, b)| TableId::new(a, b)),
        );
        match unknown.first().filter(|_| must_exist) {
            Some(name) => Err(format!("the copy's source has no table {name:?}")),
            None => Ok(tables),
        }
    }

    pub(crate) fn has_changes(&self) -> bool {
        let state = self.state();
        !state.changed.is_empty() || !state.outbox.is_empty()
    }

    /// Adds the messages so far, and the state after them, to a batch that has the source's position.
    ///
    /// # Errors
    /// A message cannot be encoded.
    pub fn store(&self, batch: &mut SourceBatch) -> Result<()> {
        let (mut state, mut database) = (self.state(), self.database());
        let mut origin = database.identity.clone();
        origin.extend(database.restored_ms.map(|ms| {
            let at = temporal::iso_timestamp(
                ms.div_euclid(1_000),
                ms.rem_euclid(1_000) as u32 * 1_000,
                3,
            );
            format!(", restored (detected at {at})")
        }));
        // Each record has a key of its own, so that a compacted topic accepts and keeps it.
        let (outbox, now_ms) = (std::mem::take(&mut state.outbox), self.now_ms());
        outbox.write(&origin, |id| self.topic(id), || state.new_id(now_ms), batch)?;
        for id in std::mem::take(&mut state.dropped) {
            batch.set_position(partition("dropped", &id), Json::Null);
        }
        let offset = |value: Json| json!({STATE: value.to_string()});
        for id in std::mem::take(&mut state.changed) {
            batch.set_position(
                partition("table", &id),
                state.plans.get(&id).map_or(Json::Null, |plan| offset(json!(plan))),
            );
        }
        if std::mem::take(&mut database.has_changed) {
            batch.set_position(json!({"copy": "database"}), offset(json!(*database)));
        }
        if database.is_released {
            batch.set_position(json!({"copy": "released"}), json!({"released": true}));
        }
        Ok(())
    }
}

fn partition(kind: &str, id: &TableId) -> Json {
    json!({"copy": kind, "namespace": id.namespace, "table": id.table})
}

/// Whether a signal requests that the source stops reading permanently, because the copy is being deleted.
pub fn is_release(signal: &[u8]) -> bool {
    serde_json::from_slice::<Json>(signal).is_ok_and(|signal| signal["type"] == "release")
}

/// Whether these positions record such a signal.
pub fn is_released(positions: &[Position]) -> bool {
    positions.iter().any(|position| position.partition["copy"] == "released")
}

/// FNV-1a. Its results are stored, so it must never change.
fn checksum(text: &str) -> u64 {
    let step = |sum: u64, byte: u8| (sum ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}
