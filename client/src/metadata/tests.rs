use super::*;
use odeon_protocol::messages::metadata_response::MetadataResponseBroker;

fn answer(epoch: i32, leader: i32, error_code: i16) -> MetadataResponse {
    MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: "h".to_owned(),
            port: 9,
            ..Default::default()
        }],
        topics: vec![MetadataResponseTopic {
            name: Some("t".to_owned()),
            error_code,
            partitions: vec![MetadataResponsePartition {
                partition_index: 0,
                leader_id: leader,
                leader_epoch: epoch,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn a_leader_of_an_older_epoch_is_not_taken_over() {
    let (cluster, _) = Cluster::default().with(answer(5, 1, 0), false, Duration::ZERO);
    let (cluster, _) = cluster.with(answer(4, 2, 0), false, Duration::ZERO);
    assert_eq!(cluster.leader("t", 0).unwrap().0, 1);
    let (cluster, _) = cluster.with(answer(6, -1, 0), false, Duration::ZERO);
    assert!(cluster.leader("t", 0).is_none());
    assert!(cluster.topic("t").unwrap().partition(1).is_none());
}

#[test]
fn stale_metadata_does_not_restore_a_forgotten_leader() {
    let (mut cluster, _) = Cluster::default().with(answer(5, 1, 0), false, Duration::ZERO);
    cluster.forget_leader(&TopicPartition::new("t", 0));
    assert!(cluster.leader("t", 0).is_none() && cluster.topic("t").is_some());
    let (cluster, _) = cluster.with(answer(4, 1, 0), false, Duration::ZERO);
    assert!(cluster.leader("t", 0).is_none());
    let (cluster, _) = cluster.with(answer(5, 1, 0), false, Duration::ZERO);
    assert_eq!(cluster.leader("t", 0).unwrap().0, 1);
}

#[test]
fn a_topic_that_fails_is_forgotten_and_its_error_reported() {
    let (cluster, _) = Cluster::default().with(answer(5, 1, 0), false, Duration::ZERO);
    let (cluster, errors) = cluster.with(answer(0, 0, 3), false, Duration::ZERO);
    assert_eq!(errors["t"], ErrorCode::UnknownTopicOrPartition);
    assert!(cluster.topic("t").is_none());
}

#[test]
fn an_answer_about_all_topics_replaces_them() {
    let (cluster, _) = Cluster::default().with(answer(5, 1, 0), true, Duration::ZERO);
    let (cluster, _) = cluster.with(MetadataResponse::default(), true, Duration::ZERO);
    assert!(cluster.topics().is_empty());
}

#[test]
fn a_topic_grows_too_old() {
    let (cluster, _) = Cluster::default().with(answer(5, 1, 0), true, Duration::from_secs(5));
    assert!(cluster.topic_since("t", Duration::from_secs(5)).is_some());
    assert!(cluster.topic_since("t", Duration::from_secs(6)).is_none());
}

/// A response about topic `t` with the id `id`.
fn with_id(id: u8, epoch: i32, leader: i32) -> MetadataResponse {
    let mut response = answer(epoch, leader, 0);
    response.topics[0].topic_id = odeon_model::Uuid([id; 16]);
    response
}

fn merged(cluster: &Cluster, response: MetadataResponse) -> Cluster {
    cluster.with(response, false, Duration::ZERO).0
}

fn epoch(cluster: &Cluster) -> LeaderEpoch {
    cluster.leader_epoch(&TopicPartition::new("t", 0))
}

#[test]
fn the_highest_epoch_survives_every_invalidation() {
    let invalidations: [fn(&mut Cluster); 4] = [
        |cluster| cluster.forget("t"),
        Cluster::forget_all,
        |cluster| *cluster = merged(cluster, answer(0, 0, 3)),
        |cluster| *cluster = cluster.with(MetadataResponse::default(), true, Duration::ZERO).0,
    ];
    for invalidate in invalidations {
        let mut cluster = merged(&Cluster::default(), with_id(1, 5, 1));
        invalidate(&mut cluster);
        assert!(cluster.topic("t").is_none() && cluster.topics().is_empty());
        let cluster = merged(&cluster, with_id(1, 4, 2));
        assert_eq!((epoch(&cluster), cluster.leader("t", 0).unwrap().0), (5, 1));
    }
}

#[test]
fn a_recreated_topic_or_cluster_starts_with_its_own_epoch() {
    let in_cluster =
        |id: &str, response| MetadataResponse { cluster_id: Some(id.to_owned()), ..response };
    let cluster = merged(&Cluster::default(), in_cluster("a", with_id(1, 5, 1)));
    assert_eq!(epoch(&merged(&cluster, in_cluster("a", with_id(2, 0, 1)))), 0);
    assert_eq!(epoch(&merged(&cluster, in_cluster("b", with_id(1, 0, 1)))), 0);

    let mut without_ids = merged(&Cluster::default(), answer(5, 1, 0));
    without_ids.forget("t");
    assert_eq!(epoch(&merged(&without_ids, answer(0, 1, 0))), 0);
}

#[test]
fn a_leader_without_an_epoch_is_accepted() {
    let cluster = merged(&Cluster::default(), with_id(1, 5, 2));
    let cluster = merged(&cluster, with_id(1, -1, 1));
    assert_eq!((epoch(&cluster), cluster.leader("t", 0).unwrap().0), (-1, 1));
}

#[test]
fn a_stale_response_removes_neither_partitions_nor_brokers() {
    let mut current = with_id(1, 0, 1);
    current.topics[0].partitions.push(MetadataResponsePartition {
        partition_index: 1,
        leader_id: 2,
        ..Default::default()
    });
    current.brokers.push(MetadataResponseBroker { node_id: 2, ..Default::default() });
    let cluster = merged(&merged(&Cluster::default(), current), with_id(1, 0, 1));
    assert_eq!(cluster.leader("t", 1).unwrap().0, 2);
}

#[test]
fn an_older_epoch_is_accepted_when_no_broker_has_reported_the_newer_one_for_long() {
    let cluster = merged(&merged(&Cluster::default(), with_id(1, 5, 1)), with_id(1, 2, 1));
    assert_eq!(epoch(&cluster.with(with_id(1, 2, 1), false, STALE_LIMIT / 2).0), 5);
    assert_eq!(epoch(&cluster.with(with_id(1, 2, 1), false, STALE_LIMIT).0), 2);
}
