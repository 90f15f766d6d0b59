//! New replicas and brokers that are drained, decommissioned or impaired.

use std::collections::BTreeSet;

use odeon_model::BalancerStatus;

use super::*;
use crate::restrictions::{Condition, DECOMMISSIONED_NODES};

const EXCLUDED: &str = BalancerStatus::EXCLUDED_NODES;

/// Changes a list, and returns its dynamic value.
fn alter(cluster: &mut Cluster, key: &str, op: AlterOp, nodes: &str) -> Option<String> {
    let operation = ConfigOperation { op, name: key.to_owned(), value: Some(nodes.to_owned()) };
    let result = cluster.alter(ConfigResource::default_broker(), vec![operation], false);
    assert_eq!(result.error, ErrorCode::None);
    cluster.image.config_map(&result.resource).remove(key)
}

fn report(cluster: &mut Cluster, id: NodeId, condition: Condition) {
    let beat = BrokerHeartbeat { condition, ..cluster.beat(id) };
    cluster.heartbeat(beat).unwrap();
}

/// Creates a topic and adds partitions to it. Returns the brokers that lead it, and those that have its replicas.
fn placed(cluster: &mut Cluster, factor: i16, is_tiered: bool) -> [Vec<NodeId>; 2] {
    let name = format!("t{}", cluster.now.committed_index);
    let created = cluster.create(NewTopic {
        num_partitions: 6,
        replication_factor: factor,
        configs: vec![("remote.storage.enable".to_owned(), Some(is_tiered.to_string()))],
        ..NewTopic::automatic(&name, None)
    });
    assert_eq!(created.message, None);
    let more = vec![NewPartitions { name: name.clone(), count: 12, assignments: None }];
    cluster.decide(|d, draft, _| d.create_partitions(draft, more, false));
    let all = (0..12).map(|index| cluster.image.partition(&name, index).unwrap());
    let leaders = BTreeSet::from_iter(all.clone().map(|one| one.leader));
    [leaders, all.flat_map(|one| one.replicas.clone()).collect()].map(Vec::from_iter)
}

#[test]
fn an_impaired_or_drained_broker_gets_new_partitions_only_as_a_needed_follower() {
    let properties =
        ConfigMap::from([("remote.log.storage.system.enable".to_owned(), "true".to_owned())]);
    let cluster = &mut Cluster::with_settings(
        ControllerSettings::new(Arc::new(properties)).with_own_features(),
    );
    (1..=3).for_each(|id| cluster.start(id));
    let assert_avoided = |cluster: &mut Cluster, is_tiered| {
        assert_eq!(placed(cluster, 2, is_tiered), [[1, 2], [1, 2]]);
        assert_eq!(placed(cluster, 3, is_tiered), [vec![1, 2], vec![1, 2, 3]]);
    };
    let healthy = Condition::default();
    report(cluster, 3, Condition { lacks_store: true, ..healthy });
    assert_avoided(cluster, true);
    assert_eq!(placed(cluster, 1, false)[0], [1, 2, 3]);
    report(cluster, 3, Condition { unreachable_leaders: 1, ..healthy });
    assert_avoided(cluster, false);
    report(cluster, 3, healthy);
    assert_eq!(placed(cluster, 1, true)[0], [1, 2, 3]);
    alter(cluster, EXCLUDED, AlterOp::Append, "3");
    assert_avoided(cluster, false);
}

#[test]
fn a_condition_keeps_its_stored_form_and_is_removed_with_its_broker() {
    let cluster = &mut Cluster::of(1);
    let condition = Condition { lacks_store: true, cannot_append: false, unreachable_leaders: 2 };
    report(cluster, 1, condition);
    let resource = ConfigResource::topic("odeon:broker-conditions");
    assert_eq!(cluster.image.config_map(&resource)["1"], "true false 2");
    assert_eq!(Condition::of(&cluster.image, 1), condition);
    cluster.decide(|d, draft, _| d.unregister_broker(draft, 1)).unwrap();
    assert!(cluster.image.config_map(&resource).is_empty());
}

