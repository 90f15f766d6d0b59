//! The limits on replicas and metadata.

use odeon_metadata::snapshot;
use odeon_model::acl::{Acl, AclOperation, AclResourceType};

use super::*;
use crate::controller::acls::{AclChange, PackedAcl};
use crate::controller::credentials::{ScramChange, ScramCredential};
use crate::limits::{LimitKind, Limits, METADATA, PRODUCERS, REPLICAS};

/// Starts a broker that registers a limit.
fn start(cluster: &mut Cluster, id: NodeId, rack: Option<&str>, kind: &LimitKind, max: u64) {
    let mut request = registration(id, id as u8);
    let statics = ConfigMap::from([(kind.setting.to_owned(), max.to_string())]);
    request.features.push(kind.feature(&statics));
    request.rack = rack.map(str::to_owned);
    cluster.decide(|d, draft, now| d.register_broker(draft, request, now)).unwrap();
    cluster.heartbeat(cluster.beat(id)).unwrap();
}

fn with_replica_limits(brokers: &[(Option<&str>, u64)]) -> Cluster {
    let mut cluster = Cluster::of(0);
    for (id, (rack, max)) in (1..).zip(brokers) {
        start(&mut cluster, id, *rack, &REPLICAS, *max);
    }
    cluster
}

fn create(cluster: &mut Cluster, name: &str, partitions: i32, factor: i16) -> TopicCreation {
    let mut topic = NewTopic::automatic(name, None);
    topic.num_partitions = partitions;
    topic.replication_factor = factor;
    cluster.create(topic)
}

fn delete(cluster: &mut Cluster, name: &str) {
    let topics = vec![TopicRef::Name(name.to_owned())];
    let results = cluster.decide(|d, draft, _| d.delete_topics(draft, topics));
    assert_eq!(results[0].error, ErrorCode::None);
}

fn reassign(
    cluster: &mut Cluster,
    topic: &str,
    replicas: Option<&[NodeId]>,
) -> Result<(), Refusal> {
    let request = [Reassignment {
        topic: topic.to_owned(),
        partition: 0,
        replicas: replicas.map(<[_]>::to_vec),
    }];
    cluster.decide(|d, draft, _| d.alter_reassignments(draft, &request, true)).remove(0)
}

#[test]
fn every_way_to_add_a_replica_is_rejected_at_the_limit_until_a_topic_is_deleted() {
    let cluster = &mut with_replica_limits(&[(None, 2), (None, 1)]);
    cluster.create_on("a", &[1]);
    cluster.create_on("b", &[1]);
    cluster.create_on("c", &[2]);
    let rejected = create(cluster, "d", 1, 1);
    assert_eq!(rejected.error, ErrorCode::PolicyViolation);
    assert!(rejected.message.unwrap().contains("odeon.limit.replicas"));
    let more = vec![NewPartitions { name: "a".to_owned(), count: 2, assignments: None }];
    let results = cluster.decide(|d, draft, _| d.create_partitions(draft, more, true));
    assert_eq!(results[0].error, ErrorCode::PolicyViolation);
    let message = reassign(cluster, "a", Some(&[2])).unwrap_err().to_string();
    assert!(message.contains("Node 2 would have 2 replicas, above its limit of 1"), "{message}");

    delete(cluster, "c");
    reassign(cluster, "a", Some(&[2])).unwrap();
    assert_eq!([1, 2].map(|id| cluster.image.replica_count(id)), [2, 1]);
    reassign(cluster, "a", None).unwrap();
    assert_eq!([1, 2].map(|id| cluster.image.replica_count(id)), [2, 0]);
}

#[test]
fn the_topics_of_one_request_share_the_limit_and_internal_topics_are_exempt() {
    let cluster = &mut with_replica_limits(&[(None, 2)]);
    let names = ["a", "b", "c", crate::internal_topics::OFFSETS_TOPIC];
    let topic = |name| NewTopic {
        configs: vec![("cleanup.policy".to_owned(), Some("compact".to_owned()))],
        ..NewTopic::automatic(name, None)
    };
    let topics = names.map(topic).into();
    let results = cluster.decide(|d, draft, _| d.create_topics(draft, topics, false));
    let created: Vec<_> = results.iter().map(|one| one.error.is_none()).collect();
    assert_eq!(created, [true, true, false, true]);
}

