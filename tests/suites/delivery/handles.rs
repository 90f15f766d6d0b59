//! Cloned producers, and consumers as streams.

use futures_util::StreamExt;
use odeon_client::ClientError;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_clone_keeps_the_producer_and_closing_one_closes_all() {
    let (_node, client) = start().await;
    let config = ProducerConfig { linger: Duration::from_secs(60), ..Default::default() };
    let producer = client.producer(config).unwrap();
    let text = String::from("borrowed");
    let record = Record::to(TOPIC).key_from(&text).value_from(&text[..6]);
    assert_eq!(record, Record::to(TOPIC).key("borrowed").value("borrow"));
    let delivery = producer.clone().enqueue(record.clone()).await.unwrap();
    tokio::join!(producer.clone().close(), producer.clone().close());
    assert_eq!(delivery.now().unwrap().unwrap().offset, 0);
    assert!(matches!(producer.send(record).await, Err(ClientError::Closed)));
    producer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_commits_only_the_records_that_it_yielded() {
    let (_node, client) = start().await;
    send_all(&client, (0..10).map(|value| number(0, value))).await;
    let mut consumer = client.consumer(config("g").consumer);
    consumer.subscribe(config("g").group);
    let mut records = consumer.stream();
    assert!(futures_util::poll!(records.next()).is_pending());
    let mut records = records.into_inner().stream();
    assert_eq!(records.next().await.unwrap().unwrap().offset, 0);
    records.commit().await.unwrap();
    assert_eq!(committed(&client, "g").await, 1);
    assert_eq!(records.next().await.unwrap().unwrap().offset, 1);
    records.into_inner().close().await.unwrap();
    assert_eq!(committed(&client, "g").await, 2);
}
