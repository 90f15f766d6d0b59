//! Puts the entries of a held chunk among the changes of its table. This state machine does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_connect::{Value, json};

use super::outbox::{self, Outbox};
use super::plan::{Hindrance, PAUSE_FACTOR, Plan};
use super::reading::{self, Reading, Row};
use super::{Found, NO_KEY, Order, checksum};
use crate::copy::wire::{Body, Entry, Kind, RowChange, Values};
use crate::{Change, ChunkRequest, Table, TableId};

/// A table's first query is small, because the size of its rows is unknown.
const FIRST_LIMIT: usize = 256;
const MAX_LIMIT: usize = 32_768;
/// How often the tables are checked while none is due.
const IDLE_MS: i64 = 100;
/// An obstacle is reported once it has lasted this long. A new table is unpublished for a moment.
const GRACE_MS: i64 = 3_000;
const MAX_REASON_BYTES: usize = 1_000;

#[derive(Debug)]
pub(super) struct Held {
    id: TableId,
    reading: Reading,
    /// The cursor after the chunk, unless the table ends there.
    next: Option<Vec<String>>,
    /// It is written as late as possible, because a change after it marks a row that DDL may have removed since.
    begin: Option<Body>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) plans: BTreeMap<TableId, Plan>,
    /// The tables whose plans differ from their stored form.
    pub(super) changed: BTreeSet<TableId>,
    /// The tables that have a stored note of a dropped message.
    pub(super) dropped: BTreeSet<TableId>,
    pub(super) outbox: Outbox,
    pub(super) held: Option<Held>,
    /// The table of the last request for a chunk, and the time of that.
    pub(super) requested: Option<(TableId, i64)>,
    limit: Option<(TableId, usize)>,
    last_id: u64,
    idle_until_ms: i64,
    next_scheduled_ms: i64,
}

impl State {
    /// A number that neither this task nor an earlier one has used.
    pub(super) fn new_id(&mut self, now_ms: i64) -> u64 {
        self.last_id = (self.last_id + 1).max(now_ms.unsigned_abs() * 1_000);
        self.last_id
    }

    /// Changes the plan of a known table. A chunk does not outlast its pass.
    pub(super) fn update(&mut self, id: &TableId, change: impl FnOnce(&mut Plan)) {
        if let Some(plan) = self.plans.get_mut(id) {
            change(plan);
            self.held.take_if(|held| held.id == *id && plan.running.is_none());
            self.changed.insert(id.clone());
            self.idle_until_ms = 0;
        }
    }

    pub(super) fn update_all(&mut self, change: impl Fn(&mut Plan)) {
        for id in Vec::from_iter(self.plans.keys().cloned()) {
            self.update(&id, &change);
        }
    }

    pub(super) fn survey(&mut self, mut tables: BTreeMap<TableId, Found>, now_ms: i64) {
        for id in BTreeSet::from_iter(self.plans.keys().chain(tables.keys()).cloned()) {
            let (definition, obstacle) = match tables.remove(&id) {
                Some(found) => (found.definition, found.obstacle.map(Hindrance::Found)),
                None => (String::new(), Some(Hindrance::Gone)),
            };
            let (plan, definition) =
                (self.plans.entry(id.clone()).or_default(), checksum(&definition));
            if plan.definition != definition
                || plan.obstacle.as_ref().map(|known| &known.0) != obstacle.as_ref()
            {
                (plan.definition, plan.obstacle) =
                    (definition, obstacle.map(|reason| (reason, now_ms)));
                self.update(&id, Plan::restart);
            }
        }
    }

    /// Reports the lasting obstacles, and forgets the tables that are gone.
    fn report_obstacles(&mut self, now_ms: i64) {
        let lasting = self.plans.iter().filter_map(|(id, plan)| {
            let (reason, _) =
                plan.obstacle.as_ref().filter(|known| now_ms - known.1 >= GRACE_MS)?;
            Some((id.clone(), reason.clone(), plan.has_begun || plan.reported.is_some()))
        });
        for (id, reason, has_topic) in Vec::from_iter(lasting) {
            if has_topic || reason != Hindrance::Gone {
                self.report(&id, reason.text());
            }
            if reason == Hindrance::Gone {
                self.plans.remove(&id);
                self.changed.insert(id);
            }
        }
    }

