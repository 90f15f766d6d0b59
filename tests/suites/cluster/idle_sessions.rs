//! A fetch session does not read its idle partitions, yet reports every change to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use odeon_model::ErrorCode;
use odeon_node::{Authorizer, Operation, Requester, Resource};
use odeon_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use odeon_protocol::messages::fetch_response::PartitionData;
use odeon_protocol::messages::{DeleteTopicsRequest, FetchRequest};
use odeon_tests::cluster::ClusterBuilder;
use odeon_tests::{ClusterClient, NodeBuilder, TestCluster};

use crate::durability::simulate;

const MAX_WAIT: Duration = Duration::from_secs(1);

/// The request that opens a session on the partitions of `orders`, at these offsets.
fn opening(offsets: &[i64]) -> FetchRequest {
    let partitions = (0..).zip(offsets).map(|(partition, offset)| FetchPartition {
        partition,
        fetch_offset: *offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    FetchRequest {
        session_epoch: 0,
        topics: vec![FetchTopic {
            topic: "orders".to_owned(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// A session whose partitions are all idle.
struct Session {
    client: ClusterClient,
    node: i32,
    next: FetchRequest,
}

impl Session {
    async fn open(cluster: &TestCluster, node: i32, offsets: &[i64]) -> Self {
        let mut client = cluster.client("consumer");
        let response = client.call(node, 12, &opening(offsets)).await.unwrap();
        let next = FetchRequest {
            session_id: response.session_id,
            min_bytes: 1,
            max_wait_ms: MAX_WAIT.as_millis() as i32,
            session_epoch: 0,
            ..Default::default()
        };
        let mut session = Self { client, node, next };
        // A follower learns the high watermark a little later than its leader.
        session.fetch().await;
        assert_eq!(session.fetch().await, []);
        session
    }

    async fn fetch(&mut self) -> Vec<PartitionData> {
        self.next.session_epoch += 1;
        let response = self.client.call(self.node, 12, &self.next).await.unwrap();
        assert_eq!(response.error_code, 0);
        response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// What a waiting fetch returns when `change` happens. The change must end the wait.
    async fn woken_by(&mut self, change: impl Future) -> Vec<PartitionData> {
        let clock = self.client.cluster().clock();
        let began = clock.monotonic();
        let later = async {
            clock.sleep(Duration::from_millis(100)).await;
            change.await;
        };
        let fetch = async { (self.fetch().await, clock.monotonic() - began) };
        let ((partitions, time), ()) = tokio::join!(fetch, later);
        assert!(time < MAX_WAIT, "the fetch was not woken");
        partitions
    }
}

#[test]
fn records_and_deletion_wake_a_fetch_whose_partitions_were_idle() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let orders = cluster.create_topic("orders", 3, 1).await;
        orders.produce(2, "a").await;
        let mut session = Session::open(&cluster, 1, &[0, 0, 1]).await;
        let [data] = &session.woken_by(orders.produce(1, "b")).await[..] else {
            panic!("one partition has changed");
        };
        assert_eq!((data.partition_index, data.high_watermark), (1, 1));
        assert_eq!(
            session.fetch().await,
            std::slice::from_ref(data),
            "the offset was not advanced"
        );

        let mut session = Session::open(&cluster, 1, &[0, 1, 1]).await;
        let mut admin = cluster.client("admin");
        let delete = DeleteTopicsRequest {
            topic_names: vec!["orders".to_owned()],
            timeout_ms: 5_000,
            ..Default::default()
        };
        let woken = session.woken_by(admin.call(1, 5, &delete)).await;
        assert_eq!(woken[0].error_code, ErrorCode::NotLeaderOrFollower.code());
        let codes: Vec<i16> = session.fetch().await.iter().map(|data| data.error_code).collect();
        assert_eq!(codes, [ErrorCode::UnknownTopicOrPartition.code(); 3]);
    });
}

#[test]
fn a_reassignment_wakes_a_fetch_on_the_old_leader() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        orders.produce(0, "a").await;
        let leader = orders.leader(0).await;
        let mut session = Session::open(&cluster, leader, &[1]).await;
        let (mut admin, target) = (cluster.client("admin"), [leader % 3 + 1]);
        let woken = session.woken_by(admin.reassign(leader, "orders", 0, &target)).await;
        assert_eq!(woken[0].error_code, ErrorCode::NotLeaderOrFollower.code());
    });
}

#[test]
fn a_log_start_that_retention_moves_is_reported_by_the_leader_and_by_followers() {
    // The record is old, so the first check removes it. By then the sessions are idle.
    let builder = ClusterBuilder::new(3).set("log.retention.check.interval.ms", "30000");
    simulate(builder, |cluster| async move {
        let configs = [("retention.ms", "20000")];
        let orders = cluster.create_topic_with("orders", 1, 3, &configs).await;
        orders.produce(0, "a").await;
        let mut sessions = Vec::new();
        for node in cluster.ids() {
            sessions.push(Session::open(&cluster, node, &[1]).await);
        }
        let image = cluster.image(1).unwrap();
        cluster.clock().sleep(Duration::from_secs(60)).await;
        // A new image would make every partition due.
        assert!(Arc::ptr_eq(&image, &cluster.image(1).unwrap()));
        for mut session in sessions {
            let starts: Vec<i64> =
                session.fetch().await.iter().map(|data| data.log_start_offset).collect();
            assert_eq!(starts, [1], "node {}", session.node);
        }
    });
}

#[derive(Debug, Default)]
struct Revocable(AtomicBool);

impl Authorizer for Revocable {
    fn allows(&self, _: Requester<'_>, _: Operation, _: Resource<'_>) -> bool {
        !self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custom_authorizer_can_revoke_an_idle_partition_without_a_metadata_change() {
    let authorizer = Arc::new(Revocable::default());
    let node = NodeBuilder::default().authorizer(authorizer.clone()).start().await;
    node.create_topic("orders", 1, &[]).await;
    let mut connection = node.connect().await;
    let session_id = connection.call(12, &opening(&[0])).await.session_id;
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    let steps = [(false, None), (true, Some(denied)), (false, Some(0)), (false, None)];
    for (session_epoch, (is_revoked, code)) in (1..).zip(steps) {
        authorizer.0.store(is_revoked, Ordering::SeqCst);
        let request = FetchRequest { session_id, session_epoch, ..Default::default() };
        let response = connection.call(12, &request).await;
        let first = response.responses.first();
        assert_eq!(first.map(|topic| topic.partitions[0].error_code), code);
    }
    node.stop().await;
}
