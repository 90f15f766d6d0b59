//! Records delivered to an actor, which answers each batch when it is done with it.
//!
//! ```text
//! group --> Consumer --> batches, in order --> the actor's mailbox
//!   ^                                               |
//!   `-- commit <-- done, up to the first that is not <-- answers
//! ```
//!
//! So many batches are unanswered at most, and nothing is read ahead for longer: a slow actor slows its
//! reading down, never its memory up. What was not answered when the actor, the process or the
//! partition went is delivered again, to whoever reads it then.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::stream::{FuturesOrdered, SelectAll, StreamExt};
use odeon_kernel::clock;
use odeon_model::{ErrorCode, Offset, TopicPartition};
use ractor::{ActorRef, RpcReplyPort};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::{
    Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, GroupConfig, OffsetReset, Start,
};

/// The longest wait for records before the group is looked after again.
const POLL: Duration = Duration::from_secs(1);

/// Records of one partition, in offset order.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The partition.
    pub partition: TopicPartition,
    /// The records; never empty.
    pub records: Vec<ConsumedRecord>,
}

/// A batch for a [`ractor`] actor. The actor's message type is this type or implements `From` for it.
#[derive(Debug)]
pub struct Delivered {
    /// The records.
    pub batch: Batch,
    /// Reply on this port after processing the records, which commits their offsets. Dropping the port without a
    /// reply ends the subscription.
    pub done: RpcReplyPort<()>,
}

impl ractor::Message for Delivered {}

/// A receiver of batches.
///
/// Implemented for every [`ActorRef`] whose message type implements `From<Delivered>`. With the `actix` feature
/// it is also implemented for `actix::Recipient<Batch>`, where returning from the handler acknowledges the
/// batch. You can implement it for your own types:
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::{Batch, DeliveryConfig, GroupConfig, Recipient};
///
/// struct Printer;
///
/// impl Recipient for Printer {
///     fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
///         println!("{} records of {}", batch.records.len(), batch.partition);
///         async { true } // processed: commit the offsets
///     }
/// }
///
/// let orders = GroupConfig::new("printers", vec!["orders".to_owned()]);
/// let subscription = client.deliver(DeliveryConfig::new(orders), Printer);
/// subscription.stop().await;
/// # Ok(())
/// # }
/// ```
pub trait Recipient: Send + Sync + 'static {
    /// Delivers a batch. Resolves to `true` when the batch has been processed, or to `false` if it never will
    /// be.
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static;
}

impl<M: ractor::Message + From<Delivered>> Recipient for ActorRef<M> {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        ask(self, |done| M::from(Delivered { batch, done }))
    }
}

/// Sends a message with a way back, and waits for the answer; whether there was one.
pub(crate) fn ask<M: ractor::Message, F: FnOnce(RpcReplyPort<()>) -> M>(
    actor: &ActorRef<M>,
    message: F,
) -> impl Future<Output = bool> + Send + 'static + use<M, F> {
    let (done, answer) = oneshot::channel();
    let is_sent = actor.cast(message(done.into())).is_ok();
    async move { is_sent && answer.await.is_ok() }
}

#[cfg(feature = "actix")]
impl actix::Message for Batch {
    type Result = ();
}

#[cfg(feature = "actix")]
impl Recipient for actix::Recipient<Batch> {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        // By a way of its own: one that has filled the mailbox sends the next batch only when its answer is waited for,
        // and one that comes later might overtake it.
        let request = self.clone().send(batch);
        async move { request.await.is_ok() }
    }
}

/// Configuration for [`Client::deliver`]. Each field gives its default and the matching Kafka property, if there
/// is one.
#[derive(Debug, Clone)]
pub struct DeliveryConfig {
    /// The group and its topics. `auto_commit_interval` is ignored: offsets are committed when the actor
    /// acknowledges a batch.
    pub group: GroupConfig,
    /// The consumer's configuration. Default: that of [`ConsumerConfig`], with
    /// [`OffsetReset::Earliest`](crate::OffsetReset::Earliest).
    pub consumer: ConsumerConfig,
    /// The maximum number of delivered batches that the actor has not acknowledged. No Kafka property.
    /// Default: 4.
    pub max_unanswered: usize,
    /// The maximum number of records in a batch (`max.poll.records`). An actor that takes longer than the
    /// group's `rebalance_timeout` for one batch loses its partitions. Default: 500.
    pub max_records: usize,
}

impl DeliveryConfig {
    /// Returns the default configuration for a group. A group without committed offsets starts at the earliest
    /// record, so the actor misses nothing.
    pub fn new(group: GroupConfig) -> Self {
        Self {
            group,
            consumer: ConsumerConfig {
                reset: OffsetReset::Earliest,
                ..Default::default()
            },
            max_unanswered: 4,
            max_records: 500,
        }
    }
}

