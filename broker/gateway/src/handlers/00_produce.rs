//! Produce (key 0).
//!
//! | version | changes |
//! |---|---|
//! | 3 | the oldest served: batches of magic 2 |
//! | 5 | log start offset in the response |
//! | 7 | zstd |
//! | 8 | record errors and error message (KIP-467) |
//! | 9 | flexible |
//! | 10 | current leader and node endpoints (KIP-951) |
//! | 11 | TRANSACTION_ABORTABLE (KIP-890) |
//! | 12 | transactions version 2: partitions are added to the transaction with their first batch |
//! | 13 | topics by id (KIP-516) |
//!
//! Deviations: no client id may write to internal topics. Versions 0 to 2 are advertised as Kafka advertises
//! them, for a client that checks for them, and rejected. A batch of a producer that the partition does not know gets
//! NOT_LEADER_OR_FOLLOWER while an earlier one may still be retried. A partition with Odeon's tagged field is a
//! mirror's write (`mirror_writes`).

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::partition::{Acks, AppendError, Appended, Origin};
use odeon_actors::schemas_topic;
use odeon_kernel::budget::Permit;
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, Uuid, is_internal, mirror};
use odeon_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use odeon_protocol::messages::{ProduceRequest, ProduceResponse, produce_request};
use odeon_records::ValidationError;

use super::produce_limits::ProduceCost;
use super::unverified::{self, Receiver, Unverified};
use super::{lookup, mirror_writes, produce_order, schema_validation};
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;
use crate::frame::charged;
use crate::session::TopicRef;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 3..=13;

/// A Produce request whose batches were sent to their leaders.
#[derive(Debug)]
pub struct PendingProduce {
    topics: Vec<PendingTopic>,
    timeout: Duration,
    /// Whether the request has `acks=all`, to which alone its timeout applies.
    waits_for_replicas: bool,
    transactional_id: String,
    /// Recompression made the batches much larger, so the connection's next request must wait for them.
    pub(crate) is_inflated: bool,
    /// Validation timed out. The connection's pipelined batches must not overtake those that the client retries.
    pub(crate) has_timed_out: bool,
}

#[derive(Debug)]
struct PendingTopic {
    name: Arc<str>,
    id: Uuid,
    partitions: Vec<(i32, Pending)>,
}

#[derive(Debug)]
enum Pending {
    Rejected(Rejection),
    Waiting(Receiver),
    Mirrored(Receiver),
    /// Not sent to its leader yet, because the transaction coordinator must verify it first.
    Unverified(Box<Unverified>),
}

#[derive(Debug)]
struct Rejection {
    code: ErrorCode,
    message: Option<String>,
    records: Vec<(i32, String)>,
    /// Set only if records were rejected, as in Kafka; otherwise -1.
    log_start_offset: i64,
}

impl Rejection {
    fn new(code: ErrorCode, message: &str) -> Self {
        Self { message: Some(message.to_owned()), ..code.into() }
    }
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None, records: Vec::new(), log_start_offset: -1 }
    }
}

impl From<AppendError> for Rejection {
    fn from(AppendError { code, message }: AppendError) -> Self {
        Self { message, ..code.into() }
    }
}

impl From<ValidationError> for Rejection {
    fn from(error: ValidationError) -> Self {
        Self {
            code: error.error,
            message: Some(error.message),
            records: error.record_errors,
            log_start_offset: -1,
        }
    }
}

/// Written records take no memory while they wait for disks and replicas. They are then charged only this fraction of
/// their bytes, so that more of them share an fsync than the connection's budget would hold.
const WAITING_PART: u64 = 32;
/// Smaller requests keep their whole permit, because many of them fit into the budget.
const CHARGED_FROM_BYTES: u64 = 16 << 10;