    fn report(&mut self, id: &TableId, reason: &str) {
        let reason = &reason[..reason.floor_char_boundary(MAX_REASON_BYTES)];
        if self.plans.get(id).is_some_and(|plan| plan.reported.as_deref() != Some(reason)) {
            self.update(id, |plan| plan.reported = Some(reason.to_owned()));
            self.outbox.push(id, Body::Unavailable { reason: reason.to_owned() });
        }
    }

    pub(super) fn fail(&mut self, id: &TableId, reason: &str, now_ms: i64) {
        // An obstacle has its own report, and a repair follows it.
        if self.plans.get(id).is_some_and(|plan| plan.obstacle.is_none()) {
            self.update(id, |plan| plan.fail(now_ms));
            self.report(id, reason);
        }
    }

    pub(super) fn next_chunk(&mut self, now_ms: i64, interval_ms: i64) -> Option<ChunkRequest> {
        if self.held.is_some() || now_ms < self.idle_until_ms {
            return None;
        }
        self.report_obstacles(now_ms);
        let due =
            self.plans.iter().filter_map(|(id, plan)| Some((plan.rank(now_ms, interval_ms)?, id)));
        let first = due
            .min()
            .filter(|((is_scheduled, ..), _)| !is_scheduled || now_ms >= self.next_scheduled_ms);
        let Some((_, id)) = first else {
            self.idle_until_ms = now_ms + IDLE_MS;
            return None;
        };
        self.requested = Some((id.clone(), now_ms));
        let limit =
            self.limit.as_ref().filter(|last| last.0 == *id).map_or(FIRST_LIMIT, |last| last.1);
        let after = self.plans[id].cursor().to_vec();
        Some(ChunkRequest { table: id.clone(), condition: None, after, limit })
    }

    pub(super) fn hold(
        &mut self,
        request: &ChunkRequest,
        reading: Reading,
        next: Option<Vec<String>>,
        now_ms: i64,
    ) {
        let id = &request.table;
        let spent_ms = self.requested.take().map_or(0, |(_, since_ms)| now_ms - since_ms);
        self.next_scheduled_ms = now_ms + spent_ms * PAUSE_FACTOR;
        self.limit =
            Some((id.clone(), reading.capacity().min(request.limit * 16).clamp(2, MAX_LIMIT)));
        if reading.table.key_columns().is_empty() {
            return self.fail(id, NO_KEY, now_ms);
        }
        let columns = checksum(&json!(reading.coverage.columns).to_string());
        self.update(id, |plan| {
            if std::mem::replace(&mut plan.columns, columns) != columns {
                plan.restart();
            }
        });
        let pass = self.new_id(now_ms);
        // A pass that has just been cancelled begins again at the first row.
        let Some(plan) = self.plans.get_mut(id).filter(|plan| plan.cursor() == request.after)
        else {
            return;
        };
        let begin = request.after.is_empty().then(|| Body::Begin {
            pass: plan.begin(pass, now_ms - spent_ms, reading.estimated_rows),
            shape: outbox::shape(&reading.table),
            columns: reading.coverage.columns.clone(),
        });
        plan.charge(reading.bytes, now_ms);
        self.held = Some(Held { id: id.clone(), reading, next, begin });
    }

    fn write_begin(&mut self, id: &TableId) {
        if let Some(begin) =
            self.held.as_mut().and_then(|held| held.begin.take_if(|_| held.id == *id))
        {
            self.outbox.push(id, begin);
            self.update(id, |plan| (plan.has_begun, plan.reported) = (true, None));
        }
    }

    /// Writes the entries of the held rows that `select` removes. They have digests if this is their exact place.
    fn write_held<R: IntoIterator<Item = Row>>(
        &mut self,
        id: &TableId,
        is_exact: bool,
        select: impl FnOnce(&mut Reading) -> R,
    ) {
        let Some(held) = self.held.as_mut().filter(|held| held.id == *id) else {
            return;
        };
        let table = Arc::clone(&held.reading.table);
        for Row { values, digest, is_overtaken } in select(&mut held.reading) {
            self.write_entry(id, &table, |kind| Entry {
                values: match kind == Kind::Repair && !is_overtaken {
                    true => Values::Row(values),
                    false => Values::Key(reading::key(&table, &values)),
                },
                digest: (is_exact && !is_overtaken).then_some(digest),
            });
        }
    }

