//! Seeking, pausing, and client metrics.

use odeon_client::GroupConfig;

use super::*;

/// Writes `count` records to each partition.
async fn write(client: &Client, topic: &str, partitions: i32, count: usize) {
    let producer = client.producer(Default::default()).unwrap();
    for number in 0..count {
        for partition in 0..partitions {
            let record = Record::to(topic).partition(partition);
            let record = record.value(number.to_string());
            producer.enqueue(record).await.unwrap();
        }
    }
    producer.flush().await;
    let metrics = producer.metrics();
    assert_eq!(metrics.records, count as u64 * partitions as u64);
    assert_eq!((metrics.failed_records, metrics.batches > 0), (0, true));
    producer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn poll_many_returns_the_partitions_of_a_response_until_there_are_enough_records() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = topic(&client, 12).await;
    write(&client, &topic, 12, 3).await;
    let mut consumer = reader(&client, &topic, 12);
    let (mut next, mut largest) = ([0; 12], 0);
    while next != [3; 12] {
        let records = consumer.poll_many(Duration::from_secs(60), 7).await.unwrap();
        assert!(!records.is_empty(), "{next:?}");
        largest = largest.max(records.len());
        for record in records {
            assert_eq!(record.offset, next[record.partition.partition as usize]);
            next[record.partition.partition as usize] += 1;
        }
    }
    assert_eq!(largest, 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn fetching_continues_after_a_seek_to_the_current_position() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = topic(&client, 2).await;
    write(&client, &topic, 2, 3).await;
    let mut consumer = reader(&client, &topic, 2);
    let first = next(&mut consumer).await[0].partition.partition;
    // The other partition has been fetched by now too.
    let other = TopicPartition::new(topic.as_str(), 1 - first);
    consumer.seek(&other, Start::At(0));
    let mut offset = 0;
    for round in 1..4 {
        write(&client, &topic, 2, 1).await;
        while offset < 3 + round {
            for record in next(&mut consumer).await {
                if record.partition == other {
                    assert_eq!(record.offset, offset);
                    offset += 1;
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_partition_returns_no_records_until_it_is_resumed() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = topic(&client, 2).await;
    write(&client, &topic, 2, 3).await;
    let mut consumer = reader(&client, &topic, 2);
    let read = next(&mut consumer).await;
    let paused = TopicPartition::new(topic.as_str(), 1 - read[0].partition.partition);
    consumer.pause([&paused]);
    assert_eq!(consumer.paused(), std::slice::from_ref(&paused));
    write(&client, &topic, 2, 3).await;
    let mut count = read.len();
    while count < 6 {
        let records = next(&mut consumer).await;
        assert!(records.iter().all(|record| record.partition != paused));
        count += records.len();
    }
    let quiet = consumer.poll(Duration::from_millis(200)).await.unwrap();
    assert!(quiet.is_empty(), "{quiet:?}");
    consumer.resume([&paused]);
    let mut offsets = Vec::new();
    while offsets.len() < 6 {
        let records = next(&mut consumer).await;
        assert!(records.iter().all(|record| record.partition == paused));
        offsets.extend(records.iter().map(|record| record.offset));
    }
    assert_eq!(offsets, [0, 1, 2, 3, 4, 5]);
    assert_eq!(consumer.metrics().records, 12);
    assert_eq!(consumer.lag(&paused), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribing_again_first_commits_and_leaves_the_group() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let [one, other] = [topic(&client, 1).await, topic(&client, 1).await];
    write(&client, &one, 1, 3).await;
    write(&client, &other, 1, 1).await;
    let group = fresh("group");
    let mut consumer = client.consumer(from_the_start());
    let mut count = 0;
    consumer.subscribe(GroupConfig::new(&group, vec![one.clone()]));
    while count < 3 {
        count += next(&mut consumer).await.len();
    }
    consumer.subscribe(GroupConfig::new(&group, vec![other.clone()]));
    assert_eq!(&*next(&mut consumer).await[0].partition.topic, other);
    let admin = client.admin();
    let offsets = admin.group_offsets(&group).await.unwrap();
    assert_eq!(offsets[&TopicPartition::new(one, 0)].offset, 3);
    let members = admin.describe_group(&group).await.unwrap().members;
    assert_eq!(members.len(), 1, "{members:?}");
    consumer.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn assigning_partitions_commits_and_leaves_the_group() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let [one, other] = [topic(&client, 1).await, topic(&client, 1).await];
    write(&client, &one, 1, 3).await;
    write(&client, &other, 1, 1).await;
    let group = fresh("group");
    let mut consumer = client.consumer(from_the_start());
    let mut count = 0;
    consumer.subscribe(GroupConfig::new(&group, vec![one.clone()]));
    while count < 3 {
        count += next(&mut consumer).await.len();
    }
    let chosen = TopicPartition::new(other.as_str(), 0);
    consumer.assign([(chosen.clone(), Start::At(0))]);
    assert_eq!(next(&mut consumer).await[0].partition, chosen);
    let admin = client.admin();
    let offsets = admin.group_offsets(&group).await.unwrap();
    assert_eq!(offsets[&TopicPartition::new(one, 0)].offset, 3);
    assert!(!offsets.contains_key(&chosen), "{offsets:?}");
    let members = admin.describe_group(&group).await.unwrap().members;
    assert!(members.is_empty(), "{members:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_session_follows_the_partitions_and_ends_with_the_consumer() {
    let node = Node::builder().start().await.unwrap();
    let client = Client::connect(&node.bootstrap()).await.unwrap();
    let sessions = &node.gateway().fetch_sessions;
    let topic = topic(&client, 3).await;
    write(&client, &topic, 3, 1).await;
    let mut consumer = reader(&client, &topic, 3);
    for _ in 0..3 {
        next(&mut consumer).await;
    }
    assert_eq!((sessions.len(), sessions.partitions()), (1, 3));

    // The second round is fetched after the pause.
    consumer.pause([&TopicPartition::new(topic.as_str(), 0)]);
    for offset in 1..3 {
        write(&client, &topic, 3, 1).await;
        for _ in 0..2 {
            assert_eq!(next(&mut consumer).await[0].offset, offset);
        }
    }
    assert_eq!((sessions.len(), sessions.partitions()), (1, 2));
    consumer.close().await.unwrap();
    let closed = async {
        while !sessions.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, closed).await.unwrap();
}
