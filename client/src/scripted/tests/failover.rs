//! Broker 1 loses its roles without closing its connections.

use odeon_records::BatchHeader;

use super::consumer::{poll_for, reader, serve_logs};
use super::producer::{produced, record};
use super::*;
use crate::{OffsetReset, TransactionalConfig};

/// The metadata after broker 1 was fenced.
fn without_broker_1() -> MetadataResponse {
    let mut response = MetadataResponse { controller_id: 2, ..metadata(2, 1) };
    response.brokers.remove(0);
    response
}

/// Broker 1 hangs and is fenced. `work` must complete long before the request timeout of 30 s.
async fn after_hang<T>(brokers: &Brokers, work: impl Future<Output = T>) -> T {
    brokers.make_unresponsive(1);
    brokers.respond::<MetadataRequest>([without_broker_1()]);
    brokers.respond::<FindCoordinatorRequest>([coordinator(2)]);
    odeon_kernel::clock::timeout(&brokers.clock, 8 * SECOND, Box::pin(work)).await.unwrap()
}

#[test]
fn the_producer_leaves_a_hung_leader() {
    scripted(|brokers| async move {
        brokers.respond::<ProduceRequest>([produced(ErrorCode::None)]);
        let producer = brokers.client().await.producer(Default::default()).unwrap();
        producer.send(record()).await.unwrap();
        after_hang(&brokers, producer.send(record())).await.unwrap();
        assert_eq!(brokers.sent::<ProduceRequest>().pop().unwrap().broker, 2);
    });
}

#[test]
fn a_batch_in_flight_to_the_old_leader_is_not_duplicated_on_the_new_one() {
    scripted(|brokers| async move {
        brokers.respond::<ProduceRequest>([produced(ErrorCode::None)]);
        brokers.respond::<InitProducerIdRequest>(
            [7, 8].map(|producer_id| InitProducerIdResponse { producer_id, ..Default::default() }),
        );
        let client = brokers.client().await;
        let producer = client.producer(Default::default()).unwrap();
        producer.send(record()).await.unwrap();
        // Broker 1 replicates the second record, and hangs before it responds.
        brokers.make_unresponsive(1);
        producer.enqueue(record()).await.unwrap();
        brokers.clock.sleep(5 * LATENCY).await;
        let log = Arc::new(Mutex::new(vec![0..1, 1..2]));
        let written = log.clone();
        // Like Kafka, broker 2 remembers five batches. It accepts sequence 0 as the first of a new producer.
        brokers.on(move |_, request: &ProduceRequest| {
            let records = request.topic_data[0].partition_data[0].records.as_ref();
            let header = BatchHeader::parse(records.unwrap()).unwrap();
            let batch = header.base_sequence..header.base_sequence + header.record_count;
            let mut log = written.lock().unwrap();
            if batch.start == 0 || batch.start == log.last().unwrap().end {
                log.push(batch);
            } else if !log.iter().rev().take(5).any(|old| *old == batch) {
                return produced(ErrorCode::OutOfOrderSequenceNumber);
            }
            produced(ErrorCode::None)
        });
        // Another user of the client finds the new leader.
        brokers.respond::<MetadataRequest>([metadata(2, 1)]);
        client.refresh_from_replicas(&[partition()]).await;
        for _ in 0..10 {
            producer.enqueue(record()).await.unwrap();
            brokers.clock.sleep(5 * LATENCY).await;
        }
        producer.flush().await;
        let count: usize = log.lock().unwrap().iter().map(|batch| batch.len()).sum();
        assert_eq!((count, producer.metrics().failed_records), (12, 0));
    });
}

#[test]
fn a_request_to_a_slow_broker_that_is_still_listed_is_not_repeated() {
    scripted(|brokers| async move {
        brokers.respond::<ProduceRequest>([produced(ErrorCode::None)]);
        let producer = brokers.client().await.producer(Default::default()).unwrap();
        producer.send(record()).await.unwrap();
        brokers.make_unresponsive(1);
        brokers.respond::<MetadataRequest>([metadata(2, 1)]);
        let began = brokers.now();
        producer.send(record()).await.unwrap();
        assert!(brokers.now() - began >= 30 * SECOND);
    });
}

#[test]
fn the_consumer_leaves_a_leader_that_hangs_or_looks_idle() {
    for hangs in [true, false] {
        scripted(|brokers| async move {
            serve_logs(&brokers);
            let mut consumer = reader(&brokers, 9, OffsetReset::Error).await;
            assert_eq!(poll_for(&brokers, &mut consumer, 1).await, [9]);
            depose_broker_1(&brokers);
            let offsets = match hangs {
                true => after_hang(&brokers, poll_for(&brokers, &mut consumer, 5)).await,
                false => poll_for(&brokers, &mut consumer, 17).await,
            };
            assert_eq!(offsets, Vec::from_iter(10..21));
        });
    }
}

#[test]
fn group_and_transaction_requests_leave_a_hung_coordinator() {
    scripted(|brokers| async move {
        brokers.respond::<OffsetFetchRequest>([OffsetFetchResponse {
            groups: vec![Default::default()],
            ..Default::default()
        }]);
        let client = brokers.client_of(2).await;
        let both = async {
            brokers.respond::<FindCoordinatorRequest>([1, 1, 2].map(coordinator));
            let (admin, config) = (client.admin(), TransactionalConfig::new("id"));
            tokio::try_join!(admin.group_offsets("g"), client.transactional_producer(config))
        };
        after_hang(&brokers, both).await.unwrap();
        assert_eq!(brokers.sent::<OffsetFetchRequest>()[0].broker, 2);
        assert_eq!(brokers.sent::<InitProducerIdRequest>()[0].broker, 2);
    });
}

#[test]
fn admin_calls_leave_a_hung_broker_also_under_its_bootstrap_name() {
    for bootstrap in [1, BOOTSTRAP] {
        scripted(|brokers| async move {
            let admin = brokers.client_of(bootstrap).await.admin();
            brokers.make_unresponsive(BOOTSTRAP);
            let cluster = after_hang(&brokers, admin.cluster()).await.unwrap();
            assert_eq!(cluster.leader("t", 0).unwrap().0, 2);
        });
    }
}

#[test]
fn a_new_client_skips_a_hung_bootstrap_server() {
    scripted(|brokers| async move {
        let config = ClientConfig {
            bootstrap: crate::parse_addresses("broker:1,broker:2").unwrap(),
            ..brokers.client().await.config().clone()
        };
        let client = after_hang(&brokers, Client::with_config(config)).await.unwrap();
        assert_eq!(client.cluster().controller, Some(2));
    });
}

#[test]
fn a_broker_that_names_no_controller_is_not_asked_again() {
    scripted(|brokers| async move {
        brokers.on(|broker, _: &MetadataRequest| match broker {
            1 => MetadataResponse { controller_id: -1, ..metadata(-1, 0) },
            _ => without_broker_1(),
        });
        let cluster = brokers.client().await.admin().cluster().await.unwrap();
        assert_eq!(cluster.leader("t", 0).unwrap().0, 2);
        assert!(brokers.sent::<MetadataRequest>()[1..].iter().all(|sent| sent.broker != 1));
    });
}
