//! Creates each kind of thing that has a limit, as a script with a bug would.

use std::ops::Range;

use bytes::Bytes;
use odeon_model::ErrorCode;
use odeon_protocol::messages as m;
use odeon_tests::RawConnection;
use odeon_tests::node::{create_topic_request, produce_request};
use odeon_tests::process::NodeProcess;
use odeon_tests::records::batch_of;
use odeon_tests::requests::{commit_request, join_request};
use serde_json::json;

use super::{PARTITIONS, TOPIC, http};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Topics,
    GroupsWithAnOffset,
    GroupsWithLargeOffsets,
    ClassicGroups,
    ConsumerGroups,
    ShareGroups,
    StreamsGroups,
    MembersOfOneGroup,
    TransactionalIds,
    LongTransactionalIds,
    Producers,
    Schemas,
    Connectors,
    Acls,
    Users,
    Quotas,
    GroupConfigs,
}

/// An error code, and the message if the response has one.
type Outcome = (i16, Option<String>);

impl Kind {
    pub(super) const ALL: [Self; 17] = [
        Self::Connectors,
        Self::GroupsWithAnOffset,
        Self::GroupsWithLargeOffsets,
        Self::ClassicGroups,
        Self::ConsumerGroups,
        Self::ShareGroups,
        Self::StreamsGroups,
        Self::MembersOfOneGroup,
        Self::TransactionalIds,
        Self::LongTransactionalIds,
        Self::Producers,
        Self::Schemas,
        Self::Topics,
        Self::Acls,
        Self::Users,
        Self::Quotas,
        Self::GroupConfigs,
    ];

    pub(super) fn setting(self) -> &'static str {
        match self {
            Self::Topics => "odeon.limit.replicas",
            Self::TransactionalIds | Self::LongTransactionalIds => "odeon.limit.transactions.bytes",
            Self::Producers => "odeon.limit.producers",
            Self::Schemas => "odeon.registry.max.bytes",
            Self::Connectors => "odeon.limit.connectors.bytes",
            Self::Acls | Self::Users | Self::Quotas | Self::GroupConfigs => {
                "odeon.limit.metadata.bytes"
            }
            _ => "odeon.limit.groups.bytes",
        }
    }

    /// Whether one request can create many.
    pub(super) fn is_batched(self) -> bool {
        matches!(self, Self::Topics | Self::Producers) || self.setting() == Self::Acls.setting()
    }

    /// Creates the things with these numbers, and returns how many were created and whether the limit rejected any.
    pub(super) async fn create(
        self,
        node: &NodeProcess,
        connection: &mut RawConnection,
        numbers: Range<usize>,
    ) -> (usize, bool) {
        let names: Vec<String> =
            numbers.clone().map(|number| format!("{self:?}-{number}")).collect();
        let outcomes = match self {
            Self::Topics => topics(connection, &names).await,
            Self::Producers => producers(connection, numbers).await,
            Self::Acls => acls(connection, names).await,
            Self::Users => users(connection, names).await,
            Self::Quotas => quotas(connection, names).await,
            Self::GroupConfigs => group_configs(connection, names).await,
            Self::Schemas => vec![schema(node, &names[0])],
            Self::Connectors => vec![connector(node, &names[0])],
            _ => vec![self.coordinated(connection, names[0].clone()).await],
        };
        let mut rejected = outcomes.iter().filter(|(code, _)| *code != 0).peekable();
        let is_rejected = rejected.peek().is_some();
        for (code, message) in rejected {
            assert_eq!(*code, ErrorCode::PolicyViolation.code(), "{self:?}: {message:?}");
            assert!(
                message.as_ref().is_none_or(|text| text.contains(self.setting())),
                "{self:?}: {message:?}"
            );
        }
        (outcomes.iter().filter(|(code, _)| *code == 0).count(), is_rejected)
    }

    async fn coordinated(self, connection: &mut RawConnection, name: String) -> Outcome {
        let code = match self {
            Self::GroupsWithAnOffset => commit(connection, &name, 1, 0).await,
            Self::GroupsWithLargeOffsets => commit(connection, &name, PARTITIONS, 4_000).await,
            Self::ClassicGroups => {
                let mut request = join_request(&name, "", 1_800_000);
                request.session_timeout_ms = 1_800_000;
                connection.call(3, &request).await.error_code
            }
            Self::ConsumerGroups => {
                return join_consumers(connection, name, "m".to_owned(), 0).await;
            }
            Self::MembersOfOneGroup => {
                return join_consumers(connection, "one".to_owned(), name, 600).await;
            }
            Self::ShareGroups => return join_share_group(connection, name).await,
            Self::StreamsGroups => return join_streams_group(connection, name).await,
            Self::LongTransactionalIds => init(connection, name + &"x".repeat(30_000)).await,
            _ => init(connection, name).await,
        };
        (code, None)
    }
}

