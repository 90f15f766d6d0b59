//! The batches that a recipient has not acknowledged yet.
//!
//! The futures of one partition run one after another, and a batch after a failed one fails too. Acknowledgements
//! therefore arrive in offset order and without gaps. Partitions do not wait for each other.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::future::BoxFuture;
use odeon_kernel::TaskGuard;
use odeon_kernel::task::catch_panic;
use odeon_model::{Offset, TopicId, TopicPartition};
use tokio::sync::mpsc;

/// Where a batch came from.
pub(super) struct Origin {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Option<TopicId>,
    pub(super) offsets: Range<Offset>,
}

/// The outcome of a batch.
pub(super) struct Reply {
    pub(super) origin: Origin,
    /// The batch's number, in the order of delivery.
    pub(super) sequence: u64,
    pub(super) result: Result<(), String>,
}

pub(super) struct Outstanding {
    /// The sequence and the task of each partition's newest batch, until it is acknowledged. The task owns that of the
    /// batch before.
    newest: BTreeMap<TopicPartition, (u64, TaskGuard<bool>)>,
    sender: mpsc::UnboundedSender<Reply>,
    replies: mpsc::UnboundedReceiver<Reply>,
    sequence: u64,
    pub(super) count: usize,
}

impl Outstanding {
    pub(super) fn new() -> Self {
        let (sender, replies) = mpsc::unbounded_channel();
        Self { newest: BTreeMap::new(), sender, replies, sequence: 0, count: 0 }
    }

    pub(super) fn push(&mut self, origin: Origin, processed: BoxFuture<'static, bool>) {
        self.count += 1;
        self.sequence += 1;
        let (partition, sequence) = (origin.partition.clone(), self.sequence);
        let (previous, sender) = (self.newest.remove(&partition), self.sender.clone());
        let task = TaskGuard::spawn(async move {
            let may_start = match previous {
                Some((_, mut previous)) => previous.join().await == Some(true),
                None => true,
            };
            let result = match catch_panic(async { may_start && processed.await }).await {
                Ok(true) => Ok(()),
                Ok(false) => Err("the actor stopped, or did not acknowledge the batch".to_owned()),
                Err(panic) => Err(format!("the recipient panicked: {panic}")),
            };
            let is_processed = result.is_ok();
            let _ = sender.send(Reply { origin, sequence, result });
            is_processed
        });
        self.newest.insert(partition, (sequence, task));
    }

    /// Whether all batches of a partition are acknowledged.
    pub(super) fn is_acknowledged(&self, partition: &TopicPartition) -> bool {
        !self.newest.contains_key(partition)
    }

    /// Waits for the next outcome. Returns `None` if no batch is outstanding. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Reply> {
        if self.count == 0 {
            return None;
        }
        let reply = self.replies.recv().await?;
        self.count -= 1;
        let partition = &reply.origin.partition;
        let newest = self.newest.get(partition).map(|(sequence, _)| *sequence);
        if reply.result.is_ok() && newest == Some(reply.sequence) {
            self.newest.remove(partition);
        }
        Some(reply)
    }
}
