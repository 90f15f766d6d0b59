//! Producers whose batches exceed a topic's `max.message.bytes`.

use odeon_client::{Acks, Compression, Delivery, Producer};

use super::*;

const RECORDS: i64 = 60;

/// Creates a topic whose batches can hold about ten of these tests' records.
async fn narrow_topic(client: &Client) -> String {
    topic_with(client, 1, &[("max.message.bytes", "500")]).await
}

/// A producer that sends nothing until it is flushed, so that all queued records form one batch.
fn lingering(client: &Client, compression: Compression) -> Producer {
    let config =
        ProducerConfig { compression: compression.into(), linger: TIMEOUT, ..Default::default() };
    client.producer(config).unwrap()
}

/// Values that are hardly smaller when they are compressed.
fn value(number: i64) -> String {
    let seed = u64::try_from(number).unwrap();
    format!("{number} {:x}", Rng::from_seed(seed).next_u64())
}

async fn enqueue(producer: &Producer, topic: &str, value: impl Into<String>) -> Delivery {
    let record = Record::to(topic).value(value.into());
    producer.enqueue(record).await.unwrap()
}

async fn read(client: &Client, topic: &str, count: usize) -> Vec<String> {
    let mut consumer = reader(client, topic, 1);
    let mut values = Vec::new();
    while values.len() < count {
        values.extend(next(&mut consumer).await.iter().map(text));
    }
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_too_large_for_its_topic_is_split() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for compression in [Compression::None, Compression::Lz4] {
        let topic = narrow_topic(&client).await;
        let producer = lingering(&client, compression);
        for round in 0..2 {
            let numbers = round * RECORDS..(round + 1) * RECORDS;
            let mut deliveries = Vec::new();
            for number in numbers.clone() {
                deliveries.push(enqueue(&producer, &topic, value(number)).await);
            }
            producer.flush().await;
            for (number, delivery) in numbers.zip(&deliveries) {
                let written = delivery.now().expect("a flush waits for all of it");
                assert_eq!(written.unwrap().offset, number);
            }
        }
        producer.close().await;
        let expected: Vec<_> = (0..2 * RECORDS).map(value).collect();
        assert_eq!(read(&client, &topic, expected.len()).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_oversized_record_of_a_batch_is_rejected() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = narrow_topic(&client).await;
    let producer = lingering(&client, Compression::None);
    let before = enqueue(&producer, &topic, "before").await;
    let large = enqueue(&producer, &topic, "x".repeat(1_000)).await;
    let after = enqueue(&producer, &topic, "behind").await;
    producer.flush().await;
    let rejected = large.now().unwrap().unwrap_err();
    assert_eq!(rejected.code(), Some(ErrorCode::MessageTooLarge));
    for small in [before, after] {
        small.now().unwrap().unwrap();
    }
    producer.close().await;
    assert_eq!(read(&client, &topic, 2).await, ["before", "behind"]);
}

/// The runtime has one thread, so nothing is sent concurrently with the producer's shutdown.
#[tokio::test]
async fn closing_a_producer_sends_its_records_with_acks_0() {
    let cluster = Cluster::start().await;
    if cluster.proxy.is_some() {
        // With `acks=0`, a dropped connection may lose records.
        return;
    }
    let client = cluster.client().await;
    let topic = topic(&client, 1).await;
    for round in 1..=5 {
        let producer = client.producer(ProducerConfig { acks: Acks::None, ..Default::default() });
        let producer = producer.unwrap();
        enqueue(&producer, &topic, "x").await;
        producer.close().await;
        assert_eq!(read(&client, &topic, round).await.len(), round);
    }
}
