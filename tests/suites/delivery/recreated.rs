//! Topics that are deleted and created again while they are read.

use odeon_client::{Consumer, ErrorCode};

use super::*;

/// Uses a client of its own, so that the consumer's metadata stays stale.
async fn recreate(node: &Node, values: std::ops::Range<i64>) {
    let client = Client::connect(&node.bootstrap()).await.unwrap();
    client.admin().delete_topics(&[TOPIC]).await.unwrap();
    create(&client, 1).await;
    send_all(&client, values.map(|value| number(0, value))).await;
}

fn reader(client: &Client, reset: OffsetReset) -> Consumer {
    let max_wait = Duration::from_millis(10);
    let mut consumer = client.consumer(ConsumerConfig { reset, max_wait, ..Default::default() });
    consumer.assign([(TopicPartition::new(TOPIC, 0), Start::At(0))]);
    consumer
}

async fn first_value(consumer: &mut Consumer) -> i64 {
    consumer.poll(TIMEOUT).await.unwrap()[0].json().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shorter_equal_or_longer_successor_is_read_from_its_start_or_reported() {
    let (node, client) = start().await;
    write(&client, 0..5).await;
    let mut readers = [OffsetReset::Earliest, OffsetReset::Latest, OffsetReset::Error]
        .map(|reset| reader(&client, reset));
    for reader in &mut readers {
        assert_eq!(first_value(reader).await, 0);
    }
    for values in [10..13, 20..23, 30..39] {
        recreate(&node, values.clone()).await;
        let error = readers[2].poll(TIMEOUT).await.unwrap_err();
        assert!(error.to_string().contains("created again"), "{error}");
        readers[2].seek(&TopicPartition::new(TOPIC, 0), Start::At(0));
        for reader in &mut readers {
            assert_eq!(first_value(reader).await, values.start);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_of_the_deleted_topic_is_not_committed_for_its_successor() {
    let (node, client) = start().await;
    write(&client, 0..5).await;
    let mut consumer = reader(&client, OffsetReset::Earliest);
    consumer.subscribe(GroupConfig { auto_commit_interval: None, ..config("g").group });
    assert_eq!(first_value(&mut consumer).await, 0);
    let old = consumer.positions();
    recreate(&node, 10..12).await;
    // First the broker notices it, and then the client.
    for _ in 0..2 {
        let error = consumer.commit().await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition));
        client.admin().cluster().await.unwrap();
    }
    assert_eq!(first_value(&mut consumer).await, 10);
    consumer.commit_at(old).await.unwrap();
    assert_eq!(committed(&client, "g").await, -1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_typed_consumer_abandons_a_record_of_the_deleted_topic() {
    let (node, client) = start().await;
    write(&client, 0..2).await;
    let (sender, mut seen) = mpsc::unbounded_channel();
    let subscription = client.typed_consumer(config("g").group).start(move |value: i64| {
        sender.send(value).unwrap();
        async move {
            if value == 1 {
                std::future::pending::<()>().await;
            }
            Ok(())
        }
    });
    let subscription = subscription.await.unwrap();
    while next(&mut seen).await < 1 {}
    recreate(&node, 10..15).await;
    for expected in 10..15 {
        assert_eq!(next(&mut seen).await, expected);
    }
    subscription.stop().await;
    assert_eq!(committed(&client, "g").await, 5);
}