#[test]
fn a_decommissioned_broker_gets_no_replica_until_its_id_is_registered_again() {
    let cluster = &mut Cluster::of(3);
    cluster.create_on("t", &[1]);
    let invalid = cluster.set(ConfigResource::default_broker(), DECOMMISSIONED_NODES, "three");
    assert_eq!(invalid.error, ErrorCode::InvalidConfig);
    alter(cluster, DECOMMISSIONED_NODES, AlterOp::Append, "3");
    assert_eq!(placed(cluster, 2, false)[1], [1, 2]);
    for (replication_factor, assignments) in [(3, vec![]), (-1, vec![(0, vec![1, 3])])] {
        let topic =
            NewTopic { replication_factor, assignments, ..NewTopic::automatic("new", None) };
        assert!(cluster.create(topic).message.unwrap().contains("odeon node undrain 3"));
    }
    let request = [Reassignment { topic: "t".to_owned(), partition: 0, replicas: Some(vec![3]) }];
    assert!(cluster.decide(|d, draft, _| d.alter_reassignments(draft, &request, true))[0].is_err());
    cluster.decide(|d, draft, _| d.unregister_broker(draft, 3)).unwrap();
    cluster.start(3);
    assert_eq!(placed(cluster, 1, false)[1], [1, 2, 3]);
}

#[test]
fn draining_and_undraining_keep_the_excluded_nodes_of_the_file_unless_those_are_overridden() {
    let cluster = &mut Cluster::with_properties(&[(EXCLUDED, "4, 5")]);
    let mut alter = |op, nodes| alter(cluster, EXCLUDED, op, nodes);
    assert_eq!(alter(AlterOp::Append, "3").unwrap(), "3,4,5");
    assert_eq!(alter(AlterOp::Subtract, "4").unwrap(), "3,4,5");
    assert_eq!(alter(AlterOp::Subtract, "3"), None);
    assert_eq!(alter(AlterOp::Set, "").unwrap(), "");
    assert_eq!(alter(AlterOp::Append, "3").unwrap(), "3");
    assert_eq!(alter(AlterOp::Subtract, "3").unwrap(), "");
}

#[test]
fn an_election_for_a_tiered_partition_prefers_a_replica_with_the_store() {
    let enabled = ("remote.log.storage.system.enable".to_owned(), "true".to_owned());
    let settings = ControllerSettings::new(Arc::new(ConfigMap::from([enabled])));
    let cluster = &mut Cluster::with_settings(settings.with_own_features());
    (1..=3).for_each(|id| cluster.start(id));
    let topics = ["tiered", "local"];
    for name in topics {
        cluster.create_on(name, &[1, 2, 3]);
    }
    cluster.set(ConfigResource::topic("tiered"), "remote.storage.enable", "true");
    report(cluster, 2, Condition { lacks_store: true, ..Condition::default() });
    for (order, error) in [
        ([2, 1, 3], ErrorCode::PreferredLeaderNotAvailable),
        ([1, 2, 3], ErrorCode::ElectionNotNeeded),
    ] {
        let reorder = odeon_schema::metadata::PartitionChangeRecord {
            topic_id: cluster.image.topic("tiered").unwrap().id,
            partition_id: 0,
            replicas: Some(order.to_vec()),
            ..Default::default()
        };
        let results = cluster.decide(|d, draft, _| {
            draft.push(reorder);
            d.elect_leaders(draft, Election::Preferred, Some(vec![("tiered".to_owned(), 0)]))
        });
        assert_eq!(results[0].error, error);
    }
    for (lost, leaders) in [(1, [3, 2]), (3, [2, 2])] {
        cluster.decide(|d, draft, _| d.unregister_broker(draft, lost)).unwrap();
        assert_eq!(topics.map(|name| cluster.image.partition(name, 0).unwrap().leader), leaders);
    }
}
