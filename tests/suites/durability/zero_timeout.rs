//! Administrative requests with a timeout of 0. The comments give what Apache Kafka 4.3.1 does.

use odeon_model::ErrorCode;
use odeon_protocol::messages as m;
use odeon_tests::ClusterBuilder;

use super::{delete_records_within, eventually, power_cycle, simulate};

#[test]
fn delete_records_waits_for_the_leaders_write_but_not_for_followers() {
    // Kafka also succeeds on a single replica.
    for (nodes, expected) in [(1, ErrorCode::None), (3, ErrorCode::RequestTimedOut)] {
        simulate(ClusterBuilder::new(nodes), move |cluster| async move {
            let orders = cluster.create_topic("orders", 1, nodes as i16).await;
            orders.produce(0, "a").await;
            let leader = orders.leader(0).await;
            cluster.isolate(leader);
            assert_eq!(
                delete_records_within(&cluster, leader, 2, 0).await,
                ErrorCode::OffsetOutOfRange.code()
            );
            assert_eq!(delete_records_within(&cluster, leader, 1, 0).await, expected.code());
            if nodes == 1 {
                power_cycle(&cluster).await;
            }
            let start = eventually(&cluster, |mut client| async move {
                client.offset(leader, "orders", 0, -2).await
            });
            assert_eq!(start.await, 1);
        });
    }
}

#[test]
fn requests_to_the_controller_are_executed_and_report_their_result() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let mut admin = cluster.client("admin");
        macro_rules! call {
            ($version:literal, $request:ident { $($field:ident)? }) => {{
                let request = m::$request { $($field,)? timeout_ms: 0, ..Default::default() };
                admin.call(1, $version, &request).await.unwrap()
            }};
        }
        // Kafka also succeeds.
        assert_eq!(call!(0, ListPartitionReassignmentsRequest {}).error_code, 0);
        assert_eq!(call!(1, UpdateFeaturesRequest {}).error_code, 0);

        // Kafka returns REQUEST_TIMED_OUT for all of these.
        let topics = vec![m::create_topics_request::CreatableTopic {
            name: "t".to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }];
        assert_eq!(call!(5, CreateTopicsRequest { topics }).topics[0].error_code, 0);
        let topics = vec![m::create_partitions_request::CreatePartitionsTopic {
            name: "t".to_owned(),
            count: 2,
            assignments: None,
            ..Default::default()
        }];
        assert_eq!(call!(3, CreatePartitionsRequest { topics }).results[0].error_code, 0);
        assert!(cluster.image(1).unwrap().partition("t", 1).is_some());
        assert_eq!(call!(2, ElectLeadersRequest {}).error_code, 0);
        assert_eq!(call!(0, AlterPartitionReassignmentsRequest {}).error_code, 0);
        let topic_names = vec!["t".to_owned()];
        assert_eq!(call!(5, DeleteTopicsRequest { topic_names }).responses[0].error_code, 0);
        assert!(cluster.image(1).unwrap().topic("t").is_none());
    });
}
