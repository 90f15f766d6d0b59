//! What a task knows about itself when it opens.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_client::TopicPartition;
use odeon_connect_data::Properties;
use odeon_kernel::{Ambient, SharedClock, locks};
use serde_json::Value as Json;
use tokio::sync::mpsc;

use super::copies::{TableStatus, Tables};
use super::obstacle::Obstacles;
use super::signal::Inbox;
use super::{
    Bookmark, ConnectError, LogState, Position, Reply, Report, Result, Signal, SinkRequest,
};
use crate::access::Access;

mod topics;

/// The least time that the worker gets for a sink's request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The identity of a task, its committed positions, and what the worker allows it to access. Cheap to clone.
#[derive(Clone)]
pub struct TaskContext {
    connector: Arc<str>,
    index: u32,
    count: u32,
    positions: Arc<[Position]>,
    properties: Arc<Properties>,
    access: Arc<Access>,
    clock: SharedClock,
    report: Arc<Mutex<Report>>,
    inbox: Arc<Mutex<Inbox>>,
    has_legacy_defaults: bool,
    predates_0_1_2: bool,
    /// The monotonic time before which no call times out.
    extended_until: Arc<Mutex<Duration>>,
    sink_requests: Option<mpsc::Sender<SinkRequest>>,
    is_unbuffered: Arc<AtomicBool>,
    skipped_topic: Arc<Mutex<Option<Arc<str>>>>,
    sink_state: Arc<Mutex<topics::SinkState>>,
    obstacles: Arc<Mutex<Obstacles>>,
    /// See [`Plugin::position_depends_on`](crate::Plugin::position_depends_on).
    pub(crate) position_keys: Vec<String>,
}

impl TaskContext {
    /// The context of task `index` of `count`, without positions or access. Use it to open a connector in a unit test.
    pub fn new(connector: &str, index: u32, count: u32) -> Self {
        Self {
            connector: connector.into(),
            index,
            count,
            positions: Arc::default(),
            properties: Arc::default(),
            access: Arc::default(),
            clock: Ambient::current().clock,
            report: Arc::default(),
            inbox: Arc::default(),
            has_legacy_defaults: false,
            predates_0_1_2: false,
            extended_until: Arc::default(),
            sink_requests: None,
            is_unbuffered: Arc::default(),
            skipped_topic: Arc::default(),
            sink_state: Arc::default(),
            obstacles: Arc::default(),
            position_keys: Vec::new(),
        }
    }

    /// Sets the committed positions.
    #[must_use]
    pub fn with_positions(mut self, positions: Vec<Position>) -> Self {
        self.positions = positions.into();
        self
    }

    /// Sets the connector's whole configuration.
    #[must_use]
    pub fn with_properties(mut self, properties: Properties) -> Self {
        self.properties = Arc::new(properties);
        self
    }

    /// Sets the directories and programs that the task may use.
    #[must_use]
    pub fn with_access(mut self, access: Arc<Access>) -> Self {
        self.access = access;
        self
    }

    /// Sets what [`has_legacy_defaults`](Self::has_legacy_defaults) returns.
    #[must_use]
    pub fn with_legacy_defaults(mut self, has_legacy_defaults: bool) -> Self {
        self.has_legacy_defaults = has_legacy_defaults;
        self
    }

    /// Whether the connector keeps the defaults of Odeon 0.1.0, because its group had a worker of that version when
    /// it was created. Changing its configuration does not change this.
    pub fn has_legacy_defaults(&self) -> bool {
        self.has_legacy_defaults
    }

    /// Sets what [`has_legacy_defaults`](Self::has_legacy_defaults) and [`predates_0_1_2`](Self::predates_0_1_2)
    /// return, from the format version that the connector was created with: none for Odeon 0.1.0, and 7 for 0.1.1.
    #[must_use]
    pub fn with_created_format(mut self, format: Option<u32>) -> Self {
        self.predates_0_1_2 = format < Some(11);
        self.with_legacy_defaults(format.is_none())
    }

