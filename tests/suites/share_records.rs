//! Fetching and acknowledging the records of a share group. Clusters run on simulated time.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::share_partition::ShareStatistics;
use odeon_kernel::Rng;
use odeon_kernel::sim::SimClock;
use odeon_model::{ErrorCode, NodeId, Uuid};
use odeon_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use odeon_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_protocol::{Request, messages as m};
use odeon_tests::cluster::TestTopic;
use odeon_tests::records::{batch, headers};
use odeon_tests::{ClusterBuilder, ClusterClient, TestCluster};

use crate::deadlines::run_simulated;
use crate::gateway::samples::share_records::{acknowledge, fetch};

mod backoff;
mod dead_letters;
mod deliveries;
mod sessions;

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
const OK: ErrorCode = ErrorCode::None;

/// The first offset, last offset and delivery count of acquired records.
type Delivery = (i64, i64, i16);
const NOTHING: [Delivery; 0] = [];

/// A topic of one partition, and a share group that starts at its offset 0.
struct Queue {
    cluster: TestCluster,
    topic: TestTopic,
    topic_id: Uuid,
}

fn simulate<F: Future<Output = ()> + Send + 'static>(
    builder: ClusterBuilder,
    test: fn(Queue) -> F,
) {
    let (clock, rng) = (SimClock::new(1_700_000_000_000), Arc::new(Rng::from_seed(1)));
    let builder = builder.simulated(&clock, &rng).tiered();
    run_simulated(&clock, &rng, async move { Box::pin(test(Queue::start(builder).await)).await });
}

fn set_request(key: &str, value: &str) -> m::IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: key.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    };
    let group = AlterConfigsResource {
        resource_type: 32,
        resource_name: GROUP.to_owned(),
        configs: vec![config],
        ..Default::default()
    };
    m::IncrementalAlterConfigsRequest { resources: vec![group], ..Default::default() }
}

fn reset_request(start_offset: i64) -> m::AlterShareGroupOffsetsRequest {
    let partitions =
        vec![AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
    let topic = AlterShareGroupOffsetsRequestTopic {
        topic_name: TOPIC.to_owned(),
        partitions,
        ..Default::default()
    };
    m::AlterShareGroupOffsetsRequest {
        group_id: GROUP.to_owned(),
        topics: vec![topic],
        ..Default::default()
    }
}

/// The deliveries or the first error of a response. Checks that each acquired offset comes with its record.
fn delivered(response: &m::ShareFetchResponse) -> Result<Vec<Delivery>, ErrorCode> {
    let check = |code| {
        if code == 0 { Ok(()) } else { Err(ErrorCode::from_code(code)) }
    };
    check(response.error_code)?;
    let mut deliveries = Vec::new();
    for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
        check(partition.error_code)?;
        let batches = headers(partition.records.as_ref().unwrap());
        for acquired in &partition.acquired_records {
            for offset in acquired.first_offset..=acquired.last_offset {
                assert!(
                    batches
                        .iter()
                        .any(|batch| (batch.base_offset..batch.next_offset()).contains(&offset))
                );
            }
            deliveries.push((acquired.first_offset, acquired.last_offset, acquired.delivery_count));
        }
    }
    Ok(deliveries)
}

impl Queue {
    async fn start(builder: ClusterBuilder) -> Self {
        let cluster = builder.start().await;
        let topic = cluster.create_topic(TOPIC, 1, cluster.ids().count() as i16).await;
        let leader = topic.leader(0).await;
        let topic_id = cluster.image(leader).unwrap().topic(TOPIC).unwrap().id;
        let queue = Self { cluster, topic, topic_id };
        queue.reset(0).await;
        queue
    }

    fn now(&self) -> Duration {
        self.cluster.clock().monotonic()
    }

    /// Advances the simulated time.
    async fn pass(&self, ms: u64) {
        self.cluster.clock().sleep(Duration::from_millis(ms)).await;
    }

    /// Appends one batch.
    async fn produce(&self, records: usize) {
        let records = batch(self.cluster.clock().now_ms(), &vec!["job"; records]);
        self.topic.produce_batch(0, records).await;
    }

