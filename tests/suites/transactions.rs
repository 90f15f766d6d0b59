//! End-to-end transactions on three nodes in this process, with both versions of Kafka's transaction protocol.

use std::time::Duration;

use odeon_actors::coordinators::coordinator_for;
use odeon_actors::node::TRANSACTIONS_TOPIC;
use odeon_model::{ErrorCode, NodeId};
use odeon_protocol::messages::{DescribeTransactionsRequest, OffsetFetchRequest};
use odeon_tests::cluster::{Protocol, TransactionalProducer, read_committed};
use odeon_tests::requests::committed_request;
use odeon_tests::{ClusterBuilder, ClusterClient, TestCluster};

use crate::durability::simulate;

mod bank;
mod endless;

const BOTH: [Protocol; 2] = [Protocol::Classic, Protocol::Second];
const TIMEOUT_MS: i32 = 60_000;
const PAUSE: Duration = Duration::from_millis(5);

/// Runs `test` on a simulated cluster that has the topic `t`.
fn with_topic<F: Future<Output = ()> + Send + 'static>(test: fn(TestCluster) -> F) {
    let builder = ClusterBuilder::new(3)
        .set("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100");
    simulate(builder, move |cluster| async move {
        cluster.create_topic("t", 3, 3).await;
        Box::pin(test(cluster)).await;
    });
}

async fn producer(cluster: &TestCluster, id: &str, protocol: Protocol) -> TransactionalProducer {
    let mut producer = TransactionalProducer::new(cluster, id, protocol);
    producer.take_over(TIMEOUT_MS).await.unwrap();
    producer
}

/// The values that a `read_committed` consumer sees in all partitions. Retries until each partition is readable.
async fn committed(cluster: &TestCluster) -> Vec<String> {
    let mut client = cluster.client("reader");
    let mut all = Vec::new();
    for partition in 0..3 {
        all.extend(loop {
            let via = cluster.running()[0];
            match read_committed(&mut client, via, "t", partition).await {
                Some(values) => break values,
                None => cluster.clock().sleep(PAUSE).await,
            }
        });
    }
    all.sort();
    all
}

/// Waits until a `read_committed` consumer sees exactly these values.
async fn until_committed(cluster: &TestCluster, expected: &[&str]) {
    let mut seen = Vec::new();
    for _ in 0..4_000 {
        seen = committed(cluster).await;
        if seen == expected {
            return;
        }
        cluster.clock().sleep(PAUSE).await;
    }
    panic!("{seen:?}, not {expected:?}");
}

fn coordinator(cluster: &TestCluster, id: &str) -> NodeId {
    let partition = coordinator_for(id, 3);
    cluster.leader_of(TRANSACTIONS_TOPIC, partition).unwrap().0
}