/// Ties most of the permit to the records, which release it when they are written.
fn charge(request: &mut ProduceRequest, permit: &mut Permit) {
    let bytes = permit.bytes();
    if bytes < CHARGED_FROM_BYTES {
        return;
    }
    let permit = Arc::new(permit.split(bytes - bytes / WAITING_PART));
    let topics = request.topic_data.iter_mut();
    for partition in topics.flat_map(|topic| &mut topic.partition_data) {
        let records = partition.records.take();
        partition.records = records.map(|records| charged(records, permit.clone()));
    }
}

/// Validates each batch and sends it to its leader, in the request's order. The caller holds the rest of `permit`
/// until the response.
pub async fn begin(
    context: &RequestContext,
    mut request: ProduceRequest,
    permit: &mut Permit,
) -> PendingProduce {
    charge(&mut request, permit);
    let image = context.node().image.get();
    let acks = acks_of(request.acks);
    let transactional = request.transactional_id.as_deref();
    let allowed = transactional
        .is_none_or(|id| context.allows(Operation::Write, Resource::transactional_id(id)));
    let mut cost = ProduceCost::default();
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for topic in request.topic_data {
        let requested = TopicRef { name: topic.name.into(), id: topic.topic_id };
        let by_id = context.api_version >= 13;
        let found = lookup::permitted(context, &image, Operation::Write, by_id, &requested);
        let mut partitions = Vec::with_capacity(topic.partition_data.len());
        for partition in topic.partition_data {
            let (index, has_id) = (partition.index, transactional.is_some());
            let is_mirrored = mirror_writes::tag(&partition).is_some();
            let batch = produce_order::batch_id(&partition).filter(|_| !is_mirrored);
            let pending: Result<_, Rejection> = match (&found, acks) {
                _ if !allowed => Err(ErrorCode::TransactionalIdAuthorizationFailed.into()),
                (Err(code), _) => Err((*code).into()),
                (_, None) => Err(ErrorCode::InvalidRequiredAcks.into()),
                (Ok(topic), Some(acks)) if is_mirrored => {
                    let sent = mirror_writes::append(context, topic, partition, acks);
                    sent.map(Pending::Mirrored).map_err(Rejection::from)
                }
                (Ok(topic), Some(acks)) => {
                    append(context, topic, partition, acks, has_id, &mut cost).await
                }
            };
            if let (Err(rejection), Some(batch)) = (&pending, batch)
                && rejection.code.is_retriable()
            {
                produce_order::note(context, &requested, index, batch);
            }
            partitions.push((index, pending.unwrap_or_else(Pending::Rejected)));
        }
        topics.push(PendingTopic { name: requested.name, id: requested.id, partitions });
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    PendingProduce {
        topics,
        timeout,
        has_timed_out: cost.has_timed_out,
        is_inflated: cost.is_inflated(context.request_bytes),
        waits_for_replicas: acks == Some(Acks::All),
        transactional_id: request.transactional_id.unwrap_or_default(),
    }
}

fn acks_of(acks: i16) -> Option<Acks> {
    match acks {
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        -1 => Some(Acks::All),
        _ => None,
    }
}

async fn append(
    context: &RequestContext,
    topic: &odeon_metadata::TopicImage,
    partition: produce_request::PartitionProduceData,
    acks: Acks,
    has_transactional_id: bool,
    cost: &mut ProduceCost,
) -> Result<Pending, Rejection> {
    if is_internal(&topic.name) {
        let message = "Only coordinators can write to an internal topic.";
        return Err(Rejection::new(ErrorCode::InvalidTopicException, message));
    }
    if *topic.name == *schemas_topic::NAME && !context.gateway.registry.has_foreign_topic() {
        let message =
            "Only the schema registry can write to a topic with odeon.registry.owner=true.";
        return Err(Rejection::new(ErrorCode::InvalidTopicException, message));
    }
    let route = lookup::route(context, topic, partition.index)?;
    if cost.is_exhausted() {
        let message =
            "The request's batches are too large after recompression; send fewer at a time.";
        return Err(Rejection::new(ErrorCode::MessageTooLarge, message));
    }
    let records = partition.records.unwrap_or_default();
    let sent_bytes = records.len();
    let rules = route.view.rules(context.now_ms(), context.api_version);
    let mut validated = cost.validate(context, records, rules).await;
    if rules.schema_validation != [None; 2] {
        validated = schema_validation::check(context, &topic.name, &rules, validated, cost).await;
    }
    let batch = validated.map_err(|error| {
        let mut rejection = Rejection::from(error);
        if !rejection.records.is_empty() {
            cost.add_record_errors(&mut rejection.records);
            rejection.log_start_offset = route.view.log_start_offset();
        }
        rejection
    })?;
    cost.add_batch(sent_bytes, batch.size_bytes());
    if !batch.header().is_transactional() {
        let waiting = route.leader.append(batch, acks, Origin::Client);
        return Ok(Pending::Waiting(waiting));
    }
    if !has_transactional_id {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed.into());
    }
    let unverified = Unverified { route, batch, acks };
    let support = unverified::support(context.api_version);
    Ok(match unverified::append_open(unverified, support)? {
        Ok(waiting) => Pending::Waiting(waiting),
        Err(unverified) => Pending::Unverified(Box::new(unverified)),
    })
}

