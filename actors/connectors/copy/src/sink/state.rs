//! What the sink knows of one table, and its decisions about passes and guards. This state machine does no I/O.
//!
//! The state is stored in the target, in the same transaction as the rows and marks that it describes.

use std::collections::HashMap;

use odeon_connect::copies::{Outcome, PassResult};
use odeon_connect::{Bookmark, LogState};
use odeon_connect_cdc::TableId;
use odeon_connect_cdc::copy::digest::{Column, Digest};
use odeon_connect_cdc::copy::wire::{Body, Entry, Kind, Message, Pass, Shape};
use serde::{Deserialize, Serialize};

use crate::names;

/// Repairs may delete this many rows without approval, if they are at most half of their table.
const SMALL_DELETION: u64 = 10;
/// The most names in a list of columns.
pub(super) const MAX_NAMES: usize = 20;

/// What the target has under the name of a table's copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Presence {
    #[default]
    Missing,
    /// The table that this copy created for this source table.
    Own,
    Foreign,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Reading,
    /// The deletion of the stale rows needs approval.
    Held,
    /// At most this many more rows may be deleted.
    Deleting(u64),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Running {
    pub(super) pass: Pass,
    pub(super) phase: Phase,
    pub(super) columns: Vec<Column>,
    pub(super) result: PassResult,
    /// Why an unmarked row may exist in the source.
    pub(super) hidden: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    /// Counts the transactions, so that a replaced task cannot write.
    #[serde(skip)]
    pub(super) version: u64,
    pub(super) topic_id: String,
    pub(super) next_offset: i64,
    /// The offset and the checksum of the last record.
    pub(super) last_record: Option<(i64, u32)>,
    pub(super) table: Option<TableId>,
    /// The names of the key's columns in the copy.
    pub(super) key: Option<Vec<String>>,
    pub(super) origin: Option<String>,
    /// Another database that has sent messages, and needs approval.
    pub(super) other_origin: Option<String>,
    pub(super) is_foreign: bool,
    pub(super) has_other_key: bool,
    /// What would carry a repair's writes to other tables, such as a trigger.
    pub(super) obstacle: Option<String>,
    /// Why the table cannot be copied.
    pub(super) unavailable: Option<String>,
    /// The value of `unavailable` that an operator has accepted.
    pub(super) dismissed: Option<String>,
    pub(super) is_loaded: bool,
    pub(super) needs_repair: bool,
    /// The highest ticket of a repair. It passes from a cancelled repair to the next.
    pub(super) repair_ticket: u64,
    pub(super) running: Option<Running>,
    /// The passes whose marks can be dropped.
    pub(super) ended: Vec<u64>,
    /// The rows that repairs have inserted and deleted since the last clean verification or approval.
    pub(super) inserted: u64,
    pub(super) deleted: u64,
    /// The rows that are known to differ although they were sent to the target.
    pub(super) faults: u64,
    /// Why the target last rejected a row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rejection: Option<String>,
    /// The columns that only the copy has.
    pub(super) extra_columns: Vec<String>,
    /// Why the last pass may not have seen every row.
    pub(super) hidden: Option<String>,
    pub(super) outcome: Outcome,
    pub(super) verification: Option<PassResult>,
    pub(super) repair: Option<PassResult>,
    pub(super) last_equal_ms: Option<i64>,
    /// When the last pass finished, or the first one began.
    pub(super) checked_ms: Option<i64>,
}

pub(super) fn key_names(shape: &Shape) -> Vec<String> {
    shape.key.iter().map(|index| shape.schema.fields()[*index].name.to_string()).collect()
}

impl State {
    pub(super) fn bookmark(&self) -> Option<Bookmark> {
        self.last_record.map(|(offset, checksum)| Bookmark { offset, checksum })
    }

