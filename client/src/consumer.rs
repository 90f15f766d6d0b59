//! The consumer, which reads partitions that are assigned manually or by a group.
//!
//! A position advances only when a poll returns records, so polls are cancel safe. From its first fetch, a position
//! belongs to one topic id, and is never used for another topic with the same name.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::{TaskGuard, clock};
use odeon_model::{LeaderEpoch, NodeId, Offset, TopicId, TopicPartition};
use odeon_protocol::messages::FetchResponse;
use tokio::sync::mpsc;

use crate::pool::Pool;
use crate::retry::{Deadline, Outage};
use crate::{Client, ClientError, Cluster, CommittedOffset, OffsetSpec};

pub(crate) mod assignor;
mod batches;
mod commits;
mod config;
mod fetch;
mod fetching;
mod group;
mod leader_check;
mod managed;
mod missed;
mod rebalancing;
mod session;
mod start_positions;
mod stream;
mod topic_ids;

pub use batches::FetchedBatches;
pub use config::{ConsumedRecord, ConsumerConfig, Isolation, OffsetReset, Start};
use fetch::{FetchPosition, Fetched, Wanted};
use group::Group;
pub use group::{GroupConfig, GroupProtocol, Rebalance, RebalanceListener, Rebalanced};
use leader_check::LeaderCheck;
pub(crate) use managed::FetchLimits;
use rebalancing::PendingLeave;
use session::FetchSession;
pub use stream::RecordStream;

/// How long a poll waits for unresponsive brokers, even beyond `max_wait`. With less, a slow broker would never get
/// to respond.
const UNRESPONSIVE_WAIT: Duration = Duration::from_secs(5);
/// The wait when no retry is scheduled.
const LONG: Duration = Duration::from_secs(3600);

#[derive(Debug)]
struct Position {
    /// The starting position, as an offset once it is resolved. `None` until the committed offset is known.
    start: Option<Start>,
    /// The next offset to return; `None` until the start is resolved.
    next: Option<Offset>,
    /// The leader epoch of the record before `next`, or -1 if unknown.
    epoch: LeaderEpoch,
    /// Whether `next` has passed transaction markers or aborted records since the last record that was returned.
    has_skipped: bool,
    /// The offset that was out of range when the reset policy chose `start`.
    reset_from: Option<Offset>,
    /// See [`Consumer::take_compacted`].
    compacted: Option<(Offset, i64)>,
    /// The end of the prefetched records, where the next fetch starts.
    ahead: Option<FetchPosition>,
    high_watermark: Option<Offset>,
    last_stable_offset: Option<Offset>,
    in_flight: bool,
    not_before: Duration,
    is_paused: bool,
    /// Whether it is left out of fetches, although polls return its prefetched records.
    is_throttled: bool,
    /// The commit at which the position started, if it has metadata.
    resumed_from: Option<CommittedOffset>,
    leader_check: LeaderCheck,
    /// Set while all fetches fail.
    outage: Option<Outage>,
    /// The topic that the offsets belong to; `None` before the first fetch.
    topic_id: Option<TopicId>,
    /// Whether the topic replaced another one, of which the application may still hold offsets.
    is_recreated: bool,
    /// Whether the start must be committed before the first fetch.
    must_commit_start: bool,
    /// Whether handlers are processing its records. A rebalance that revokes the partition waits for them.
    is_in_use: bool,
}

impl Position {
    fn new(start: Option<Start>) -> Self {
        Self {
            next: match start {
                Some(Start::At(offset)) => Some(offset),
                Some(Start::Find(_)) | None => None,
            },
            start,
            epoch: -1,
            has_skipped: false,
            reset_from: None,
            compacted: None,
            ahead: None,
            high_watermark: None,
            last_stable_offset: None,
            in_flight: false,
            not_before: Duration::ZERO,
            is_paused: false,
            is_throttled: false,
            resumed_from: None,
            leader_check: LeaderCheck::default(),
            outage: None,
            topic_id: None,
            is_recreated: false,
            must_commit_start: false,
            is_in_use: false,
        }
    }

    /// Moves the position. The response to a fetch in flight will be discarded.
    fn restart(&mut self, start: Start) {
        *self = Self {
            in_flight: self.in_flight,
            is_paused: self.is_paused,
            // An offset that is looked up belongs to the topic that has the name now.
            topic_id: self.topic_id.filter(|_| matches!(start, Start::At(_))),
            is_recreated: self.is_recreated,
            must_commit_start: self.must_commit_start,
            is_in_use: self.is_in_use,
            ..Self::new(Some(start))
        };
    }

