//! What `/metrics` shows of a cluster.

use std::time::Duration;

use odeon_kernel::supervisor::ActorSnapshot;
use odeon_model::NodeId;
use odeon_protocol::messages::{DeleteGroupsRequest, DeleteTopicsRequest};
use odeon_tests::{ClusterBuilder, TestCluster};

use crate::durability::simulate;

async fn scrape(cluster: &TestCluster, id: NodeId) -> String {
    cluster.with_node(id, odeon_node::Node::metrics).unwrap().await
}

/// The values of a series on the running nodes that have it.
async fn values(cluster: &TestCluster, series: &str) -> Vec<f64> {
    let mut values = Vec::new();
    for id in cluster.running() {
        let text = scrape(cluster, id).await;
        let lines = text.lines();
        let found = lines.filter_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        values.extend(found.map(|value| value.parse::<f64>().unwrap()));
    }
    values
}

/// Waits until the sum of a series over the running nodes is `expected`. `None` waits until no node has the series.
async fn expect(cluster: &TestCluster, series: &str, expected: impl Into<Option<f64>>) {
    let (expected, clock) = (expected.into(), cluster.clock());
    let deadline = clock.monotonic() + Duration::from_secs(60);
    loop {
        let sum = values(cluster, series).await.into_iter().reduce(|a, b| a + b);
        if sum == expected {
            return;
        }
        assert!(clock.monotonic() < deadline, "{series} is {sum:?}, not {expected:?}");
        clock.sleep(Duration::from_millis(20)).await;
    }
}

/// Commits an offset, and returns the group's coordinator.
async fn commit(cluster: &TestCluster, group: &str, offset: (&str, i32, i64)) -> NodeId {
    let mut client = cluster.client("committer");
    loop {
        if let Ok(node) = client.find_coordinator(cluster.running()[0], group).await
            && client.commit(node, group, None, offset).await.is_ok()
        {
            return node;
        }
        cluster.clock().sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn a_dead_node_shows_in_the_metrics_until_it_is_back() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 3, 3).await;
        let strict = [("min.insync.replicas", "3")];
        cluster.create_topic_with("strict", 1, 3, &strict).await;
        cluster.create_topic("lone", 3, 1).await;
        orders.produce(0, "a").await;
        expect(&cluster, "odeon_leader_partitions", 7.0).await;
        expect(&cluster, "odeon_replicas", 15.0).await;
        expect(&cluster, "odeon_under_replicated_partitions", 0.0).await;

        let victim = cluster.controller().unwrap();
        let term = values(&cluster, "odeon_quorum_term").await[0];
        cluster.kill(victim);
        for (series, sum) in [
            ("odeon_under_replicated_partitions", 4.0),
            ("odeon_topic_under_replicated_partitions{topic=\"orders\"}", 3.0),
            ("odeon_under_min_isr_partitions", 1.0),
            ("odeon_controller_active", 1.0),
            ("odeon_unclean_leader_elections_total", 0.0),
            // Both remaining nodes report these.
            ("odeon_cluster_offline_partitions", 2.0),
            ("odeon_cluster_brokers{state=\"fenced\"}", 2.0),
            ("odeon_ready", 2.0),
        ] {
            expect(&cluster, series, sum).await;
        }
        assert!(values(&cluster, "odeon_quorum_term").await[0] > term);
        let lag = format!("odeon_quorum_lag_entries{{replica=\"{victim}\",role=\"voter\"}}");
        assert!(values(&cluster, &lag).await[0] > 0.0);
        let elections = values(&cluster, "odeon_leader_elections_total").await;
        assert!(elections.iter().sum::<f64>() >= 1.0);

        cluster.restart(victim).await;
        for series in [
            "odeon_under_replicated_partitions",
            "odeon_under_min_isr_partitions",
            "odeon_cluster_offline_partitions",
            &lag,
        ] {
            expect(&cluster, series, 0.0).await;
        }
        cluster.shutdown().await;
    });
}