impl PendingProduce {
    /// Whether all batches were sent to their leaders, so that the connection's next request may start.
    pub fn is_appended(&self) -> bool {
        let mut all = self.topics.iter().flat_map(|topic| &topic.partitions);
        !all.any(|(_, pending)| matches!(pending, Pending::Unverified(_)))
    }

    /// Verifies and appends the batches that may begin a transaction.
    async fn append_unverified(&mut self, context: &RequestContext) {
        let all = self.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        let (mut places, mut batches) = (Vec::new(), Vec::new());
        for (_, pending) in all {
            // This result remains if the timeout cancels the verification.
            let timed_out = Pending::Rejected(ErrorCode::RequestTimedOut.into());
            match std::mem::replace(pending, timed_out) {
                Pending::Unverified(unverified) => {
                    places.push(pending);
                    batches.push(*unverified);
                }
                other => *pending = other,
            }
        }
        let appended =
            produce_order::append_unverified(context, &self.transactional_id, batches).await;
        for (place, appended) in places.into_iter().zip(appended) {
            *place = match appended {
                Ok(waiting) => Pending::Waiting(waiting),
                Err(error) => Pending::Rejected(error.into()),
            };
        }
    }

    /// Waits for the acknowledgements, up to the request's timeout.
    pub async fn answer(mut self, context: &RequestContext) -> ProduceResponse {
        let clock = &context.node().clock;
        let mut deadline = clock.sleep(self.timeout);
        if !self.is_appended() {
            tokio::select! {
                biased;
                () = self.append_unverified(context) => {}
                () = &mut deadline => {}
            }
        }
        let mut responses = Vec::with_capacity(self.topics.len());
        for topic in self.topics {
            let mut partition_responses = Vec::with_capacity(topic.partitions.len());
            for (index, pending) in topic.partitions {
                let is_mirrored = matches!(pending, Pending::Mirrored(_));
                let result = match pending {
                    Pending::Rejected(rejection) => Err(rejection),
                    Pending::Unverified(_) => Err(ErrorCode::RequestTimedOut.into()),
                    Pending::Waiting(receiver) | Pending::Mirrored(receiver) => tokio::select! {
                        biased;
                        appended = receiver => match appended {
                            Ok(Ok(appended)) => Ok(appended),
                            Ok(Err(error)) => Err(error.into()),
                            // The leader stopped after it received the batch, so the outcome is unknown.
                            Err(_) => Err(ErrorCode::NotLeaderOrFollower.into()),
                        },
                        // Timing out an `acks=1` write would make the client resend a batch that is in the log.
                        () = &mut deadline, if self.waits_for_replicas => {
                            Err(ErrorCode::RequestTimedOut.into())
                        }
                    },
                };
                let is_misplaced = is_mirrored && result.as_ref().is_ok_and(|one| one.duplicate);
                let mut response = partition_response(index, result);
                if is_misplaced {
                    response.error_code = mirror::WRONG_END.code();
                }
                partition_responses.push(response);
            }
            let (name, topic_id) = (topic.name.to_string(), topic.id);
            responses.push(TopicProduceResponse {
                name,
                topic_id,
                partition_responses,
                ..Default::default()
            });
        }
        let mut response = ProduceResponse { responses, ..Default::default() };
        if context.api_version >= 10 {
            name_leaders(context, &context.node().image.get(), &mut response);
        }
        response
    }
}