    /// Where the next fetch begins.
    fn wanted(&self) -> Option<FetchPosition> {
        let next = FetchPosition { offset: self.next?, epoch: self.epoch };
        let ahead = self.ahead.filter(|ahead| ahead.offset > next.offset);
        Some(ahead.unwrap_or(next))
    }
}

/// A completed fetch.
#[derive(Debug)]
struct Done {
    node: NodeId,
    wanted: Wanted,
    cluster: Arc<Cluster>,
    answer: Result<FetchResponse, ClientError>,
}

/// A consumer's counters since it was created. The names in parentheses are the matching Java client metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ConsumerMetrics {
    /// Records that polls returned (`records-consumed-total`).
    pub records: u64,
    /// Bytes fetched, before decompression (`bytes-consumed-total`).
    pub size_bytes: u64,
    /// Fetch responses received (`fetch-total`).
    pub fetches: u64,
    /// Assignments received from the group (`rebalance-total`).
    pub rebalances: u64,
}

/// Reads records, either as a member of a consumer group or from manually assigned partitions (see [`Start`]).
/// The consumer prefetches in the background, with one fetch request for all partitions of a broker.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// # let producer = client.producer(Default::default())?;
/// # producer.send(odeon_client::Record::to("orders").value("paid")).await?;
/// use std::time::Duration;
/// use odeon_client::{ConsumerConfig, GroupConfig, OffsetReset};
///
/// let mut consumer = client.consumer(ConsumerConfig {
///     reset: OffsetReset::Earliest,
///     ..Default::default()
/// });
/// consumer.subscribe(GroupConfig::new("billing", vec!["orders".to_owned()]));
/// # let mut count = 0;
/// # while count == 0 {
/// for record in consumer.poll(Duration::from_secs(1)).await? {
///     println!("{}@{}: {:?}", record.partition, record.offset, record.value);
///     # count += 1;
/// }
/// # }
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// A consumer that is dropped without [`close`](Self::close) stays in its group until its session times out.
/// Other members then read the records after its last commit again.
///
/// With `OffsetReset::Latest` and automatic commits, a new group commits its starting offsets before it reads, so an
/// early crash skips nothing. Deliveries to actors and typed consumers do the same.
///
/// If a topic is deleted and created again, the consumer warns and reads the new topic from its beginning, even with
/// `OffsetReset::Latest`. With `OffsetReset::Error`, polls fail until you `seek`. A partition that is assigned after
/// the deletion starts by the reset policy.
///
/// Committing a position of the deleted topic fails with `UNKNOWN_TOPIC_OR_PARTITION`. Brokers check this from
/// OffsetCommit version 10 and TxnOffsetCommit version 6. With older ones, the client can check only its cached
/// metadata.
#[derive(Debug)]
pub struct Consumer {
    client: Client,
    config: ConsumerConfig,
    limits: FetchLimits,
    pool: Arc<Pool>,
    positions: BTreeMap<TopicPartition, Position>,
    /// Brokers with a fetch in flight.
    busy: HashSet<NodeId>,
    /// The first partition with records in each broker's last response. The next request starts after it.
    served: HashMap<NodeId, TopicPartition>,
    sessions: BTreeMap<NodeId, FetchSession>,
    /// When each broker last returned records or had its leadership verified.
    verified_at: BTreeMap<NodeId, Duration>,
    buffered: VecDeque<Fetched>,
    done: mpsc::UnboundedReceiver<Done>,
    done_in: mpsc::UnboundedSender<Done>,
    group: Option<Group>,
    /// A previous group that the consumer must still leave.
    former: Option<PendingLeave>,
    leaving: Option<TaskGuard<()>>,
    committed_at: Duration,
    /// A commit in the background.
    committing: Option<TaskGuard<Result<(), ClientError>>>,
    /// Whether partitions were revoked and the new assignment is not applied yet.
    is_unsettled: bool,
    /// The running call of the rebalance listener.
    listener_call: Option<TaskGuard<()>>,
    metrics: ConsumerMetrics,
    /// Whether a start that the reset policy chose is committed before it is read.
    commits_starts: bool,
    /// See [`Consumer::commit_only_first_starts`].
    read_before: Option<HashSet<TopicPartition>>,
}

