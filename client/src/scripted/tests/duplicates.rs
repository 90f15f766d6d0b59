//! The idempotent producer after an attempt whose outcome is unknown.

use std::ops::Range;

use odeon_records::{BatchHeader, Limits, records};

use super::producer::produced;
use super::*;
use crate::{Producer, ProducerConfig, Record, TransactionalConfig};

/// A partition that checks sizes and sequence numbers in the same order as Kafka.
#[derive(Default)]
struct Log {
    /// The first byte of each stored value.
    stored: Vec<u8>,
    /// The sequence ranges of each producer's batches.
    batches: HashMap<i64, Vec<Range<i32>>>,
    /// How many of a producer's last batches are recognized as duplicates.
    remembered: usize,
    max_bytes: usize,
    /// How many sequence gaps are reported as a new leader of Odeon does.
    early_gaps: u32,
    /// The next requests get this error, whether or not their batches are stored.
    faults: Vec<Fault>,
}

#[derive(Clone, Copy)]
enum Fault {
    AfterAppend(ErrorCode),
    BeforeAppend(ErrorCode),
}

impl Log {
    fn produce(&mut self, batch: &bytes::Bytes) -> ErrorCode {
        match self.faults.pop() {
            Some(Fault::BeforeAppend(code)) => code,
            Some(Fault::AfterAppend(code)) => {
                assert_eq!(self.append(batch), ErrorCode::None);
                code
            }
            None if batch.len() > self.max_bytes => ErrorCode::MessageTooLarge,
            None => self.append(batch),
        }
    }

    fn append(&mut self, batch: &bytes::Bytes) -> ErrorCode {
        let header = BatchHeader::parse(batch).unwrap();
        let range = header.base_sequence..header.base_sequence + header.record_count;
        let earlier = self.batches.entry(header.producer_id).or_default();
        let mut remembered = earlier.iter().rev().take(self.remembered);
        if remembered.any(|one| *one == range) {
            return ErrorCode::None;
        }
        if earlier.last().is_some_and(|last| last.end != range.start) {
            let Some(left) = self.early_gaps.checked_sub(1) else {
                return ErrorCode::OutOfOrderSequenceNumber;
            };
            self.early_gaps = left;
            return ErrorCode::NotLeaderOrFollower;
        }
        earlier.push(range);
        let values = records(batch, Limits::default()).map(|one| one.unwrap().value.unwrap()[0]);
        self.stored.extend(values);
        ErrorCode::None
    }
}

fn serve(brokers: &Brokers) -> Arc<Mutex<Log>> {
    let log = Arc::new(Mutex::new(Log { remembered: 5, max_bytes: 1_000, ..Default::default() }));
    let (served, mut producer_id) = (log.clone(), 0);
    brokers.on(move |_, request: &ProduceRequest| {
        let batch = request.topic_data[0].partition_data[0].records.as_ref();
        produced(served.lock().unwrap().produce(batch.unwrap()))
    });
    brokers.on(move |_, _: &InitProducerIdRequest| {
        producer_id += 1;
        InitProducerIdResponse { producer_id, ..Default::default() }
    });
    log
}

fn numbered(number: u8, bytes: usize) -> Record {
    Record::to("t").value(vec![number; bytes])
}

/// A producer that has stored record 0.
async fn known_producer(brokers: &Brokers, config: ProducerConfig) -> Producer {
    let producer = brokers.client().await.producer(config).unwrap();
    producer.send(numbered(0, 1)).await.unwrap();
    producer
}

/// Sends records of these sizes, numbered from 1, and returns the errors by number.
async fn send_all(producer: &Producer, sizes: &[usize]) -> Vec<(u8, ClientError)> {
    let (mut deliveries, mut errors) = (Vec::new(), Vec::new());
    for (number, bytes) in (1..).zip(sizes) {
        deliveries.push(producer.enqueue(numbered(number, *bytes)).await.unwrap());
    }
    for (number, mut delivery) in (1..).zip(deliveries) {
        errors.extend(delivery.wait().await.err().map(|error| (number, error)));
    }
    errors
}

