//! Tests of the state machine and of decoding.

use std::ops::Range;

use bytes::Bytes;
use odeon_kernel::Rng;
use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::share_fetch_response::AcquiredRecords;
use odeon_records::{BatchBuilder, ControlRecord, control_batch};

use super::decode::{Decoded, decode};
use super::session::{AckRange, FINAL_EPOCH, GAP, RENEW, Request};
use super::state::Response;
use super::*;

const START: Duration = Duration::ZERO;
const ACCEPT: i8 = Outcome::Accept as i8;
const RELEASE: i8 = Outcome::Release as i8;

fn batch(offsets: Range<i64>) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(offsets.start);
    for _ in offsets {
        builder.push(1, None, Some(b"job".as_slice()), &[]).unwrap();
    }
    builder.build().unwrap()
}

fn decoded(bytes: Vec<u8>, ranges: &[(i64, i64)]) -> Decoded {
    let ranges = ranges.iter().map(|&(first_offset, last_offset)| AcquiredRecords {
        first_offset,
        last_offset,
        delivery_count: 1,
        ..Default::default()
    });
    decode(&TopicPartition::new("t", 0), Bytes::from(bytes), ranges.collect())
}

fn tuples(ranges: &[AckRange]) -> Vec<(i64, i64, i8)> {
    ranges.iter().map(|range| (range.first, range.last, range.kind)).collect()
}

#[test]
fn markers_and_compacted_offsets_are_gaps_and_offsets_past_the_batches_are_released() {
    let mut marker =
        control_batch(ControlRecord::Commit { coordinator_epoch: 0 }, 1, 0, 1).unwrap();
    marker.set_base_offset(4);
    let found = decoded(
        [batch(0..4), marker.to_bytes().to_vec(), batch(9..10)].concat(),
        &[(3, 11), (1, 1)],
    );
    let offsets: Vec<_> = found.records.iter().map(|(record, _)| record.offset).collect();
    assert_eq!(offsets, [1, 3, 9]);
    assert_eq!(tuples(&found.skipped), [(4, 4, GAP), (5, 8, GAP), (10, 11, RELEASE)]);
}

#[test]
fn corrupt_and_truncated_records_are_released_and_never_reported_as_gaps() {
    let (rng, second) = (Rng::from_seed(1), batch(3..6));
    for _ in 0..500 {
        let mut second = second.clone();
        // The checksum does not cover the first 16 bytes.
        let at = 16 + rng.below(second.len() as u64 - 16) as usize;
        match rng.below(2) {
            0 => second[at] ^= 1 << rng.below(8),
            _ => second.truncate(at),
        }
        let found = decoded([batch(0..3), second].concat(), &[(0, 5)]);
        assert_eq!((found.records.len(), tuples(&found.skipped)), (3, vec![(3, 5, RELEASE)]));
        assert!(matches!(found.error, Some(ClientError::Damaged { offset: 3, .. })));
    }
}

/// Each broker leads the partition with its own number.
fn key(node: NodeId) -> PartitionKey {
    (Uuid([1; 16]), node)
}

fn route(state: &mut State, nodes: Range<NodeId>) {
    state.route(
        nodes.map(|node| (node, [(key(node), TopicPartition::new("t", node))].into())).collect(),
    );
}

fn respond(state: &mut State, node: NodeId, request: &Request, offsets: Range<i64>) {
    let mut response = Response { lock_duration: Duration::from_secs(30), ..Default::default() };
    response.acknowledged.insert(key(node), Ok(()));
    if !offsets.is_empty() {
        response.fetched.push((
            key(node),
            decoded(batch(offsets.clone()), &[(offsets.start, offsets.end - 1)]),
        ));
    }
    state.complete(node, request, Ok(response), request.sent_at);
}

fn only_request(state: &mut State, seconds: u64) -> Request {
    let mut requests = state.next_requests(Duration::from_secs(seconds));
    assert_eq!(requests.len(), 1, "{requests:?}");
    requests.remove(0).1
}

