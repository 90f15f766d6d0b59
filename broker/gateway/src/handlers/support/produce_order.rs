//! Records the batches that are rejected before they reach their leader, so that later ones do not overtake their
//! retries. See [`RejectedBatches`](odeon_actors::partition::RejectedBatches).

use odeon_actors::partition::{AppendError, BatchId};
use odeon_model::{PartitionId, TopicPartition};
use odeon_protocol::messages::produce_request::PartitionProduceData;
use odeon_records::BatchHeader;

use super::unverified::{self, Receiver, Unverified};
use crate::context::RequestContext;
use crate::session::TopicRef;

/// Reads the id from a batch that is not validated yet.
pub(super) fn batch_id(partition: &PartitionProduceData) -> Option<BatchId> {
    let header = BatchHeader::parse(partition.records.as_ref()?).ok()?;
    Some(BatchId::from(&header))
}

/// Records a batch that got a retriable error.
pub(super) fn note(context: &RequestContext, topic: &TopicRef, index: PartitionId, batch: BatchId) {
    let node = context.node();
    let name = match &*topic.name {
        "" => topic.id.to_string(),
        name => name.to_owned(),
    };
    node.routing.rejected().note(&name, index, batch, node.clock.monotonic());
}

/// The batches whose verification has failed or was cancelled. They are recorded when this is dropped.
struct Unsent<'a> {
    context: &'a RequestContext,
    batches: Vec<(TopicPartition, BatchId)>,
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        let node = self.context.node();
        for (name, batch) in &self.batches {
            node.routing.rejected().note(
                &name.topic,
                name.partition,
                *batch,
                node.clock.monotonic(),
            );
        }
    }
}

/// As [`unverified::append`], and records the batches that do not reach their leader.
pub(super) async fn append_unverified(
    context: &RequestContext,
    transactional_id: &str,
    batches: Vec<Unverified>,
) -> Vec<Result<Receiver, AppendError>> {
    let identify = |one: &Unverified| (one.partition(), one.batch.header().into());
    let mut unsent = Unsent { context, batches: batches.iter().map(identify).collect() };
    let appended = unverified::append(context, transactional_id, batches).await;
    let mut results = appended.iter();
    unsent.batches.retain(|_| results.next().is_some_and(Result::is_err));
    appended
}