/// A running delivery from [`Client::deliver`]. Dropping it stops the delivery.
///
/// Keep it in the actor's state, so that the delivery stops with the actor. After a restart, delivery resumes
/// from the last committed offset (at-least-once).
#[derive(Debug)]
pub struct Subscription {
    /// Its end is the word to stop: then the task settles what is open and leaves the group, so that
    /// others need not wait for its session to end.
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Subscription {
    pub(crate) fn start(client: Client, config: DeliveryConfig, to: impl Recipient) -> Self {
        let (stop, stopped) = oneshot::channel();
        let task = odeon_kernel::spawn(run(client, config, to, stopped));
        Self { stop, task }
    }

    /// Stops delivering, waits for pending acknowledgements, commits them and leaves the group. Cancel safe: the
    /// shutdown continues in the background.
    pub async fn stop(self) {
        let Self { stop, task } = self;
        drop(stop);
        // What went wrong was logged there.
        let _ = task.await;
    }
}

/// Delivers until it is told to stop or the actor is gone; begins anew after what went wrong.
async fn run(
    client: Client,
    config: DeliveryConfig,
    to: impl Recipient,
    stopped: oneshot::Receiver<()>,
) {
    let mut stopped = pin!(stopped);
    let mut late = Late::new();
    loop {
        let mut courier = Courier::new(&client, &config, late);
        let ended = tokio::select! {
            biased;
            _ = &mut stopped => Ok(()),
            ended = courier.work(&to) => ended,
        };
        late = courier.close().await;
        let Err(error) = ended else { break };
        let group = &config.group.group_id;
        if error.code() == Some(ErrorCode::FencedInstanceId) {
            tracing::error!(%error, group, "delivery stopped: another consumer has the same group instance id");
            break;
        }
        tracing::warn!(%error, group, "delivery failed; restarting from the committed offsets");
        tokio::select! {
            biased;
            _ = &mut stopped => break,
            () = client.clock().sleep(client.config().retry_backoff_max) => {}
        }
    }
    // An actor may still be at something, and shall not fail because nobody hears its answer.
    odeon_kernel::spawn(late.for_each(|_| std::future::ready(())));
}

/// What became of a batch.
struct Answered {
    partition: TopicPartition,
    /// Behind its last record.
    next: Offset,
    is_done: bool,
}

/// Batches that the actor has, in the order of delivery: what is done behind something undone is not committed.
type Unanswered = FuturesOrdered<Pin<Box<dyn Future<Output = Answered> + Send>>>;

/// Those that were given up while the actor was at them.
type Late = SelectAll<Unanswered>;

/// One membership in the group.
struct Courier {
    consumer: Consumer,
    client: Client,
    /// What was polled and waits for room; all of one partition.
    waiting: std::vec::IntoIter<ConsumedRecord>,
    max_records: usize,
    unanswered: Unanswered,
    max_unanswered: usize,
    late: Late,
    /// How long others in the group wait for what this one is still at.
    patience: Duration,
    done: BTreeMap<TopicPartition, Offset>,
    /// Partitions of which the group has an offset.
    begun: BTreeSet<TopicPartition>,
    is_refused: bool,
}

impl fmt::Debug for Courier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Courier")
            .field("unanswered", &self.unanswered.len())
            .finish_non_exhaustive()
    }
}

impl Courier {
    fn new(client: &Client, config: &DeliveryConfig, late: Late) -> Self {
        let mut consumer = client.consumer(config.consumer.clone());
        consumer.subscribe(GroupConfig {
            auto_commit_interval: None,
            ..config.group.clone()
        });
        Self {
            consumer,
            client: client.clone(),
            waiting: Vec::new().into_iter(),
            max_records: config.max_records.max(1),
            unanswered: FuturesOrdered::new(),
            max_unanswered: config.max_unanswered.max(1),
            late,
            patience: config.group.rebalance_timeout / 2,
            done: BTreeMap::new(),
            begun: BTreeSet::new(),
            is_refused: false,
        }
    }