#[test]
fn electing_a_replica_that_lacks_records_counts_as_unclean() {
    simulate(ClusterBuilder::new(3).voters(1), |cluster| async move {
        let unclean = [("unclean.leader.election.enable", "true")];
        let orders = cluster.create_topic_with("orders", 1, 2, &unclean).await;
        let mut client = cluster.client("admin");
        client.reassign(1, "orders", 0, &[2, 3]).await.unwrap();
        let has_isr = |count| {
            move |image: &odeon_metadata::MetadataImage| {
                let partition = image.partition("orders", 0);
                partition.is_some_and(|one| one.replicas == [2, 3] && one.isr.len() == count)
            }
        };
        cluster.until("it has moved", has_isr(2)).await;
        cluster.kill(3);
        cluster.until("node 3 has left the ISR", has_isr(1)).await;
        orders.produce(0, "lost").await;
        cluster.kill(2);
        expect(&cluster, "odeon_cluster_offline_partitions", 1.0).await;
        expect(&cluster, "odeon_unclean_leader_elections_total", 0.0).await;
        cluster.restart(3).await;
        expect(&cluster, "odeon_unclean_leader_elections_total", 1.0).await;
        cluster.shutdown().await;
    });
}

#[test]
fn lag_includes_partitions_that_the_coordinator_has_no_replica_of() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 3, 1).await;
        let mut coordinator = 0;
        for partition in 0..3 {
            for _ in 0..5 {
                orders.produce(partition, "a").await;
            }
            // The last offset is beyond the end, and must not hide the others' lag.
            let offset = [1, 2, 100][partition as usize];
            coordinator = commit(&cluster, "billing", ("orders", partition, offset)).await;
            let uncommitted =
                "odeon_group_uncommitted_partitions{group=\"billing\",topic=\"orders\"}";
            expect(&cluster, uncommitted, f64::from(2 - partition)).await;
        }
        let labels = "{group=\"billing\",topic=\"orders\"}";
        let lag = format!("odeon_group_lag_records{labels}");
        expect(&cluster, &lag, 7.0).await;
        expect(&cluster, &format!("odeon_group_committed_offsets{labels}"), 103.0).await;
        expect(&cluster, &format!("odeon_group_deleted_unread_records{labels}"), 0.0).await;

        let other = cluster.ids().find(|id| *id != coordinator).unwrap();
        cluster.kill(other);
        expect(&cluster, "odeon_group_unknown_lag_partitions", 1.0).await;
        expect(&cluster, &lag, None).await;
        cluster.restart(other).await;
        expect(&cluster, &lag, 7.0).await;
        cluster.shutdown().await;
    });
}

