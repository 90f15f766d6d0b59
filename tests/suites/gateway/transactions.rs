//! Transactions as a partition shows them to its readers. Batches and markers come to the leader directly,
//! without a coordinator.

use std::time::Duration;

use odeon_actors::partition::{Acks, AppendError, Appended, Origin, Route};
use odeon_model::{ErrorCode, TopicPartition, Uuid};
use odeon_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use odeon_protocol::messages::fetch_response::PartitionData;
use odeon_protocol::messages::{DescribeProducersRequest, FetchRequest};
use odeon_records::PreparedBatch;
use odeon_tests::node::list_offset_request;
use odeon_tests::raw::Reply;
use odeon_tests::records::{batch, marker, read, transactional};
use odeon_tests::{RawConnection, TestNode};

const COMMITTED: i8 = 1;

/// A node with one partition.
struct Fixture {
    node: TestNode,
    id: Uuid,
    route: Route,
}

impl Fixture {
    async fn new() -> Self {
        let node = TestNode::start().await;
        let id = node.create_topic("t", 1, &[]).await;
        let route = node.node.handle().routing.get(id, 0).expect("it leads");
        Self { node, id, route }
    }

    async fn append(&self, batch: PreparedBatch, origin: Origin) -> Result<Appended, AppendError> {
        let appended = self.route.leader.append(batch, Acks::All, origin);
        appended.await.expect("the leader lives")
    }

    /// A batch of a producer, verified where that is needed.
    async fn write(&self, producer_id: i64, sequence: i32, value: &str) -> i64 {
        let batch = transactional((producer_id, 0, sequence), value);
        let guard = self.route.view.verification(batch.header(), 0).unwrap();
        let origin = guard.map_or(Origin::Client, Origin::Verified);
        self.append(batch, origin).await.unwrap().base_offset
    }

    async fn end(&self, producer_id: i64, commits: bool) -> i64 {
        let origin = Origin::Marker { transaction_version: 0 };
        self.append(marker(producer_id, commits), origin).await.unwrap().base_offset
    }

