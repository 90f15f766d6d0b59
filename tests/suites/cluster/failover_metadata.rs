//! librdkafka requests metadata once when a leader's connection closes, and then only every second.

use std::time::Duration;

use odeon_protocol::messages::{ApiVersionsRequest, MetadataResponse};
use odeon_tests::cluster::ClusterBuilder;
use odeon_tests::node::metadata_request;
use odeon_tests::{ClusterClient, TestCluster};

use crate::durability::simulate;

fn three_nodes() -> ClusterBuilder {
    ClusterBuilder::new(3).latency(Duration::from_millis(5))
}

/// A client that has told `node` the name of its software.
async fn client(cluster: &TestCluster, node: i32, software: &str) -> ClusterClient {
    let mut client = cluster.client(software);
    let request = ApiVersionsRequest {
        client_software_name: software.to_owned(),
        client_software_version: "2.12.0".to_owned(),
        ..Default::default()
    };
    assert_eq!(client.call(node, 3, &request).await.unwrap().error_code, 0);
    client
}

/// The leader of `orders`, the listed brokers, and how long the response took.
async fn metadata(client: &mut ClusterClient, node: i32) -> (i32, Vec<i32>, Duration) {
    let clock = client.cluster().clock();
    let began = clock.monotonic();
    let response: MetadataResponse =
        client.call(node, 12, &metadata_request("orders")).await.unwrap();
    let brokers = response.brokers.iter().map(|broker| broker.node_id);
    let leader = response.topics[0].partitions[0].leader_id;
    (leader, brokers.collect(), clock.monotonic() - began)
}

/// Creates `orders`, and returns its leader and the two other nodes.
async fn orders(cluster: &TestCluster) -> [i32; 3] {
    let orders = cluster.create_topic("orders", 1, 3).await;
    orders.produce(0, "a").await;
    let leader = orders.leader(0).await;
    [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
}

#[test]
fn librdkafka_gets_the_new_leader_at_its_first_request_and_the_dead_broker_is_still_listed() {
    simulate(three_nodes(), |cluster| async move {
        let [dead, via, _] = orders(&cluster).await;
        let mut librdkafka = client(&cluster, via, "librdkafka").await;
        let mut java = client(&cluster, via, "apache-kafka-java").await;
        cluster.kill(dead);
        assert_eq!(metadata(&mut java, via).await.0, dead, "other clients are not held");

        let (leader, brokers, time) = metadata(&mut librdkafka, via).await;
        assert!(leader != dead && leader > 0, "{leader}");
        assert!(time < Duration::from_millis(500), "{time:?}");
        assert_eq!(brokers, [1, 2, 3]);
        assert!(!metadata(&mut java, via).await.1.contains(&dead));

        cluster.clock().sleep(Duration::from_secs(5)).await;
        assert!(!metadata(&mut librdkafka, via).await.1.contains(&dead));
    });
}

#[test]
fn without_a_quorum_responses_are_held_for_one_second_in_all() {
    simulate(three_nodes(), |cluster| async move {
        let [dead, via, third] = orders(&cluster).await;
        let mut librdkafka = client(&cluster, via, "confluent-kafka-go").await;
        cluster.kill(dead);
        cluster.kill(third);
        let (leader, _, held) = metadata(&mut librdkafka, via).await;
        assert_eq!(leader, dead);
        assert!((900..1_100).contains(&held.as_millis()), "{held:?}");
        assert!(metadata(&mut librdkafka, via).await.2 < Duration::from_millis(50));
    });
}

#[test]
fn a_leader_that_hangs_delays_a_response_only_by_the_probe() {
    simulate(three_nodes(), |cluster| async move {
        let [hung, via, _] = orders(&cluster).await;
        let mut librdkafka = client(&cluster, via, "librdkafka").await;
        assert!(metadata(&mut librdkafka, via).await.2 < Duration::from_millis(50));
        cluster.isolate(hung);
        assert!(metadata(&mut librdkafka, via).await.2 < Duration::from_millis(150));
    });
}