    /// Whether the connector keeps the defaults that Odeon 0.1.2 changed, because its group had an older worker when
    /// it was created. Changing its configuration does not change this.
    pub fn predates_0_1_2(&self) -> bool {
        self.predates_0_1_2 || self.has_legacy_defaults
    }

    /// Takes the signal that is waiting for this source, if there is one. It needs
    /// [`Source::SIGNALS`](crate::Source::SIGNALS).
    pub fn next_signal(&self) -> Option<Signal> {
        locks::lock(&self.inbox).signals.pop_front()
    }

    /// Queues a signal for [`next_signal`](Self::next_signal), as the worker does. Use it in a unit test.
    pub fn send_signal(&self, signal: Signal) {
        locks::lock(&self.inbox).signals.push_back(signal);
    }

    /// Also delivers the records of `topic` that have `key` as signals, starting at the earliest. Call it in `open`.
    /// The topic need not exist yet. The connector's users need Read on it.
    pub fn read_signals_from(&self, topic: &str, key: &str) {
        locks::lock(&self.inbox).topic = Some((topic.to_owned(), key.to_owned()));
    }

    /// The arguments of [`read_signals_from`](Self::read_signals_from).
    pub(crate) fn signal_topic(&self) -> Option<(String, String)> {
        locks::lock(&self.inbox).topic.clone()
    }

    /// Shares the task's report, and clears the progress and the problems of the last run.
    pub(crate) fn with_report(mut self, report: Arc<Mutex<Report>>) -> Self {
        self.report = report;
        self.set_progress("");
        self.set_problems(Vec::new());
        self
    }

    /// Describes long work or a wait, such as a snapshot, in the task's status. An empty text clears it, and one of
    /// more than 500 bytes is truncated.
    pub fn set_progress(&self, text: impl Into<String>) {
        locks::lock(&self.report).set_progress(text.into());
    }

    /// Replaces the task's problems: what it leaves out while it runs, such as one table, each with its remedy. The
    /// status lists the first 20, with 1,500 bytes each, and the node's health reports them after 30 seconds. A task
    /// opens without problems, so store those that must outlast a restart in a position.
    pub fn set_problems(&self, problems: Vec<String>) {
        locks::lock(&self.report).set_problems(problems);
    }

    /// Replaces the tables in the status of a copy's task, or in the response to its validation.
    #[doc(hidden)]
    pub fn set_tables(&self, tables: Vec<TableStatus>) {
        let tables = Tables::bounded(tables);
        locks::lock(&self.report).tables = Some(tables);
    }

    pub(crate) fn has_tables(&self) -> bool {
        locks::lock(&self.report).tables.is_some()
    }

    /// Queues a signal from a copy's sink for its source, and does not wait for the outcome.
    ///
    /// # Errors
    /// The sink has no source that its users may alter, too many signals are queued, or the cluster does not respond.
    #[doc(hidden)]
    pub async fn signal_source(&self, signal: String) -> Result<()> {
        self.request(|reply| SinkRequest::SignalSource(signal, reply)).await
    }

    pub(crate) fn note_skipped(&self, topic: &Arc<str>) {
        locks::lock(&self.skipped_topic).get_or_insert_with(|| Arc::clone(topic));
    }

    /// The topic of a source's first record that `errors.tolerance=all` has skipped since the last call.
    #[doc(hidden)]
    pub fn take_skipped_topic(&self) -> Option<Arc<str>> {
        locks::lock(&self.skipped_topic).take()
    }

    /// Adds to a counter that `odeon connector describe` shows, and returns its total, so that a connector can warn
    /// about the first occurrence only. A task has at most 32 counters, which last until it is reassigned.
    pub fn count_event(&self, name: &'static str, amount: u64) -> u64 {
        locks::lock(&self.report).count(name, amount)
    }

