//! Every acknowledged administrative change survives an immediate power loss of all nodes, even in `page-cache` mode.

use std::sync::Arc;

use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::TopicPartition;
use odeon_protocol::messages as m;
use odeon_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use odeon_tests::cluster::{Protocol, TransactionalProducer, read_committed};
use odeon_tests::{ClusterBuilder, TestCluster};

use super::{delete_topic, eventually, power_cycle, simulate};

fn page_cache(nodes: i32) -> ClusterBuilder {
    ClusterBuilder::new(nodes)
        .set("odeon.log.acks.durability", "page-cache")
        .set("offsets.topic.num.partitions", "1")
        .set("transaction.state.log.num.partitions", "1")
}

/// Cuts the power, and returns the metadata of a node that is ready again.
async fn image_after_power_loss(cluster: &TestCluster) -> Arc<MetadataImage> {
    power_cycle(cluster).await;
    cluster.image(1).unwrap()
}

#[test]
fn changes_of_topics_configs_quotas_and_features_survive() {
    simulate(page_cache(3), |cluster| async move {
        let admin = || cluster.client("admin");
        admin().create_topic(1, "orders", 1, 3, &[]).await.unwrap();
        assert!(image_after_power_loss(&cluster).await.topic("orders").is_some());

        let request = m::CreatePartitionsRequest {
            topics: vec![m::create_partitions_request::CreatePartitionsTopic {
                name: "orders".to_owned(),
                count: 2,
                assignments: None,
                ..Default::default()
            }],
            timeout_ms: 10_000,
            ..Default::default()
        };
        assert_eq!(admin().call(2, 3, &request).await.unwrap().results[0].error_code, 0);
        assert!(image_after_power_loss(&cluster).await.partition("orders", 1).is_some());

        admin().set_topic_config(3, "orders", "retention.ms", "-1").await.unwrap();
        let image = image_after_power_loss(&cluster).await;
        let retention = image.config_value(&ConfigResource::topic("orders"), "retention.ms");
        assert_eq!(retention.map(|value| &**value), Some("-1"));

        let request = m::AlterClientQuotasRequest {
            entries: vec![m::alter_client_quotas_request::EntryData {
                entity: vec![m::alter_client_quotas_request::EntityData {
                    entity_type: "client-id".to_owned(),
                    entity_name: Some("app".to_owned()),
                    ..Default::default()
                }],
                ops: vec![m::alter_client_quotas_request::OpData {
                    key: "producer_byte_rate".to_owned(),
                    value: 1024.0,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(admin().call(1, 1, &request).await.unwrap().entries[0].error_code, 0);
        let image = image_after_power_loss(&cluster).await;
        assert!(image.client_quota("producer_byte_rate", "ANONYMOUS", "app").is_some());

        assert_eq!(image.transaction_version(), 2);
        let request = m::UpdateFeaturesRequest {
            feature_updates: vec![m::update_features_request::FeatureUpdateKey {
                feature: "transaction.version".to_owned(),
                max_version_level: 1,
                upgrade_type: 2,
                ..Default::default()
            }],
            timeout_ms: 10_000,
            ..Default::default()
        };
        assert_eq!(admin().call(2, 2, &request).await.unwrap().error_code, 0);
        assert_eq!(image_after_power_loss(&cluster).await.transaction_version(), 1);

        delete_topic(&cluster, "orders").await;
        assert!(image_after_power_loss(&cluster).await.topic("orders").is_none());
    });
}

#[test]
fn reassignments_elections_and_voter_changes_survive() {
    simulate(page_cache(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        let preferred = orders.leader(0).await % 3 + 1;
        let replicas = [preferred, preferred % 3 + 1, (preferred + 1) % 3 + 1];
        let mut admin = cluster.client("admin");
        admin.reassign(1, "orders", 0, &replicas).await.unwrap();
        admin.elect_preferred(1, "orders", 0).await.unwrap();
        let (leader, epoch) = cluster.leader_of("orders", 0).unwrap();
        assert_eq!(leader, preferred);
        let image = image_after_power_loss(&cluster).await;
        let partition = image.partition("orders", 0).unwrap();
        assert_eq!(partition.replicas, replicas);
        // The restart elects again, on top of the requested election.
        assert!(partition.leader_epoch > epoch);

        let voters =
            |id| cluster.with_node(id, |node| node.handle().quorum.status().voters).unwrap();
        let controller = cluster.controller().unwrap();
        let removed =
            voters(controller).into_iter().find(|voter| voter.node_id != controller).unwrap();
        let request = m::RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: removed.node_id,
            voter_directory_id: removed.directory_id,
            ..Default::default()
        };
        assert_eq!(
            cluster.client("admin").call(controller, 0, &request).await.unwrap().error_code,
            0
        );
        power_cycle(&cluster).await;
        let remaining: Vec<i32> = voters(controller).iter().map(|voter| voter.node_id).collect();
        assert!(remaining.len() == 2 && !remaining.contains(&removed.node_id), "{remaining:?}");
    });
}

async fn committed(cluster: &TestCluster, group: &str) -> i64 {
    eventually(cluster, |mut client| async move {
        let coordinator = client.find_coordinator(1, group).await?;
        client.committed(coordinator, group, "orders", 0).await
    })
    .await
}

/// Commits an offset and returns the coordinator.
async fn commit(cluster: &TestCluster, group: &str) -> i32 {
    eventually(cluster, |mut client| async move {
        let coordinator = client.find_coordinator(1, group).await?;
        client.commit(coordinator, group, None, ("orders", 0, 7)).await.map(|()| coordinator)
    })
    .await
}

/// Asserts that every replica has the whole partition on disk, which `page-cache` mode does not do by itself.
fn assert_synced_everywhere(cluster: &TestCluster, topic: &str) {
    for id in cluster.ids() {
        let log =
            cluster.with_node(id, |node| node.handle().logs.get(&TopicPartition::new(topic, 0)));
        let log = log.flatten().unwrap();
        assert_eq!(log.view().recovery_point(), log.view().log_end(), "node {id}");
    }
}

#[test]
fn deleted_groups_and_offsets_stay_deleted() {
    for nodes in [1, 3] {
        simulate(page_cache(nodes), |cluster| async move {
            cluster.create_topic("orders", 1, 1).await;
            commit(&cluster, "first").await;
            let coordinator = commit(&cluster, "second").await;
            let request = m::DeleteGroupsRequest {
                groups_names: vec!["first".to_owned()],
                ..Default::default()
            };
            let response = cluster.client("admin").call(coordinator, 2, &request).await.unwrap();
            assert_eq!(response.results[0].error_code, 0);
            assert_synced_everywhere(&cluster, "__consumer_offsets");
            power_cycle(&cluster).await;
            assert_eq!(
                (committed(&cluster, "first").await, committed(&cluster, "second").await),
                (-1, 7)
            );

            let coordinator = commit(&cluster, "first").await;
            let request = m::OffsetDeleteRequest {
                group_id: "second".to_owned(),
                topics: vec![m::offset_delete_request::OffsetDeleteRequestTopic {
                    name: "orders".to_owned(),
                    partitions: vec![Default::default()],
                }],
            };
            let response = cluster.client("admin").call(coordinator, 0, &request).await.unwrap();
            assert_eq!((response.error_code, response.topics[0].partitions[0].error_code), (0, 0));
            power_cycle(&cluster).await;
            assert_eq!(
                (committed(&cluster, "first").await, committed(&cluster, "second").await),
                (7, -1)
            );
        });
    }
}

/// Aborts a producer's transaction in `orders-0`.
fn abort_marker(producer_id: i64, producer_epoch: i16) -> WritableTxnMarker {
    WritableTxnMarker {
        producer_id,
        producer_epoch,
        topics: vec![WritableTxnMarkerTopic {
            name: "orders".to_owned(),
            partition_indexes: vec![0],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn the_markers_of_one_request_share_fsyncs() {
    simulate(page_cache(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        orders.produce(0, "first").await;
        let (leader, mut simulated_times) = (orders.leader(0).await, Vec::new());
        for count in [1, 1_200] {
            let request = m::WriteTxnMarkersRequest {
                markers: (0..count).map(|id| abort_marker(id, 0)).collect(),
                ..Default::default()
            };
            let started = cluster.clock().monotonic();
            let response = cluster.client("admin").call(leader, 1, &request).await.unwrap();
            simulated_times.push(cluster.clock().monotonic() - started);
            let results = response.markers.iter();
            let results =
                results.map(|one| (one.producer_id, one.topics[0].partitions[0].error_code));
            assert!(results.eq((0..count).map(|id| (id, 0))));
        }
        assert!(simulated_times[1] < simulated_times[0] * 50, "{simulated_times:?}");
        assert_synced_everywhere(&cluster, "orders");
    });
}

#[test]
fn a_transaction_that_an_administrator_aborted_stays_aborted() {
    simulate(page_cache(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        let mut producer = TransactionalProducer::new(&cluster, "hangs", Protocol::Classic);
        producer.take_over(600_000).await.unwrap();
        producer.send("orders", 0, "aborted").await.unwrap();
        orders.produce(0, "kept").await;
        let (producer_id, producer_epoch) = producer.producer();
        // A partition that is named twice gets one marker, as the next offset shows.
        let mut marker = abort_marker(producer_id, producer_epoch);
        marker.topics[0].partition_indexes.push(0);
        let request = m::WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
        let response =
            cluster.client("admin").call(orders.leader(0).await, 1, &request).await.unwrap();
        assert_eq!(response.markers[0].topics[0].partitions[0].error_code, 0);
        assert_synced_everywhere(&cluster, "orders");
        power_cycle(&cluster).await;
        assert_eq!(orders.produce(0, "later").await, 3);
        let values =
            read_committed(&mut cluster.client("reader"), orders.leader(0).await, "orders", 0)
                .await;
        assert_eq!(values.unwrap(), ["kept", "later"]);
    });
}

async fn move_to(cluster: &TestCluster, dir: &str) {
    let request = m::AlterReplicaLogDirsRequest {
        dirs: vec![m::alter_replica_log_dirs_request::AlterReplicaLogDir {
            path: dir.to_owned(),
            topics: vec![m::alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
                name: "orders".to_owned(),
                partitions: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = cluster.client("admin").call(1, 2, &request).await.unwrap();
    assert_eq!(response.results[0].partitions[0].error_code, 0);
}

#[test]
fn a_move_between_log_directories_and_its_cancellation_survive() {
    let builder = ClusterBuilder::new(1).set("log.dirs", "/one,/two");
    simulate(builder, |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        orders.produce(0, "a").await;
        let logs = || cluster.with_node(1, |node| node.handle().logs.clone()).unwrap();
        let name = TopicPartition::new("orders", 0);
        // The directory in which the replica is, or will be when its move is complete.
        let destination = || {
            let future = logs().moves().pop().map(|moving| moving.future);
            future.or(logs().get(&name)).unwrap().directory().path().to_owned()
        };
        assert_eq!(destination().to_str(), Some("/one"));
        move_to(&cluster, "/two").await;
        power_cycle(&cluster).await;
        assert_eq!(destination().to_str(), Some("/two"));
        cluster.until("the move is complete", |_| logs().moves().is_empty()).await;
        // Without yielding, so that the move is cancelled before it has copied anything.
        assert!(logs().begin_move(&name, "/one".as_ref()).unwrap());
        assert!(!logs().begin_move(&name, "/two".as_ref()).unwrap());
        power_cycle(&cluster).await;
        assert_eq!(destination().to_str(), Some("/two"));
        assert_eq!(orders.fetch(0, 0).await, ["a"]);
    });
}
