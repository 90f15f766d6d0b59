//! The stream's transactions and row changes as events.

use bytes::Bytes;
use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::{Change, Events, Incremental, SnapshotMark, TableId};

use super::Stream;
use crate::ambiguity::Effect;
use crate::inventory::State;
use crate::layout::Layout;
use crate::pgoutput::{self, Logical};
use crate::position::{ChangeId, Lsn};
use crate::reader::{Place, sequence};
use crate::truncation;

impl Stream {
    /// Handles a message of `pgoutput`. `oversized` is its length if only its start was read.
    pub(super) async fn logical(
        &mut self,
        lsn: Lsn,
        data: Bytes,
        oversized: Option<usize>,
    ) -> Result<()> {
        match pgoutput::logical(data)? {
            Logical::Begin { xid, commit, commit_time_us } => {
                self.monitor.unconfirmed.push(xid);
                if !self.reader.inventory.needs_review {
                    self.monitor.check_early();
                }
                (self.commit_lsn, self.has_new_rows) = (commit, false);
                let position = &mut self.reader.position;
                position.seen = position.seen.max(Lsn(commit.0.saturating_add(1)));
                self.transaction =
                    Some(Place { time_us: commit_time_us, xid: xid.into(), ..Place::default() });
            }
            Logical::Origin { lsn, name } => self.place()?.origin = Some((name.into(), lsn)),
            Logical::Commit { end } => {
                self.commit(end)?;
                self.advance_monitor().await?;
            }
            Logical::Relation(relation) => self.relations.announce(relation),
            Logical::Type { oid, schema, name } => {
                self.reader.base_types.extend(schema.is_empty().then_some((oid, name)))
            }
            Logical::Row { relation, kind, rest } => {
                let id = self.next_change(lsn)?;
                if self.is_wanted(id) {
                    self.resolve(relation, id).await?;
                    self.check(
                        relation,
                        id,
                        if kind == b'D' { Effect::Removal } else { Effect::Write },
                    )?;
                    self.row(relation, id, oversized.map_or(Ok((kind, rest)), Err)).await?;
                }
                self.has_new_rows |= kind != b'D';
                self.advance(id);
            }
            Logical::Truncate(truncated) => {
                let id = self.next_change(lsn)?;
                for relation in &truncated {
                    self.resolve(*relation, id).await?;
                    self.check(*relation, id, Effect::Removal)?;
                }
                for relation in
                    Box::pin(truncation::emptied(&mut self.reader, &truncated, id.xid)).await?
                {
                    self.emit(relation, Change::Truncate, id)?;
                }
                self.advance(id);
            }
            Logical::Ignored => {}
        }
        Ok(())
    }

    async fn resolve(&mut self, relation: u32, id: ChangeId) -> Result<()> {
        if !self.relations.is_resolved(relation, id.xid, self.commit_lsn) {
            Box::pin(self.relations.resolve(
                &mut self.reader,
                &self.monitor.layout,
                relation,
                id.xid,
            ))
            .await?;
        }
        Ok(())
    }

    fn check(&mut self, relation: u32, id: ChangeId, effect: Effect) -> Result<()> {
        if self.is_written(id) {
            return Ok(());
        }
        self.relations.check(&mut self.reader, relation, id.xid, effect)
    }

    /// `message` is the kind and the rest of the message, or the length of one that is too large.
    async fn row(
        &mut self,
        relation: u32,
        id: ChangeId,
        message: Result<(u8, Bytes), usize>,
    ) -> Result<()> {
        let (is_new, reader) = (!self.is_written(id), &mut self.reader);
        let Some(table) = self.relations.captured(relation) else {
            return Ok(());
        };
        let change = match message {
            Ok((kind, rest)) => {
                let row = pgoutput::row_change(kind, rest)?;
                if is_new
                    && self.has_new_rows
                    && let Some(condition) = table.contested_key(&row)
                {
                    reread_key(
                        &mut reader.incremental,
                        TableId::new(&table.schema, &table.name),
                        condition,
                    )?;
                }
                match table.change(&reader.emitter, row) {
                    Err(error) if reader.tolerates(&error) => {
                        return reader
                            .incremental
                            .skipped(TableId::new(&table.schema, &table.name), &error);
                    }
                    change => change?,
                }
            }
            Err(bytes) if is_new => {
                return Box::pin(reader.reject_oversized(table.events.topic(), bytes)).await;
            }
            Err(_) => return Ok(()),
        };
        if let Some(condition) = table.moved_row.take().filter(|_| is_new) {
            let reason = "an update changed a key, and the log lacks a large value of the row";
            reader.incremental.repair_rows(
                TableId::new(&table.schema, &table.name),
                condition,
                reason,
            )?;
        }
        if let Some(unavailable) = &mut table.unavailable {
            let name = TableId::new(&table.schema, &table.name);
            let is_missing =
                reader.inventory.get(relation).is_some_and(|entry| entry.state != State::Complete);
            unavailable.is_reread = reader.incremental.is_queued(&name)
                || is_missing && reader.incremental.repairs(&name);
        }
        if let Some(signal) =
            reader.incremental.signal_in(&table.events, &change).filter(|_| is_new)
        {
            let mut session = Box::pin(reader.take_session()).await?;
            let layout = Box::pin(Layout::read(&mut session, &reader.options)).await?;
            reader.keep_session(session);
            reader.incremental.apply_row(&signal, &layout.names());
        }
        if let Change::Update { before: Some(before), after } = &change
            && table
                .events
                .key_columns()
                .iter()
                .any(|column| before.get(*column) != after.get(*column))
        {
            self.check(relation, id, Effect::Removal)?;
        }
        self.emit(relation, change, id)
    }

