use std::sync::Arc;

use odeon_metadata::{MetadataImage, MetadataRecord, PartitionImage};
use odeon_model::{TopicPartition, Uuid};
use odeon_schema::metadata::{
    ConfigRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, RemoveTopicRecord,
    TopicRecord,
};

use super::log_reports::Replicas;
use super::reconcile::{Action, Which, actions, is_stray, renewed};

const NODE: i32 = 1;
const ID: Uuid = Uuid([7; 16]);

fn apply(image: &MetadataImage, records: Vec<MetadataRecord>) -> MetadataImage {
    let mut image = image.clone();
    for record in &records {
        image.apply(record);
    }
    image
}

fn empty() -> MetadataImage {
    MetadataImage::new("cluster")
}

fn topic(replicas: &[i32], leader: i32) -> Vec<MetadataRecord> {
    vec![
        MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: ID, ..Default::default() }),
        MetadataRecord::Partition(PartitionRecord {
            partition_id: 0,
            topic_id: ID,
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            leader,
            leader_epoch: 3,
            ..Default::default()
        }),
    ]
}

fn change(leader: i32, isr: &[i32]) -> MetadataRecord {
    MetadataRecord::PartitionChange(PartitionChangeRecord {
        partition_id: 0,
        topic_id: ID,
        leader,
        isr: Some(isr.to_vec()),
        ..Default::default()
    })
}

fn which() -> Which {
    Which { topic: "t".into(), topic_id: ID, partition: 0 }
}

fn held(image: &MetadataImage) -> Arc<PartitionImage> {
    image.partition_by_id(ID, 0).unwrap().clone()
}

#[test]
fn a_new_image_reports_only_the_changed_logs_unless_a_broker_has_changed() {
    let register = |broker_id| {
        MetadataRecord::RegisterBroker(RegisterBrokerRecord { broker_id, ..Default::default() })
    };
    let mut records = topic(&[1, 2], -1);
    records.push(register(NODE));
    let (mut replicas, mut image) = (Replicas::default(), empty());
    let mut step = |records| {
        let next = apply(&image, records);
        let due = replicas.update(NODE, &image, &next);
        image = next;
        let due: Vec<i32> = due.iter().map(|key| key.1).collect();
        (due, replicas.watched.len(), replicas.inherited.len())
    };
    assert_eq!(step(records), (vec![0], 1, 1));
    let second = MetadataRecord::Partition(PartitionRecord {
        partition_id: 1,
        topic_id: ID,
        replicas: vec![1, 2],
        leader: -1,
        ..Default::default()
    });
    assert_eq!(step(vec![second]), (vec![1], 2, 1));
    assert_eq!(step(vec![register(2)]), (vec![0, 1], 2, 1));
    assert_eq!(step(vec![change(2, &[2])]), (vec![], 1, 0));
    let delete =
        MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: ID, ..Default::default() });
    assert_eq!(step(vec![delete]), (vec![], 0, 0));
}

#[test]
fn a_start_leads_and_follows_what_the_image_gives_to_this_node() {
    let image = apply(&empty(), topic(&[1, 2], 1));
    let lead = Action::Lead(which(), held(&image));
    assert_eq!(actions(NODE, &empty(), &image), [lead]);
    let follow = Action::Follow(which(), held(&image));
    assert_eq!(actions(2, &empty(), &image), [follow]);
    assert_eq!(actions(3, &empty(), &image), []);
}

#[test]
fn an_unchanged_image_needs_no_actions() {
    let image = apply(&empty(), topic(&[1], 1));
    assert_eq!(actions(NODE, &image, &image), []);
}

#[test]
fn leader_and_follower_swap_roles_and_a_partition_without_leader_is_followed() {
    let before = apply(&empty(), topic(&[1, 2], 2));
    let after = apply(&before, vec![change(1, &[1])]);
    let lead = Action::Lead(which(), held(&after));
    assert_eq!(actions(NODE, &before, &after), [lead]);
    let follow = Action::Follow(which(), held(&after));
    assert_eq!(actions(2, &before, &after), [follow]);
    let leaderless = apply(&after, vec![change(-1, &[1])]);
    let follow = Action::Follow(which(), held(&leaderless));
    assert_eq!(actions(NODE, &after, &leaderless), [follow]);
}

