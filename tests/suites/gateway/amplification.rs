//! No request costs much more than its size.
//!
//! The table is [`samples::all`]. Each array of each sample is filled with repeated, distinct and tiny elements, and sent
//! to a node with a memory cap. An advertised API without a sample fails the test.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use odeon_gateway::request_limits::max_request;
use odeon_model::ErrorCode;
use odeon_protocol::{ApiKey, messages as m};
use odeon_records::{BatchBuilder, Compression};
use odeon_tests::node::{
    create_topic, find_coordinator, find_transaction_coordinator, produce, produce_request,
};
use odeon_tests::process::NodeProcess;
use odeon_tests::raw::Reply;
use odeon_tests::records::batch;
use odeon_tests::{RawConnection, frame_of};

use super::samples::{self, GROUP, Sample, TOPIC, World};

mod arrays;

const MEMORY_CAP_BYTES: u64 = 1 << 30;
/// The most that an element may add to a response, besides a copy of itself: an error code and a message.
const BYTES_PER_ELEMENT: usize = 256;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// The APIs whose responses have a resource's state. They must respond only once to a repeated resource.
const DESCRIBING: [ApiKey; 14] = [
    ApiKey::ShareGroupDescribe,
    ApiKey::DescribeShareGroupOffsets,
    ApiKey::StreamsGroupDescribe,
    ApiKey::Fetch,
    ApiKey::Metadata,
    ApiKey::OffsetFetch,
    ApiKey::DescribeGroups,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeLogDirs,
    ApiKey::ListPartitionReassignments,
    ApiKey::DescribeProducers,
    ApiKey::DescribeTransactions,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::DescribeTopicPartitions,
];