    /// Compares the stored position with the topic's log, and moves it if the log does not continue there.
    pub(super) fn locate(&mut self, log: &LogState, now_ms: i64) {
        let is_other_topic = log.topic_id != self.topic_id && log.has_record != Some(true);
        self.topic_id.clone_from(&log.topic_id);
        if is_other_topic || self.next_offset < log.offsets.start {
            self.next_offset = log.offsets.start;
        } else if log.has_record == Some(false) || self.next_offset > log.offsets.end {
            self.next_offset = log.offsets.end;
        } else {
            return;
        }
        self.last_record = None;
        self.gap(now_ms);
    }

    /// Records were lost. One of them may have said that the table is available again.
    pub(super) fn gap(&mut self, now_ms: i64) {
        self.unavailable = None;
        self.invalidate(now_ms);
    }

    /// The copy or the marks may lack changes, so the running pass proves nothing, and a repair must follow.
    pub(super) fn invalidate(&mut self, now_ms: i64) {
        if let Some(running) = self.running.take() {
            self.ended.push(running.pass.id);
            self.decline(&running.pass, now_ms);
        }
        (self.needs_repair, self.outcome) = (true, Outcome::Incomplete);
    }

    /// Gives a result to the request for a pass that will not finish.
    fn decline(&mut self, pass: &Pass, finished_ms: i64) {
        match pass.kind {
            Kind::Repair => self.repair_ticket = self.repair_ticket.max(pass.ticket),
            Kind::Verify => {
                let ticket = self.verification_ticket(pass);
                self.verification =
                    Some(PassResult { ticket, finished_ms, ..PassResult::default() });
            }
        }
    }

    fn verification_ticket(&self, pass: &Pass) -> u64 {
        self.verification.as_ref().map_or(0, |last| last.ticket).max(pass.ticket)
    }

    /// A new table must come from one of the databases of the other tables, if there are any.
    pub(super) fn inherit_origin(&mut self, known: &[String], origin: &str) {
        self.origin = known.iter().find(|known| *known == origin).or(known.first()).cloned();
    }

    pub(super) fn observe(&mut self, presence: Presence, now_ms: i64) {
        self.is_foreign = presence == Presence::Foreign;
        if presence != Presence::Own {
            self.invalidate(now_ms);
        }
        if presence == Presence::Missing {
            (self.key, self.obstacle, self.has_other_key, self.is_loaded) =
                (None, None, false, false);
            (self.inserted, self.deleted, self.faults) = (0, 0, 0);
        }
    }

    /// Returns whether a repair may write.
    pub(super) fn permits_repair(&mut self, obstacle: Option<String>, now_ms: i64) -> bool {
        self.obstacle = obstacle;
        if self.obstacle.is_some() {
            self.invalidate(now_ms);
        }
        self.obstacle.is_none()
    }

    /// Returns whether a message may reach the table. Otherwise it has had its whole effect.
    pub(super) fn admit(&mut self, message: &Message, presence: Presence, now_ms: i64) -> bool {
        if *self.table.get_or_insert_with(|| message.table.clone()) != message.table {
            self.unavailable = Some(format!("its topic has records of {}", message.table));
            self.invalidate(now_ms);
            return false;
        }
        self.observe(presence, now_ms);
        let origin = self.origin.get_or_insert_with(|| message.origin.clone());
        self.other_origin = (*origin != message.origin).then(|| message.origin.clone());
        if let Body::Changes { shape, .. } | Body::Begin { shape, .. } | Body::Chunk { shape, .. } =
            &message.body
        {
            self.has_other_key = self.key.as_ref().is_some_and(|key| *key != key_names(shape));
        }
        let is_blocked = self.other_origin.is_some() || self.has_other_key || self.is_foreign;
        if is_blocked {
            self.invalidate(now_ms);
        }
        match &message.body {
            Body::Changes { .. } => return !is_blocked && presence == Presence::Own,
            Body::Chunk { pass, .. } | Body::End { pass, .. } => {
                return self.running.as_ref().is_some_and(|running| {
                    running.pass.id == *pass && running.phase == Phase::Reading
                });
            }
            Body::Begin { pass, .. } => {
                self.unavailable = None;
                if !is_blocked && (presence == Presence::Own || pass.kind == Kind::Repair) {
                    return true;
                }
                self.decline(pass, now_ms);
            }
            Body::Unavailable { reason } => {
                self.unavailable = Some(reason.clone());
                self.invalidate(now_ms);
            }
            Body::Approve { token } if self.approval().as_ref() == Some(token) => self.approve(),
            Body::Approve { .. } => {}
        }
        false
    }