    fn place(&mut self) -> Result<&mut Place> {
        let outside = || ConnectError::retriable("PostgreSQL sent a change outside a transaction");
        self.transaction.as_mut().ok_or_else(outside)
    }

    fn next_change(&mut self, lsn: Lsn) -> Result<ChangeId> {
        let id = ChangeId::after(self.last_change, self.place()?.xid as u32, lsn);
        self.last_change = Some(id);
        let time_us = self.place()?.time_us;
        if let Some(witness) = &mut self.reader.position.witness {
            (witness.since, witness.transaction) = (self.commit_lsn.0, Some((id.xid, time_us)));
        }
        Ok(id)
    }

    fn is_written(&self, id: ChangeId) -> bool {
        self.written.is_some_and(|written| written.covers(id))
    }

    /// A change that was written before is decoded again only if the transaction's events are counted.
    fn is_wanted(&self, id: ChangeId) -> bool {
        !self.is_written(id) || self.reader.options.transaction_topic.is_some()
    }

    fn advance(&mut self, id: ChangeId) {
        if !self.is_written(id) {
            (self.reader.position.change, self.has_moved) = (Some(id), true);
        }
    }

    fn emit(&mut self, relation: u32, change: Change, id: ChangeId) -> Result<()> {
        let place = Place {
            lsn: id.lsn,
            sequence: sequence(self.last_commit, id.lsn),
            ..self.place()?.clone()
        };
        let (is_written, reader) = (self.is_written(id), &mut self.reader);
        let Some(table) = self.relations.captured(relation) else {
            return Ok(());
        };
        let unavailable = table.unavailable.take().unwrap_or_default();
        // The held chunk has the row as it was before this change. That state goes first, because the change may lack
        // large values.
        let is_held =
            |held: &TableId| *held.table == *table.name && *held.namespace == *table.schema;
        if reader.incremental.held().is_some_and(is_held) && !self.monitor.chunk_view.sees(id.xid) {
            let rows = match table.has_key_in_log() {
                true => reader.incremental.supersede(&table.events, &change),
                false => reader.incremental.release(),
            };
            reader.write_rows(rows)?;
        }
        if reader.options.transaction_topic.is_some() {
            reader.emitter.in_transaction(format!("{}:{}", id.xid, id.lsn.0), place.time_us);
        }
        let source = reader.source(
            [table.schema.clone(), table.name.clone()],
            SnapshotMark::False,
            place,
        )?;
        let events = if is_written { &mut Events::default() } else { &mut reader.events };
        reader.emitter.emit_partial(&table.events, change, &unavailable, source, events)
    }

    fn commit(&mut self, end: Lsn) -> Result<()> {
        let xid = self.place()?.xid;
        let reader = &mut self.reader;
        if reader.options.transaction_topic.is_some() {
            reader.emitter.end_transaction(&format!("{xid}:{}", end.0), &mut reader.events)?;
        }
        (reader.position.commit, reader.position.change) = (end.max(reader.position.commit), None);
        (self.transaction, self.last_commit, self.has_moved) = (None, Some(end), true);
        Ok(())
    }
}

/// Restores a row that a delete of its key removes from the topic, as `UPDATE t SET id = id + 1` does.
fn reread_key(incremental: &mut Incremental, table: TableId, condition: String) -> Result<()> {
    let reason = "an event deletes a deferrable key that another row may have taken";
    if !incremental.repairs(&table) {
        incremental.problems().mark_incomplete(Some(&table), reason);
    }
    incremental.repair_rows(table, condition, reason)
}
