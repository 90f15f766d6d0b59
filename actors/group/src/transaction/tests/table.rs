//! Tests the response to each request in each state against Kafka's tables.

use odeon_model::ErrorCode::{
    self, ConcurrentTransactions, InvalidProducerIdMapping, InvalidRequest,
    InvalidTransactionTimeout, InvalidTxnState, ProducerFenced,
};

use super::harness::Harness;
use crate::producer_ids::Producer;
use crate::transaction::message::TransactionState::{self, *};
use crate::transaction::message::TransactionVersion;

const FINE: ErrorCode = ErrorCode::None;

/// A harness whose id is in `state`, and its producer as a client knows it.
fn harness_in(state: TransactionState, version: TransactionVersion) -> (Harness, Producer) {
    let mut harness = Harness::new(version);
    let mut producer = harness.init(None).unwrap();
    if state != Empty {
        harness.add(producer, &[0]).unwrap();
    }
    let ending = match state {
        Empty | Ongoing => None,
        PrepareCommit | CompleteCommit => Some(true),
        _ => Some(false),
    };
    if let Some(commit) = ending {
        let next = harness.end(producer, commit).unwrap();
        if version == TransactionVersion::EpochBump {
            producer = next;
        }
    }
    if matches!(state, CompleteCommit | CompleteAbort) {
        harness.mark_all();
    }
    assert_eq!(harness.state(), state);
    (harness, producer)
}

fn code<T>(result: Result<T, ErrorCode>) -> ErrorCode {
    result.err().unwrap_or(FINE)
}

#[test]
fn end_txn_matches_kafka_in_each_state_of_version_1() {
    // state, abort, commit
    let table = [
        (Empty, InvalidTxnState, InvalidTxnState),
        (Ongoing, FINE, FINE),
        (PrepareCommit, InvalidTxnState, ConcurrentTransactions),
        (PrepareAbort, ConcurrentTransactions, InvalidTxnState),
        (CompleteCommit, InvalidTxnState, FINE),
        (CompleteAbort, FINE, InvalidTxnState),
    ];
    for (state, abort, commit) in table {
        for (is_commit, wanted) in [(false, abort), (true, commit)] {
            let (mut harness, producer) = harness_in(state, TransactionVersion::Classic);
            let ended = harness.end(producer, is_commit);
            assert_eq!(code(ended), wanted, "{state:?} commit={is_commit}");
            let older = Producer::new(producer.id, producer.epoch - 1);
            assert_eq!(harness.end(older, is_commit), Err(ProducerFenced));
            let other = Producer::new(producer.id + 1, producer.epoch);
            assert_eq!(harness.end(other, is_commit), Err(InvalidProducerIdMapping));
        }
    }
}

#[test]
fn end_txn_matches_kafka_in_each_state_of_version_2() {
    // A repeated request has the epoch before the one in the response.
    // state, abort repeated, abort, commit repeated, commit
    let table = [
        (Empty, ProducerFenced, FINE, ProducerFenced, InvalidTxnState),
        (Ongoing, ProducerFenced, FINE, ProducerFenced, FINE),
        (
            PrepareCommit,
            InvalidTxnState,
            ConcurrentTransactions,
            ConcurrentTransactions,
            ConcurrentTransactions,
        ),
        (
            PrepareAbort,
            ConcurrentTransactions,
            ConcurrentTransactions,
            ProducerFenced,
            ConcurrentTransactions,
        ),
        (CompleteCommit, InvalidTxnState, FINE, FINE, InvalidTxnState),
        (CompleteAbort, FINE, FINE, ProducerFenced, InvalidTxnState),
    ];
    for (state, abort_again, abort, commit_again, commit) in table {
        let cases = [
            (1, false, abort_again),
            (0, false, abort),
            (1, true, commit_again),
            (0, true, commit),
        ];
        for (behind, is_commit, wanted) in cases {
            let (mut harness, current) = harness_in(state, TransactionVersion::EpochBump);
            let asked = Producer::new(current.id, current.epoch - behind);
            let ended = harness.end(asked, is_commit);
            assert_eq!(code(ended), wanted, "{state:?} {behind} behind, commit={is_commit}");
            if let Ok(next) = ended {
                // A repeated request gets the same response, and a new one gets the next epoch.
                let epoch = current.epoch + 1 - behind;
                assert_eq!(next, Producer::new(current.id, epoch), "{state:?}");
            }
        }
    }
}

#[test]
fn adding_and_verifying_partitions_matches_kafka_in_each_state() {
    for version in [TransactionVersion::Classic, TransactionVersion::EpochBump] {
        let table = [
            (Empty, FINE),
            (Ongoing, FINE),
            (PrepareCommit, ConcurrentTransactions),
            (PrepareAbort, ConcurrentTransactions),
            (CompleteCommit, FINE),
            (CompleteAbort, FINE),
        ];
        for (state, wanted) in table {
            let (mut harness, producer) = harness_in(state, version);
            let missing = harness.verify(producer, &[0, 7]);
            assert_eq!(code(missing.clone()), wanted, "{state:?}");
            if let Ok(missing) = missing {
                let missing: Vec<i32> = missing.iter().map(|one| one.partition).collect();
                let expected: &[i32] = if state == Ongoing { &[7] } else { &[0, 7] };
                assert_eq!(missing, expected, "{state:?}");
            }
            assert_eq!(code(harness.add(producer, &[7])), wanted, "{state:?}");
            let older = Producer::new(producer.id, producer.epoch - 1);
            assert_eq!(harness.add(older, &[7]), Err(ProducerFenced));
            assert_eq!(harness.verify(older, &[7]), Err(ProducerFenced));
            let other = Producer::new(producer.id + 1, producer.epoch);
            assert_eq!(harness.add(other, &[7]), Err(InvalidProducerIdMapping));
        }
    }
}

#[test]
fn init_producer_id_matches_kafka_in_each_state() {
    for version in [TransactionVersion::Classic, TransactionVersion::EpochBump] {
        let table = [
            (Empty, FINE),
            (Ongoing, ConcurrentTransactions),
            (PrepareCommit, ConcurrentTransactions),
            (PrepareAbort, ConcurrentTransactions),
            (CompleteCommit, FINE),
            (CompleteAbort, FINE),
        ];
        for (state, wanted) in table {
            let (mut harness, producer) = harness_in(state, version);
            let taken = harness.init(None);
            assert_eq!(code(taken), wanted, "{state:?}");
            if let Ok(taken) = taken {
                assert_eq!(taken, Producer::new(producer.id, producer.epoch + 1));
            }
        }
    }
}

#[test]
fn invalid_requests_are_rejected() {
    let mut harness = Harness::new(TransactionVersion::EpochBump);
    let unknown_producer = Producer::new(1, 0);
    assert_eq!(harness.add(unknown_producer, &[0]), Err(InvalidProducerIdMapping));
    assert_eq!(harness.end(unknown_producer, true), Err(InvalidProducerIdMapping));
    for (id, timeout_ms, wanted) in [
        ("", 1, InvalidRequest),
        (&*"i".repeat(40_000), 1, InvalidRequest),
        ("id", 0, InvalidTransactionTimeout),
        ("id", -1, InvalidTransactionTimeout),
        ("id", 900_001, InvalidTransactionTimeout),
    ] {
        let request = crate::transaction::message::InitRequest {
            transactional_id: id.to_owned(),
            timeout_ms,
            producer: None,
        };
        let refused = harness.act(|transactions, context| transactions.init(context, &request));
        assert_eq!(refused, Err(wanted.into()));
    }
    assert!(harness.log.is_empty() && harness.transactions.is_empty());
}
