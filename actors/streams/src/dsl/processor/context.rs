//! What a processor can see and do.

use std::fmt;
use std::ops::RangeBounds;
use std::sync::Arc;

use odeon_client::RecordHeader;

use super::schedules::Schedules;
use super::{Every, Schedule, Store};
use crate::dsl::stream::check_time;
use crate::engine::Headers;
use crate::engine::program::{FaultKind, Flow, Out};
use crate::engine::task::Task;
use crate::query::byte_range;
use crate::state::codec::timed_value;
use crate::state::rows::Rows;
use crate::{Data, Error, Key, Record, RecordPosition, StoreId, Stored, TaskId};

/// A [`Processor`](super::Processor)'s access to its task. `K` and `V` are the types that it forwards.
///
/// An error of a store, or of an operator after the processor, stops the task even if the processor ignores it.
pub struct Context<'a, K, V> {
    task: Task<'a>,
    out: &'a Out<K, V>,
    stores: &'a [StoreId],
    schedules: &'a mut Schedules,
    /// The headers before the processor changed them.
    headers: Headers,
    fatal: Option<Error>,
}

impl<K, V> fmt::Debug for Context<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("task", &self.task.id).finish_non_exhaustive()
    }
}

impl<'a, K: Data, V: Data> Context<'a, K, V> {
    pub(super) fn new(
        task: Task<'a>,
        out: &'a Out<K, V>,
        stores: &'a [StoreId],
        schedules: &'a mut Schedules,
    ) -> Self {
        Self { headers: task.origin.headers.clone(), task, out, stores, schedules, fatal: None }
    }

    pub(super) fn finish(mut self) -> Flow {
        self.task.origin.headers = self.headers;
        self.fatal.map_or(Ok(()), |error| Err(error.into()))
    }

    fn checked<T>(&mut self, result: Flow<T>) -> Result<T, Error> {
        result.map_err(|fault| match *fault {
            FaultKind::Fatal(error) => self.fatal.get_or_insert(error).clone(),
            FaultKind::Record(_, cause) => Error::Usage(cause.to_string()),
        })
    }

    /// Passes a record to the next operators, which process it before this returns.
    ///
    /// # Errors
    /// If the timestamp is negative, or a later operator stops the task.
    pub fn forward(&mut self, record: Record<K, V>) -> Result<(), Error> {
        let result =
            check_time(record.timestamp).and_then(|()| self.out.send(record, &mut self.task));
        self.checked(result)
    }

    fn with_rows<L, W: Stored, T>(
        &mut self,
        store: Store<L, W>,
        run: impl FnOnce(Rows<W>, &mut Task<'a>) -> Flow<T>,
    ) -> Result<T, Error> {
        let result = match self.stores.contains(&store.id) {
            true => run(Rows::new(store.id), &mut self.task),
            false => {
                let name = self
                    .task
                    .description
                    .stores
                    .get(store.id)
                    .map_or("of another plan", |store| &store.name);
                Err(Error::Topology(format!(
                    "a processor uses store {name}, which was not passed to `process`"
                ))
                .into())
            }
        };
        self.checked(result)
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// If the store fails, or was not passed to [`Stream::process`](crate::Stream::process).
    pub fn get<L: Key, W: Stored>(
        &mut self,
        store: Store<L, W>,
        key: &L,
    ) -> Result<Option<W>, Error> {
        self.with_rows(store, |rows, task| Ok(rows.get(key, task)?.map(|(value, _)| value.clone())))
    }

    /// Sets the value of a key.
    ///
    /// # Errors
    /// As for [`Context::get`], or if the row exceeds `max_record_bytes` and the plan has an error handler.
    pub fn put<L: Key, W: Stored>(
        &mut self,
        store: Store<L, W>,
        key: &L,
        value: W,
    ) -> Result<(), Error> {
        self.write(store, key, Some(value))
    }

    /// Deletes a key.
    ///
    /// # Errors
    /// As for [`Context::get`].
    pub fn delete<L: Key, W: Stored>(&mut self, store: Store<L, W>, key: &L) -> Result<(), Error> {
        self.write(store, key, None)
    }

    fn write<L: Key, W: Stored>(
        &mut self,
        store: Store<L, W>,
        key: &L,
        value: Option<W>,
    ) -> Result<(), Error> {
        self.with_rows(store, |rows, task| {
            rows.check(|row, _| key.encode(row), value.as_ref(), task)?;
            let (index, time) =
                (rows.reserve(&crate::key::encoded(key), true, task), task.stream_time());
            rows.set(index, value, time, task);
            Ok(())
        })
    }

    /// Returns the first `limit` rows of the task in a range of keys, such as `..` or `from..to`. The order is
    /// that of the encoded keys, in which negative numbers come after positive ones.
    ///
    /// # Errors
    /// As for [`Context::get`].
    pub fn range<L: Key, W: Stored>(
        &mut self,
        store: Store<L, W>,
        keys: impl RangeBounds<L>,
        limit: usize,
    ) -> Result<Vec<(L, W)>, Error> {
        let (from, to) = byte_range(&keys);
        self.with_rows(store, |rows, task| {
            rows.flush(task, None)?;
            let found = task.scan(rows.store, &from, to.as_deref(), limit)?;
            let found =
                found.iter().map(|(key, value)| Ok((L::decode(key)?, timed_value(value)?.0)));
            found.collect::<Result<_, _>>().map_err(|error| task.corrupt(rows.store, error))
        })
    }

    /// Makes the task call [`Processor::punctuate`](super::Processor::punctuate). Schedules are not stored: after
    /// a restart, the processor's `start` makes them again.
    pub fn schedule(&mut self, every: Every) -> Schedule {
        self.schedules.add(every, self.task.now)
    }

    /// Ends a schedule.
    pub fn cancel(&mut self, schedule: Schedule) {
        self.schedules.cancel(schedule);
    }

    /// Requests a commit after the current input record, instead of at the end of the commit interval.
    pub fn commit(&mut self) {
        self.task.commit_requested = true;
    }

    /// The task.
    pub fn task(&self) -> TaskId {
        self.task.id
    }

    /// The topic, partition and offset of the input record. `None` in a punctuation.
    pub fn position(&self) -> Option<RecordPosition> {
        self.task.position()
    }

    /// The highest time that the task has processed, or -1 before its first record.
    pub fn stream_time(&self) -> i64 {
        self.task.stream_time()
    }

    /// The wall clock in milliseconds since the Unix epoch, as of the start of the current batch.
    pub fn wall_clock(&self) -> i64 {
        self.task.now
    }

    /// The headers of the current record.
    pub fn headers(&self) -> &[RecordHeader] {
        self.task.origin.headers.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The headers, to change them for the records that this call forwards from now on.
    pub fn headers_mut(&mut self) -> &mut Vec<RecordHeader> {
        Arc::make_mut(self.task.origin.headers.get_or_insert_default())
    }
}