#[test]
fn traffic_and_errors_are_counted_and_deleted_topics_and_groups_disappear() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        let mut client = cluster.client("user");
        let batch = odeon_tests::records::batch(1_000, &["a", "b", "c"]);
        let bytes = batch.len() as f64;
        orders.end(0).await;
        client.produce(1, "orders", 0, batch).await.unwrap();
        client.fetch(1, "orders", 0, 0, 100).await.unwrap();
        client.fetch(1, "orders", 0, 50, 100).await.unwrap_err();
        client.create_topic(1, "orders", 1, 1, &[]).await.unwrap_err();
        let group = "a\"} 1\nup{b=\"\\";
        commit(&cluster, group, ("orders", 0, 1)).await;
        let members = r#"odeon_group_members{group="a\"} 1\nup{b=\"\\"}"#;
        let size = "odeon_topic_log_size_bytes{topic=\"orders\"}";
        for (series, value) in [
            ("odeon_topic_produced_bytes_total{topic=\"orders\"}", bytes),
            ("odeon_topic_produced_records_total{topic=\"orders\"}", 3.0),
            ("odeon_topic_fetched_bytes_total{topic=\"orders\"}", bytes),
            ("odeon_request_duration_seconds_count{api=\"Produce\"}", 1.0),
            ("odeon_requests_total{api=\"Produce\"}", 1.0),
            ("odeon_response_errors_total{api=\"Fetch\",code=\"OFFSET_OUT_OF_RANGE\"}", 1.0),
            (
                "odeon_response_errors_total{api=\"CreateTopics\",code=\"TOPIC_ALREADY_EXISTS\"}",
                1.0,
            ),
            (size, bytes),
            (members, 0.0),
        ] {
            assert_eq!(values(&cluster, series).await, [value], "{series}");
        }

        let request =
            DeleteGroupsRequest { groups_names: vec![group.to_owned()], ..Default::default() };
        client.call(1, 2, &request).await.unwrap();
        expect(&cluster, members, None).await;
        let request = DeleteTopicsRequest {
            topic_names: vec!["orders".to_owned()],
            timeout_ms: 30_000,
            ..Default::default()
        };
        client.call(1, 5, &request).await.unwrap();
        expect(&cluster, size, None).await;
        assert!(!scrape(&cluster, 1).await.contains("\"orders\""));
        expect(&cluster, "odeon_produced_bytes_total", bytes).await;
        cluster.shutdown().await;
    });
}

#[test]
fn beyond_the_limits_the_busiest_topic_and_the_largest_lag_keep_their_series() {
    let builder = ClusterBuilder::new(1)
        .set("odeon.metrics.max.topics", "1")
        .set("odeon.metrics.max.groups", "1");
    simulate(builder, |cluster| async move {
        let names: Vec<_> = (10..32).map(|index| format!("t{index}")).collect();
        for name in &names {
            cluster.create_topic(name, 1, 1).await.produce(0, "a").await;
            commit(&cluster, "wide", (name, 0, 0)).await;
        }
        commit(&cluster, "narrow", ("t10", 0, 0)).await;
        let busy = cluster.create_topic("zz", 1, 1).await;
        busy.produce(0, &"a".repeat(20_000)).await;
        let text = scrape(&cluster, 1).await;
        let series = |name| text.lines().filter(move |line| line.starts_with(name));
        let records: Vec<_> = series("odeon_topic_produced_records_total").collect();
        assert_eq!(records, ["odeon_topic_produced_records_total{topic=\"zz\"} 1"]);
        assert_eq!(series("odeon_group_lag_records").count(), 21);
        for line in [
            "odeon_group_lag_records{group=\"wide\",topic=\"(other)\"} 2",
            "odeon_groups{state=\"Empty\"} 2",
            "odeon_metrics_omitted{kind=\"groups\"} 1",
            // The other 22, and `__consumer_offsets`.
            "odeon_metrics_omitted{kind=\"topics\"} 23",
            "odeon_produced_records_total 23",
        ] {
            assert_eq!(series(line).collect::<Vec<_>>(), [line]);
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_scrape_sends_no_message_to_a_partition() {
    fn find<'a>(actor: &'a ActorSnapshot, name: &str) -> Option<&'a ActorSnapshot> {
        let below = || actor.children.iter().find_map(|child| find(child, name));
        (*actor.name == *name).then_some(actor).or_else(below)
    }
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        orders.produce(0, "a").await;
        commit(&cluster, "billing", ("orders", 0, 0)).await;
        let root = cluster.with_node(1, |node| node.supervisor().clone()).unwrap();
        let messages = async || {
            let tree = root.snapshot(100, Duration::from_secs(30)).await.unwrap();
            find(&tree, "orders-0").unwrap().messages
        };
        let before = messages().await;
        assert!(before > 0);
        for _ in 0..30 {
            assert!(scrape(&cluster, 1).await.contains("topic=\"orders\"} 1\n"));
        }
        // Log maintenance may send a few.
        assert!(messages().await - before < 10);
        cluster.shutdown().await;
    });
}
