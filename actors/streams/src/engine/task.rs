//! Everything of a task that changes, as its operators see it.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::Bytes;

use super::calls::CallQueues;
use super::open::Open;
use super::pacing::Pacing;
use super::program::{Event, Fault, Flow, NodeId, Program};
use super::times::Times;
use super::{Counters, DropReason, EngineConfig, Headers, Stores, WarningLimit};
use crate::durable::activity::Activity;
use crate::state::cache::AnyCache;
use crate::{
    BoxError, Description, Error, PartitionCounts, RecordHeader, StoreId, TaskId, TopicId, Topology,
};

/// The index of a committed time or counter. It starts at -1 and never decreases.
pub(crate) type Clock = usize;
pub(crate) const STREAM_TIME: Clock = 0;
/// Numbers the rows that would otherwise have equal keys.
const SEQUENCE: Clock = 1;
/// The names of the clocks that every task has.
pub(crate) const TASK_CLOCKS: [&str; 2] = ["task/stream-time", "task/sequence"];

/// The input record that caused the work in progress.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    /// Its topic and offset. `None` for a timer.
    pub(crate) at: Option<(TopicId, i64)>,
    pub(crate) headers: Headers,
    pub(crate) schema_ids: Option<Arc<super::schema_ids::SchemaIds>>,
}

/// The bytes and the time of an input record, for its dead letter.
#[derive(Debug, Clone, Default)]
pub(crate) struct Raw {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) timestamp: i64,
}

pub(crate) struct TaskState {
    pub(crate) id: TaskId,
    pub(crate) description: Arc<Description>,
    pub(super) program: Arc<Program>,
    pub(crate) partitions: PartitionCounts,
    pub(crate) config: EngineConfig,
    /// The wall clock.
    pub(crate) now: i64,
    /// The highest time that each clock has observed.
    pub(crate) clocks: Vec<i64>,
    /// The limit that watermarks have set for each clock, or `i64::MAX`.
    pub(super) limits: Vec<i64>,
    /// Whether a key of a store that can be queried was outside the partition that murmur2 gives it.
    pub(super) has_misplaced_keys: bool,
    pub(super) pacing: Pacing,
    pub(crate) open: Open,
    pub(crate) counters: Counters,
    pub(crate) origin: Origin,
    /// Only while the input record itself is processed, or the result of its call.
    pub(crate) raw: Option<Raw>,
    pub(crate) calls: CallQueues,
    pub(crate) actors: Activity,
    /// The decoded rows of each store.
    pub(crate) caches: Vec<Option<Box<dyn AnyCache>>>,
    pub(crate) cache_used: usize,
    /// For each store that holds results back, a lower bound of the time at which the first is due.
    /// It is 0 until the store has been read, and `i64::MAX` if nothing is held.
    pub(crate) first_due: Vec<i64>,
    /// Whether an operator may have results that are due, because the bundle was full or the task has started.
    pub(crate) backlog: bool,
    pub(crate) commit_requested: bool,
    /// Each processor, while it is not running.
    pub(crate) processors: Vec<Option<Box<dyn Any + Send>>>,
    /// The next wall-clock punctuation of each processor that has one.
    pub(crate) punctuations: BTreeMap<NodeId, i64>,
    buffers: Vec<Vec<u8>>,
    /// Limits the warnings for each reason to drop a record.
    pub(super) drop_warnings: [WarningLimit; DropReason::ALL.len()],
}

impl TaskState {
    pub(super) fn new(
        topology: &Topology,
        id: TaskId,
        partitions: PartitionCounts,
        config: EngineConfig,
        times: Times,
    ) -> Self {
        let program = Arc::clone(&topology.programs[id.sub_topology]);
        let stores = topology.description.stores.len();
        Self {
            id,
            description: Arc::clone(&topology.description),
            partitions,
            config,
            now: 0,
            clocks: times.clocks,
            limits: times.limits,
            has_misplaced_keys: times.has_misplaced_keys,
            pacing: Pacing::default(),
            open: Open::new(stores),
            counters: Counters::default(),
            origin: Origin::default(),
            raw: None,
            calls: CallQueues::default(),
            actors: Activity::default(),
            caches: (0..stores).map(|_| None).collect(),
            cache_used: 0,
            first_due: vec![0; stores],
            backlog: true,
            commit_requested: false,
            processors: program.names.iter().map(|_| None).collect(),
            punctuations: BTreeMap::new(),
            buffers: Vec::new(),
            drop_warnings: Default::default(),
            program,
        }
    }

    #[inline]
    pub(crate) fn stream_time(&self) -> i64 {
        self.clocks[STREAM_TIME]
    }

    /// The time of a clock: the highest that it has observed, but at most the watermark.
    #[inline]
    pub(crate) fn time(&self, clock: Clock) -> i64 {
        self.clocks[clock].min(self.limits[clock])
    }

    /// Raises a clock to `time`, and returns its [time](Self::time).
    #[inline]
    pub(crate) fn observe(&mut self, clock: Clock, time: i64) -> i64 {
        self.clocks[clock] = time.max(self.clocks[clock]);
        self.time(clock)
    }

    pub(crate) fn next_sequence(&mut self) -> i64 {
        self.clocks[SEQUENCE] += 1;
        self.clocks[SEQUENCE]
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        let bytes = self.open.bytes();
        bytes >= self.config.bundle_bytes && bytes > 0 || self.actors.is_full()
    }

