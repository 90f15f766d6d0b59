//! The settings of one instance of an application.

use std::path::PathBuf;
use std::time::Duration;

use odeon_client::Codec;
use odeon_kernel::Seams;

use crate::Error;
use crate::engine::EngineConfig;

/// What a crash can do to the results (`processing.guarantee`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Guarantee {
    /// Outputs, state and input offsets are committed in one transaction, so each input counts once
    /// (`exactly_once_v2`).
    #[default]
    ExactlyOnce,
    /// Offsets are committed after outputs and state are written. After a crash, an input may count again.
    AtLeastOnce,
}

/// Where to start reading an input that has no committed offset (`auto.offset.reset`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StartFrom {
    /// At its first record.
    #[default]
    Earliest,
    /// After the last record that it had when the instance started. Tables are no exception, so they start empty.
    Latest,
}

/// The settings of one instance. Each method gives its default and the matching property of Kafka Streams.
///
/// ```
/// use odeon_streams::Config;
///
/// let config = Config::default().state_dir("/var/lib/shop").memory_bytes(1 << 30).standbys(1);
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Config {
    pub(crate) guarantee: Guarantee,
    pub(super) state_dir: Option<PathBuf>,
    pub(super) memory_bytes: usize,
    pub(super) cache: bool,
    pub(super) commit_interval: Duration,
    pub(super) checkpoint_interval: Duration,
    pub(super) start_from: StartFrom,
    pub(super) standbys: usize,
    pub(super) max_warmups: usize,
    pub(super) acceptable_lag: u64,
    pub(super) session_timeout: Duration,
    pub(super) transaction_timeout: Duration,
    pub(super) stop_timeout: Duration,
    pub(super) cleanup_delay: Duration,
    pub(super) maintenance_interval: Duration,
    pub(super) leave_on_stop: bool,
    pub(super) address: Option<String>,
    pub(super) replication_factor: Option<i16>,
    pub(super) compression: Codec,
    pub(crate) max_record_bytes: usize,
    pub(super) removed: Vec<String>,
    pub(super) engine: EngineConfig,
    pub(super) seams: Option<Seams>,
}

const MIN_MEMORY_BYTES: usize = 1 << 20;

impl Default for Config {
    fn default() -> Self {
        Self {
            guarantee: Guarantee::default(),
            state_dir: None,
            memory_bytes: 256 << 20,
            cache: true,
            commit_interval: Duration::from_millis(100),
            checkpoint_interval: Duration::from_secs(30),
            start_from: StartFrom::default(),
            standbys: 0,
            max_warmups: 2,
            acceptable_lag: 10_000,
            session_timeout: Duration::from_secs(6),
            transaction_timeout: Duration::from_secs(10),
            stop_timeout: Duration::from_secs(30),
            cleanup_delay: Duration::from_secs(600),
            maintenance_interval: Duration::from_secs(30),
            leave_on_stop: true,
            address: None,
            replication_factor: None,
            compression: Codec::default(),
            max_record_bytes: 1 << 20,
            removed: Vec::new(),
            engine: EngineConfig::default(),
            seams: None,
        }
    }
}

impl Config {
    /// Sets what a crash can do to the results (`processing.guarantee`). Default: exactly-once.
    pub fn guarantee(self, guarantee: Guarantee) -> Self {
        Self { guarantee, ..self }
    }

    /// Sets the directory for state files (`state.dir`). Applications and instances can share it. Default:
    /// `odeon-streams` in `$XDG_STATE_HOME` or `~/.local/state`. It is in the system's temporary directory if the
    /// application already has state there, or if the other cannot be used.
    ///
    /// A task's file is `APPLICATION/N/TASK.redb`, with the first `N` that no other process has locked. The whole file
    /// is verified at a start. It is discarded if it is corrupt, does not match its changelog, or is behind by more
    /// than `delete.retention.ms` and so may have missed deletions. Without the right to describe that setting, the
    /// instance assumes one day.
    pub fn state_dir(self, directory: impl Into<PathBuf>) -> Self {
        Self { state_dir: Some(directory.into()), ..self }
    }

    /// Sets the memory for the caches, changes and buffers of all tasks together, in bytes. At least 1 MiB.
    /// Default: 256 MiB.
    ///
    /// Whatever the budget, a process needs about 30 MB, and each task about 200 KiB and one record batch of each
    /// input. Queries that scan a large store can add a fifth of the budget, because the allocator keeps freed pages
    /// for each thread that ran one. The checksums of an open file take 1 MiB for each GiB of it.
    pub fn memory_bytes(self, memory_bytes: usize) -> Self {
        Self { memory_bytes, ..self }
    }

    /// Sets whether tables cache their rows and pass on only the last update of a key in each commit. Without the
    /// cache they pass on every update (`statestore.cache.max.bytes=0`). Default: `true`.
    pub fn cache(self, cache: bool) -> Self {
        Self { cache, ..self }
    }

    /// Sets the time between commits (`commit.interval.ms`). A busy task commits sooner. Default: 100 ms.
    ///
    /// A slow function delays a commit or a stop by about one call, or by about half a second if it follows a table's
    /// cache or a window.
    pub fn commit_interval(self, commit_interval: Duration) -> Self {
        Self { commit_interval, ..self }
    }

    /// Sets the time between writes of committed state to a task's file. Default: 30 s.
    pub fn checkpoint_interval(self, checkpoint_interval: Duration) -> Self {
        Self { checkpoint_interval, ..self }
    }

    /// Sets where an input without a committed offset starts (`auto.offset.reset`). Default: at its first record.
    pub fn start_from(self, start_from: StartFrom) -> Self {
        Self { start_from, ..self }
    }