    /// Keeps calls from timing out for at least `duration` from now. Call it before each step of long work that cannot
    /// be split over several calls, such as an upload, and give that step a timeout of its own.
    pub fn extend_call(&self, duration: Duration) {
        let mut until = locks::lock(&self.extended_until);
        *until = (*until).max(self.clock.monotonic().saturating_add(duration));
    }

    /// How much of the time that [`extend_call`](Self::extend_call) has granted is left.
    pub(crate) fn extension(&self) -> Duration {
        locks::lock(&self.extended_until).saturating_sub(self.clock.monotonic())
    }

    pub(crate) fn with_sink_requests(mut self, requests: mpsc::Sender<SinkRequest>) -> Self {
        self.sink_requests = Some(requests);
        self
    }

    /// Describes the log of one of a sink's partitions, and looks for a record in it.
    ///
    /// # Errors
    /// The cluster does not respond, or this is not the context of a running sink.
    #[doc(hidden)]
    pub async fn inspect_log(
        &self,
        partition: &TopicPartition,
        record: Option<Bookmark>,
    ) -> Result<LogState> {
        self.request(|reply| SinkRequest::Inspect(partition.clone(), record, reply)).await
    }

    /// Returns the first value that a task of this sink has given for `subject`. It is stored until the connector is
    /// deleted, for facts about the target's data that the target cannot store. An empty value is not stored. Each
    /// kind of subject, which ends at its first colon, has its own limit.
    ///
    /// # Errors
    /// The cluster does not respond, or this is not the context of a running sink.
    #[doc(hidden)]
    pub async fn pin(&self, subject: &str, value: &str) -> Result<String> {
        self.request(|reply| SinkRequest::Pin(subject.replace('/', "%2F"), value.into(), reply))
            .await
    }

    async fn request<T>(&self, request: impl FnOnce(Reply<T>) -> SinkRequest) -> Result<T> {
        let ended = || ConnectError::retriable("the task is not a running sink");
        let requests = self.sink_requests.as_ref().ok_or_else(ended)?;
        let (reply, response) = Reply::channel();
        self.extend_call(REQUEST_TIMEOUT);
        drop(requests.send(request(reply)).await);
        response.await.map_err(|_| ended())?
    }

    /// Declares that a sink's `put` makes records durable, and stops at the first that it rejects unless bad records
    /// are tolerated. The worker then commits the records before that one, so a restart repeats none of them.
    #[doc(hidden)]
    pub fn set_unbuffered(&self) {
        self.is_unbuffered.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_unbuffered(&self) -> bool {
        self.is_unbuffered.load(Ordering::Relaxed)
    }

    /// The connector's name.
    pub fn connector(&self) -> &str {
        &self.connector
    }

    /// This task's number, from 0.
    pub fn index(&self) -> u32 {
        self.index
    }

    /// The number of tasks that the connector has.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// The committed positions of all the connector's source partitions when the task opened. Empty for a sink.
    pub fn positions(&self) -> &[Position] {
        &self.positions
    }

    /// The committed offset of one source partition when the task opened.
    pub fn position(&self, partition: &Json) -> Option<&Json> {
        let mut positions = self.positions.iter();
        let found = positions.find(|position| position.partition == *partition)?;
        Some(&found.offset)
    }

    /// The connector's whole configuration, with `${...}` references resolved. It may contain secrets.
    pub fn properties(&self) -> &Properties {
        &self.properties
    }

    /// The directories and programs that the worker's configuration allows.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// Returns the output of `work`, or `None` if it takes longer than `limit` on the worker's clock. It is as cancel
    /// safe as `work`, and creates no timer for work that is ready.
    pub async fn within<F: Future>(&self, limit: Duration, work: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            output = work => Some(output),
            () = async { self.clock.sleep(limit).await } => None,
        }
    }

    /// The worker's clock, which is simulated in simulations.
    pub fn clock(&self) -> &SharedClock {
        &self.clock
    }
}

impl std::fmt::Debug for TaskContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskContext")
            .field("connector", &self.connector)
            .field("index", &self.index)
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}
