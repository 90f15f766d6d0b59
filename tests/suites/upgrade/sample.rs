//! Writes a small sample of each kind of state that a cluster stores.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::{
    Client, Compression, ConfigChange, Consumer, ConsumerConfig, GroupConfig, GroupProtocol,
    Isolation, NewTopic, OffsetReset, ProducerConfig, Record, TopicPartition, TransactionalConfig,
};

use super::contents::{eventually, read_partition};

pub const TOPICS: [&str; 4] = ["orders", "unreplicated", "compacted", "payments"];
pub const GROUPS: [&str; 4] = ["classic", "consumer", "transactional", "simple"];
pub const TRANSACTIONAL_ID: &str = "payer";
/// The number of records written to each partition of `orders`.
pub const ORDERS: i64 = 10;

const TIMESTAMP_MS: i64 = 1_700_000_000_000;

/// Writes the sample. It leaves one transaction open.
pub async fn populate(client: &Client) {
    create_topics(client).await;
    write_records(client).await;
    write_compacted(client).await;
    commit_offsets(client).await;
    set_quotas(client).await;
    write_transactions(client).await;
}

fn record(topic: &str, partition: i32, value: impl Into<String>) -> Record {
    let record = Record::to(topic).partition(partition);
    record.timestamp_ms(TIMESTAMP_MS).value(value.into())
}

async fn create_topics(client: &Client) {
    let topic = |name, replicas: &[&[i32]], configs: &[(&str, &str)]| NewTopic {
        assignment: (0..).zip(replicas.iter().map(|ids| ids.to_vec())).collect(),
        configs: configs.iter().map(|&(key, value)| (key.into(), value.into())).collect(),
        ..NewTopic::named(name)
    };
    let topics = [
        topic(
            "orders",
            &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]],
            &[("internal.segment.bytes", "400"), ("index.interval.bytes", "100")],
        ),
        // No other replica can make up for what a node fails to read of this topic.
        topic("unreplicated", &[&[1], &[2], &[3]], &[("min.insync.replicas", "1")]),
        topic(
            "compacted",
            &[&[2, 3, 1]],
            &[
                ("cleanup.policy", "compact"),
                // Each batch gets a segment of its own, so that compaction has only one possible result.
                ("internal.segment.bytes", "100"),
                ("delete.retention.ms", "3153600000000"),
            ],
        ),
        topic("payments", &[&[3, 1, 2]], &[("odeon.acks.durability", "page-cache")]),
        topic("deleted", &[&[1, 2, 3]], &[]),
    ];
    let admin = client.admin();
    eventually("three brokers", async || {
        (admin.cluster().await.unwrap().brokers.len() == 3).then_some(())
    })
    .await;
    for (_, created) in admin.create_topics(&topics, false).await.unwrap() {
        created.unwrap();
    }
    admin.delete_topics(&["deleted"]).await.unwrap().remove(0).1.unwrap();
    let change = ConfigChange::Set("max.message.bytes".into(), "500000".into());
    admin.alter_topic_configs("orders", &[change]).await.unwrap();
}

/// Writes batches of every compression codec, and advances one partition's log start offset.
async fn write_records(client: &Client) {
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let config = ProducerConfig {
            compression: Compression::from_name(codec).unwrap().into(),
            ..Default::default()
        };
        let producer = client.producer(config).unwrap();
        for partition in 0..3 {
            let plain = record("orders", partition, codec.repeat(8));
            let keyed = plain.clone().key(codec).header("codec", codec);
            for record in [plain, keyed, record("unreplicated", partition, codec)] {
                producer.send(record).await.unwrap();
            }
        }
        producer.close().await;
    }
    let before = BTreeMap::from([(TopicPartition::new("orders", 2), 5)]);
    client.admin().delete_records(&before).await.unwrap();
}