    fn write_entry(&mut self, id: &TableId, table: &Table, entry: impl FnOnce(Kind) -> Entry) {
        if let Some(running) = self.plans.get_mut(id).and_then(|plan| plan.running.as_mut()) {
            running.keys += 1;
            self.outbox.entry(id, table, running.pass.id, entry(running.pass.kind));
            if !self.changed.contains(id) {
                self.changed.insert(id.clone());
            }
        }
    }

    /// Writes the rest of the held chunk, advances the cursor, and returns the table.
    pub(super) fn release(&mut self, now_ms: i64) -> Option<TableId> {
        let id = self.held.as_ref()?.id.clone();
        self.write_begin(&id);
        self.write_held(&id, true, all_rows);
        let Held { reading, next, .. } = self.held.take()?;
        let running = self.plans.get_mut(&id)?.running.as_mut()?;
        running.hidden = running.hidden.take().or(reading.hidden);
        running.skipped = running.skipped.take().or(reading.skipped);
        self.changed.insert(id.clone());
        match (next, running.skipped.clone()) {
            (Some(after), _) => running.after = after,
            (None, Some(reason)) => self.fail(&id, &reason, now_ms),
            (None, None) => {
                let end = Body::End {
                    pass: running.pass.id,
                    keys: running.keys,
                    hidden: running.hidden.take(),
                };
                self.outbox.push(&id, end);
                self.update(&id, |plan| plan.finish(now_ms));
            }
        }
        Some(id)
    }

    /// Writes a change, with the entries that must precede or follow it. An error says why it is skipped.
    pub(super) fn change(
        &mut self,
        id: &TableId,
        table: &Table,
        change: Change,
        unavailable: Vec<usize>,
        order: Order,
    ) -> Result<(), String> {
        if order != Order::Seen {
            self.write_begin(id);
        }
        // A repair follows an obstacle. A table that is gone gets its last changes.
        let is_copied = |plan: &Plan| {
            plan.has_begun && plan.obstacle.as_ref().is_none_or(|known| known.0 == Hindrance::Gone)
        };
        if !self.plans.get(id).is_some_and(is_copied) {
            return Ok(());
        } else if table.key_columns().is_empty() {
            return Err(NO_KEY.to_owned());
        }
        let (before, after) = match change {
            Change::Read(row) | Change::Create(row) => (None, Some(row)),
            Change::Update { before, after } => (before, Some(after)),
            Change::Delete(row) => (Some(row), None),
            Change::Truncate => {
                match order {
                    Order::Seen => {}
                    Order::Unseen => self.write_held(id, true, all_rows),
                    Order::Uncertain | Order::ByImage => {
                        drop(self.held.take_if(|held| held.id == *id))
                    }
                }
                self.outbox.change(id, table, RowChange::Truncate);
                return Ok(());
            }
        };
        if let Some(reason) = after.as_ref().and_then(|row| reading::defect(table, row)) {
            return Err(reason);
        }
        let by_image = order == Order::ByImage;
        let preceded = before.iter().chain(after.iter().filter(|_| !by_image));
        for image in preceded.filter(|_| order != Order::Seen) {
            self.write_held(id, order != Order::Uncertain, |held| {
                held.take(table, image, by_image)
            });
        }
        let identity = |row: &Vec<Value>| reading::identity(table, row);
        let removed = before
            .filter(|before| after.as_ref().is_none_or(|row| identity(row) != identity(before)));
        if let Some(row) = &removed {
            self.outbox.change(id, table, RowChange::Delete { key: reading::key(table, row) });
        }
        let Some(row) = after else {
            return Ok(());
        };
        let held = self.held.as_mut().filter(|held| held.id == *id);
        let is_in_pass = match &held {
            Some(held) => held.begin.is_none(),
            None => !self.plans[id].cursor().is_empty(),
        };
        let following =
            held.filter(|_| by_image).and_then(|held| held.reading.take(table, &row, true));
        // The copy lacks the row's large values under its new key, until the next repair.
        if removed.is_some() && !unavailable.is_empty() && is_in_pass {
            let values = Values::Key(reading::key(table, &row));
            self.write_entry(id, table, |_| Entry { values, digest: None });
        }
        self.outbox.change(id, table, RowChange::Write { row, unavailable });
        self.write_held(id, true, |_| following);
        Ok(())
    }
}

fn all_rows(reading: &mut Reading) -> Vec<Row> {
    reading.rows.iter_mut().filter_map(Option::take).collect()
}
