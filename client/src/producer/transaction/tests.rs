//! Tests a transactional producer against a mock broker that reports its requests.

use std::any::Any;

use odeon_model::ErrorCode;
use odeon_model::config::HostPort;
use odeon_protocol::ApiKey;
use odeon_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};
use odeon_protocol::messages::find_coordinator_response::Coordinator as Found;
use odeon_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use odeon_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use odeon_protocol::messages::{
    ApiVersionsResponse, EndTxnResponse, FindCoordinatorResponse, InitProducerIdResponse,
    MetadataResponse, ProduceRequest, ProduceResponse,
};
use odeon_records::BatchHeader;
use tokio::sync::mpsc;

use super::*;
use crate::{ClientConfig, Session, Transport, TypedRequest};

const HOST: &str = "broker";
const PORT: u16 = 9092;

/// Has topic `t`, and is always still ending the producer's previous transaction. Reports each request's API and the
/// sequence numbers of batches.
#[derive(Debug, Clone)]
struct Broker(mpsc::UnboundedSender<(ApiKey, Option<i32>)>);

impl Transport for Broker {
    fn open(&self, _: &HostPort, _: &Arc<str>) -> Option<Box<dyn Session>> {
        Some(Box::new(self.clone()))
    }
}

impl Session for Broker {
    fn submit(&self, request: TypedRequest) -> bool {
        let _ = self.0.send((request.api, sequence(&request)));
        let _ = request.answer.send(answer(request.api));
        true
    }

    fn is_closed(&self) -> bool {
        false
    }
}

fn sequence(request: &TypedRequest) -> Option<i32> {
    let produce = request.body.downcast_ref::<ProduceRequest>()?;
    let records = produce.topic_data[0].partition_data[0].records.as_ref();
    Some(BatchHeader::parse(records?).unwrap().base_sequence)
}

fn answer(api: ApiKey) -> Box<dyn Any + Send> {
    match api {
        ApiKey::ApiVersions => Box::new(versions()),
        ApiKey::Metadata => Box::new(metadata()),
        ApiKey::FindCoordinator => Box::new(FindCoordinatorResponse {
            coordinators: vec![Found {
                host: HOST.to_owned(),
                port: PORT.into(),
                ..Default::default()
            }],
            ..Default::default()
        }),
        ApiKey::InitProducerId => {
            Box::new(InitProducerIdResponse { producer_id: 7, ..Default::default() })
        }
        ApiKey::Produce => Box::new(ProduceResponse {
            responses: vec![TopicProduceResponse {
                name: "t".to_owned(),
                partition_responses: vec![PartitionProduceResponse {
                    error_code: ErrorCode::ConcurrentTransactions.code(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }),
        _ => Box::new(EndTxnResponse::default()),
    }
}

fn versions() -> ApiVersionsResponse {
    let keys = [
        ApiKey::ApiVersions,
        ApiKey::Metadata,
        ApiKey::FindCoordinator,
        ApiKey::InitProducerId,
        ApiKey::Produce,
        ApiKey::EndTxn,
    ];
    let version = |key: ApiKey| ApiVersion {
        api_key: key.code(),
        min_version: *key.stable_versions().start(),
        max_version: *key.stable_versions().end(),
        ..Default::default()
    };
    ApiVersionsResponse {
        api_keys: keys.map(version).into(),
        finalized_features: vec![FinalizedFeatureKey {
            name: "transaction.version".to_owned(),
            max_version_level: 2,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn metadata() -> MetadataResponse {
    MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: HOST.to_owned(),
            port: PORT.into(),
            ..Default::default()
        }],
        topics: vec![MetadataResponseTopic {
            name: Some("t".to_owned()),
            partitions: vec![MetadataResponsePartition { leader_id: 1, ..Default::default() }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[tokio::test]
async fn a_transaction_of_which_nothing_was_taken_in_ends_without_its_coordinator() {
    let (says, mut asked) = mpsc::unbounded_channel();
    let address = HostPort { host: HOST.to_owned(), port: PORT };
    let config = ClientConfig {
        transport: Some(Arc::new(Broker(says))),
        ..ClientConfig::new(vec![address])
    };
    let client = Client::with_config(config).await.unwrap();
    let config = TransactionalConfig::new("id");
    let mut producer = client.transactional_producer(config).await.unwrap();
    producer.begin().await.unwrap().commit().await.unwrap();
    for _ in 0..2 {
        let transaction = producer.begin().await.unwrap();
        let record = Record::to("t").value("x");
        transaction.enqueue(record).await.unwrap();
        let sequence = loop {
            let (api, sequence) = asked.recv().await.unwrap();
            assert_ne!(api, ApiKey::EndTxn);
            if let Some(sequence) = sequence {
                break sequence;
            }
        };
        assert_eq!(sequence, 0, "nothing was written in this epoch");
        transaction.abort().await.unwrap();
        while let Ok((api, _)) = asked.try_recv() {
            assert_ne!(api, ApiKey::EndTxn);
        }
    }
    producer.close().await.unwrap();
}
