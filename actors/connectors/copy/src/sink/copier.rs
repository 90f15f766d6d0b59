//! Applies the messages of one table to a [`Target`], each in one transaction with the table's [`State`].
//!
//! After an error, the caller rolls back, and reads the state from the target again.

use odeon_connect::{Bookmark, ConnectError, Result};
use odeon_connect_cdc::copy::digest::{Column, Digest};
use odeon_connect_cdc::copy::wire::{Body, Entry, Kind, Message, Pass, RowChange, Shape, Values};
use odeon_connect_sql::direct::Input;

use super::state::{Presence, State};

/// The most transactions of one deletion. Each may scan the whole table.
const MAX_PAGES: u64 = 8;

/// One table's copy, its marks and its row in the registry. Indexes refer to the rows of the last `bind`.
pub(super) trait Target {
    /// The rows that one transaction deletes, unless that would take more than [`MAX_PAGES`].
    const PAGE_ROWS: u64;

    /// With `locks`, the result holds until the transaction ends.
    async fn presence(&mut self, locks: bool) -> Result<Presence>;
    /// Names something that would carry a write to other tables.
    async fn obstacle(&mut self) -> Result<Option<String>>;
    /// Returns the reason if the database cannot have such a table.
    async fn create(&mut self, shape: &Shape) -> Result<Option<String>>;
    /// Adds missing columns and the table of a pass's marks. Returns the columns that `shape` lacks.
    async fn start(&mut self, pass: u64, shape: &Shape) -> Result<Vec<String>>;
    /// Whether the marks exist, and still have the types of the copy's key.
    async fn has_marks(&mut self, pass: u64) -> Result<bool>;
    async fn drop_marks(&mut self, pass: u64) -> Result<()>;
    /// Converts rows. It may alter the table, so it precedes the transaction.
    async fn bind(&mut self, shape: &Shape, rows: &[Input<'_>]) -> Result<()>;
    /// Starts a transaction, locks the stored state, and returns its version.
    async fn begin(&mut self) -> Result<u64>;
    /// Returns the number of rejected rows.
    async fn write(&mut self, indexes: &[usize]) -> Result<u64>;
    /// Why a row was rejected since the last call, without its values.
    fn take_rejection(&mut self) -> Option<String> {
        None
    }
    /// Returns the number of rejected keys.
    async fn mark(&mut self, pass: u64, indexes: &[usize]) -> Result<u64>;
    async fn digests(&mut self, columns: &[Column], indexes: &[usize]) -> Result<Vec<Digest>>;
    /// Counts all rows, and those without a mark.
    async fn count(&mut self, pass: u64) -> Result<(u64, u64)>;
    /// Deletes at most `limit` rows without a mark, and returns their number.
    async fn delete(&mut self, pass: u64, limit: u64) -> Result<u64>;
    async fn commit(&mut self, state: &State) -> Result<()>;
}

pub(super) struct Copier<'a, T> {
    pub(super) state: &'a mut State,
    pub(super) target: T,
    pub(super) now_ms: i64,
}

impl<T: Target> Copier<'_, T> {
    async fn lock_state(&mut self) -> Result<()> {
        match self.target.begin().await? == self.state.version {
            true => Ok(()),
            false => Err(ConnectError::retriable("another task has written to the copy")),
        }
    }