    /// The headers of the next output.
    pub(crate) fn headers(&self) -> &[RecordHeader] {
        self.origin.headers.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Runs `write` with other headers for its outputs.
    pub(crate) fn with_headers(
        &mut self,
        headers: Vec<RecordHeader>,
        write: impl FnOnce(&mut Self) -> Flow,
    ) -> Flow {
        let own = self.origin.headers.replace(Arc::new(headers));
        let written = write(self);
        self.origin.headers = own;
        written
    }

    /// Whether the task may continue after a record fails, so that the record must leave no half-updated row.
    #[inline]
    pub(crate) fn may_skip(&self) -> bool {
        self.program.handler.is_some()
    }

    /// An empty buffer. [`TaskState::recycle`] saves its allocation for the next use.
    #[inline]
    pub(crate) fn buffer(&mut self) -> Vec<u8> {
        self.buffers.pop().unwrap_or_default()
    }

    #[inline]
    pub(crate) fn recycle(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.buffers.push(buffer);
    }

    pub(super) fn next_punctuation(&self) -> Option<i64> {
        self.punctuations.values().min().copied()
    }

    pub(super) fn held_until(&self) -> Option<i64> {
        self.first_due.iter().copied().filter(|due| (1..i64::MAX).contains(due)).min()
    }

    /// The error for a cached row that cannot be written.
    #[cold]
    pub(crate) fn unwritable(&self, store: StoreId, fault: &Fault) -> Error {
        Error::Store {
            store: self.description.stores[store].name.clone(),
            reason: format!("a row cannot be written: {fault}"),
        }
    }

    /// The fatal fault for a row that does not decode.
    #[cold]
    pub(crate) fn corrupt(&self, store: StoreId, error: BoxError) -> Fault {
        crate::state::codec::undecodable(&self.description.stores[store].name, &error).into()
    }
}

/// Receives a row's key and value, and returns whether to continue.
type Visitor<'v> = &'v mut dyn FnMut(&mut Task<'_>, &[u8], &[u8]) -> Flow<bool>;

/// A task's state together with its stores.
pub(crate) struct Task<'a> {
    state: &'a mut TaskState,
    stores: &'a dyn Stores,
}

impl Deref for Task<'_> {
    type Target = TaskState;

    #[inline]
    fn deref(&self) -> &TaskState {
        self.state
    }
}

impl DerefMut for Task<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut TaskState {
        self.state
    }
}

impl<'a> Task<'a> {
    pub(super) fn new(state: &'a mut TaskState, stores: &'a dyn Stores) -> Self {
        Self { state, stores }
    }

    pub(crate) fn reborrow(&mut self) -> Task<'_> {
        Task::new(self.state, self.stores)
    }

    pub(crate) fn get(&self, store: StoreId, key: &[u8]) -> Flow<Option<Bytes>> {
        Ok(self.open.get(self.stores, store, key)?)
    }

    /// The first `limit` rows with `from <= key < to`.
    pub(crate) fn scan(
        &mut self,
        store: StoreId,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Flow<Vec<(Bytes, Bytes)>> {
        Ok(self.state.open.scan(self.stores, store, (from, to), limit)?)
    }

    /// Visits the rows with `from <= key < to` until `visit` returns false. It reads them in growing pages,
    /// so `visit` may change the store.
    pub(crate) fn for_each(
        &mut self,
        store: StoreId,
        (from, to): (&[u8], Option<&[u8]>),
        visit: Visitor<'_>,
    ) -> Flow {
        let mut limit = 4;
        let mut rows = self.scan(store, from, to, limit)?;
        loop {
            for (key, value) in &rows {
                if !visit(self, key, value)? {
                    return Ok(());
                }
            }
            let Some((last, _)) = rows.last().filter(|_| rows.len() == limit) else {
                return Ok(());
            };
            limit = (limit * 4).min(1024);
            rows = self.scan(store, &[&last[..], &[0]].concat(), to, limit)?;
        }
    }

    /// Passes on every change that the cache holds back.
    pub(super) fn flush(&mut self, program: &Program) -> Result<(), Error> {
        (self.origin, self.raw) = (Origin::default(), None);
        let started = self.pacing.elapsed();
        program.notify(Event::Flush, self)?;
        // A store that processors share may have been written again after its own flush.
        while self.caches.iter().flatten().any(|cache| cache.is_dirty()) {
            program.notify(Event::Flush, self)?;
        }
        self.record_flush(started);
        Ok(())
    }

    #[inline]
    pub(super) fn limit_cache(&mut self, program: &Program) -> Result<(), Error> {
        if self.cache_used > self.config.cache_bytes { self.evict(program) } else { Ok(()) }
    }

    /// Shrinks the caches to half of their limit, so that the cost of a sweep is spread over many records.
    fn evict(&mut self, program: &Program) -> Result<(), Error> {
        self.flush(program)?;
        let state = &mut *self.state;
        let keep = (state.config.cache_bytes / 2) as f64 / state.cache_used.max(1) as f64;
        state.cache_used = 0;
        for (store, cache) in state.caches.iter_mut().enumerate() {
            if let Some(cache) = cache {
                state.open.index(store);
                state.cache_used += cache.shrink(keep);
            }
        }
        Ok(())
    }
}