/// Overwrites three keys, deletes one of them, and waits for compaction.
async fn write_compacted(client: &Client) {
    let producer = client.producer(Default::default()).unwrap();
    for number in 0..9 {
        let update = record("compacted", 0, number.to_string());
        producer.send(update.key(format!("key-{}", number % 3))).await.unwrap();
    }
    let tombstone = Record::to("compacted").timestamp_ms(TIMESTAMP_MS).key("key-0");
    producer.send(tombstone).await.unwrap();
    producer.send(record("compacted", 0, "active").key("key-3")).await.unwrap();
    producer.close().await;
    eventually("compaction", async || {
        let records = read_partition(client, "compacted", 0, Isolation::ReadUncommitted).await;
        records.iter().map(|record| record.offset).eq(7..=10).then_some(())
    })
    .await;
}

/// Reads all of `unreplicated` as the only member of a group.
async fn consume(client: &Client, group: &str, protocol: GroupProtocol) -> Consumer {
    let mut consumer =
        client.consumer(ConsumerConfig { reset: OffsetReset::Earliest, ..Default::default() });
    consumer.subscribe(GroupConfig {
        protocol,
        auto_commit_interval: None,
        ..GroupConfig::new(group, vec!["unreplicated".to_owned()])
    });
    let mut count = 0;
    eventually("a group to read its topic", async || {
        count += consumer.poll(Duration::from_millis(50)).await.unwrap().len();
        (count == 15).then_some(())
    })
    .await;
    consumer
}

async fn commit_offsets(client: &Client) {
    for (group, protocol) in
        [("classic", GroupProtocol::Cooperative), ("consumer", GroupProtocol::Consumer)]
    {
        let mut consumer = consume(client, group, protocol).await;
        consumer.commit().await.unwrap();
        consumer.close().await.unwrap();
    }
    let offsets = BTreeMap::from([(TopicPartition::new("orders", 1), 7)]);
    client.admin().alter_group_offsets("simple", &offsets).await.unwrap();
}

async fn set_quotas(client: &Client) {
    let admin = client.admin();
    for (kind, name, key, limit) in [
        ("client-id", Some("importer"), "producer_byte_rate", 1_000_000.0),
        ("user", Some("reports"), "request_percentage", 50.0),
        ("client-id", None, "consumer_byte_rate", 900_000_000.0),
    ] {
        let entity = BTreeMap::from([(kind.to_owned(), name.map(str::to_owned))]);
        let limits = BTreeMap::from([(key.to_owned(), Some(limit))]);
        admin.alter_client_quotas(&entity, &limits).await.unwrap();
    }
}

/// Commits a transaction with offsets, aborts one, commits another, and leaves the last one open.
async fn write_transactions(client: &Client) {
    let config = TransactionalConfig {
        timeout: Duration::from_secs(900),
        ..TransactionalConfig::new(TRANSACTIONAL_ID)
    };
    let mut producer = client.transactional_producer(config).await.unwrap();
    let consumer = consume(client, "transactional", GroupProtocol::Cooperative).await;

    let transaction = producer.begin().await.unwrap();
    transaction.send(record("payments", 0, "committed-1")).await.unwrap();
    let group = consumer.group_metadata().unwrap();
    transaction.send_offsets(&group, consumer.positions()).await.unwrap();
    transaction.commit().await.unwrap();

    let transaction = producer.begin().await.unwrap();
    transaction.send(record("payments", 0, "aborted")).await.unwrap();
    let aborted = BTreeMap::from([(TopicPartition::new("unreplicated", 0), 1)]);
    transaction.send_offsets(&group, aborted).await.unwrap();
    transaction.abort().await.unwrap();
    consumer.close().await.unwrap();

    let transaction = producer.begin().await.unwrap();
    transaction.send(record("payments", 0, "committed-2")).await.unwrap();
    transaction.commit().await.unwrap();

    let transaction = producer.begin().await.unwrap();
    transaction.send(record("payments", 0, "open")).await.unwrap();
    // Dropping the producer could abort the transaction.
    std::mem::forget(producer);
}
