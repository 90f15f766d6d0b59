//! Batches that may begin a transaction in their partition: they are appended once the transaction's
//! coordinator has vouched for it (KIP-890).

use odeon_actors::partition::{Acks, AppendError, Appended, Guard, Origin, Route};
use odeon_actors::producer_ids::Producer;
use odeon_model::{ErrorCode, TopicPartition};
use odeon_records::{BatchHeader, PreparedBatch};
use tokio::sync::oneshot;

use super::transactions::{self, Support};
use crate::context::RequestContext;

/// The answer of a partition's leader to come.
pub type Receiver = oneshot::Receiver<Result<Appended, AppendError>>;

/// A batch on its way to its leader.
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

/// What a version of Produce says of its client.
pub fn support(api_version: i16) -> Support {
    match api_version {
        ..=10 => Support::Adds,
        11 => Support::Aborts,
        _ => Support::Implicit,
    }
}

/// Appends a batch whose transaction is open in its partition; gives it back if the coordinator has to
/// vouch for it first.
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

/// Asks the coordinator, and appends what it vouches for. The answers have the batches' order.
pub async fn append(
    context: &RequestContext,
    transactional_id: &str,
    batches: Vec<Unverified>,
) -> Vec<Result<Receiver, AppendError>> {
    let support = support(context.api_version);
    let clock = &context.node().clock;
    let (patience, pause) = transactions::patience(context);
    let until = clock.monotonic() + patience;
    let partitions: Vec<TopicPartition> = batches.iter().map(Unverified::partition).collect();
    loop {
        // What ends the transaction from now on makes these void.
        let guards: Vec<_> = batches.iter().map(|one| one.guard(support)).collect();
        let asked = match producer_of(&batches) {
            Err(code) => Err(code),
            Ok(_) if !transactions::asks(context, support) => {
                Ok(vec![ErrorCode::None; batches.len()])
            }
            Ok(producer) => {
                transactions::vouch(context, transactional_id, producer, &partitions, support).await
            }
        };
        let ends = asked == Err(ErrorCode::ConcurrentTransactions);
        if ends && support == Support::Implicit && clock.monotonic() < until {
            clock.sleep(pause).await;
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

/// What the coordinator's refusal is called in an answer to Produce. Clients send again after
/// `NOT_ENOUGH_REPLICAS`, and look for no other leader.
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
