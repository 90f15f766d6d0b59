//! Transactional producers.

use std::collections::BTreeMap;

use odeon_client::{
    Client, ClientError, Consumer, GroupConfig, GroupProtocol, Record, TransactionalConfig,
    TransactionalProducer,
};
use odeon_kernel::{Clock, SystemClock};
use odeon_protocol::messages::UpdateFeaturesRequest;
use odeon_protocol::messages::update_features_request::FeatureUpdateKey;

use super::*;
use crate::deadlines::WAIT_LIMIT;

const PARTITIONS: i32 = 3;
const INTERVAL: Duration = Duration::from_millis(100);

/// Runs a test with each `transaction.version`. On an external cluster, it uses only that cluster's version.
async fn with_each_version(test: impl AsyncFn(&Client)) {
    let cluster = Cluster::start().await;
    test(&cluster.client().await).await;
    if cluster.is_ours() {
        let mut connection = cluster.connection().await;
        let safe_downgrade = 2;
        let request = UpdateFeaturesRequest {
            feature_updates: vec![FeatureUpdateKey {
                feature: "transaction.version".to_owned(),
                max_version_level: 1,
                upgrade_type: safe_downgrade,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = connection.call(1, &request).await;
        assert_eq!(response.error_code, 0, "{response:?}");
        // A new client, because only new connections see the changed version.
        test(&cluster.client().await).await;
    }
}

async fn take_over(client: &Client, id: &str) -> TransactionalProducer {
    let config = TransactionalConfig::new(id);
    client.transactional_producer(config).await.unwrap()
}

fn record(topic: &str, partition: i32, value: impl Into<String>) -> Record {
    Record::to(topic).partition(partition).value(value.into())
}

/// The values that a `read_committed` consumer sees. One more transaction marks the end of each partition.
async fn committed(
    client: &Client,
    topic: &str,
    producer: &mut TransactionalProducer,
) -> Vec<String> {
    const END: &str = "end";
    let last = producer.begin().await.unwrap();
    for partition in 0..PARTITIONS {
        last.enqueue(record(topic, partition, END)).await.unwrap();
    }
    last.commit().await.unwrap();
    let mut consumer = reader(client, topic, PARTITIONS);
    let (mut values, mut ended) = (Vec::new(), 0);
    while ended < PARTITIONS {
        for record in next(&mut consumer).await {
            match text(&record) {
                value if value == END => ended += 1,
                value => values.push(value),
            }
        }
    }
    values.sort();
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn only_committed_records_are_visible() {
    with_each_version(async |client: &Client| {
        let topic = topic(client, PARTITIONS).await;
        let mut producer = take_over(client, &fresh("id")).await;
        for end in ["commit", "abort", "drop", "commit again", "abort again"] {
            let transaction = producer.begin().await.unwrap();
            for partition in 0..PARTITIONS {
                let value = format!("{end} {partition}");
                let record = record(&topic, partition, value);
                transaction.enqueue(record).await.unwrap();
            }
            match end.split(' ').next() {
                Some("commit") => transaction.commit().await.unwrap(),
                Some("abort") => transaction.abort().await.unwrap(),
                _ => drop(transaction),
            }
        }
        producer.begin().await.unwrap().commit().await.unwrap();
        let expected = [
            "commit 0",
            "commit 1",
            "commit 2",
            "commit again 0",
            "commit again 1",
            "commit again 2",
        ];
        assert_eq!(committed(client, &topic, &mut producer).await, expected);
        producer.close().await.unwrap();
    })
    .await;
}

fn is_aborted(error: &ClientError) -> bool {
    matches!(error, ClientError::TransactionAborted { .. })
}

fn is_fenced<T>(result: Result<T, ClientError>) -> bool {
    matches!(result, Err(ClientError::ProducerFenced(_)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_producer_fences_the_previous_one_with_its_transactional_id() {
    with_each_version(async |client: &Client| {
        let topic = topic(client, PARTITIONS).await;
        let id = fresh("id");
        let mut old = take_over(client, &id).await;
        let late = old.begin().await.unwrap();
        late.send(record(&topic, 0, "lost")).await.unwrap();
        let mut new = take_over(client, &id).await;
        assert!(is_fenced(late.commit().await));
        assert!(is_fenced(old.begin().await));
        assert!(is_fenced(old.close().await));
        let transaction = new.begin().await.unwrap();
        transaction.send(record(&topic, 0, "kept")).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(committed(client, &topic, &mut new).await, ["kept"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_record_aborts_only_its_own_transaction() {
    with_each_version(async |client: &Client| {
        let topic = topic_with(client, PARTITIONS, &[("max.message.bytes", "1000")]).await;
        let mut producer = take_over(client, &fresh("id")).await;
        let transaction = producer.begin().await.unwrap();
        let small = record(&topic, 0, "small");
        transaction.enqueue(small.clone()).await.unwrap();
        // The commit must fail although the record's result is never checked.
        let large = record(&topic, 1, "x".repeat(2_000));
        transaction.enqueue(large.clone()).await.unwrap();
        let error = transaction.commit().await.unwrap_err();
        assert!(is_aborted(&error), "{error}");
        assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge));

        let transaction = producer.begin().await.unwrap();
        let error = transaction.send(large).await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge));
        let rejected = transaction.enqueue(small.clone()).await.unwrap_err();
        assert_eq!(rejected.code(), Some(ErrorCode::MessageTooLarge));
        drop(transaction);

        let transaction = producer.begin().await.unwrap();
        transaction.enqueue(small).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(committed(client, &topic, &mut producer).await, ["small"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_batch_is_split_without_aborting_its_transaction() {
    with_each_version(async |client: &Client| {
        let topic = topic_with(client, PARTITIONS, &[("max.message.bytes", "500")]).await;
        let mut producer = take_over(client, &fresh("id")).await;
        let expected: Vec<_> = (0..60).map(|number| format!("{number:030}")).collect();
        let transaction = producer.begin().await.unwrap();
        for value in &expected {
            let record = record(&topic, 0, value.as_str());
            transaction.enqueue(record).await.unwrap();
        }
        transaction.commit().await.unwrap();
        assert_eq!(committed(client, &topic, &mut producer).await, expected);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_transaction_does_not_affect_the_previous_one() {
    with_each_version(async |client: &Client| {
        let topic = topic(client, PARTITIONS).await;
        let mut producer = take_over(client, &fresh("id")).await;
        let expected: Vec<_> = (0..10).map(|round| round.to_string()).collect();
        for value in &expected {
            let transaction = producer.begin().await.unwrap();
            let record = record(&topic, 0, value.as_str());
            transaction.enqueue(record).await.unwrap();
            transaction.commit().await.unwrap();
            // The coordinator may still be writing the markers.
            producer.begin().await.unwrap().abort().await.unwrap();
            producer.begin().await.unwrap().commit().await.unwrap();
        }
        assert_eq!(committed(client, &topic, &mut producer).await, expected);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_right_after_a_commit_does_not_fence_the_producer() {
    with_each_version(async |client: &Client| {
        let topic = topic(client, PARTITIONS).await;
        let mut producer = take_over(client, &fresh("id")).await;
        for round in 0..30 {
            let transaction = producer.begin().await.unwrap();
            for partition in 0..PARTITIONS {
                let record = record(&topic, partition, format!("{round:02}"));
                transaction.enqueue(record).await.unwrap();
            }
            transaction.commit().await.unwrap();
            // The coordinator may still be writing the markers.
            let transaction = producer.begin().await.unwrap();
            transaction.enqueue(record(&topic, 0, "lost")).await.unwrap();
            transaction.abort().await.unwrap();
        }
        let seen = committed(client, &topic, &mut producer).await;
        let expected = (0..30 * PARTITIONS).map(|one| format!("{:02}", one / PARTITIONS));
        assert_eq!(seen, expected.collect::<Vec<_>>());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_is_cancelled_at_any_point_is_atomic() {
    with_each_version(async |client: &Client| {
        let topic = topic(client, PARTITIONS).await;
        let mut producer = take_over(client, &fresh("id")).await;
        for round in 0..20 {
            let transaction = producer.begin().await.unwrap();
            for partition in 0..PARTITIONS {
                let record = record(&topic, partition, format!("{round:02}"));
                transaction.enqueue(record).await.unwrap();
            }
            let limit = Duration::from_micros(200 * round);
            let _ = tokio::time::timeout(limit, transaction.commit()).await;
        }
        let mut seen = BTreeMap::new();
        for value in committed(client, &topic, &mut producer).await {
            *seen.entry(value).or_insert(0) += 1;
        }
        assert!(seen.values().all(|count| *count == PARTITIONS), "{seen:?}");
    })
    .await;
}

/// A consumer whose offsets only transactions commit.
fn copier(client: &Client, group: &str, topic: &str, protocol: GroupProtocol) -> Consumer {
    let mut consumer = client.consumer(from_the_start());
    consumer.subscribe(GroupConfig {
        protocol,
        heartbeat_interval: INTERVAL,
        auto_commit_interval: None,
        ..GroupConfig::new(group, vec![topic.to_owned()])
    });
    consumer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_periodic_failures_has_each_record_once() {
    with_each_version(async |client: &Client| {
        for protocol in PROTOCOLS {
            copy(client, protocol).await;
        }
    })
    .await;
}

async fn copy(client: &Client, protocol: GroupProtocol) {
    const RECORDS: usize = 200;
    let from = topic(client, PARTITIONS).await;
    let to = topic(client, PARTITIONS).await;
    let source = client.producer(Default::default()).unwrap();
    for number in 0..RECORDS {
        let number = number.to_string();
        let record = Record::to(&*from).key(number.clone()).value(number);
        source.enqueue(record).await.unwrap();
    }
    source.close().await;
    let (group, id) = (fresh("group"), fresh("id"));
    let mut consumer = copier(client, &group, &from, protocol);
    let mut producer = take_over(client, &id).await;
    let (mut copied, mut round) = (0, 0);
    while copied < RECORDS {
        let records = next(&mut consumer).await;
        let transaction = producer.begin().await.unwrap();
        for one in &records {
            let copy = record(&to, one.partition.partition, text(one));
            transaction.enqueue(copy).await.unwrap();
        }
        let metadata = consumer.group_metadata().unwrap();
        let sent = transaction.send_offsets(&metadata, consumer.positions());
        sent.await.unwrap();
        round += 1;
        match round % 3 {
            0 => {
                transaction.commit().await.unwrap();
                copied += records.len();
            }
            1 => {
                transaction.abort().await.unwrap();
                consumer.seek_to_committed().await.unwrap();
            }
            // As after a crash, the next member waits until the open transaction has ended.
            _ => {
                drop(transaction);
                consumer.close().await.unwrap();
                consumer = copier(client, &group, &from, protocol);
                producer = take_over(client, &id).await;
            }
        }
    }
    let mut seen = committed(client, &to, &mut producer).await;
    seen.sort_by_key(|value| value.parse::<usize>().unwrap());
    let expected: Vec<_> = (0..RECORDS).map(|number| number.to_string()).collect();
    assert_eq!(seen, expected);
    let offsets = client.admin().group_offsets(&group).await.unwrap();
    let committed: i64 = offsets.values().map(|one| one.offset).sum();
    assert_eq!(committed, i64::try_from(RECORDS).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_left_its_group_cannot_commit_offsets() {
    with_each_version(async |client: &Client| {
        for protocol in PROTOCOLS {
            let topic = topic(client, PARTITIONS).await;
            let source = client.producer(Default::default()).unwrap();
            source.send(record(&topic, 0, "x")).await.unwrap();
            let group = fresh("group");
            let mut consumer = copier(client, &group, &topic, protocol);
            next(&mut consumer).await;
            let metadata = consumer.group_metadata().unwrap();
            let positions = consumer.positions();
            consumer.close().await.unwrap();
            let mut producer = take_over(client, &fresh("id")).await;
            let transaction = producer.begin().await.unwrap();
            let rejected = transaction.send_offsets(&metadata, positions).await;
            let rejected = rejected.unwrap_err();
            assert!(is_aborted(&rejected), "{rejected}");
            assert!(is_aborted(&transaction.commit().await.unwrap_err()));
            producer.begin().await.unwrap().commit().await.unwrap();
            let offsets = client.admin().group_offsets(&group).await.unwrap();
            assert!(offsets.is_empty(), "{offsets:?}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_plain_commit_overrides_a_transactions_offset() {
    with_each_version(async |client: &Client| {
        let topic = topic(client, PARTITIONS).await;
        let source = client.producer(Default::default()).unwrap();
        for _ in 0..3 {
            source.send(record(&topic, 0, "x")).await.unwrap();
        }
        let group = fresh("group");
        let mut consumer = copier(client, &group, &topic, GroupProtocol::Classic);
        next(&mut consumer).await;
        let mut producer = take_over(client, &fresh("id")).await;
        let transaction = producer.begin().await.unwrap();
        let metadata = consumer.group_metadata().unwrap();
        let partition = TopicPartition::new(topic.as_str(), 0);
        let sent = transaction.send_offsets(&metadata, [(partition.clone(), 1)]);
        sent.await.unwrap();
        consumer.commit_at([(partition.clone(), 2)]).await.unwrap();
        transaction.commit().await.unwrap();
        // The marker may still be in flight. The consumer then waits for it, and gets the same offset.
        consumer.seek_to_committed().await.unwrap();
        assert_eq!(consumer.position(&partition), Some(2));
    })
    .await;
}

/// Polls until the rebalance has ended and the consumer has `count` partitions.
async fn assigned(consumer: &mut Consumer, count: usize) -> Vec<TopicPartition> {
    let shared = async {
        while !consumer.is_assigned() || consumer.assignment().len() != count {
            consumer.poll(INTERVAL).await.unwrap();
        }
    };
    let shared = tokio::time::timeout(TIMEOUT, shared).await;
    shared.expect("the group shares its topic");
    consumer.assignment()
}

/// The offset of the next record of a partition.
async fn next_of(consumer: &mut Consumer, partition: &TopicPartition) -> i64 {
    loop {
        let records = next(consumer).await;
        if records[0].partition == *partition {
            return records[0].offset;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_blocks_only_the_partitions_of_its_offsets() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for protocol in PROTOCOLS {
        let (topic, group) = (topic(&client, 2).await, fresh("group"));
        let new = || copier(&client, &group, &topic, protocol);
        let (mut leaves, mut stays) = (new(), new());
        let (gone, kept) = tokio::join!(assigned(&mut leaves, 1), assigned(&mut stays, 1));
        let (gone, kept) = (&gone[0], &kept[0]);
        let source = client.producer(Default::default()).unwrap();
        for _ in 0..2 {
            let record = record(&topic, gone.partition, "x");
            source.send(record).await.unwrap();
        }
        let config =
            TransactionalConfig { timeout: 10 * TIMEOUT, ..TransactionalConfig::new(fresh("id")) };
        let producer = client.transactional_producer(config).await;
        let mut producer = producer.unwrap();
        let clock = SystemClock::new();
        let open = loop {
            assert!(clock.monotonic() < WAIT_LIMIT, "the offsets are never accepted");
            let transaction = producer.begin().await.unwrap();
            let member = leaves.group_metadata().unwrap();
            let sent = transaction.send_offsets(&member, [(gone.clone(), 1)]);
            // The commit fails while the member still has an older generation.
            if sent.await.is_ok() {
                break transaction;
            }
        };
        leaves.close().await.unwrap();
        assigned(&mut stays, 2).await;
        let record = record(&topic, kept.partition, "x");
        source.send(record).await.unwrap();
        assert_eq!(next_of(&mut stays, kept).await, 0);
        assert_eq!(stays.position(gone), None, "the position is not known yet");
        open.commit().await.unwrap();
        assert_eq!(next_of(&mut stays, gone).await, 1);
    }
}