    fn request(&self, offset: i64, isolation_level: i8) -> FetchRequest {
        let partition = FetchPartition {
            fetch_offset: offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic =
            FetchTopic { topic_id: self.id, partitions: vec![partition], ..Default::default() };
        FetchRequest { isolation_level, topics: vec![topic], ..Default::default() }
    }

    async fn fetch(&self, offset: i64, isolation_level: i8) -> PartitionData {
        let mut connection = self.node.connect().await;
        let request = self.request(offset, isolation_level);
        only(connection.call(17, &request).await.responses)
    }
}

fn only(
    mut responses: Vec<odeon_protocol::messages::fetch_response::FetchableTopicResponse>,
) -> PartitionData {
    responses.remove(0).partitions.remove(0)
}

fn last_offset(data: &PartitionData) -> Option<i64> {
    let records = data.records.clone().unwrap_or_default();
    read(&records).last().map(|(offset, _, _)| *offset)
}

fn aborted(data: &PartitionData) -> Option<Vec<(i64, i64)>> {
    let aborted = data.aborted_transactions.as_ref()?;
    let pairs = aborted.iter().map(|txn| (txn.producer_id, txn.first_offset));
    Some(pairs.collect())
}

async fn latest(connection: &mut RawConnection, isolation_level: i8) -> i64 {
    let mut request = list_offset_request("t", 0, -1);
    request.isolation_level = isolation_level;
    let response = connection.call(7, &request).await;
    response.topics[0].partitions[0].offset
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_records_end_where_the_first_open_transaction_begins() {
    let fixture = Fixture::new().await;
    fixture.node.produce("t", 0, batch(1, &["plain"])).await;
    assert_eq!(fixture.write(7, 0, "a").await, 1);
    assert_eq!(fixture.write(8, 0, "b").await, 2);
    let mut connection = fixture.node.connect().await;
    let all = fixture.fetch(0, 0).await;
    assert_eq!((last_offset(&all), aborted(&all)), (Some(2), None));
    assert_eq!((all.high_watermark, all.last_stable_offset), (3, 1));
    let committed = fixture.fetch(0, COMMITTED).await;
    assert_eq!(last_offset(&committed), Some(0));
    assert_eq!(aborted(&committed), Some(vec![]));
    assert_eq!(latest(&mut connection, 0).await, 3);
    assert_eq!(latest(&mut connection, COMMITTED).await, 1);

    assert_eq!(fixture.end(7, true).await, 3);
    assert_eq!(last_offset(&fixture.fetch(0, COMMITTED).await), Some(1));
    assert_eq!(fixture.end(8, false).await, 4);
    let committed = fixture.fetch(0, COMMITTED).await;
    assert_eq!(last_offset(&committed), Some(4));
    assert_eq!(aborted(&committed), Some(vec![(8, 2)]));
    assert_eq!(latest(&mut connection, COMMITTED).await, 5);
    assert_eq!(aborted(&fixture.fetch(0, 0).await), None);
    fixture.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_of_committed_records_waits_for_the_marker() {
    let fixture = Fixture::new().await;
    fixture.write(7, 0, "a").await;
    let mut connection = fixture.node.connect().await;
    let mut request = fixture.request(0, COMMITTED);
    (request.min_bytes, request.max_wait_ms) = (1, 600_000);
    connection.send(17, &request).await;
    fixture.write(7, 1, "b").await;
    let silence = connection.receive(Duration::from_millis(100)).await;
    assert_eq!(silence, Reply::Silence);
    fixture.end(7, true).await;
    let (_, response) = connection.answer::<FetchRequest>(17).await;
    assert_eq!(last_offset(&only(response.responses)), Some(2));
    fixture.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_transactions_survive_a_restart() {
    let mut fixture = Fixture::new().await;
    fixture.write(7, 0, "a").await;
    fixture.end(7, false).await;
    fixture.write(8, 0, "b").await;
    fixture.node = fixture.node.restart().await;
    let mut connection = fixture.node.connect().await;
    odeon_tests::node::until_led(&mut connection, "t").await;
    let committed = fixture.fetch(0, COMMITTED).await;
    assert_eq!(aborted(&committed), Some(vec![(7, 0)]));
    assert_eq!(last_offset(&committed), Some(1), "producer 8 is not done");
    fixture.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transactions_first_batch_needs_a_verification_guard_newer_than_the_last_marker() {
    let fixture = Fixture::new().await;
    let first = transactional((7, 0, 0), "a");
    let rejected = fixture.append(first.clone(), Origin::Client).await;
    assert_eq!(rejected.unwrap_err().code, ErrorCode::InvalidTxnState);
    let guard = fixture.route.view.verification(first.header(), 0);
    let guard = guard.unwrap().expect("nothing is open");
    fixture.end(7, false).await;
    let rejected = fixture.append(first.clone(), Origin::Verified(guard)).await;
    assert_eq!(rejected.unwrap_err().code, ErrorCode::InvalidTxnState);
    fixture.write(7, 0, "a").await;
    let second = transactional((7, 0, 1), "b");
    assert_eq!(fixture.route.view.verification(second.header(), 0), Ok(None));
    fixture.append(second, Origin::Client).await.unwrap();
    fixture.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_are_described_with_their_transactions() {
    let fixture = Fixture::new().await;
    let mut connection = fixture.node.connect().await;
    fixture.write(7, 0, "a").await;
    fixture.end(7, true).await;
    fixture.write(7, 1, "b").await;
    fixture.write(7, 2, "c").await;
    let mut request = DescribeProducersRequest::default();
    request.topics.push(Default::default());
    request.topics[0].name = "t".to_owned();
    request.topics[0].partition_indexes = vec![0];
    let response = connection.call(0, &request).await;
    let producer = &response.topics[0].partitions[0].active_producers[0];
    let open = (producer.producer_id, producer.current_txn_start_offset);
    assert_eq!((open, producer.coordinator_epoch), ((7, 2), 3));
    assert_eq!(producer.last_sequence, 2);
    fixture.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_log_is_closed_still_reports_its_producers() {
    let fixture = Fixture::new().await;
    fixture.write(7, 0, "a").await;
    let logs = &fixture.node.node.handle().logs;
    let log = logs.get(&TopicPartition::new("t", 0)).unwrap();
    // Once it replies, the leader has finished with the write.
    fixture.route.leader.status().await.unwrap();
    log.close().unwrap();
    let status = fixture.route.leader.status().await.unwrap();
    assert_eq!(status.producers.get(7).unwrap().last_sequence(), 0);
    fixture.node.stop().await;
}
