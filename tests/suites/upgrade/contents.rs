//! Reads the sample data back through the Kafka protocol, as lines of text that can be compared.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::{
    Client, ConsumedRecord, ConsumerConfig, Isolation, OffsetSpec, Start, TopicPartition,
};

use super::sample::{GROUPS, TOPICS};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Polls until `check` returns a value.
pub async fn eventually<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    odeon_tests::poll(what, TIMEOUT, async || check().await.ok_or("no value")).await
}

/// Reads a partition from its start to its high watermark, or to its last stable offset.
pub async fn read_partition(
    client: &Client,
    topic: &str,
    partition: i32,
    isolation: Isolation,
) -> Vec<ConsumedRecord> {
    let partition = TopicPartition::new(topic, partition);
    let admin = client.admin();
    let offset = async |spec| {
        let wanted = BTreeMap::from([(partition.clone(), spec)]);
        let found = admin.list_offsets(&wanted, isolation).await.unwrap();
        found[&partition].as_ref().unwrap().offset
    };
    let (start, end) = (offset(OffsetSpec::Earliest).await, offset(OffsetSpec::Latest).await);
    let mut consumer = client.consumer(ConsumerConfig {
        isolation,
        check_crcs: true,
        max_wait: Duration::from_millis(20),
        ..Default::default()
    });
    consumer.assign([(partition.clone(), Start::At(start))]);
    let mut records = Vec::new();
    eventually("the end of a partition", async || {
        records.extend(consumer.poll(Duration::from_millis(20)).await.unwrap());
        (consumer.position(&partition) >= Some(end)).then_some(())
    })
    .await;
    records
}

fn record_line(record: &ConsumedRecord) -> String {
    let text = |bytes: Option<&[u8]>| match bytes {
        Some(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        None => "null".to_owned(),
    };
    let (key, value) = (text(record.key.as_deref()), text(record.value.as_deref()));
    let mut line =
        format!("offset {} time {} key {key} value {value}", record.offset, record.timestamp_ms);
    for header in &record.headers {
        line += &format!(" header {}={}", text(Some(&header.key)), text(header.value.as_deref()));
    }
    line
}

/// Describes the cluster id, and the sample's topics, records, group offsets and quotas.
pub async fn describe(client: &Client) -> Vec<String> {
    let admin = client.admin();
    let cluster = admin.cluster().await.unwrap();
    let mut lines = vec![format!("cluster {}", cluster.id.as_ref().unwrap())];
    for name in TOPICS {
        describe_topic(client, name, &mut lines).await;
    }
    let (_, deleted) = admin.describe_topics(&["deleted"]).await.unwrap().remove(0);
    assert!(deleted.is_err(), "a deleted topic exists");
    for group in GROUPS {
        for (partition, committed) in admin.group_offsets(group).await.unwrap() {
            lines.push(format!("group {group} {partition} offset {}", committed.offset));
        }
    }
    let mut quotas = admin.client_quotas().await.unwrap();
    quotas.sort_by(|one, other| one.entity.cmp(&other.entity));
    for quota in quotas {
        lines.push(format!("quota {:?} {:?}", quota.entity, quota.limits));
    }
    lines
}

async fn describe_topic(client: &Client, name: &str, lines: &mut Vec<String>) {
    let admin = client.admin();
    let topic = admin.describe_topics(&[name]).await.unwrap().remove(0).1.unwrap();
    lines.push(format!("topic {name} id {}", topic.id));
    let mut configs = admin.topic_configs(name).await.unwrap();
    configs.sort_by(|one, other| one.name.cmp(&other.name));
    for config in configs.into_iter().filter(|config| config.is_set) {
        lines.push(format!("topic {name} config {}={}", config.name, config.value.unwrap()));
    }
    for partition in &topic.partitions {
        let index = partition.index;
        lines.push(format!("{name}-{index} replicas {:?}", partition.replicas));
        let all = read_partition(client, name, index, Isolation::ReadUncommitted).await;
        let committed = read_partition(client, name, index, Isolation::ReadCommitted).await;
        for record in &all {
            let is_committed = committed.iter().any(|other| other.offset == record.offset);
            let note = if is_committed { "" } else { " (not committed)" };
            lines.push(format!("{name}-{index} {}{note}", record_line(record)));
        }
    }
}