pub(super) async fn commit(
    connection: &mut RawConnection,
    group: &str,
    partitions: i32,
    metadata_bytes: usize,
) -> i16 {
    let mut request = commit_request(group, None, (TOPIC, 0), 1);
    let mut partition = request.topics[0].partitions.remove(0);
    partition.committed_metadata = Some("x".repeat(metadata_bytes));
    for index in 0..partitions {
        partition.partition_index = index;
        request.topics[0].partitions.push(partition.clone());
    }
    let response = connection.call(8, &request).await;
    response.topics[0].partitions.iter().map(|one| one.error_code).max().unwrap()
}

pub(super) async fn init(connection: &mut RawConnection, id: String) -> i16 {
    let request = m::InitProducerIdRequest {
        transactional_id: Some(id),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    connection.call(4, &request).await.error_code
}

/// The member also subscribes to `missing` topics with long names that do not exist.
async fn join_consumers(
    connection: &mut RawConnection,
    group_id: String,
    member_id: String,
    missing: usize,
) -> Outcome {
    let topics = (0..missing).map(|number| format!("{number:x<1000}"));
    let request = m::ConsumerGroupHeartbeatRequest {
        group_id,
        member_id,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.chain([TOPIC.to_owned()]).collect()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let response = connection.call(1, &request).await;
    (response.error_code, Some(response.error_message.unwrap_or_default()))
}

async fn join_share_group(connection: &mut RawConnection, group_id: String) -> Outcome {
    let request = m::ShareGroupHeartbeatRequest {
        group_id,
        member_id: "m".to_owned(),
        subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
        ..Default::default()
    };
    let response = connection.call(1, &request).await;
    (response.error_code, Some(response.error_message.unwrap_or_default()))
}

async fn join_streams_group(connection: &mut RawConnection, group_id: String) -> Outcome {
    use m::streams_group_heartbeat_request::{Subtopology, Topology};
    let subtopology = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec![TOPIC.to_owned()],
        ..Default::default()
    };
    let request = m::StreamsGroupHeartbeatRequest {
        group_id,
        member_id: "m".to_owned(),
        process_id: Some("p".to_owned()),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { subtopologies: vec![subtopology], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let response = connection.call(0, &request).await;
    (response.error_code, Some(response.error_message.unwrap_or_default()))
}

async fn topics(connection: &mut RawConnection, names: &[String]) -> Vec<Outcome> {
    let mut request = create_topic_request("", 1, &[]);
    request.topics =
        names.iter().flat_map(|name| create_topic_request(name, 1, &[]).topics).collect();
    let results = connection.call(7, &request).await.topics.into_iter();
    results.map(|one| (one.error_code, one.error_message)).collect()
}

/// Each producer writes to one partition.
async fn producers(connection: &mut RawConnection, numbers: Range<usize>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for chunk in Vec::from_iter(numbers).chunks(PARTITIONS as usize) {
        let mut request = produce_request(TOPIC, 0, Bytes::new());
        let data = chunk.iter().zip(0..).flat_map(|(id, partition)| {
            let batch = batch_of((1_000_000 + *id as i64, 0, 0), &["v"]);
            produce_request(TOPIC, partition, batch).topic_data.remove(0).partition_data
        });
        request.topic_data[0].partition_data = data.collect();
        let results = connection.call(9, &request).await.responses.remove(0).partition_responses;
        outcomes.extend(results.into_iter().map(|one| (one.error_code, one.error_message)));
    }
    outcomes
}

async fn acls(connection: &mut RawConnection, names: Vec<String>) -> Vec<Outcome> {
    // Allows reading the topic with this literal name.
    let creations = names.into_iter().map(|resource_name| m::create_acls_request::AclCreation {
        resource_type: 2,
        resource_name,
        resource_pattern_type: 3,
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    });
    let request = m::CreateAclsRequest { creations: creations.collect(), ..Default::default() };
    let results = connection.call(3, &request).await.results.into_iter();
    results.map(|one| (one.error_code, one.error_message)).collect()
}

async fn users(connection: &mut RawConnection, names: Vec<String>) -> Vec<Outcome> {
    let upsertions = names.into_iter().map(|name| {
        m::alter_user_scram_credentials_request::ScramCredentialUpsertion {
            name,
            mechanism: 1,
            iterations: 4_096,
            salt: Bytes::from_static(&[1; 16]),
            salted_password: Bytes::from_static(&[2; 32]),
            ..Default::default()
        }
    });
    let request = m::AlterUserScramCredentialsRequest {
        upsertions: upsertions.collect(),
        ..Default::default()
    };
    let results = connection.call(0, &request).await.results.into_iter();
    results.map(|one| (one.error_code, one.error_message)).collect()
}

async fn quotas(connection: &mut RawConnection, names: Vec<String>) -> Vec<Outcome> {
    use m::alter_client_quotas_request::{EntityData, EntryData, OpData};
    let entries = names.into_iter().map(|name| EntryData {
        entity: vec![EntityData {
            entity_type: "client-id".to_owned(),
            entity_name: Some(name),
            ..Default::default()
        }],
        ops: vec![OpData {
            key: "producer_byte_rate".to_owned(),
            value: 1e6,
            ..Default::default()
        }],
        ..Default::default()
    });
    let request = m::AlterClientQuotasRequest { entries: entries.collect(), ..Default::default() };
    let results = connection.call(1, &request).await.entries.into_iter();
    results.map(|one| (one.error_code, one.error_message)).collect()
}

async fn group_configs(connection: &mut RawConnection, names: Vec<String>) -> Vec<Outcome> {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let resources = names.into_iter().map(|resource_name| AlterConfigsResource {
        resource_type: odeon_metadata::ConfigResourceType::Group.code(),
        resource_name,
        configs: vec![AlterableConfig {
            name: "share.auto.offset.reset".to_owned(),
            value: Some("earliest".to_owned()),
            ..Default::default()
        }],
        ..Default::default()
    });
    let request =
        m::IncrementalAlterConfigsRequest { resources: resources.collect(), ..Default::default() };
    let results = connection.call(1, &request).await.responses.into_iter();
    results.map(|one| (one.error_code, one.error_message)).collect()
}

fn of_http((status, body): (u16, String)) -> Outcome {
    match status {
        200 | 201 => (0, None),
        400 | 422 => (ErrorCode::PolicyViolation.code(), Some(body)),
        _ => panic!("{status}: {body}"),
    }
}

fn schema(node: &NodeProcess, name: &str) -> Outcome {
    let schema = json!({"type": "record", "name": "r", "fields": [], "doc": name.repeat(2_000)});
    let body = json!({"schema": schema.to_string()}).to_string();
    of_http(http(node, "registry", &format!("POST /subjects/{name}/versions"), &body))
}

fn connector(node: &NodeProcess, name: &str) -> Outcome {
    let config = json!({
        "connector.class": "Datagen",
        "kafka.topic": TOPIC,
        "quickstart": "orders",
        "iterations": "1",
        "value.converter": "JsonConverter",
    });
    of_http(http(node, "connect", &format!("PUT /connectors/{name}/config"), &config.to_string()))
}
