//! Consumers in groups, under both protocols.

use std::collections::BTreeMap;

use odeon_client::{Client, ClientConfig, ClientError, GroupConfig, GroupProtocol, Record};
use odeon_model::Offset;
use odeon_protocol::messages::ConsumerGroupHeartbeatRequest;

use super::*;
use crate::deadlines::in_time;

const PARTITIONS: i32 = 4;
const INTERVAL: Duration = Duration::from_millis(100);

fn config(group: &str, topic: &str, protocol: GroupProtocol) -> GroupConfig {
    GroupConfig {
        protocol,
        heartbeat_interval: INTERVAL,
        ..GroupConfig::new(group, vec![topic.to_owned()])
    }
}

fn member(client: &Client, config: GroupConfig) -> Consumer {
    let mut consumer = client.consumer(from_the_start());
    consumer.subscribe(config);
    consumer
}

/// Writes one record to each partition.
async fn write(client: &Client, topic: &str) {
    let producer = client.producer(Default::default()).unwrap();
    for partition in 0..PARTITIONS {
        let record = Record::to(topic).partition(partition).value("x");
        producer.enqueue(record).await.unwrap();
    }
    producer.close().await;
}

/// Which member read each record, and how many partitions each member has.
#[derive(Debug, Default)]
struct Seen {
    records: BTreeMap<(TopicPartition, Offset), usize>,
    assignment_sizes: Vec<usize>,
}

impl Seen {
    /// Polls the members in turn until the condition holds. Panics if a record is delivered twice.
    async fn until(&mut self, members: &mut [Consumer], condition: impl Fn(&Self) -> bool) {
        self.assignment_sizes = assignment_sizes(members);
        let all = async {
            while !condition(self) {
                for (index, member) in members.iter_mut().enumerate() {
                    for record in member.poll(INTERVAL).await.unwrap() {
                        let place = (record.partition, record.offset);
                        let again = self.records.insert(place, index);
                        assert_eq!(again, None, "{self:?}");
                    }
                    self.assignment_sizes[index] = member.assignment().len();
                }
            }
        };
        let done = tokio::time::timeout(TIMEOUT, all).await;
        assert!(done.is_ok(), "{self:?}");
    }
}