/// A consumer that has taken three records from broker 0.
fn holding() -> (State, Vec<LockId>) {
    let mut state = State::new(
        QueueConfig::new("g", ["t"]).max_processing_time(Duration::from_secs(20)),
        START,
    );
    route(&mut state, 0..1);
    state.demand(3, START);
    let request = only_request(&mut state, 0);
    respond(&mut state, 0, &request, 0..3);
    let locks = state.take(3, START).iter().map(|record| record.lock).collect();
    (state, locks)
}

#[test]
fn locks_are_renewed_until_the_processing_time_and_an_expired_one_fails_the_commit() {
    let (mut state, locks) = holding();
    assert!(state.next_requests(Duration::from_secs(14)).is_empty());
    state.acknowledge(locks[0], Outcome::Accept);
    state.demand(1, Duration::from_secs(15));
    let request = only_request(&mut state, 15);
    assert_eq!((request.max_records, tuples(&request.acks[&key(0)])), (0, vec![(1, 2, RENEW)]));
    respond(&mut state, 0, &request, 0..0);
    let request = only_request(&mut state, 15);
    assert_eq!(tuples(&request.acks[&key(0)]), [(0, 0, ACCEPT)]);
    respond(&mut state, 0, &request, 0..0);
    assert!(state.next_requests(Duration::from_secs(44)).is_empty());
    state.acknowledge(locks[1], Outcome::Accept);
    assert!(state.unconfirmed.is_none());
    assert!(state.next_requests(Duration::from_secs(45)).is_empty());
    assert_eq!(state.unconfirmed.unwrap().code(), Some(ErrorCode::InvalidRecordState));
}

/// KAFKA-18016.
#[test]
fn an_acknowledgement_during_a_request_goes_into_the_next_one() {
    let (mut state, locks) = holding();
    state.acknowledge(locks[0], Outcome::Accept);
    let request = only_request(&mut state, 1);
    state.acknowledge(locks[1], Outcome::Release);
    respond(&mut state, 0, &request, 0..0);
    let request = only_request(&mut state, 1);
    assert_eq!(tuples(&request.acks[&key(0)]), [(1, 1, RELEASE)]);
    assert!(!state.is_committed());
    respond(&mut state, 0, &request, 0..0);
    assert!(state.is_committed() && state.unconfirmed.is_none());
}

/// KAFKA-18164 and KAFKA-19485.
#[test]
fn a_lost_session_fails_its_acknowledgements_and_the_next_one_starts_without_them() {
    let (mut state, locks) = holding();
    state.demand(1, START);
    let request = only_request(&mut state, 0);
    state.acknowledge(locks[0], Outcome::Accept);
    let error = ClientError::refused("fetch", ErrorCode::ShareSessionNotFound.code(), None);
    state.complete(0, &request, Err(error), START);
    assert!(state.is_committed() && state.unconfirmed.take().is_some() && state.error.is_none());
    route(&mut state, 0..1);
    let request = only_request(&mut state, 0);
    assert_eq!((request.epoch, request.acks.len(), &request.added), (0, 0, &vec![key(0)]));
    respond(&mut state, 0, &request, 1..2);
    state.acknowledge(locks[1], Outcome::Reject);
    assert!(state.unconfirmed.is_some(), "an earlier delivery must not decide the new one");
}

/// KAFKA-20736.
#[test]
fn a_session_without_partitions_closes_with_its_last_acknowledgement() {
    let (mut state, locks) = holding();
    route(&mut state, 0..0);
    assert!(state.next_requests(START).is_empty());
    for lock in locks {
        state.acknowledge(lock, Outcome::Accept);
    }
    let request = only_request(&mut state, 0);
    assert_eq!(
        (request.epoch, tuples(&request.acks[&key(0)])),
        (FINAL_EPOCH, vec![(0, 2, ACCEPT)])
    );
}

#[test]
fn waiting_fetches_of_idle_brokers_leave_the_demand_to_the_busy_one() {
    let mut state = State::new(QueueConfig::new("g", ["t"]), START);
    route(&mut state, 0..3);
    state.demand(100, START);
    let requests = state.next_requests(START);
    assert!(
        requests.iter().all(|(_, request)| request.max_records == 1 && !request.max_wait.is_zero())
    );
    respond(&mut state, 1, &requests[1].1, 0..1);
    let request = only_request(&mut state, 0);
    assert_eq!((request.max_records, request.max_wait), (99, Duration::ZERO));
}
