//! Delivery of batches to an actor, which acknowledges each one.
//!
//! ```text
//! group --> Consumer --> batches, in order --> the actor's mailbox
//!   ^                                               |
//!   `------------- commit <-- acknowledgements <----'
//! ```
//!
//! The number of unacknowledged batches is limited, so a slow actor does not use more memory. They are delivered again
//! after a failure or a rebalance.

use odeon_model::TopicPartition;
use ractor::{ActorRef, ActorStatus, RpcReplyPort};
use tokio::sync::oneshot;

use crate::{ConsumedRecord, ConsumerConfig, GroupConfig, OffsetReset};

mod failed_batches;
mod member;
mod outstanding;

pub(crate) use failed_batches::FailedBatches;
pub(crate) use member::start;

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
    /// be. The future is first polled after the partition's previous batch has been processed.
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static;

    /// Returns whether the recipient no longer handles batches, so that a stop need not wait for it.
    fn is_stopped(&self) -> bool {
        false
    }
}

impl<M: ractor::Message + From<Delivered>> Recipient for ActorRef<M> {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        // The task keeps the port open, so that a reply after the subscription has ended does not fail the actor.
        let reply = odeon_kernel::spawn(ask(self, |done| M::from(Delivered { batch, done })));
        async move { matches!(reply.await, Ok(true)) }
    }

    fn is_stopped(&self) -> bool {
        matches!(self.get_status(), ActorStatus::Stopping | ActorStatus::Stopped)
    }
}

/// Sends a message with a reply port. Resolves to whether the actor replied.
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
        // actix runs the futures of async handlers concurrently, so the batch is sent only when its turn comes.
        let recipient = self.clone();
        async move { recipient.send(batch).await.is_ok() }
    }
}

/// Configuration for [`Client::deliver`](crate::Client::deliver). Each field gives its default and the matching Kafka
/// property, if there is one.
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
            consumer: ConsumerConfig { reset: OffsetReset::Earliest, ..Default::default() },
            max_unanswered: 4,
            max_records: 500,
        }
    }
}

#[cfg(test)]
#[cfg(feature = "actix")]
mod tests;
