//! Tests consumers against two mock brokers, of which one is isolated from the other.

use std::any::Any;

use bytes::Bytes;
use odeon_model::config::HostPort;
use odeon_protocol::ApiKey;
use odeon_protocol::messages::api_versions_response::ApiVersion;
use odeon_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use odeon_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use odeon_protocol::messages::{ApiVersionsResponse, MetadataResponse};
use odeon_records::BatchBuilder;

use super::*;
use crate::{ClientConfig, Session, Transport, TypedRequest};

const HOST: &str = "broker";

/// The transport to both brokers. A broker's port is its id.
#[derive(Debug)]
struct Brokers;

impl Transport for Brokers {
    fn open(&self, address: &HostPort, _: &Arc<str>) -> Option<Box<dyn Session>> {
        Some(Box::new(Broker(address.port.into())))
    }
}

/// Claims to lead `t-0`, with its id as the epoch. Only the second broker, the real leader, has a record.
#[derive(Debug, Clone, Copy)]
struct Broker(NodeId);

impl Session for Broker {
    fn submit(&self, request: TypedRequest) -> bool {
        let answer: Box<dyn Any + Send> = match request.api {
            ApiKey::ApiVersions => Box::new(versions()),
            ApiKey::Metadata => Box::new(self.metadata()),
            _ => Box::new(self.fetched()),
        };
        let _ = request.answer.send(answer);
        true
    }

    fn is_closed(&self) -> bool {
        false
    }
}

impl Broker {
    fn metadata(self) -> MetadataResponse {
        let broker = |id| MetadataResponseBroker {
            node_id: id,
            host: HOST.to_owned(),
            port: id,
            ..Default::default()
        };
        MetadataResponse {
            brokers: vec![broker(1), broker(2)],
            topics: vec![MetadataResponseTopic {
                name: Some("t".to_owned()),
                partitions: vec![MetadataResponsePartition {
                    leader_id: self.0,
                    leader_epoch: self.0,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn fetched(self) -> FetchResponse {
        let mut batch = BatchBuilder::new();
        batch.push(1, None, Some(b"x"), &[]).unwrap();
        let records = Bytes::from(batch.build().unwrap());
        FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: "t".to_owned(),
                partitions: vec![PartitionData {
                    records: (self.0 == 2).then_some(records),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }
}

fn versions() -> ApiVersionsResponse {
    let version = |key: ApiKey| ApiVersion {
        api_key: key.code(),
        min_version: *key.stable_versions().start(),
        max_version: *key.stable_versions().end(),
        ..Default::default()
    };
    let keys = [ApiKey::ApiVersions, ApiKey::Metadata, ApiKey::Fetch];
    ApiVersionsResponse { api_keys: keys.map(version).into(), ..Default::default() }
}

/// A consumer whose metadata is from the first broker.
async fn consumer() -> Consumer {
    let address = HostPort { host: HOST.to_owned(), port: 1 };
    let client = Client::with_config(ClientConfig {
        transport: Some(Arc::new(Brokers)),
        metadata_max_age: Duration::from_millis(1),
        ..ClientConfig::new(vec![address])
    });
    client.await.unwrap().consumer(ConsumerConfig::default())
}

#[tokio::test]
async fn a_consumer_leaves_an_isolated_leader_for_its_successor() {
    let mut consumer = consumer().await;
    consumer.assign([(TopicPartition::new("t", 0), Start::At(0))]);
    let records = consumer.poll(Duration::from_secs(30)).await.unwrap();
    assert_eq!(records.len(), 1);
}

#[tokio::test]
async fn a_group_that_commits_by_itself_leaves_nothing_to_transactions() {
    let mut consumer = consumer().await;
    consumer.subscribe(GroupConfig::new("copiers", vec!["t".to_owned()]));
    let refused = consumer.group_metadata();
    assert!(matches!(refused, Err(ClientError::InvalidConfig(_))), "{refused:?}");
    consumer.subscribe(GroupConfig {
        auto_commit_interval: None,
        ..GroupConfig::new("copiers", vec!["t".to_owned()])
    });
    assert_eq!(consumer.group_metadata().unwrap().group_id(), "copiers");
}