    /// Starts a transaction that may write the table.
    async fn lock_table(&mut self) -> Result<()> {
        self.lock_state().await?;
        if self.target.presence(true).await? != Presence::Own {
            return Err(ConnectError::retriable("the table was replaced during a write"));
        }
        if let Some(running) = &self.state.running
            && !self.target.has_marks(running.pass.id).await?
        {
            self.state.invalidate(self.now_ms);
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<()> {
        self.state.version += 1;
        self.state.rejection = self.target.take_rejection().or(self.state.rejection.take());
        self.target.commit(self.state).await
    }

    /// Stores a change of the state alone.
    pub(super) async fn save(&mut self) -> Result<()> {
        self.lock_state().await?;
        self.commit().await
    }

    /// Applies the message of the records from the offset `first` to `last`. `None` stands for an unreadable record.
    pub(super) async fn receive(
        &mut self,
        message: Option<&Message>,
        first: i64,
        last: Bookmark,
    ) -> Result<()> {
        if message.is_none() || first < self.state.next_offset {
            self.state.gap(self.now_ms);
        }
        match message {
            Some(message) => Box::pin(self.apply(message)).await?,
            None => self.lock_state().await?,
        }
        self.state.next_offset = last.offset + 1;
        self.state.last_record = Some((last.offset, last.checksum));
        self.commit().await
    }

    /// Leaves the message's transaction open.
    async fn apply(&mut self, message: &Message) -> Result<()> {
        let presence = self.target.presence(false).await?;
        if !self.state.admit(message, presence, self.now_ms) {
            return self.lock_state().await;
        }
        match &message.body {
            Body::Changes { shape, changes } => self.changes(shape, changes).await,
            Body::Begin { pass, shape, columns } => {
                self.start(*pass, shape, columns, presence).await?;
                self.lock_state().await
            }
            Body::Chunk { shape, entries, .. } => self.chunk(shape, entries).await,
            Body::End { pass, keys, hidden } => {
                self.lock_table().await?;
                if self.state.running.is_some() {
                    let counts = self.target.count(*pass).await?;
                    self.state.end(*keys, hidden.clone(), counts, self.now_ms);
                }
                Ok(())
            }
            Body::Unavailable { .. } | Body::Approve { .. } => self.lock_state().await,
        }
    }

    async fn start(
        &mut self,
        pass: Pass,
        shape: &Shape,
        columns: &[Column],
        presence: Presence,
    ) -> Result<()> {
        // Otherwise frequent passes would cancel every deletion.
        while self.state.deletion().is_some() {
            self.delete_page().await?;
        }
        // DDL is outside the transaction, so a replaced task must stop here, and a dropped table must be forgotten.
        self.save().await?;
        if presence == Presence::Missing {
            self.state.unavailable = self.target.create(shape).await?;
            if self.state.unavailable.is_some() {
                return Ok(());
            }
        }
        self.state.extra_columns = self.target.start(pass.id, shape).await?;
        self.state.begin(pass, shape, columns);
        if pass.kind == Kind::Repair {
            self.may_repair().await?;
        }
        Ok(())
    }

    async fn may_repair(&mut self) -> Result<bool> {
        let obstacle = self.target.obstacle().await?;
        Ok(self.state.permits_repair(obstacle, self.now_ms))
    }

    async fn changes(&mut self, shape: &Shape, changes: &[RowChange]) -> Result<()> {
        let inputs: Vec<_> = changes.iter().map(change_input).collect();
        self.target.bind(shape, &inputs).await?;
        self.lock_table().await?;
        let mut indexes = Vec::from_iter(0..inputs.len());
        let rejected = self.target.write(&indexes).await?;
        indexes.retain(|index| matches!(inputs[*index], Input::Row(..)));
        self.state.rejected(rejected, indexes.len() as u64);
        if let Some(running) = &mut self.state.running {
            let unmarked = self.target.mark(running.pass.id, &indexes).await?;
            running.unmarked(unmarked);
        }
        Ok(())
    }

    async fn chunk(&mut self, shape: &Shape, entries: &[Entry]) -> Result<()> {
        let inputs: Vec<_> = entries.iter().map(entry_input).collect();
        self.target.bind(shape, &inputs).await?;
        self.lock_table().await?;
        let Some(running) = &mut self.state.running else {
            return Ok(());
        };
        let mut indexes = Vec::from_iter(0..entries.len());
        let unmarked = self.target.mark(running.pass.id, &indexes).await?;
        running.unmarked(unmarked);
        let is_repair = running.pass.kind == Kind::Repair;
        let found = match is_repair && !self.state.is_loaded {
            true => Vec::new(),
            false => self.target.digests(&running.columns, &indexes).await?,
        };
        let (differing, missing) = running.compare(entries, &indexes, &found);
        let result = &mut running.result;
        result.rows += entries.len() as u64;
        result.unchecked += entries.iter().filter(|entry| entry.digest.is_none()).count() as u64;
        result.missing += missing;
        result.wrong += differing.len() as u64 - missing;
        if !is_repair {
            return Ok(());
        }
        if self.state.is_loaded {
            self.state.inserted += missing;
        }
        // Only a row that was found equal in every column stays as it is.
        if result.unchecked_columns.is_empty() {
            indexes.retain(|index| {
                entries[*index].digest.is_none() || differing.binary_search(index).is_ok()
            });
        }
        self.repair(entries, &indexes).await
    }

    /// Writes rows, and reads them back.
    async fn repair(&mut self, entries: &[Entry], indexes: &[usize]) -> Result<()> {
        // The first load has just created its table.
        if indexes.is_empty() || (self.state.is_loaded && !self.may_repair().await?) {
            return Ok(());
        }
        let mut rows = indexes.to_vec();
        rows.retain(|index| matches!(entries[*index].values, Values::Row(_)));
        let rejected = self.target.write(&rows).await?;
        if let Some(running) = &mut self.state.running {
            let found = self.target.digests(&running.columns, indexes).await?;
            let (differing, _) = running.compare(entries, indexes, &found);
            running.result.faults += rejected.max(differing.len() as u64);
        }
        Ok(())
    }

    async fn delete_page(&mut self) -> Result<()> {
        self.lock_table().await?;
        if let Some((pass, allowed)) = self.state.deletion()
            && self.may_repair().await?
        {
            let stale = self.state.running.as_ref().map_or(0, |running| running.result.stale);
            let limit = allowed.min(T::PAGE_ROWS.max(stale.div_ceil(MAX_PAGES)));
            let deleted = self.target.delete(pass, limit).await?;
            let left = allowed.saturating_sub(limit);
            let has_more = (deleted == limit && left > 0) || self.target.count(pass).await?.1 > 0;
            self.state.deleted_page(left, has_more, self.now_ms);
        }
        self.commit().await
    }

    /// Does what no record starts: it notices a dropped or unblocked table, deletes a page, and drops old marks.
    pub(super) async fn maintain(&mut self) -> Result<()> {
        let before = self.state.clone();
        let presence = self.target.presence(false).await?;
        self.state.observe(presence, self.now_ms);
        if self.state.obstacle.is_some() {
            self.state.obstacle = self.target.obstacle().await?;
        }
        for pass in &before.ended {
            self.target.drop_marks(*pass).await?;
        }
        self.state.ended.retain(|pass| !before.ended.contains(pass));
        if self.state.deletion().is_some() {
            self.delete_page().await?;
        } else if *self.state != before {
            self.save().await?;
        }
        Ok(())
    }
}

fn change_input(change: &RowChange) -> Input<'_> {
    match change {
        RowChange::Write { row, unavailable } => Input::Row(row, unavailable),
        RowChange::Delete { key } => Input::Key(key),
        RowChange::Truncate => Input::Truncate,
    }
}

fn entry_input(entry: &Entry) -> Input<'_> {
    match &entry.values {
        Values::Row(row) => Input::Row(row, &[]),
        Values::Key(key) => Input::Key(key),
    }
}