#[test]
fn a_full_broker_is_left_out_unless_that_costs_a_rack() {
    let cluster = &mut with_replica_limits(&[(None, 1), (None, 50), (None, 50)]);
    assert_eq!(create(cluster, "t", 9, 2).error, ErrorCode::None);
    assert_eq!([1, 2, 3].map(|id| cluster.image.replica_count(id)), [0, 9, 9]);
    let racks = &mut with_replica_limits(&[(Some("a"), 1), (Some("b"), 50), (Some("b"), 50)]);
    assert_eq!(create(racks, "t", 9, 2).error, ErrorCode::PolicyViolation);
}

#[test]
fn a_dynamic_limit_replaces_the_registered_one_and_is_the_only_one_of_an_older_broker() {
    let mut older = Cluster::of(1);
    assert_eq!(create(&mut older, "a", 5, 1).error, ErrorCode::None);
    older.set(ConfigResource::default_broker(), REPLICAS.setting, "3");
    assert_eq!(create(&mut older, "b", 1, 1).error, ErrorCode::PolicyViolation);
    let newer = &mut with_replica_limits(&[(None, 1)]);
    newer.set(ConfigResource::broker(1), REPLICAS.setting, "5");
    assert_eq!(create(newer, "a", 5, 1).error, ErrorCode::None);
}

#[test]
fn the_smallest_node_limits_the_metadata_but_not_the_operators_remedies() {
    let cluster = &mut Cluster::of(1);
    cluster.create_on("t", &[1]);
    let statics = ConfigMap::from([(METADATA.setting.to_owned(), "1".to_owned())]);
    let features = vec![METADATA.feature(&statics)];
    cluster.decide(|_, draft, _| Decisions::register_controller(draft, 9, features, &[9])).unwrap();
    let set_group = |cluster: &mut Cluster| {
        cluster.set(ConfigResource::group("g"), "share.auto.offset.reset", "earliest")
    };
    assert!(set_group(cluster).message.unwrap().starts_with("Node 9 would have"));
    assert_eq!(create(cluster, "u", 1, 1).error, ErrorCode::PolicyViolation);
    let retention = cluster.set(ConfigResource::topic("t"), "retention.ms", "1000");
    assert_eq!(retention.error, ErrorCode::None);
    cluster.set(ConfigResource::default_broker(), METADATA.setting, "99999");
    assert_eq!(set_group(cluster).error, ErrorCode::None);
}

#[test]
fn the_totals_survive_a_snapshot_and_return_to_their_start_after_a_deletion() {
    let cluster = &mut Cluster::of(2);
    let before = cluster.image.estimated_bytes();
    create(cluster, "t", 3, 2);
    for value in ["1000", "200000"] {
        cluster.set(ConfigResource::topic("t"), "retention.ms", value);
    }
    let loaded = snapshot::decode(snapshot::encode(&cluster.image).unwrap()).unwrap();
    assert_eq!(loaded.estimated_bytes(), cluster.image.estimated_bytes());
    assert_eq!(loaded.replica_count(2), 3);
    delete(cluster, "t");
    assert_eq!(cluster.image.estimated_bytes(), before);
    assert_eq!(cluster.image.replica_count(2), 0);
}

fn limit_metadata(cluster: &mut Cluster, max: u64) {
    let result = cluster.set(ConfigResource::default_broker(), METADATA.setting, &max.to_string());
    assert_eq!(result.error, ErrorCode::None);
}

#[test]
fn a_removed_controller_or_broker_sets_no_limit() {
    let cluster = &mut Cluster::of(1);
    start(cluster, 2, None, &METADATA, 2);
    let statics = ConfigMap::from([(METADATA.setting.to_owned(), "1".to_owned())]);
    for (voters, smallest) in [(vec![1, 9], (1, 9)), (vec![1], (2, 2))] {
        let features = vec![METADATA.feature(&statics)];
        let registered = cluster
            .decide(|_, draft, _| Decisions::register_controller(draft, 9, features, &voters));
        assert_eq!(registered.is_ok(), voters.contains(&9));
        cluster.decide(|_, draft, _| Decisions::unregister_former_voters(draft, || voters));
        assert_eq!(METADATA.smallest(&cluster.image), Some(smallest));
    }
    cluster.decide(|d, draft, _| d.unregister_broker(draft, 2)).unwrap();
    assert_eq!(create(cluster, "t", 1, 1).error, ErrorCode::None);
}

