//! Deliveries from partitions that end with transaction markers or aborted records.

use odeon_client::{Isolation, Recipient, TransactionalConfig};

use super::*;

/// Writes one record in a transaction, which takes two offsets.
async fn transact(client: &Client, partition: i32, commits: bool) {
    let config = TransactionalConfig::new("clerk");
    let mut producer = client.transactional_producer(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(number(partition, 0)).await.unwrap();
    match commits {
        true => transaction.commit().await.unwrap(),
        false => transaction.abort().await.unwrap(),
    }
}

/// Acknowledges the batches of partition 0 only when it is notified, and others immediately.
struct Holding {
    seen: mpsc::UnboundedSender<i32>,
    release: Arc<tokio::sync::Notify>,
}

impl Recipient for Holding {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        let (partition, release) = (batch.partition.partition, self.release.clone());
        self.seen.send(partition).unwrap();
        async move {
            if partition == 0 {
                release.notified().await;
            }
            true
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_and_aborted_records_are_committed_once_the_batches_before_them_are_acknowledged() {
    let (_node, client) = start().await;
    create(&client, 2).await;
    let until_committed = async |expected: [i64; 2]| {
        until(async || {
            let offsets = client.admin().group_offsets("g").await.unwrap();
            offsets.values().map(|one| one.offset).eq(expected)
        })
        .await;
    };
    transact(&client, 0, true).await;
    let mut config = config("g");
    config.consumer.isolation = Isolation::ReadCommitted;
    let (seen, mut partitions) = mpsc::unbounded_channel();
    let release = Arc::new(tokio::sync::Notify::new());
    let holding = Holding { seen, release: release.clone() };
    let subscription = client.deliver(config, holding);
    assert_eq!(next(&mut partitions).await, 0);
    transact(&client, 1, false).await;
    until_committed([0, 2]).await;
    transact(&client, 1, true).await;
    until_committed([0, 4]).await;
    release.notify_one();
    until_committed([2, 4]).await;
    subscription.stop().await;
}