    /// Repeats a request to the group's coordinator until its response is as expected.
    async fn coordinate<R: Request>(
        &self,
        version: i16,
        request: R,
        is_expected: fn(&R::Response, i64) -> bool,
        value: i64,
    ) {
        let (mut client, mut last) = (self.cluster.client("admin"), String::new());
        for _ in 0..200 {
            let via = self.cluster.running()[0];
            if let Ok(node) = client.find_coordinator(via, GROUP).await
                && let Ok(response) = client.call(node, version, &request).await
            {
                if is_expected(&response, value) {
                    return;
                }
                last = format!("{response:?}");
            }
            self.pass(100).await;
        }
        panic!("expected {value}, but the last response was {last}");
    }

    async fn reset(&self, offset: i64) {
        let is_done = |response: &m::AlterShareGroupOffsetsResponse, _: i64| {
            response.error_code == 0 && response.responses[0].partitions[0].error_code == 0
        };
        self.coordinate(0, reset_request(offset), is_done, offset).await;
    }

    async fn await_lag(&self, lag: i64) {
        let group = DescribeShareGroupOffsetsRequestGroup {
            group_id: GROUP.to_owned(),
            topics: None,
            ..Default::default()
        };
        let request =
            m::DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
        let has_lag = |response: &m::DescribeShareGroupOffsetsResponse, lag: i64| {
            response.groups[0].topics.first().is_some_and(|topic| topic.partitions[0].lag == lag)
        };
        self.coordinate(1, request, has_lag, lag).await;
    }

    /// Sends a request to the partition's leader.
    async fn call<R: Request>(&self, version: i16, request: R) -> R::Response {
        let leader = self.topic.leader(0).await;
        self.cluster.client("admin").call(leader, version, &request).await.unwrap()
    }

    /// Sets a config of the group.
    async fn set(&self, key: &str, value: &str) -> ErrorCode {
        let response = self.call(1, set_request(key, value)).await;
        self.pass(100).await;
        ErrorCode::from_code(response.responses[0].error_code)
    }

    async fn delete_records(&self, offset: i64) {
        use m::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
        let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
        let topics =
            vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
        let response = self
            .call(2, m::DeleteRecordsRequest { topics, timeout_ms: 5_000, ..Default::default() })
            .await;
        assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
    }

    fn statistics(&self, node: NodeId) -> ShareStatistics {
        self.cluster.with_node(node, |node| node.gateway().shares.statistics()).unwrap()
    }

    /// A member with a new connection, once the partition has a leader that serves.
    async fn member(&self, id: &'static str) -> Member {
        self.topic.end(0).await;
        let node = self.topic.leader(0).await;
        let client = self.cluster.client(id).with_request_timeout(Duration::from_secs(60));
        let request =
            m::ShareFetchRequest { share_acquire_mode: 1, ..fetch(GROUP, id, self.topic_id) };
        Member { client, node, id, request }
    }
}

struct Member {
    client: ClusterClient,
    node: NodeId,
    id: &'static str,
    /// The next fetch, which also holds the session's epoch.
    request: m::ShareFetchRequest,
}

impl Member {
    async fn send_fetch(&mut self, max_records: i32, max_wait_ms: i32) -> m::ShareFetchResponse {
        (self.request.max_records, self.request.max_wait_ms) = (max_records, max_wait_ms);
        let response = self.client.call(self.node, 2, &self.request).await.unwrap();
        self.request.share_session_epoch += i32::from(response.error_code == 0);
        response
    }

    async fn fetch(&mut self, max_records: i32) -> Vec<Delivery> {
        delivered(&self.send_fetch(max_records, 0).await).unwrap()
    }

    /// Starts a fetch that waits for up to 20 s.
    fn wait(mut self, max_records: i32) -> tokio::task::JoinHandle<(m::ShareFetchResponse, Self)> {
        odeon_kernel::spawn(async move { (self.send_fetch(max_records, 20_000).await, self) })
    }

    async fn acknowledge(&mut self, first: i64, last: i64, types: &[i8]) -> ErrorCode {
        let mut request =
            acknowledge(GROUP, self.id, self.request.topics[0].topic_id, (first, last), types);
        request.share_session_epoch = self.request.share_session_epoch;
        self.request.share_session_epoch += 1;
        let response = self.client.call(self.node, 2, &request).await.unwrap();
        ErrorCode::from_code(
            response
                .responses
                .first()
                .map_or(response.error_code, |topic| topic.partitions[0].error_code),
        )
    }
}
