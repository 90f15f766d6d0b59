//! Listeners that are notified when a consumer's partitions are assigned, revoked or lost.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::{Clock, clock};
use odeon_model::TopicPartition;
use ractor::{ActorRef, RpcReplyPort};

use crate::delivery::ask;

/// A change of a consumer's assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rebalance {
    /// These partitions are about to move to other members. Records that are not committed by now will be read
    /// again.
    Revoked(Vec<TopicPartition>),
    /// These partitions already belong to other members, because the consumer was removed from the group. Their
    /// offsets can no longer be committed.
    Lost(Vec<TopicPartition>),
    /// These partitions are newly assigned. No record has been read from them yet.
    Assigned(Vec<TopicPartition>),
}

impl Rebalance {
    /// Returns the affected partitions.
    pub fn partitions(&self) -> &[TopicPartition] {
        match self {
            Self::Revoked(partitions) | Self::Lost(partitions) | Self::Assigned(partitions) => {
                partitions
            }
        }
    }
}

/// A rebalance notification for a [`ractor`] actor. The actor's message type is this type or implements `From`
/// for it.
#[derive(Debug)]
pub struct Rebalanced {
    /// The change of the assignment.
    pub change: Rebalance,
    /// Reply on this port when the actor has handled the change.
    pub done: RpcReplyPort<()>,
}

impl ractor::Message for Rebalanced {}

/// Is notified of each change of a consumer's assignment, except when the consumer is dropped without being
/// closed.
///
/// A poll waits for the listener, even beyond `max_wait`, but no longer than the group's `rebalance_timeout`.
/// Records of newly assigned partitions are returned only after the listener finishes. Revoked partitions move
/// to other members only after it finishes, unless the group removes this member first.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// # client.topic("orders", true).await?;
/// use std::time::Duration;
/// use odeon_client::{GroupConfig, Rebalance, RebalanceListener};
///
/// let mut consumer = client.consumer(Default::default());
/// consumer.subscribe(GroupConfig {
///     listener: Some(RebalanceListener::new(|change| async move {
///         match change {
///             Rebalance::Assigned(partitions) => println!("load the state of {partitions:?}"),
///             Rebalance::Revoked(partitions) => println!("save the state of {partitions:?}"),
///             Rebalance::Lost(partitions) => println!("forget the state of {partitions:?}"),
///         }
///     })),
///     ..GroupConfig::new("billing", vec!["orders".to_owned()])
/// });
/// # while consumer.assignment().is_empty() {
/// consumer.poll(Duration::from_secs(1)).await?;
/// # }
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct RebalanceListener(Arc<dyn Fn(Rebalance) -> BoxFuture<'static, ()> + Send + Sync>);

impl RebalanceListener {
    /// Creates a listener that calls a function and awaits the future that it returns.
    pub fn new<F>(listen: impl Fn(Rebalance) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self(Arc::new(move |change| Box::pin(listen(change))))
    }

    /// Creates a listener that sends a message to an actor and waits for the reply. A stopped actor counts as
    /// having replied. An actor cannot reply while a handler awaits its own
    /// [`Subscription::stop`](crate::Subscription::stop), so it should drop the subscription instead.
    pub fn actor<M: ractor::Message + From<Rebalanced>>(actor: ActorRef<M>) -> Self {
        Self::new(move |change| {
            let answer = ask(&actor, |done| M::from(Rebalanced { change, done }));
            async move {
                let _ = answer.await;
            }
        })
    }

    /// Like [`actor`](Self::actor), for an actix actor. Returning from the handler counts as the reply.
    #[cfg(feature = "actix")]
    pub fn recipient(recipient: actix::Recipient<Rebalance>) -> Self {
        Self::new(move |change| {
            let answer = recipient.send(change);
            async move {
                let _ = answer.await;
            }
        })
    }

    /// Notifies the listener, and waits for its reply.
    pub(in crate::consumer) async fn tell(
        &self,
        group: &str,
        change: Rebalance,
        clock: &dyn Clock,
        limit: Duration,
    ) {
        if clock::timeout(clock, limit, (self.0)(change)).await.is_err() {
            tracing::warn!(
                group,
                "rebalance listener did not finish within `rebalance_timeout`; the rebalance continues"
            );
        }
    }
}

impl fmt::Debug for RebalanceListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RebalanceListener")
    }
}

#[cfg(feature = "actix")]
impl actix::Message for Rebalance {
    type Result = ();
}