#[test]
fn deny_rules_have_a_reserve_at_the_limit_and_far_above_it() {
    let allow = |number: i32| {
        Acl::allow(format!("User:{number:0100}"), AclOperation::Read, AclResourceType::Topic, "t")
    };
    let deny = |number| allow(number).denied();
    let add = |cluster: &mut Cluster, acls: Vec<Acl>| {
        let change = AclChange::Create(acls.into_iter().map(PackedAcl::pack).collect());
        cluster.decide(|_, draft, _| Decisions::change_acls(draft, change, 0))
    };
    for is_far_above in [false, true] {
        let cluster = &mut Cluster::of(1);
        let earlier = |number| {
            if is_far_above { allow(number) } else { deny(number) }
        };
        add(cluster, (2_000..4_000).map(earlier).collect()).unwrap();
        let used = cluster.image.estimated_bytes();
        limit_metadata(cluster, if is_far_above { 1 } else { used });
        let mixed = add(cluster, vec![deny(0), allow(0)]);
        assert_eq!(mixed.unwrap_err().code, ErrorCode::PolicyViolation);
        add(cluster, (0..1_200).map(deny).collect()).unwrap();
        let beyond = add(cluster, (1_200..1_400).map(deny).collect()).unwrap_err();
        assert!(beyond.to_string().contains("reserve of 1048576 bytes"));
    }
}

#[test]
fn a_broker_above_all_limits_sheds_replicas_with_a_throttle() {
    let cluster = &mut Cluster::of(1);
    create(cluster, "t", 400, 1);
    start(cluster, 2, None, &REPLICAS, 400);
    cluster.set(ConfigResource::broker(1), REPLICAS.setting, "1");
    limit_metadata(cluster, 1);
    let replicas: Vec<_> = (0..400).map(|index| format!("{index}:1")).collect();
    let (topic, replicas) = (ConfigResource::topic("t"), replicas.join(","));
    for (key, value) in [
        ("leader.replication.throttled.replicas", &*replicas),
        ("follower.replication.throttled.replicas", &*replicas),
        ("retention.ms", "1000"),
    ] {
        assert_eq!(cluster.set(topic.clone(), key, value).error, ErrorCode::None, "{key}");
    }
    reassign(cluster, "t", Some(&[2])).unwrap();
}

#[test]
fn existing_passwords_and_group_settings_can_be_changed_above_the_limit() {
    let change = |cluster: &mut Cluster, name: &str, value: &str| {
        let credential = ScramCredential {
            salt: value.into(),
            stored_key: vec![1; 32],
            server_key: vec![2; 32],
            iterations: 4_096,
        };
        let change =
            ScramChange { user: name.to_owned(), mechanism: 1, credential: Some(credential) };
        let password = cluster.decide(|_, draft, _| Decisions::alter_scram(draft, change));
        let setting = cluster.set(ConfigResource::group(name), "share.auto.offset.reset", value);
        [password.is_ok(), setting.error.is_none()]
    };
    let cluster = &mut Cluster::of(1);
    assert_eq!(change(cluster, "old", "latest"), [true; 2]);
    limit_metadata(cluster, 1);
    assert_eq!(change(cluster, "old", "earliest"), [true; 2]);
    assert_eq!(change(cluster, "new", "earliest"), [false; 2]);
}

#[test]
fn producers_and_connectors_share_memory_unless_a_limit_is_set() {
    let (limits, image) = (Limits::default(), MetadataImage::new("cluster"));
    let maxima = |statics: &ConfigMap| {
        limits.configure(&image, 1, statics);
        [limits.producers.max(), limits.connectors.max()]
    };
    let [producers, connectors] = maxima(&ConfigMap::new());
    assert_eq!(producers, crate::settings::usable_memory_bytes() >> 10);
    let mut charge = limits.connectors.charge();
    charge.set(connectors);
    assert_eq!(maxima(&ConfigMap::new()), [producers / 4, connectors]);
    charge = limits.producers.charge();
    charge.set(producers / 4 + 1_000);
    assert_eq!(maxima(&ConfigMap::new()), [producers, connectors - 204_000]);
    let set = ConfigMap::from([(PRODUCERS.setting.to_owned(), "7".to_owned())]);
    assert_eq!(maxima(&set), [7, connectors]);
}