#[test]
fn committed_records_become_visible_and_aborted_ones_never_do() {
    with_topic(|cluster| async move {
        let mut expected = Vec::new();
        for protocol in BOTH {
            let name = format!("{protocol:?}");
            let mut producer = producer(&cluster, &name, protocol).await;
            for round in 0..4 {
                let commit = round % 2 == 0;
                for partition in 0..3 {
                    let value = format!("{name}-{round}-{partition}");
                    producer.send("t", partition, &value).await.unwrap();
                    expected.extend(commit.then_some(value));
                }
                producer.end(commit).await.unwrap();
            }
            // An open transaction is invisible, and does not hide earlier records.
            producer.send("t", 0, "open").await.unwrap();
            expected.sort();
            let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
            until_committed(&cluster, &expected).await;
            producer.end(false).await.unwrap();
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_new_producer_with_the_same_id_fences_the_old_one() {
    with_topic(|cluster| async move {
        for (index, protocol) in BOTH.into_iter().enumerate() {
            let id = format!("{protocol:?}");
            let mut old = producer(&cluster, &id, protocol).await;
            old.send("t", 0, "lost").await.unwrap();
            let mut new = producer(&cluster, &id, protocol).await;
            let rejected = old.send("t", 0, "late").await;
            assert_eq!(rejected, Err(ErrorCode::InvalidProducerEpoch), "{protocol:?}");
            let rejected = old.send("t", 1, "late").await.unwrap_err();
            let fenced = [ErrorCode::InvalidProducerEpoch, ErrorCode::ProducerFenced];
            assert!(fenced.contains(&rejected), "{protocol:?}: {rejected}");
            assert_eq!(old.end(true).await, Err(ErrorCode::ProducerFenced));
            new.send("t", 0, "kept").await.unwrap();
            new.end(true).await.unwrap();
            until_committed(&cluster, &["kept", "kept"][..=index]).await;
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted() {
    with_topic(|cluster| async move {
        for (index, protocol) in BOTH.into_iter().enumerate() {
            let mut slow = TransactionalProducer::new(&cluster, "slow", protocol);
            slow.take_over(2_000).await.unwrap();
            slow.send("t", 0, "lost").await.unwrap();
            let mut other = producer(&cluster, "other", protocol).await;
            other.send("t", 0, "behind").await.unwrap();
            other.end(true).await.unwrap();
            // Records after an open transaction become visible when it ends.
            until_committed(&cluster, &["behind", "behind"][..=index]).await;
            assert_eq!(slow.end(true).await, Err(ErrorCode::ProducerFenced));
            slow.take_over(TIMEOUT_MS).await.unwrap();
            slow.send("t", 0, "gone").await.unwrap();
            slow.end(false).await.unwrap();
        }
        cluster.shutdown().await;
    });
}

/// A group's offset: the error code and the offset with `require_stable`, and the offset without it.
async fn offsets(client: &mut ClusterClient, group: &str) -> (ErrorCode, i64, i64) {
    let via = client.cluster().running()[0];
    loop {
        let Ok(coordinator) = client.find_coordinator(via, group).await else {
            client.cluster().clock().sleep(PAUSE).await;
            continue;
        };
        let plain = committed_request(group, ("t", 0));
        let stable = OffsetFetchRequest { require_stable: true, ..plain.clone() };
        let mut responses = Vec::new();
        for request in [stable, plain] {
            let mut response = client.call(coordinator, 7, &request).await.unwrap();
            if ErrorCode::from_code(response.error_code).is_retriable() {
                break;
            }
            responses.push(response.topics.remove(0).partitions.remove(0));
        }
        if let [stable, any] = &responses[..] {
            let code = ErrorCode::from_code(stable.error_code);
            return (code, stable.committed_offset, any.committed_offset);
        }
        client.cluster().clock().sleep(PAUSE).await;
    }
}

#[test]
fn offsets_of_a_transaction_count_once_it_is_committed() {
    with_topic(|cluster| async move {
        let mut client = cluster.client("reader");
        for protocol in BOTH {
            let group = format!("{protocol:?}");
            let mut producer = producer(&cluster, &group, protocol).await;
            producer.commit_offset(&group, ("t", 0), 5).await.unwrap();
            let unstable = ErrorCode::UnstableOffsetCommit;
            assert_eq!(offsets(&mut client, &group).await, (unstable, -1, -1));
            producer.end(true).await.unwrap();
            while offsets(&mut client, &group).await != (ErrorCode::None, 5, 5) {
                cluster.clock().sleep(PAUSE).await;
            }
            producer.commit_offset(&group, ("t", 0), 9).await.unwrap();
            assert_eq!(offsets(&mut client, &group).await, (unstable, -1, 5));
            producer.end(false).await.unwrap();
            while offsets(&mut client, &group).await != (ErrorCode::None, 5, 5) {
                cluster.clock().sleep(PAUSE).await;
            }
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_transaction_outlives_its_coordinator_and_the_leaders_of_its_partitions() {
    with_topic(|cluster| async move {
        for protocol in BOTH {
            let id = format!("{protocol:?}");
            let mut producer = producer(&cluster, &id, protocol).await;
            let mut expected = committed(&cluster).await;
            for round in 0..2 {
                for partition in 0..3 {
                    let value = format!("{id}-{round}-{partition}");
                    producer.send("t", partition, &value).await.unwrap();
                    expected.push(value);
                }
                // The coordinator is killed before the commit in the first round, and right after it in the second.
                if round == 1 {
                    producer.end(true).await.unwrap();
                }
                let victim = coordinator(&cluster, &id);
                cluster.kill(victim);
                if round == 0 {
                    producer.end(true).await.unwrap();
                }
                expected.sort();
                let seen: Vec<&str> = expected.iter().map(String::as_str).collect();
                until_committed(&cluster, &seen).await;
                cluster.restart(victim).await;
            }
        }
        cluster.shutdown().await;
    });
}

#[test]
fn an_open_transaction_is_described() {
    with_topic(|cluster| async move {
        let mut producer = producer(&cluster, "seen", Protocol::Second).await;
        producer.send("t", 2, "x").await.unwrap();
        let mut client = cluster.client("looker");
        let request = DescribeTransactionsRequest {
            transactional_ids: vec!["seen".to_owned()],
            ..Default::default()
        };
        let node = coordinator(&cluster, "seen");
        let response = client.call(node, 0, &request).await.unwrap();
        let described = &response.transaction_states[0];
        assert_eq!((described.error_code, &*described.transaction_state), (0, "Ongoing"));
        assert_eq!((described.producer_id, described.producer_epoch), producer.producer());
        assert_eq!(described.topics[0].partitions, [2]);
        producer.end(true).await.unwrap();
        cluster.shutdown().await;
    });
}