fn assignment_sizes(members: &[Consumer]) -> Vec<usize> {
    let sizes = members.iter().map(|member| member.assignment().len());
    sizes.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_share_their_topics_and_read_nothing_twice() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for protocol in PROTOCOLS {
        let (topic, group) = (topic(&client, PARTITIONS).await, fresh("group"));
        let new = || member(&client, config(&group, &topic, protocol));
        let (mut members, mut seen) = (vec![new()], Seen::default());
        write(&client, &topic).await;
        seen.until(&mut members, |seen| seen.records.len() == 4).await;
        members.push(new());
        seen.until(&mut members, |seen| seen.assignment_sizes == [2, 2]).await;
        write(&client, &topic).await;
        seen.until(&mut members, |seen| seen.records.len() == 8).await;
        // A member commits before it leaves, and the other one resumes at those offsets.
        members.remove(0).close().await.unwrap();
        write(&client, &topic).await;
        seen.until(&mut members, |seen| seen.records.len() == 12).await;
        assert_eq!(assignment_sizes(&members), [4]);
        members.remove(0).close().await.unwrap();
        let offsets = client.admin().group_offsets(&group).await.unwrap();
        assert!(offsets.values().all(|one| one.offset == 3), "{offsets:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_reads_topics_and_partitions_that_are_created_later() {
    let cluster = Cluster::start().await;
    let default_client = cluster.client().await;
    let client = Client::with_config(ClientConfig {
        metadata_max_age: INTERVAL,
        unknown_topic_timeout: INTERVAL,
        ..default_client.config().clone()
    });
    let client = client.await.unwrap();
    for protocol in PROTOCOLS {
        let (topic, group) = (fresh("topic"), fresh("group"));
        let mut members = vec![member(&client, config(&group, &topic, protocol))];
        let polled = members[0].poll(INTERVAL).await.unwrap();
        assert!(polled.is_empty(), "there is nothing yet");
        create(&default_client, &topic, 1, &[]).await;
        let mut seen = Seen::default();
        seen.until(&mut members, |seen| seen.assignment_sizes == [1]).await;
        match client.admin().create_partitions(&topic, PARTITIONS).await {
            // The client retried because the first response was lost.
            Err(error) if error.code() == Some(ErrorCode::InvalidPartitions) => {}
            grown => grown.unwrap(),
        }
        seen.until(&mut members, |seen| seen.assignment_sizes == [4]).await;
        write(&client, &topic).await;
        seen.until(&mut members, |seen| seen.records.len() == 4).await;
        members.remove(0).close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_stops_polling_loses_its_partitions() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for protocol in PROTOCOLS {
        let (topic, group) = (topic(&client, PARTITIONS).await, fresh("group"));
        let config = GroupConfig {
            rebalance_timeout: Duration::from_secs(1),
            ..config(&group, &topic, protocol)
        };
        let mut stuck = member(&client, config.clone());
        in_time(async {
            while stuck.assignment().is_empty() {
                stuck.poll(INTERVAL).await.unwrap();
            }
        })
        .await;
        let mut members = vec![member(&client, config)];
        let mut seen = Seen::default();
        seen.until(&mut members, |seen| seen.assignment_sizes == [4]).await;
        // It rejoins as a new member.
        members.push(stuck);
        seen.until(&mut members, |seen| seen.assignment_sizes == [2, 2]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_is_not_revoked_keeps_its_position() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for protocol in [GroupProtocol::Cooperative, GroupProtocol::Consumer] {
        let (topic, group) = (topic(&client, PARTITIONS).await, fresh("group"));
        // Nothing is committed, so a member that lost its position would read everything again.
        let config = GroupConfig { auto_commit_interval: None, ..config(&group, &topic, protocol) };
        let mut members = vec![member(&client, config.clone())];
        write(&client, &topic).await;
        Seen::default().until(&mut members, |seen| seen.records.len() == 4).await;
        members.push(member(&client, config));
        // Only the second member rereads the uncommitted records.
        let mut seen = Seen::default();
        seen.until(&mut members, |seen| seen.records.len() == 2).await;
        assert!(seen.records.values().all(|index| *index == 1), "{seen:?}");
        assert_eq!(assignment_sizes(&members), [2, 2]);
        let positions = members[0].positions();
        assert!(positions.values().all(|next| *next == 1), "{positions:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_a_consumer_completes_its_asynchronous_commit() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for protocol in PROTOCOLS {
        let (topic, group) = (topic(&client, PARTITIONS).await, fresh("group"));
        let config = GroupConfig { auto_commit_interval: None, ..config(&group, &topic, protocol) };
        let mut members = vec![member(&client, config)];
        write(&client, &topic).await;
        let mut seen = Seen::default();
        seen.until(&mut members, |seen| seen.records.len() == 4).await;
        members[0].commit_async().await.unwrap();
        members.remove(0).close().await.unwrap();
        let offsets = client.admin().group_offsets(&group).await.unwrap();
        assert!(offsets.values().all(|one| one.offset == 1), "{offsets:?}");
        assert_eq!(offsets.len(), 4);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_matches_topics_that_are_created_later() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let first = topic(&client, PARTITIONS).await;
    let config = GroupConfig {
        topic_pattern: Some(format!("{first}.*")),
        server_assignor: Some("range".to_owned()),
        topics: Vec::new(),
        ..config(&fresh("group"), &first, GroupProtocol::Consumer)
    };
    let (mut members, mut seen) = (vec![member(&client, config)], Seen::default());
    write(&client, &first).await;
    seen.until(&mut members, |seen| seen.records.len() == 4).await;
    let second = format!("{first}-too");
    create(&client, &second, PARTITIONS, &[]).await;
    write(&client, &second).await;
    seen.until(&mut members, |seen| seen.records.len() == 8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_member_keeps_its_partitions_across_a_restart() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (topic, group) = (topic(&client, PARTITIONS).await, fresh("group"));
    let new = |name: &str| {
        let config = GroupConfig {
            instance_id: Some(name.to_owned()),
            ..config(&group, &topic, GroupProtocol::Consumer)
        };
        member(&client, config)
    };
    let (mut members, mut seen) = (vec![new("a"), new("b")], Seen::default());
    seen.until(&mut members, |seen| seen.assignment_sizes == [2, 2]).await;
    let before = [members[0].assignment(), members[1].assignment()];
    members.remove(0).close().await.unwrap();
    write(&client, &topic).await;
    // The other member reads only its own partitions, because the absent member's are not reassigned.
    seen.until(&mut members, |seen| seen.records.len() == 2).await;
    members.insert(0, new("a"));
    seen.until(&mut members, |seen| seen.records.len() == 4).await;
    assert_eq!([members[0].assignment(), members[1].assignment()], before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_rejoins_at_its_next_poll() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (topic, group) = (topic(&client, PARTITIONS).await, fresh("group"));
    let config = config(&group, &topic, GroupProtocol::Consumer);
    let (mut members, mut seen) = (vec![member(&client, config)], Seen::default());
    write(&client, &topic).await;
    seen.until(&mut members, |seen| seen.records.len() == 4).await;
    members[0].commit().await.unwrap();
    if !cluster.is_ours() {
        // Another cluster's coordinator may be any of its brokers.
        return;
    }
    let described = client.admin().describe_group(&group).await.unwrap();
    let leave = ConsumerGroupHeartbeatRequest {
        group_id: group.clone(),
        member_id: described.members[0].member_id.clone(),
        member_epoch: -1,
        ..Default::default()
    };
    let mut connection = cluster.connection().await;
    let left = connection.call(1, &leave).await;
    assert_eq!(left.error_code, 0, "{left:?}");
    write(&client, &topic).await;
    let back = async {
        loop {
            members[0].poll(INTERVAL).await.unwrap();
            // The commit is rejected until the member learns that it was removed.
            let _ = members[0].commit().await;
            let offsets = client.admin().group_offsets(&group).await.unwrap();
            if offsets.values().all(|one| one.offset == 2) {
                return;
            }
        }
    };
    let back = tokio::time::timeout(TIMEOUT, back).await;
    back.expect("it is a member again");
}

#[tokio::test(flavor = "multi_thread")]
async fn poll_returns_the_error_for_an_unsupported_assignor() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = topic(&client, PARTITIONS).await;
    let with_assignor = |protocol| GroupConfig {
        server_assignor: Some("fair".to_owned()),
        ..config(&fresh("group"), &topic, protocol)
    };
    let mut consumer = member(&client, with_assignor(GroupProtocol::Consumer));
    for _ in 0..2 {
        let rejected = consumer.poll(TIMEOUT).await.unwrap_err();
        assert_eq!(rejected.code(), Some(ErrorCode::UnsupportedAssignor));
    }
    let mut consumer = member(&client, with_assignor(GroupProtocol::Classic));
    let rejected = consumer.poll(TIMEOUT).await;
    assert!(matches!(rejected, Err(ClientError::InvalidConfig(_))), "{rejected:?}");
}
