//! IsrChanger: sends the ISR changes of this node's leaders to the controller, batched in AlterPartition requests.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::locks;
use odeon_kernel::{SharedClock, Watch, spawn};
use odeon_metadata::{MetadataImage, PartitionImage};
use odeon_model::{ErrorCode, NodeId, TopicId};

use crate::controller::{AlterPartition, AlteredPartition, ControllerHandle, PartitionAlteration};

/// The backoff after a failed request.
const RETRY: Duration = Duration::from_millis(50);
/// The maximum number of alterations in one request.
const MAX_ALTERATIONS: usize = 1_000;

/// The result of an alteration. An error may leave its outcome unknown.
pub(crate) type Altered = Result<AlteredPartition, ErrorCode>;

/// An alteration and the callback for its result.
struct Waiting {
    alteration: PartitionAlteration,
    reply: Box<dyn FnOnce(Altered) + Send>,
}

/// Sends alterations with at most one request in flight. Leaders queue theirs independently, each one at a time. Clones
/// share the queue.
#[derive(Clone)]
pub struct IsrChanger {
    inner: Arc<Inner>,
}

struct Inner {
    node_id: NodeId,
    controller: ControllerHandle,
    image: Watch<MetadataImage>,
    clock: SharedClock,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Waiting>,
    is_sending: bool,
}

impl std::fmt::Debug for IsrChanger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IsrChanger").finish_non_exhaustive()
    }
}

impl IsrChanger {
    /// A changer for the leaders of a node.
    pub fn new(
        node_id: NodeId,
        controller: ControllerHandle,
        image: Watch<MetadataImage>,
        clock: SharedClock,
    ) -> Self {
        let queue = Mutex::default();
        let inner = Inner { node_id, controller, image, clock, queue };
        Self { inner: Arc::new(inner) }
    }

    /// Whether a broker may join an ISR under an epoch, as far as this node knows.
    pub(crate) fn may_join(&self, id: NodeId, epoch: i64) -> bool {
        let image = self.inner.image.get();
        image
            .broker(id)
            .is_some_and(|broker| broker.is_active() && (epoch == -1 || broker.epoch == epoch))
    }

    /// This node's metadata.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.inner.image.get()
    }

    /// A partition as this node's metadata has it.
    pub(crate) fn partition(
        &self,
        topic_id: TopicId,
        partition: i32,
    ) -> Option<Arc<PartitionImage>> {
        let image = self.inner.image.get();
        image.partition_by_id(topic_id, partition).cloned()
    }

    /// Queues an alteration; `reply` is called once. After [`ErrorCode::RequestTimedOut`], the outcome is unknown.
    pub(crate) fn alter(
        &self,
        alteration: PartitionAlteration,
        reply: impl FnOnce(Altered) + Send + 'static,
    ) {
        let mut queue = self.queue();
        let reply = Box::new(reply);
        queue.waiting.push(Waiting { alteration, reply });
        if std::mem::replace(&mut queue.is_sending, true) {
            return;
        }
        let changer = self.clone();
        spawn(async move { changer.send().await });
    }

    /// Requests the completion of a reassignment that waits only for a leader which cannot start on this node.
    pub fn hand_off(&self, topic_id: TopicId, index: i32, partition: &PartitionImage) {
        if partition.replica_changes().can_complete(partition.replicas.len(), &partition.isr) {
            self.alter(unchanged(topic_id, index, partition), drop);
        }
    }

    /// Ends the epoch of a leader on an impaired disk, and keeps the ISR. The controller chooses the next leader.
    ///
    /// # Errors
    /// [`ErrorCode::NewLeaderElected`] if the request was applied.
    pub async fn resign(
        &self,
        topic_id: TopicId,
        index: i32,
        partition: &PartitionImage,
    ) -> Result<AlteredPartition, ErrorCode> {
        let (reply, outcome) = tokio::sync::oneshot::channel();
        let alteration = PartitionAlteration {
            resigns: true,
            defers_completion: true,
            ..unchanged(topic_id, index, partition)
        };
        self.alter(alteration, move |altered| drop(reply.send(altered)));
        outcome.await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        locks::lock(&self.inner.queue)
    }

    async fn send(&self) {
        loop {
            let waiting: Vec<Waiting> = {
                let mut queue = self.queue();
                let count = queue.waiting.len().min(MAX_ALTERATIONS);
                if count == 0 {
                    queue.is_sending = false;
                    return;
                }
                queue.waiting.drain(..count).collect()
            };
            self.send_batch(waiting).await;
        }
    }

    async fn send_batch(&self, waiting: Vec<Waiting>) {
        let inner = &self.inner;
        let image = inner.image.get();
        let broker_epoch = image.broker(inner.node_id).map_or(-1, |broker| broker.epoch);
        let partitions = waiting.iter().map(|one| one.alteration.clone());
        let request = AlterPartition {
            broker_id: inner.node_id,
            broker_epoch,
            partitions: partitions.collect(),
        };
        let results = inner.controller.alter_partition(request).await;
        let failed = results.as_ref().err().map(|error| error.code);
        let mut results = results.unwrap_or_default().into_iter();
        for one in waiting {
            // If the whole request failed or the response lacks this partition, the outcome is unknown.
            let unknown = || Err(ErrorCode::RequestTimedOut);
            (one.reply)(results.next().unwrap_or_else(unknown));
        }
        if let Some(code) = failed {
            tracing::debug!(
                ?code,
                "AlterPartition request failed; the leaders will retry their ISR changes"
            );
            inner.clock.sleep(RETRY).await;
        }
    }
}

/// A request for the ISR that a partition has.
fn unchanged(topic_id: TopicId, index: i32, partition: &PartitionImage) -> PartitionAlteration {
    PartitionAlteration {
        topic_id,
        partition: index,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        new_isr: partition.isr.iter().map(|id| (*id, -1)).collect(),
        lost: Vec::new(),
        resigns: false,
        defers_completion: false,
        recovering: false,
    }
}