    /// The token of what waits for approval. It covers one database, one pass, or one cause.
    pub(super) fn approval(&self) -> Option<String> {
        let held = self.running.as_ref().filter(|running| running.phase == Phase::Held);
        let held = held.map(|running| format!("{}{}", names::PASS_TOKEN, running.pass.id));
        let cause = self.unavailable.as_ref().filter(|_| self.unavailable != self.dismissed);
        let origin = self.other_origin.as_deref().map(names::hash);
        origin.or(held).or_else(|| cause.map(String::as_str).map(names::hash))
    }

    fn approve(&mut self) {
        if self.other_origin.is_some() {
            self.origin = self.other_origin.take();
        } else if let Some(running) = &mut self.running
            && running.phase == Phase::Held
        {
            running.phase = Phase::Deleting(running.result.stale);
            (self.inserted, self.deleted) = (0, 0);
        } else {
            self.dismissed.clone_from(&self.unavailable);
        }
    }

    pub(super) fn begin(&mut self, pass: Pass, shape: &Shape, columns: &[Column]) {
        if let Some(old) = self.running.take() {
            self.ended.push(old.pass.id);
            self.needs_repair |= old.pass.kind == Kind::Repair;
        }
        self.ended.retain(|id| *id != pass.id);
        (self.key, self.dismissed) = (Some(key_names(shape)), None);
        self.checked_ms.get_or_insert(pass.started_ms);
        let ticket = match pass.kind {
            Kind::Verify => self.verification_ticket(&pass),
            Kind::Repair => {
                (self.needs_repair, self.repair_ticket) =
                    (false, self.repair_ticket.max(pass.ticket));
                self.repair_ticket
            }
        };
        let unchecked = columns.iter().filter(|column| column.rule.is_none()).take(MAX_NAMES);
        let unchecked_columns = unchecked.map(|column| column.name.clone()).collect();
        let result = PassResult { ticket, unchecked_columns, ..PassResult::default() };
        self.running = Some(Running {
            pass,
            phase: Phase::Reading,
            columns: columns.to_vec(),
            result,
            hidden: None,
        });
    }

    /// The target has rejected streamed changes. Only the first fault starts a repair, because most causes last.
    /// Only `writes` of the changes can add to known faults: a delete may be that of a row that was counted.
    pub(super) fn rejected(&mut self, count: u64, writes: u64) {
        if count > 0 {
            self.needs_repair |= self.faults == 0;
            let added = if self.faults == 0 { count } else { count.min(writes) };
            (self.faults, self.outcome) = (self.faults + added, Outcome::Different);
            if let Some(running) = &mut self.running {
                running.result.faults += count;
            }
        }
    }

    /// The source has listed `keys` rows. The copy has `rows`, of which `stale` have no mark.
    pub(super) fn end(
        &mut self,
        keys: u64,
        hidden: Option<String>,
        (rows, stale): (u64, u64),
        now_ms: i64,
    ) {
        let Some(running) = self.running.as_mut().filter(|running| running.result.rows == keys)
        else {
            return self.invalidate(now_ms);
        };
        running.result.stale = stale;
        running.hidden = hidden.or(running.hidden.take());
        let earlier = (rows + self.deleted).saturating_sub(self.inserted);
        let is_large = self.deleted + stale > (earlier / 4).max(SMALL_DELETION.min(earlier / 2));
        if running.pass.kind == Kind::Verify || stale == 0 {
            self.finish(now_ms);
        } else if is_large || running.hidden.is_some() {
            running.phase = Phase::Held;
        } else {
            running.phase = Phase::Deleting(stale);
            self.deleted += stale;
        }
    }