fn partition_response(index: i32, result: Result<Appended, Rejection>) -> PartitionProduceResponse {
    match result {
        Ok(appended) => PartitionProduceResponse {
            index,
            base_offset: appended.base_offset,
            log_append_time_ms: appended.log_append_time_ms,
            log_start_offset: appended.log_start_offset,
            ..Default::default()
        },
        Err(rejection) => PartitionProduceResponse {
            index,
            error_code: rejection.code.code(),
            base_offset: -1,
            log_append_time_ms: -1,
            log_start_offset: rejection.log_start_offset,
            record_errors: rejection
                .records
                .into_iter()
                .map(|(batch_index, message)| BatchIndexAndErrorMessage {
                    batch_index,
                    batch_index_error_message: Some(message),
                    ..Default::default()
                })
                .collect(),
            error_message: rejection.message,
            ..Default::default()
        },
    }
}

/// Adds the current leaders of the partitions that this broker does not lead (KIP-951).
fn name_leaders(context: &RequestContext, image: &MetadataImage, response: &mut ProduceResponse) {
    let mut nodes = Vec::new();
    for topic in &mut response.responses {
        let Ok(found) = lookup::topic(image, &topic.name, topic.topic_id) else {
            continue;
        };
        for partition in &mut topic.partition_responses {
            if partition.error_code != ErrorCode::NotLeaderOrFollower.code()
                && partition.error_code != ErrorCode::FencedLeaderEpoch.code()
            {
                continue;
            }
            let leader = lookup::leader(context, &found, partition.index);
            partition.current_leader = LeaderIdAndEpoch {
                leader_id: leader.id,
                leader_epoch: leader.epoch,
                ..Default::default()
            };
            if leader.id >= 0 && !nodes.contains(&leader.id) {
                nodes.push(leader.id);
            }
        }
    }
    response.node_endpoints = nodes
        .into_iter()
        .filter_map(|node_id| {
            let (host, port, rack) = lookup::endpoint(image, node_id, &context.peer.listener)?;
            Some(NodeEndpoint { node_id, host, port, rack, ..Default::default() })
        })
        .collect();
}

/// Whether any partition failed: with acks=0 the connection is closed then.
pub fn failed(response: &ProduceResponse) -> bool {
    response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses)
        .any(|partition| partition.error_code != 0)
}

#[cfg(test)]
mod tests {
    use odeon_kernel::ByteBudget;

    use super::*;

    #[test]
    fn records_release_their_budget_when_written_and_the_rest_with_the_response() {
        let budget = ByteBudget::new(100_000);
        let mut permit = budget.try_acquire(80_000).expect("all of it is free");
        let partition = |index| produce_request::PartitionProduceData {
            index,
            records: Some(vec![0; 40_000].into()),
            ..Default::default()
        };
        let topic = produce_request::TopicProduceData {
            partition_data: vec![partition(0), partition(1)],
            ..Default::default()
        };
        let mut request = ProduceRequest { topic_data: vec![topic], ..Default::default() };
        charge(&mut request, &mut permit);
        let mut partitions = request.topic_data.remove(0).partition_data;
        let second = partitions.pop().and_then(|partition| partition.records);
        drop(partitions);
        assert_eq!(budget.available_bytes(), 20_000);
        drop(second.map(|records| records.slice(..1)));
        assert_eq!(budget.available_bytes(), 97_500);
        drop(permit);
        assert_eq!(budget.available_bytes(), 100_000);
    }
}
