//! The engine of a task: records and time in, bundles out. It does no I/O.
//!
//! Applications do not need this module. The runtime and the test [`Driver`](crate::Driver) are built on it.
//!
//! Outputs and changed rows collect in the open bundle. The runtime commits a sealed bundle whole, so no user code runs
//! inside a transaction. When time jumps, operators release results only until the bundle is full, and continue before
//! the next input record.

mod bundle;
pub(crate) mod calls;
mod failures;
pub(crate) mod open;
pub(crate) mod output;
mod pacing;
pub(crate) mod program;
mod schema_ids;
pub(crate) mod source;
mod stores;
pub(crate) mod task;
pub(crate) mod times;
mod watermarks;

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

pub(crate) use bundle::Headers;
pub use bundle::{
    Bundle, Counters, DropReason, Input, Output, RowChange, StoreChanges, expiry_notice,
};
pub(crate) use failures::WarningLimit;
pub use stores::{MemoryStores, Stores};
pub(crate) use watermarks::Watermark;

use self::program::{Event, Program};
use self::source::Source;
use self::task::{Task, TaskState};
use self::times::Times;
use crate::durable::activity::Activity;
use crate::durable::last_command::LAST_OFFSET;
use crate::time::millis;
use crate::{Error, PartitionCounts, StoreId, TaskId, Topology};

/// The settings of one task's engine.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct EngineConfig {
    /// Memory for decoded rows, in bytes (`statestore.cache.max.bytes`). With a cache, a table passes on only
    /// the last update of each key in a bundle. With 0 it passes on every update. Default: 10 MiB.
    pub cache_bytes: usize,
    /// The size at which the open bundle is full, in bytes. Default: 4 MiB.
    pub bundle_bytes: usize,
    /// How long to wait for an input that is caught up while another has records (`max.task.idle.ms`).
    /// `None` does not even wait for an input that lags. Default: zero.
    pub max_task_idle: Option<Duration>,
    /// Once all inputs have been caught up and empty for this long, stream time advances with the wall clock.
    /// Default: `None`, so that only records advance it.
    pub advance_when_idle: Option<Duration>,
    /// A record whose time is further ahead of the wall clock goes to the error handler. Default: one hour.
    pub max_future: Option<Duration>,
    /// A record whose result or row is larger goes to the error handler, in bytes. Default: 1 MiB.
    pub max_record_bytes: usize,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self {
            cache_bytes: 10 << 20,
            bundle_bytes: 4 << 20,
            max_task_idle: Some(Duration::ZERO),
            advance_when_idle: None,
            max_future: Some(Duration::from_secs(3600)),
            max_record_bytes: 1 << 20,
        }
    }
}

/// Why [`Engine::process`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Nothing is left to do until new input arrives, a call ends or [`Engine::next_wakeup`] is reached.
    Idle,
    /// It reached the limit of records. Call it again.
    More,
    /// The bundle is full, or a processor requested a commit. Seal it, then call `process` again.
    Full,
}

/// The result of [`Engine::seal`].
#[derive(Debug)]
pub enum Sealed {
    /// Nothing has happened since the last seal.
    Empty,
    /// The sealed bundle. From now on the stores must show its changes.
    Bundle(Box<Bundle>),
    /// Calls are in flight. Wait for [`Engine::poll_calls`] or [`Engine::next_wakeup`], then seal again.
    Calls,
}

/// Runs one task. After any error, drop it and create another from the committed state.
///
/// Panics of user code are caught and go to the error handler. Times are milliseconds since the Unix epoch.
pub struct Engine {
    program: Arc<Program>,
    sources: Vec<Source>,
    state: TaskState,
    started: bool,
    /// The wall-clock time since which a source that is caught up has held back the others.
    waiting_since: Option<i64>,
    /// The wall-clock time and the stream time at which all sources became idle.
    idle_since: Option<(i64, i64)>,
    /// Whether a position or a time has changed since the last seal.
    moved: bool,
    /// Whether the last bundle left results that were due.
    sealed_backlog: bool,
    watermarks: watermarks::Watermarks,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("task", &self.state.id).finish_non_exhaustive()
    }
}

/// How often stream time advances while it follows the wall clock, in milliseconds.
const IDLE_STEP: i64 = 100;