/// A node under the memory cap, with records and a committed offset that are large enough to show if they repeat.
async fn start() -> (NodeProcess, World) {
    let node = NodeProcess::start_with_memory_limit(
        MEMORY_CAP_BYTES,
        &[
            ("auto.create.topics.enable", "false"),
            ("group.min.session.timeout.ms", "100"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("transaction.state.log.replication.factor", "1"),
            ("odeon.log.acks.durability", "page-cache"),
        ],
    );
    let connection = &mut RawConnection::open(node.address()).await;
    let topic_id = create_topic(connection, TOPIC, 2, &[]).await;
    let world = World { topic_id };
    find_coordinator(connection, GROUP).await;
    find_transaction_coordinator(connection, GROUP).await;
    let text = "x".repeat(4_000);
    assert_eq!(produce(connection, TOPIC, 0, batch(1_000, &[&text])).await.error_code, 0);
    let mut commit = samples::commit(&world, 9);
    let partition = &mut commit.topics[0].partitions[0];
    (partition.partition_index, partition.committed_metadata) = (1, Some(text));
    assert_eq!(connection.call(9, &commit).await.topics[0].partitions[0].error_code, 0);
    (node, world)
}

/// Sends a frame on a new connection. Returns the size of the response, or `None` if the connection is closed.
async fn response_bytes(node: &NodeProcess, frame: &[u8], case: &str) -> Option<usize> {
    let mut connection = RawConnection::open(node.address()).await;
    connection.send_bytes(frame).await;
    match connection.receive(RESPONSE_TIMEOUT).await {
        Reply::Frame(response) => Some(response.len()),
        Reply::Closed => None,
        Reply::Silence => panic!("{case}: no response"),
    }
}

/// The samples about existing resources, in the oldest and the newest version of each API.
fn table(world: &World) -> Vec<Sample> {
    let mut table = samples::all(world);
    table.retain(|sample| {
        let versions = odeon_gateway::apis::versions_of(sample.key).unwrap();
        [*versions.start(), *versions.end()].contains(&sample.version)
            && !["empty", "wrong"].contains(&sample.label)
    });
    // Each JoinGroup waits until the member that the previous one added has timed out.
    for sample in table.iter_mut().filter(|one| one.key == ApiKey::JoinGroup) {
        let mut request = samples::join(sample.version, "joined-0");
        request.session_timeout_ms = 100;
        sample.frame = frame_of(1, sample.version, &request);
    }
    table
}

/// Fills every array so that the request has about `elements` elements.
async fn fill_every_array(elements: usize) {
    let (node, world) = start().await;
    let (table, mut arrays_filled) = (table(&world), 0);
    let mut connection = RawConnection::open(node.address()).await;
    let covered: BTreeSet<_> = table.iter().map(|sample| sample.key.code()).collect();
    for api in connection.call(0, &m::ApiVersionsRequest::default()).await.api_keys {
        assert!(covered.contains(&api.api_key), "API {} has no sample", api.api_key);
    }
    for sample in &table {
        let arrays = arrays::find(sample);
        for array in &arrays {
            let case = format!("{sample}, array at byte {}", array.position);
            let (first, tiny) = (array.first_element(), array.tiny_element());
            for (element, is_first) in [(first, true), (tiny.clone(), false)] {
                let Some(element) = element else { continue };
                // The sample's own element can have arrays inside, whose elements count too.
                let count = if is_first { elements / array.weight(&arrays) } else { elements };
                let single = response_bytes(&node, &array.frame_with(1, &element), &case).await;
                let Some(single) = single else { continue };
                let linear = single + count * (BYTES_PER_ELEMENT + element.len());
                let repeated_limit =
                    if DESCRIBING.contains(&sample.key) { single + 1_024 } else { linear };
                // Distinct topics would be created, which is not what this test measures.
                let varies = is_first && sample.key != ApiKey::CreateTopics;
                let distinct = varies.then(|| array.distinct_elements(&element, count)).flatten();
                for (filling, limit) in
                    [(Some(element.repeat(count)), repeated_limit), (distinct, linear)]
                {
                    let Some(filling) = filling else { continue };
                    let bytes =
                        response_bytes(&node, &array.frame_with(count, &filling), &case).await;
                    assert!(
                        bytes.is_some_and(|bytes| bytes <= limit),
                        "{case}: {bytes:?} of {limit}\n{}",
                        node.log()
                    );
                }
            }
            if let Some(tiny) = tiny {
                let count = max_request(sample.key).elements + 1;
                let frame = array.frame_with(count, &tiny.repeat(count));
                assert_eq!(response_bytes(&node, &frame, &case).await, None, "{case}");
                arrays_filled += 1;
            }
        }
    }
    assert!(arrays_filled > 100, "only {arrays_filled} arrays were found");
    // The first connection may have been idle for longer than `connections.max.idle.ms`.
    let mut connection = RawConnection::open(node.address()).await;
    assert_eq!(connection.call(0, &m::ApiVersionsRequest::default()).await.error_code, 0);
    let log = node.log();
    assert!(log.contains("exceeds the limits") && !log.contains("panicked"), "{log}");
}

#[tokio::test]
async fn the_response_of_every_api_is_bounded_by_its_request() {
    fill_every_array(1_000).await;
}

#[tokio::test]
#[ignore = "takes minutes; run it after changing a handler or the limits"]
async fn every_api_handles_the_largest_request_under_the_memory_cap() {
    fill_every_array(max_request(ApiKey::Fetch).elements - 100).await;
}

#[tokio::test]
async fn a_long_name_counts_for_each_partition_that_it_applies_to() {
    let (node, _) = start().await;
    for (name_bytes, partitions, is_accepted) in
        [(249, 2_000, true), (32_000, 100, true), (32_000, 2_000, false)]
    {
        let request = m::ElectLeadersRequest {
            topic_partitions: Some(vec![m::elect_leaders_request::TopicPartitions {
                topic: "t".repeat(name_bytes),
                partitions: (0..partitions).collect(),
                ..Default::default()
            }]),
            ..Default::default()
        };
        let bytes = response_bytes(&node, &frame_of(1, 2, &request), "ElectLeaders").await;
        assert_eq!(bytes.is_some(), is_accepted, "{name_bytes} bytes, {partitions} partitions");
    }
}

#[tokio::test]
async fn a_topic_is_described_once_whatever_ids_come_with_its_name() {
    let (node, _) = start().await;
    let topics = (0..100).map(|id| m::metadata_request::MetadataRequestTopic {
        name: Some(TOPIC.to_owned()),
        topic_id: odeon_model::Uuid([id; 16]),
        ..Default::default()
    });
    let request = m::MetadataRequest { topics: Some(topics.collect()), ..Default::default() };
    let response = RawConnection::open(node.address()).await.call(12, &request).await;
    assert_eq!(response.topics.len(), 1);
}

#[tokio::test]
async fn resources_beyond_the_size_of_a_describe_configs_response_get_an_error() {
    let (node, _) = start().await;
    // All of these names mean broker 1, which has hundreds of configs.
    let resources = (0..2_000).map(|zeros| m::describe_configs_request::DescribeConfigsResource {
        resource_type: 4,
        resource_name: format!("{}1", "0".repeat(zeros)),
        configuration_keys: None,
        ..Default::default()
    });
    let request = m::DescribeConfigsRequest {
        resources: resources.collect(),
        include_synonyms: true,
        include_documentation: true,
        ..Default::default()
    };
    let mut connection = RawConnection::open(node.address()).await;
    connection.send(4, &request).await;
    let Reply::Frame(frame) = connection.receive(RESPONSE_TIMEOUT).await else {
        panic!("no response\n{}", node.log());
    };
    assert!(frame.len() < 128 << 20);
    let (_, response) =
        odeon_protocol::decode_response::<m::DescribeConfigsRequest>(frame, 4).unwrap();
    let (first, last) = (&response.results[0], &response.results[1_999]);
    assert!(first.configs.len() > 100);
    assert_eq!(last.error_code, ErrorCode::InvalidRequest.code());
    assert!(last.error_message.as_ref().unwrap().contains("fewer resources"));
}

/// Produces `copies` of a compressed batch of records without keys in one request.
async fn produce_copies(
    config: (&str, &str),
    (records, value_bytes): (usize, usize),
    copies: usize,
) -> Vec<m::produce_response::PartitionProduceResponse> {
    let (node, _) = start().await;
    let mut connection = RawConnection::open(node.address()).await;
    create_topic(&mut connection, "t", 1, &[config]).await;
    let mut builder = BatchBuilder::new().codec(Compression::Zstd);
    for _ in 0..records {
        builder.push(1_000, None, Some(&vec![0; value_bytes]), &[]).unwrap();
    }
    let mut request = produce_request("t", 0, Bytes::from(builder.build().unwrap()));
    let partitions = &mut request.topic_data[0].partition_data;
    *partitions = vec![partitions[0].clone(); copies];
    request.acks = 1;
    connection.call(9, &request).await.responses.remove(0).partition_responses
}

#[tokio::test]
async fn batches_that_grow_in_recompression_are_rejected_beyond_the_limit() {
    let results = produce_copies(("compression.type", "uncompressed"), (1, 1_000_000), 2_000).await;
    let (accepted, rejected) = results.split_at(68);
    assert!(accepted.iter().all(|one| one.error_code == 0));
    assert!(rejected.iter().all(|one| one.error_code == ErrorCode::MessageTooLarge.code()));
}

#[tokio::test]
async fn a_response_lists_a_limited_number_of_invalid_records() {
    let results = produce_copies(("cleanup.policy", "compact"), (1_000, 1), 12).await;
    let listed: Vec<_> = results.iter().map(|one| one.record_errors.len()).collect();
    assert_eq!(listed, [&[1_000; 10][..], &[1, 1]].concat());
}

#[tokio::test]
async fn a_member_may_offer_a_hundred_assignment_strategies() {
    let (node, _) = start().await;
    let mut connection = RawConnection::open(node.address()).await;
    for (count, expected) in [(100, ErrorCode::MemberIdRequired), (101, ErrorCode::InvalidRequest)]
    {
        let mut request = samples::join(5, "many");
        let protocols = (0..count).map(|number| m::join_group_request::JoinGroupRequestProtocol {
            name: format!("strategy-{number}"),
            ..Default::default()
        });
        request.protocols = protocols.collect();
        let response = connection.call(5, &request).await;
        assert_eq!(ErrorCode::from_code(response.error_code), expected);
    }
}