    /// The pass whose unmarked rows are being deleted, and how many more it may delete.
    pub(super) fn deletion(&self) -> Option<(u64, u64)> {
        match self.running.as_ref()? {
            Running { pass, phase: Phase::Deleting(left), .. } => Some((pass.id, *left)),
            _ => None,
        }
    }

    /// A page was deleted, after which `left` more rows may be, and unmarked rows remain if `has_more`.
    pub(super) fn deleted_page(&mut self, left: u64, has_more: bool, now_ms: i64) {
        match &mut self.running {
            _ if !has_more => self.finish(now_ms),
            Some(running) if left > 0 => running.phase = Phase::Deleting(left),
            // Rows were added after the count, so the guard has not seen them.
            _ => self.invalidate(now_ms),
        }
    }

    fn finish(&mut self, now_ms: i64) {
        let Some(Running { pass, mut result, hidden, .. }) = self.running.take() else {
            return;
        };
        let is_verification = pass.kind == Kind::Verify;
        let has_found = is_verification && result.missing + result.wrong + result.stale > 0;
        result.finished_ms = now_ms;
        result.outcome = if has_found || result.faults > 0 {
            Outcome::Different
        } else if hidden.is_some() || result.unchecked > 0 || !result.unchecked_columns.is_empty() {
            Outcome::Incomplete
        } else {
            Outcome::Equal
        };
        self.needs_repair |= has_found;
        self.rejection.take_if(|_| result.outcome != Outcome::Different);
        if result.outcome == Outcome::Equal {
            (self.last_equal_ms, self.needs_repair, self.obstacle) =
                (Some(pass.started_ms), false, None);
        }
        if !self.is_loaded || (is_verification && result.outcome != Outcome::Different) {
            (self.inserted, self.deleted) = (0, 0);
        }
        if !has_found {
            (self.faults, self.is_loaded) = (result.faults, true);
        }
        (self.outcome, self.hidden, self.checked_ms) = (result.outcome, hidden, Some(now_ms));
        self.ended.push(pass.id);
        match pass.kind {
            Kind::Verify => self.verification = Some(result),
            Kind::Repair => self.repair = Some(result),
        }
    }

    /// Whether the table needs a repair that nothing would block.
    pub(super) fn wants_repair(&self) -> bool {
        let causes = [&self.other_origin, &self.obstacle, &self.unavailable];
        let is_blocked =
            self.is_foreign || self.has_other_key || causes.iter().any(|cause| cause.is_some());
        self.needs_repair && self.running.is_none() && !is_blocked
    }
}

impl Running {
    /// Returns those of `indexes` whose rows are not among `found`, and how many of them are missing altogether. It
    /// notes the columns in which the others differ.
    pub(super) fn compare(
        &mut self,
        entries: &[Entry],
        indexes: &[usize],
        found: &[Digest],
    ) -> (Vec<usize>, u64) {
        let found: HashMap<_, _> = found.iter().map(|digest| (digest.key, digest)).collect();
        let (mut differing, mut missing) = (Vec::new(), 0);
        for &index in indexes {
            let Some(expected) = &entries[index].digest else {
                continue;
            };
            match found.get(&expected.key) {
                Some(actual) if actual.row == expected.row => continue,
                Some(actual) => {
                    let names = &mut self.result.columns;
                    for (column, (a, b)) in
                        self.columns.iter().zip(actual.columns.iter().zip(&expected.columns))
                    {
                        if a != b && names.len() < MAX_NAMES && !names.contains(&column.name) {
                            names.push(column.name.clone());
                        }
                    }
                }
                None => missing += 1,
            }
            differing.push(index);
        }
        (differing, missing)
    }

    /// The target could not mark `count` keys, so their rows would look stale.
    pub(super) fn unmarked(&mut self, count: u64) {
        if count > 0 {
            self.hidden = Some("some keys of the source do not fit the copy's key".into());
        }
    }
}