impl Engine {
    /// Creates the engine of a task. `metadata` has that of each of its committed offsets.
    pub fn new<'a>(
        topology: &Topology,
        id: TaskId,
        partitions: &PartitionCounts,
        metadata: impl IntoIterator<Item = &'a str>,
        config: EngineConfig,
    ) -> Self {
        let program = Arc::clone(&topology.programs[id.sub_topology]);
        let metadata: Vec<&str> = metadata.into_iter().collect();
        let waiting = metadata.iter().copied().find_map(times::waiting);
        let times = Times::decode(metadata, &program.clocks);
        let sealed_backlog = times.has_backlog;
        let mut state = TaskState::new(topology, id, partitions.clone(), config, times);
        state.actors.waiting = waiting;
        let sources = program.sources.iter().map(|spec| Source::new(spec, &state)).collect();
        Self {
            program,
            sources,
            state,
            started: false,
            waiting_since: None,
            idle_since: None,
            moved: false,
            sealed_backlog,
            watermarks: watermarks::Watermarks::default(),
        }
    }

    /// Queues records of a source, in offset order. `source` is an index in the sub-topology's sources.
    pub fn push(&mut self, source: usize, records: impl IntoIterator<Item = Input>) {
        self.sources[source].push(records, &mut self.state);
    }

    /// Reports how far a source has been read: the next offset to fetch, which may be past the last record
    /// because of transaction markers, and whether that is the end of what can be read. Until this is called,
    /// the source counts as lagging, unless its topic does not have the task's partition.
    pub fn set_position(&mut self, source: usize, next_offset: i64, caught_up: bool) {
        self.moved |= self.sources[source].set_position(next_offset, caught_up);
    }

    /// Runs timers that are due, passes on the results of calls, and processes up to `limit` records.
    ///
    /// # Errors
    /// If a store fails, or a record fails and the error handler does not skip it.
    pub fn process(
        &mut self,
        stores: &dyn Stores,
        now: i64,
        limit: usize,
    ) -> Result<Progress, Error> {
        self.state.now = now;
        let task = &mut Task::new(&mut self.state, stores);
        if !std::mem::replace(&mut self.started, true) {
            self.program.notify(Event::Start, task)?;
        }
        calls::deliver(task)?;
        self.program.notify(Event::WallClock, task)?;
        for _ in 0..limit {
            // The commands of durable actors are the only source of their task.
            if task.actors.calls.has_unread_commands
                && let Some((_, offset)) = self.sources[0].position()
            {
                task.backlog |= task.actors.calls.reach(offset);
            }
            if task.backlog && !task.is_full() {
                task.backlog = false;
                self.program.notify(Event::Release, task)?;
            }
            if task.is_full() || task.backlog || task.must_flush() || task.commit_requested {
                return Ok(Progress::Full);
            }
            if task.calls.is_saturated() {
                return Ok(Progress::Idle);
            }
            let Some(next) = source::choose(&mut self.sources, &mut self.waiting_since, task)
            else {
                return self.idle(stores);
            };
            // The timers of durable actors fire before a command that was stored after their due time.
            if task.actors.next_timer.is_some_and(|due| due <= now)
                && let Some(time) = self.sources[next].head_time(task)
                && task.actors.reach(time.min(now))
            {
                task.backlog = true;
                continue;
            }
            (self.moved, self.idle_since) = (true, None);
            self.sources[next].process_next(&self.program, task)?;
            task.limit_cache(&self.program)?;
            if task.pacing.is_turn_over() {
                break;
            }
        }
        Ok(Progress::More)
    }

    fn idle(&mut self, stores: &dyn Stores) -> Result<Progress, Error> {
        self.advance_if_idle(stores)?;
        Ok(if self.state.is_full() { Progress::Full } else { Progress::Idle })
    }

    /// Advances the time of the task and of all its operators, which closes windows and fires timers.
    ///
    /// # Errors
    /// As for [`Engine::process`].
    pub fn advance_stream_time(&mut self, stores: &dyn Stores, time: i64) -> Result<(), Error> {
        let task = &mut Task::new(&mut self.state, stores);
        task.flush(&self.program)?;
        let time = time.min(crate::time::MAX_TIME);
        self.moved |= time > task.stream_time();
        task.observe(task::STREAM_TIME, time);
        for limit in &mut task.limits {
            self.moved |= time > *limit;
            *limit = time.max(*limit);
        }
        self.program.notify(Event::Expire, task)?;
        self.program.notify(Event::Advance(time), task)?;
        self.program.notify(Event::StreamTime, task)
    }

    /// Passes on what the cache holds back, and takes the open bundle. It processes no new input.
    ///
    /// # Errors
    /// As for [`Engine::process`].
    pub fn seal(&mut self, stores: &dyn Stores, now: i64) -> Result<Sealed, Error> {
        self.state.now = now;
        let task = &mut Task::new(&mut self.state, stores);
        calls::deliver(task)?;
        if task.calls.is_empty() {
            task.flush(&self.program)?;
        }
        if task.calls.is_empty() {
            self.apply_watermarks(stores)?;
        }
        let task = &mut Task::new(&mut self.state, stores);
        if !task.calls.is_empty() {
            return Ok(Sealed::Calls);
        }
        task.limit_cache(&self.program)?;
        task.commit_requested = false;
        // Downstream tasks wait for a commit without a backlog.
        self.moved |= self.sealed_backlog && !task.backlog;
        self.moved |= self.started && task.actors.update_waiting(now);
        let actors = task.actors.seal();
        if !std::mem::take(&mut self.moved) && task.open.is_empty() && actors.started.is_empty() {
            return Ok(Sealed::Empty);
        }
        let mut bundle = Bundle { actors, ..task.open.seal() };
        for changes in &mut bundle.changes {
            // Expired records are kept for a day from their timestamps, which must not be those of old input.
            if task.description.stores[changes.store].retention_ms.is_some() {
                changes.rows.iter_mut().for_each(|row| row.timestamp = row.timestamp.max(now));
            }
        }
        bundle.offsets = self.sources.iter().filter_map(Source::position).collect();
        let times = Times {
            clocks: task.clocks.clone(),
            limits: task.limits.clone(),
            has_backlog: task.backlog,
            has_misplaced_keys: task.has_misplaced_keys,
        };
        bundle.metadata = times.encode(&self.program.clocks);
        bundle.metadata.extend(task.actors.waiting.map(times::waiting_word));
        self.sealed_backlog = task.backlog;
        bundle.counters = std::mem::take(&mut task.counters);
        Ok(Sealed::Bundle(Box::new(bundle)))
    }

    /// Makes the next seal return a bundle, even if it has only the positions.
    pub(crate) fn commit_positions(&mut self) {
        self.moved = true;
    }

    /// Replaces the offset and the time of durable actors' last command, so that they handle all later ones.
    pub(crate) fn set_last_command(&mut self, requests: StoreId, last: Option<(i64, i64)>) {
        let row = last.map(|(offset, time)| [offset.to_be_bytes(), time.to_be_bytes()].concat());
        let time = self.state.stream_time();
        self.state.open.put(requests, LAST_OFFSET, row.as_deref(), time);
    }

    pub(crate) fn actors(&mut self) -> &mut Activity {
        &mut self.state.actors
    }

    pub(crate) fn has_misplaced_keys(&self) -> bool {
        self.state.has_misplaced_keys
    }

    /// Drives the calls of `map_async`. It is ready when `process` or `seal` has a result to pass on, and
    /// pending if there are no calls. Poll it again after each `process` and `seal`, which start calls.
    pub fn poll_calls(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.state.calls.poll(context)
    }

    /// Whether calls are in flight, or have results that were not passed on yet.
    pub fn has_calls(&self) -> bool {
        !self.state.calls.is_empty()
    }

    /// The wall-clock time at which `process` has work even without new input.
    pub fn next_wakeup(&self) -> Option<i64> {
        let (config, now) = (&self.state.config, self.state.now);
        let waiting = self.waiting_since.zip(config.max_task_idle);
        let waiting = waiting.map(|(since, idle)| since + millis(idle)).filter(|at| *at > now);
        let idle = self.idle_since.zip(config.advance_when_idle);
        let idle = idle.map(|((since, _), after)| (since + millis(after)).max(now + IDLE_STEP));
        let backlog = (self.state.backlog && !self.has_calls()).then_some(now);
        let timers = [
            waiting,
            idle,
            backlog,
            self.state.calls.next_deadline(),
            self.state.next_punctuation(),
        ];
        timers.into_iter().flatten().min()
    }

    /// The memory that the queued records of a source hold, in bytes.
    pub fn queued_bytes(&self, source: usize) -> usize {
        self.sources[source].queued_bytes()
    }

    /// The size of the open bundle, in bytes.
    pub fn open_bytes(&self) -> usize {
        self.state.open.bytes()
    }

    /// The estimated memory of the cache, in bytes.
    pub fn cache_bytes(&self) -> usize {
        self.state.cache_used
    }

    /// Changes the cache's share of the instance's memory. It takes effect with the next record or seal.
    pub fn set_cache_bytes(&mut self, bytes: usize) {
        self.state.config.cache_bytes = bytes;
    }

    /// The highest time that the task has processed.
    pub fn stream_time(&self) -> Option<i64> {
        Some(self.state.stream_time()).filter(|time| *time >= 0)
    }

    /// The earliest stream time at which a result that is held back may be released, if any is held back.
    pub fn held_until(&self) -> Option<i64> {
        self.state.held_until()
    }
}