impl Consumer {
    pub(crate) fn new(client: Client, config: ConsumerConfig) -> Self {
        let (done_in, done) = mpsc::unbounded_channel();
        Self {
            pool: Arc::new(client.new_pool()),
            client,
            config,
            limits: FetchLimits::NONE,
            positions: BTreeMap::new(),
            busy: HashSet::new(),
            served: HashMap::new(),
            sessions: BTreeMap::new(),
            verified_at: BTreeMap::new(),
            buffered: VecDeque::new(),
            done,
            done_in,
            group: None,
            former: None,
            leaving: None,
            committed_at: Duration::ZERO,
            committing: None,
            is_unsettled: false,
            listener_call: None,
            metrics: ConsumerMetrics::default(),
            commits_starts: false,
            read_before: None,
        }
    }

    /// Replaces the assignment with these partitions. If the consumer is in a group, it leaves at the next poll.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, Start)>) {
        if let Some(pending_leave) = self.unsubscribe() {
            self.former.get_or_insert(pending_leave);
        }
        self.buffered.clear();
        self.commits_starts = false;
        let partitions = partitions.into_iter();
        let positions = partitions.map(|(one, start)| (one, Position::new(Some(start))));
        self.positions = positions.collect();
    }

    /// Returns the partitions that are currently assigned.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.positions.keys().cloned().collect()
    }

    /// Returns a partition's high watermark as of its last fetch.
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.positions.get(partition)?.high_watermark
    }

    /// Returns the end offset of each assigned partition: the offset after the last readable record. Cancel
    /// safe.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn end_offsets(&self) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        let partitions = self.positions.keys().cloned();
        let wanted = partitions.map(|one| (one, OffsetSpec::Latest)).collect();
        let found = self.client.list_offsets(&wanted, self.config.isolation).await?;
        let known = found.into_iter();
        Ok(known.filter_map(|(one, found)| Some((one, found?.offset))).collect())
    }

    /// Returns the next records, all from one partition. The result is empty if nothing arrives within
    /// `max_wait`, or if the group is about to revoke partitions from this consumer. In a group, polling also
    /// joins, rebalances, runs the rebalance listener, and periodically commits what earlier polls returned.
    ///
    /// Transient failures are logged and retried at the next poll, while other partitions continue. Examples are
    /// a topic that does not exist yet, a partition without a leader and an unavailable coordinator (see
    /// [`coordinator_error`](Self::coordinator_error)).
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// A failure that retrying cannot fix: the topic is not authorized, a position is out of range or its topic was
    /// recreated with [`OffsetReset::Error`], a batch is corrupt, or the group rejects the member.
    pub async fn poll(&mut self, max_wait: Duration) -> Result<Vec<ConsumedRecord>, ClientError> {
        self.poll_boxed(max_wait).await
    }

    /// Like [`poll`](Self::poll), but adds the fetched records of further partitions until there are `enough_records`.
    /// Use it if each poll has a cost, such as one insert into a database. It does not wait for that many, and can
    /// exceed them by one partition's fetch. Each partition's records are in offset order.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// As `poll`.
    pub async fn poll_many(
        &mut self,
        max_wait: Duration,
        enough_records: usize,
    ) -> Result<Vec<ConsumedRecord>, ClientError> {
        let mut records = self.poll(max_wait).await?;
        if records.is_empty() {
            return Ok(records);
        }
        while records.len() < enough_records
            && let Some(fetched) = self.next_fetched()
        {
            let Ok(more) = self.read(&fetched) else {
                // The next poll returns the error.
                self.buffered.push_front(fetched);
                break;
            };
            records.extend(more);
        }
        // The brokers work while the application does. An await here could lose the records.
        if let Some(Err(error)) = futures_util::FutureExt::now_or_never(self.fetch()) {
            self.warn_of_failed_fetch(&error);
        }
        Ok(records)
    }

    fn warn_of_failed_fetch(&self, error: &ClientError) {
        let group = self.group_id();
        tracing::warn!(%error, group, "failed to fetch from some partitions; the others continue");
    }

    #[inline(never)]
    fn poll_boxed(
        &mut self,
        max_wait: Duration,
    ) -> BoxFuture<'_, Result<Vec<ConsumedRecord>, ClientError>> {
        Box::pin(async move {
            let deadline = Deadline::after(self.client.clock(), max_wait);
            let _polling = self.group.as_ref().map(Group::begin_poll);
            if !self.maintain_group(&deadline).await? {
                return Ok(Vec::new());
            }
            loop {
                while let Ok(done) = self.done.try_recv() {
                    self.take(done)?;
                }
                // Fetches are sent before records are decoded. The brokers then work concurrently, and no await
                // follows the decoding, so a cancellation loses no records.
                let clock = Arc::clone(self.client.clock());
                let limit = deadline.left().max(UNRESPONSIVE_WAIT);
                let asked = clock::timeout(&*clock, limit, self.ask()).await;
                let mut has_discarded = false;
                while let Some(fetched) = self.next_fetched() {
                    has_discarded = true;
                    let records = self.read(&fetched)?;
                    if !records.is_empty() {
                        if let Ok(Err(error)) = &asked {
                            self.warn_of_failed_fetch(error);
                        }
                        return Ok(records);
                    }
                }
                // Buffered records are returned before an error.
                let next_try = match asked {
                    Ok(asked) => asked?,
                    Err(clock::Elapsed) => Duration::ZERO,
                };
                if has_discarded {
                    // Discarding stale responses freed space for another fetch.
                    continue;
                }
                if deadline.is_over() {
                    return Ok(Vec::new());
                }
                let pause = deadline.left().min(next_try);
                let rebalances = self.rebalances();
                tokio::select! {
                    biased;
                    done = self.done.recv() => match done {
                        Some(done) => self.take(done)?,
                        None => return Err(ClientError::Closed),
                    },
                    () = clock.sleep(pause) => {}
                    // The application may want to commit before partitions are revoked.
                    () = rebalances => if !self.positions.is_empty() || !self.maintain_group(&deadline).await? {
                        return Ok(Vec::new());
                    }
                }
            }
        })
    }

    /// Resolves unknown positions and sends fetches. Returns the longest time to wait before the next call.
    async fn ask(&mut self) -> Result<Duration, ClientError> {
        let next_try = self.find_positions().await?;
        if self.commits_starts {
            Box::pin(self.commit_starts()).await?;
        }
        Ok(next_try.min(self.fetch().await?))
    }

    /// Moves the position of an assigned partition, and discards its prefetched records. Does nothing for any other
    /// partition.
    pub fn seek(&mut self, partition: &TopicPartition, start: Start) {
        if let Some(position) = self.positions.get_mut(partition) {
            position.restart(start);
            if self.config.reset == OffsetReset::Error {
                // Seeking is how the application accepts a recreated topic.
                let cluster = self.client.cluster();
                position.topic_id.take_if(|id| cluster.is_recreated(&partition.topic, *id));
            }
            self.buffered.retain(|one| one.partition != *partition);
        }
    }

    /// Stops returning records of these partitions until they are [resumed](Self::resume). Prefetched records
    /// are kept. In a group, the partitions stay assigned; keep polling to remain a member. A partition that is
    /// assigned again after a rebalance is no longer paused.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), odeon_client::ClientError> {
    /// # let broker = odeon_testing::broker();
    /// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
    /// # client.topic("orders", true).await?;
    /// use std::time::Duration;
    /// use odeon_client::{OffsetSpec, Start, TopicPartition};
    ///
    /// let orders = TopicPartition::new("orders", 0);
    /// let mut consumer = client.consumer(Default::default());
    /// consumer.assign([(orders.clone(), Start::Find(OffsetSpec::Earliest))]);
    /// consumer.pause([&orders]);
    /// assert!(consumer.poll(Duration::from_millis(10)).await?.is_empty());
    /// consumer.resume([&orders]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn pause<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        self.set_paused(partitions, true);
    }

    /// Resumes paused partitions.
    pub fn resume<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        self.set_paused(partitions, false);
    }

    /// Returns the partitions that are [paused](Self::pause).
    pub fn paused(&self) -> Vec<TopicPartition> {
        let paused = self.positions.iter().filter(|(_, one)| one.is_paused);
        paused.map(|(partition, _)| partition.clone()).collect()
    }

    fn set_paused<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        is_paused: bool,
    ) {
        for partition in partitions {
            if let Some(position) = self.positions.get_mut(partition) {
                position.is_paused = is_paused;
            }
        }
    }

    fn is_paused(&self, partition: &TopicPartition) -> bool {
        let position = self.positions.get(partition);
        position.is_some_and(|position| position.is_paused)
    }

    /// Takes the oldest buffered response of a partition that is not paused.
    fn next_fetched(&mut self) -> Option<Fetched> {
        let mut fetched = self.buffered.iter();
        let first = fetched.position(|one| !self.is_paused(&one.partition))?;
        self.buffered.remove(first)
    }

    /// Returns the consumer's current counters.
    pub fn metrics(&self) -> ConsumerMetrics {
        self.metrics
    }

    /// Returns a partition's lag as of its last fetch (`records-lag`). Returns `None` before the first fetch, or
    /// if the partition is not assigned.
    pub fn lag(&self, partition: &TopicPartition) -> Option<u64> {
        let position = self.positions.get(partition)?;
        let lag = position.high_watermark? - position.next?;
        Some(u64::try_from(lag).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests;