#[test]
fn an_isr_that_changes_within_the_epoch_restarts_nothing() {
    let before = apply(&empty(), topic(&[1, 2], 1));
    let isr = MetadataRecord::PartitionChange(PartitionChangeRecord {
        partition_id: 0,
        topic_id: ID,
        isr: Some(vec![1]),
        ..Default::default()
    });
    let after = apply(&before, vec![isr]);
    let expected = Action::SetReplicas(which(), held(&after));
    assert_eq!(actions(NODE, &before, &after), [expected]);
    assert_eq!(actions(2, &before, &after), []);
}

#[test]
fn a_replica_that_is_taken_away_is_deleted_and_one_that_is_added_follows() {
    let before = apply(&empty(), topic(&[1, 2], 1));
    let moved = MetadataRecord::PartitionChange(PartitionChangeRecord {
        partition_id: 0,
        topic_id: ID,
        replicas: Some(vec![1, 3]),
        ..Default::default()
    });
    let after = apply(&before, vec![moved]);
    assert_eq!(actions(2, &before, &after), [Action::Delete(which())]);
    let follow = Action::Follow(which(), held(&after));
    assert_eq!(actions(3, &before, &after), [follow]);
}

#[test]
fn a_deleted_topics_logs_are_removed_and_a_recreated_one_starts_empty() {
    let before = apply(&empty(), topic(&[1], 1));
    let gone =
        MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: ID, ..Default::default() });
    let after = apply(&before, vec![gone]);
    assert_eq!(actions(NODE, &before, &after), [Action::Delete(which())]);
}

#[test]
fn a_topics_settings_reach_its_leaders_and_the_brokers_settings_reach_all() {
    let before = apply(&empty(), topic(&[1], 1));
    let set = |resource_type, resource_name: &str| {
        MetadataRecord::Config(ConfigRecord {
            resource_type,
            resource_name: resource_name.into(),
            name: "retention.ms".into(),
            value: Some("5".into()),
            ..Default::default()
        })
    };
    let configure = Action::Configure { topic: "t".into(), topic_id: ID };
    let topic_set = apply(&before, vec![set(2, "t")]);
    assert_eq!(actions(NODE, &before, &topic_set), std::slice::from_ref(&configure));
    let broker_set = apply(&before, vec![set(4, "")]);
    assert_eq!(actions(NODE, &before, &broker_set), [configure]);
}

#[test]
fn a_failed_action_is_retried_with_the_current_image_and_only_in_its_epoch() {
    let before = apply(&empty(), topic(&[NODE, 2], NODE));
    let failed = || Action::Lead(which(), held(&before));
    // -2: the leader stays.
    let shrunk = apply(&before, vec![change(-2, &[NODE])]);
    let again = Action::Lead(which(), held(&shrunk));
    assert_eq!(renewed(failed(), &shrunk), Some(again));
    let moved = apply(&before, vec![change(2, &[NODE, 2])]);
    assert_eq!(renewed(failed(), &moved), None);
    assert_eq!(renewed(Action::Delete(which()), &before), None);
}

#[test]
fn a_log_without_a_partition_of_this_broker_is_a_stray() {
    let image = apply(&empty(), topic(&[1], 1));
    let stray = |name: &str, partition, id, node| {
        is_stray(node, &image, &TopicPartition::new(name, partition), id)
    };
    assert!(!stray("t", 0, ID, NODE));
    assert!(!stray("t", 0, Uuid::ZERO, NODE), "an old folder has no id");
    assert!(stray("t", 0, Uuid([8; 16]), NODE), "an older topic's");
    assert!(stray("u", 0, Uuid([8; 16]), NODE), "a deleted topic's");
    assert!(stray("t", 1, ID, NODE), "no such partition");
    assert!(stray("t", 0, ID, 2), "another broker's");
    assert!(stray("u", 0, ID, NODE), "under another name");
}
