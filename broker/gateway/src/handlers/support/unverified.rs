//! Batches that may begin a transaction in their partition. They are appended after the coordinator has verified the
//! transaction (KIP-890).
//!
//! In version 2, the coordinator adds the partition, and in version 1 it only verifies it. The connection's next
//! Produce request waits too, so that batches stay in order. The handler first takes a verification guard, which
//! becomes invalid if the transaction ends meanwhile. So a late batch cannot open a transaction that never gets a
//! marker.

use odeon_actors::partition::{Acks, AppendError, Appended, Guard, Origin, Route};
use odeon_actors::producer_ids::Producer;
use odeon_model::{ErrorCode, TopicPartition};
use odeon_records::{BatchHeader, PreparedBatch};
use tokio::sync::oneshot;

use super::transactions::{self, Support};
use crate::context::RequestContext;

/// The pending reply of a partition's leader.
pub type Receiver = oneshot::Receiver<Result<Appended, AppendError>>;

/// A batch that is not yet passed to its leader.
#[derive(Debug)]
pub struct Unverified {
    /// The leader.
    pub route: Route,
    /// The checked batch.
    pub batch: PreparedBatch,
    /// What the client waits for.
    pub acks: Acks,
}

impl Unverified {
    fn guard(&self, support: Support) -> Result<Option<Guard>, ErrorCode> {
        let version = i8::try_from(support.version().level()).unwrap_or(0);
        self.route.view.verification(self.batch.header(), version)
    }

    pub(super) fn partition(&self) -> TopicPartition {
        let view = &self.route.view;
        TopicPartition::new(view.topic.clone(), view.partition)
    }

    fn append(self, origin: Origin) -> Receiver {
        self.route.leader.append(self.batch, self.acks, origin)
    }
}

/// The transaction protocol that a version of Produce implies.
pub fn support(api_version: i16) -> Support {
    match api_version {
        ..=10 => Support::Adds,
        11 => Support::Aborts,
        _ => Support::Implicit,
    }
}

/// Appends a batch whose transaction is open in its partition. Returns the batch if it needs verification first.
///
/// # Errors
/// `INVALID_PRODUCER_EPOCH`, `NOT_LEADER_OR_FOLLOWER`.
pub fn append_open(
    unverified: Unverified,
    support: Support,
) -> Result<Result<Receiver, Unverified>, ErrorCode> {
    Ok(match unverified.guard(support)? {
        None => Ok(unverified.append(Origin::Client)),
        Some(_) => Err(unverified),
    })
}

/// Verifies the batches with the coordinator, and appends those that pass. The results are in the batches' order.
pub async fn append(
    context: &RequestContext,
    transactional_id: &str,
    batches: Vec<Unverified>,
) -> Vec<Result<Receiver, AppendError>> {
    let support = support(context.api_version);
    let clock = &context.node().clock;
    let (retry_timeout, backoff) = transactions::retry_settings(context);
    let until = clock.monotonic() + retry_timeout;
    let partitions: Vec<TopicPartition> = batches.iter().map(Unverified::partition).collect();
    loop {
        // The guards are taken before the verification, so that a transaction that ends meanwhile invalidates them.
        let guards: Vec<_> = batches.iter().map(|one| one.guard(support)).collect();
        let asked = match producer_of(&batches) {
            Err(code) => Err(code),
            Ok(_) if !transactions::asks(context, support) => {
                Ok(vec![ErrorCode::None; batches.len()])
            }
            Ok(producer) => {
                transactions::verify(context, transactional_id, producer, &partitions, support)
                    .await
            }
        };
        let ends = asked == Err(ErrorCode::ConcurrentTransactions);
        if ends && support == Support::Implicit && clock.monotonic() < until {
            clock.sleep(backoff).await;
            continue;
        }
        let codes = asked.unwrap_or_else(|code| vec![code; batches.len()]);
        let all = batches.into_iter().zip(guards).zip(codes);
        return all
            .map(|((one, guard), code)| match (guard, code) {
                (Err(code), _) => Err(code.into()),
                (Ok(Some(guard)), ErrorCode::None) => Ok(one.append(Origin::Verified(guard))),
                (Ok(None), ErrorCode::None) => Ok(one.append(Origin::Client)),
                (_, code) => Err(refusal(code, support)),
            })
            .collect();
    }
}

/// The one producer of a request's transactional batches.
fn producer_of(batches: &[Unverified]) -> Result<Producer, ErrorCode> {
    let producer = |header: &BatchHeader| Producer::new(header.producer_id, header.producer_epoch);
    let mut producers = batches.iter().map(|one| producer(one.batch.header()));
    let first = producers.next().unwrap_or(Producer::NONE);
    match producers.all(|other| other == first) {
        true => Ok(first),
        false => Err(ErrorCode::InvalidProducerIdMapping),
    }
}

/// Maps the coordinator's error to one for Produce. After `NOT_ENOUGH_REPLICAS`, clients retry at the same leader.
fn refusal(code: ErrorCode, support: Support) -> AppendError {
    let is_passing = match code {
        ErrorCode::ConcurrentTransactions => support != Support::Implicit,
        ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => true,
        _ => false,
    };
    let (code, message) = match is_passing {
        true => (
            ErrorCode::NotEnoughReplicas,
            format!("the transaction coordinator could not verify the partition: {}", code.name()),
        ),
        false => (code, code.message().to_owned()),
    };
    AppendError { code, message: Some(message) }
}