    /// Sets how many other instances keep a copy of each task's state (`num.standby.replicas`). Default: 0.
    pub fn standbys(self, standbys: usize) -> Self {
        Self { standbys, ..self }
    }

    /// Sets how many extra copies may be restored at a time to prepare moves of tasks (`max.warmup.replicas`).
    /// At least 1. Default: 2.
    pub fn max_warmups(self, max_warmups: usize) -> Self {
        Self { max_warmups, ..self }
    }

    /// Sets how many changelog records an instance may lack and still get the task (`acceptable.recovery.lag`).
    /// Default: 10,000.
    pub fn acceptable_lag(self, acceptable_lag: u64) -> Self {
        Self { acceptable_lag, ..self }
    }

    /// Sets how long an unresponsive instance keeps its tasks (`session.timeout.ms`). Default: 6 s, the least that
    /// brokers allow by default.
    pub fn session_timeout(self, session_timeout: Duration) -> Self {
        Self { session_timeout, ..self }
    }

    /// Sets when the brokers abort an unfinished commit (`transaction.timeout.ms`). Processing time does not count.
    /// Default: 10 s.
    pub fn transaction_timeout(self, transaction_timeout: Duration) -> Self {
        Self { transaction_timeout, ..self }
    }

    /// Sets how long a task may take for its last commit when it stops or moves. The running calls of durable
    /// actors get the first third of it. Default: 30 s.
    pub fn stop_timeout(self, stop_timeout: Duration) -> Self {
        Self { stop_timeout, ..self }
    }

    /// Sets how long the file of a task that moved away is kept (`state.cleanup.delay.ms`). Default: 10 minutes.
    pub fn cleanup_delay(self, cleanup_delay: Duration) -> Self {
        Self { cleanup_delay, ..self }
    }

    /// Sets the time between purges of repartition topics (`repartition.purge.interval.ms`), and between checks for
    /// new partitions and deleted topics. Default: 30 s.
    pub fn maintenance_interval(self, maintenance_interval: Duration) -> Self {
        Self { maintenance_interval, ..self }
    }

    /// Sets whether a stopping instance leaves its group. If it does not, its tasks wait for its restart until the
    /// session times out. Default: `true`.
    pub fn leave_on_stop(self, leave_on_stop: bool) -> Self {
        Self { leave_on_stop, ..self }
    }

    /// Sets the address that other instances report for this one's keys (`application.server`). Default: none.
    pub fn address(self, address: impl Into<String>) -> Self {
        Self { address: Some(address.into()), ..self }
    }

    /// Sets the replication factor of new internal topics (`replication.factor`). Default: the brokers'.
    pub fn replication_factor(self, replication_factor: i16) -> Self {
        Self { replication_factor: Some(replication_factor), ..self }
    }

    /// Sets the compression of everything that the instance writes (`compression.type`). Default: none.
    pub fn compression(self, compression: impl Into<Codec>) -> Self {
        Self { compression: compression.into(), ..self }
    }

    /// Sets the size of the largest output record or state row, in bytes (`max.request.size`). The instance raises
    /// the `max.message.bytes` of its internal topics to it; that of output topics must allow it too. Default: 1 MiB.
    pub fn max_record_bytes(mut self, max_record_bytes: usize) -> Self {
        self.engine.max_record_bytes = max_record_bytes;
        Self { max_record_bytes, ..self }
    }

    /// Confirms that a store or a repartition topic was removed from the topology on purpose. Takes the name of the
    /// store, or the full name of the topic. Can be repeated.
    pub fn allow_removed(mut self, name: impl Into<String>) -> Self {
        self.removed.push(name.into());
        self
    }

    /// Sets how long a task waits for an input that is caught up while another has records (`max.task.idle.ms`).
    /// With `None` it does not even wait for an input that lags. Default: zero.
    pub fn max_task_idle(mut self, idle: Option<Duration>) -> Self {
        self.engine.max_task_idle = idle;
        self
    }

    /// Lets stream time follow the wall clock once all inputs of a task have been empty for this long, so that
    /// windows close without new records. Records that arrive afterwards may be late. Default: off.
    ///
    /// Input counts as empty only while the brokers confirm it, which an instance checks four times a second. After an
    /// outage, or a check that takes more than a second, the idle period starts again.
    pub fn advance_when_idle(mut self, idle: Duration) -> Self {
        self.engine.advance_when_idle = Some(idle);
        self
    }

    /// Sets how far a record's time may be ahead of the wall clock before the record goes to the error handler.
    /// Default: one hour.
    pub fn max_future(mut self, limit: Option<Duration>) -> Self {
        self.engine.max_future = limit;
        self
    }

    /// Replaces the disk, the clock, randomness and the blocking pool, for simulations.
    #[doc(hidden)]
    pub fn seams(self, seams: Seams) -> Self {
        Self { seams: Some(seams), ..self }
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let intervals = [
            ("commit_interval", self.commit_interval),
            ("checkpoint_interval", self.checkpoint_interval),
            ("maintenance_interval", self.maintenance_interval),
            ("session_timeout", self.session_timeout),
            ("transaction_timeout", self.transaction_timeout),
        ];
        let allowed = Duration::from_millis(1)..=Duration::from_secs(24 * 60 * 60);
        let problem =
            if let Some((name, _)) = intervals.iter().find(|(_, value)| !allowed.contains(value)) {
                format!("{name} must be from 1 ms to 24 hours")
            } else if self.memory_bytes < MIN_MEMORY_BYTES {
                format!("memory_bytes must be at least {MIN_MEMORY_BYTES}")
            } else if self.max_warmups == 0 {
                "max_warmups must be at least 1".to_owned()
            } else {
                return Ok(());
            };
        Err(Error::Usage(format!("invalid configuration: {problem}")))
    }
}