#[test]
fn a_stored_batch_that_is_too_large_at_its_retry_fails_and_is_not_duplicated() {
    for code in [
        ErrorCode::RequestTimedOut,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::NotEnoughReplicasAfterAppend,
    ] {
        scripted(|brokers| async move {
            let log = serve(&brokers);
            let producer = known_producer(&brokers, Default::default()).await;
            log.lock().unwrap().faults = vec![Fault::AfterAppend(code)];
            let errors = send_all(&producer, &[400, 400, 2_000, 400, 400]).await;
            assert_eq!(errors.len(), 5);
            for (_, error) in &errors {
                assert_mentions(error, "outcome unknown");
                assert!(!error.is_retriable());
            }
            producer.send(numbered(6, 1)).await.unwrap();
            assert_eq!(log.lock().unwrap().stored, [0, 1, 2, 3, 4, 5, 6]);
        });
    }
}

#[test]
fn a_split_batch_that_was_not_stored_loses_only_its_oversized_record() {
    for (code, sizes, stored) in [
        (ErrorCode::RequestTimedOut, [400, 2_000, 400], [0, 1, 3]),
        (ErrorCode::NotEnoughReplicas, [2_000, 400, 400], [0, 2, 3]),
    ] {
        scripted(|brokers| async move {
            let log = serve(&brokers);
            let producer = known_producer(&brokers, Default::default()).await;
            log.lock().unwrap().faults = vec![Fault::BeforeAppend(code)];
            log.lock().unwrap().early_gaps = 2;
            let errors = send_all(&producer, &sizes).await;
            assert_eq!(errors.len(), 1, "{errors:?}");
            assert_mentions(&errors[0].1, "write to t-0: MESSAGE_TOO_LARGE");
            assert_eq!(log.lock().unwrap().stored, stored);
        });
    }
}

#[test]
fn stored_batches_that_a_restarted_broker_has_forgotten_fail_and_are_not_duplicated() {
    scripted(|brokers| async move {
        let log = serve(&brokers);
        let config = ProducerConfig { batch_bytes: 1, ..Default::default() };
        let producer = known_producer(&brokers, config).await;
        log.lock().unwrap().remembered = 1;
        log.lock().unwrap().faults = vec![Fault::AfterAppend(ErrorCode::RequestTimedOut); 3];
        let errors = send_all(&producer, &[1, 1, 1]).await;
        assert_eq!(Vec::from_iter(errors.iter().map(|one| one.0)), [1, 2]);
        assert_mentions(&errors[0].1, "outcome unknown");
        assert_eq!(log.lock().unwrap().stored, [0, 1, 2, 3]);
    });
}

#[test]
fn a_batch_whose_only_attempt_was_rejected_is_stored_under_a_new_producer_id() {
    for code in [
        ErrorCode::OutOfOrderSequenceNumber,
        ErrorCode::UnknownProducerId,
        ErrorCode::InvalidProducerEpoch,
    ] {
        scripted(|brokers| async move {
            let log = serve(&brokers);
            let producer = known_producer(&brokers, Default::default()).await;
            log.lock().unwrap().faults = vec![Fault::BeforeAppend(code)];
            assert!(send_all(&producer, &[1]).await.is_empty());
            let log = log.lock().unwrap();
            assert_eq!((&*log.stored, log.batches.len()), (&[0, 1][..], 2));
        });
    }
}

#[test]
fn a_stored_batch_that_is_too_large_at_its_retry_aborts_its_transaction() {
    scripted(|brokers| async move {
        let log = serve(&brokers);
        brokers.respond::<EndTxnRequest>([Default::default()]);
        let (client, config) = (brokers.client().await, TransactionalConfig::new("id"));
        let mut producer = client.transactional_producer(config).await.unwrap();
        let transaction = producer.begin().await.unwrap();
        log.lock().unwrap().faults = vec![Fault::AfterAppend(ErrorCode::RequestTimedOut)];
        for number in 1..4 {
            transaction.enqueue(numbered(number, 400)).await.unwrap();
        }
        let error = transaction.commit().await.unwrap_err();
        assert_mentions(&error, "the transaction is aborted");
        assert!(!brokers.sent::<EndTxnRequest>()[0].request.committed);
        assert_eq!(log.lock().unwrap().stored, [1, 2, 3]);
    });
}