    /// Delivers until the actor is gone.
    async fn work(&mut self, to: &impl Recipient) -> Result<(), ClientError> {
        while !self.is_refused {
            self.commit().await?;
            let mut must_rebalance = self.consumer.must_rebalance();
            if !must_rebalance {
                self.hand_over(to).await?;
                // That may have taken a commit.
                must_rebalance = self.consumer.must_rebalance();
            }
            if must_rebalance {
                // Nobody else shall be given what this one is still at.
                self.settle().await?;
            }
            // To let go of partitions, a poll needs no room. Who is no member takes none while the actor is still
            // at what was given up: others get on with them.
            let may_rebalance =
                must_rebalance && (self.late.is_empty() || self.consumer.is_member());
            let polls = self.waiting.len() == 0 && (self.has_room() || may_rebalance);
            let rebalances = self.consumer.rebalances();
            tokio::select! {
                biased;
                Some(answered) = self.unanswered.next() => self.note(answered),
                polled = self.consumer.poll(POLL), if polls => self.take(polled).await?,
                // Its end is news as well: only then is there room again.
                _ = self.late.next(), if !polls && !self.late.is_empty() => {}
                () = rebalances, if !polls && !must_rebalance => {}
            }
        }
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.late.is_empty() && self.unanswered.len() < self.max_unanswered
    }

    async fn take(
        &mut self,
        polled: Result<Vec<ConsumedRecord>, ClientError>,
    ) -> Result<(), ClientError> {
        match polled {
            Ok(records) if records.is_empty() => {
                for (partition, next) in self.consumer.positions() {
                    self.begin(partition, next);
                }
            }
            Ok(records) => self.waiting = records.into_iter(),
            // One partition may be in trouble; the others go on.
            Err(error) if self.consumer.is_member() && !self.consumer.must_rebalance() => {
                tracing::warn!(%error, group = self.consumer.group_id(), "poll failed during delivery; retrying");
                let pause = self.client.config().retry_backoff;
                self.client.clock().sleep(pause).await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Where a partition begins is committed before anything of it is delivered: a group without an offset
    /// might go on behind what was not answered.
    fn begin(&mut self, partition: TopicPartition, next: Offset) {
        if self.begun.insert(partition.clone()) {
            self.done.entry(partition).or_insert(next);
        }
    }

    async fn hand_over(&mut self, to: &impl Recipient) -> Result<(), ClientError> {
        while self.has_room()
            && let Some(first) = self.waiting.as_slice().first()
        {
            let (partition, first) = (first.partition.clone(), first.offset);
            if !self.begun.contains(&partition) {
                self.begin(partition.clone(), first);
                self.commit().await?;
            }
            let records: Vec<_> = self.waiting.by_ref().take(self.max_records).collect();
            let next = records.last().map_or(first, |last| last.offset + 1);
            let answer = to.deliver(Batch {
                partition: partition.clone(),
                records,
            });
            self.unanswered.push_back(Box::pin(async move {
                Answered {
                    partition,
                    next,
                    is_done: answer.await,
                }
            }));
        }
        Ok(())
    }

    fn note(&mut self, answered: Answered) {
        // The next poll comes only when the last one's records are handed over.
        self.consumer.attend();
        self.is_refused |= !answered.is_done;
        if !self.is_refused {
            self.done.insert(answered.partition, answered.next);
        }
    }

    async fn commit(&mut self) -> Result<(), ClientError> {
        if !self.consumer.is_member() {
            // Of what was done as a member that it is no more, others know already.
            self.done.clear();
            self.begun.clear();
        }
        if self.done.is_empty() {
            return Ok(());
        }
        // They stay until then: this may be dropped half-way.
        let committed = self.consumer.commit_at(self.done.clone()).await;
        self.done.clear();
        committed
    }

    /// Waits until everything is answered, but not for ever, and commits it. What comes too late belongs
    /// to others by then, or is delivered again.
    async fn settle(&mut self) -> Result<(), ClientError> {
        let waiting = std::mem::take(&mut self.waiting);
        if let Some(first) = waiting.as_slice().first() {
            // The actor has not seen it.
            self.consumer
                .seek(&first.partition, Start::At(first.offset));
        }
        let (clock, patience) = (self.client.clock().clone(), self.patience);
        let all = async {
            while let Some(answered) = self.unanswered.next().await {
                self.note(answered);
            }
        };
        let in_time = clock::timeout(&*clock, patience, all).await.is_ok();
        if let Err(error) = self.commit().await {
            tracing::warn!(
                %error,
                group = self.consumer.group_id(),
                "failed to commit acknowledged batches; they will be delivered again"
            );
        }
        if in_time {
            return Ok(());
        }
        self.late.push(std::mem::take(&mut self.unanswered));
        self.consumer.seek_to_committed().await
    }

    /// Leaves the group; what the actor is still at remains.
    async fn close(mut self) -> Late {
        let settled = self.settle().await;
        let group = self.consumer.group_id().map(str::to_owned);
        if let Err(error) = settled.and(Box::pin(self.consumer.close()).await) {
            tracing::debug!(%error, group, "failed to leave the consumer group cleanly");
        }
        self.late
    }
}

#[cfg(test)]
#[cfg(feature = "actix")]
mod tests;
