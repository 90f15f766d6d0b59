//! The table of the APIs that a node serves, and which listener serves which.
//!
//! An API that is not in the table is neither advertised nor accepted. Each row names the API key, the module in
//! [`handlers`] and the request type. Kafka's message schemas determine whether a controller listener serves the API.

use std::ops::RangeInclusive;

use odeon_protocol::{ApiKey, messages as m};

use crate::dispatch::{Handling, Outcome, Request, Running, run};
use crate::handlers;
use crate::response::Response;

/// Whether a listener serves a node's broker or its controller (KIP-919).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerRole {
    /// A listener for clients and other brokers.
    Broker,
    /// A listener that is named in `controller.listener.names`.
    Controller,
}

impl ListenerRole {
    /// The versions of an API that a listener with this role serves, or `None` if it does not serve the API.
    pub fn versions_of(self, api: ApiKey) -> Option<RangeInclusive<i16>> {
        let served = match (self, api) {
            (Self::Broker, _) => true,
            // Kafka's controllers replicate the metadata log with Fetch. Ours use the mesh.
            (Self::Controller, ApiKey::Fetch) => false,
            // A node of release 0.1.0-alpha sends Metadata before it asks a bootstrap server for the voters.
            (Self::Controller, ApiKey::Metadata) => true,
            (Self::Controller, _) => api.is_controller_api(),
        };
        versions_of(api).filter(|_| served)
    }
}

/// Makes [`APIS`] and [`route`] from one list.
macro_rules! apis {
    ($($key:ident $module:ident $request:ident;)*) => {
        /// Every API that is served, with its versions, except Produce, which [`crate::dispatch`] starts itself.
        pub const APIS: &[(ApiKey, RangeInclusive<i16>)] =
            &[$((ApiKey::$key, handlers::$module::VERSIONS)),*];

        /// Starts the handler of a request.
        pub(crate) fn route(request: Request) -> Running {
            match request.api {
                $(ApiKey::$key => run(request, |context, body, limits| {
                    let body: m::$request = body.read(limits, context.api_version)?;
                    let handling: Handling<'_> = Box::pin(async move {
                        let response = handlers::$module::handle(context, body).await;
                        Box::new(response) as Box<dyn Response>
                    });
                    Ok(handling)
                }),)*
                // `parse` lets only served APIs through.
                _ => Box::pin(async { Outcome::Close }),
            }
        }
    };
}

apis! {
    Fetch fetch FetchRequest;
    ListOffsets list_offsets ListOffsetsRequest;
    Metadata metadata MetadataRequest;
    OffsetCommit offset_commit OffsetCommitRequest;
    OffsetFetch offset_fetch OffsetFetchRequest;
    FindCoordinator find_coordinator FindCoordinatorRequest;
    JoinGroup join_group JoinGroupRequest;
    Heartbeat heartbeat HeartbeatRequest;
    LeaveGroup leave_group LeaveGroupRequest;
    SyncGroup sync_group SyncGroupRequest;
    DescribeGroups describe_groups DescribeGroupsRequest;
    ListGroups list_groups ListGroupsRequest;
    ApiVersions api_versions ApiVersionsRequest;
    CreateTopics create_topics CreateTopicsRequest;
    DeleteTopics delete_topics DeleteTopicsRequest;
    DeleteRecords delete_records DeleteRecordsRequest;
    InitProducerId init_producer_id InitProducerIdRequest;
    OffsetForLeaderEpoch offset_for_leader_epoch OffsetForLeaderEpochRequest;
    AddPartitionsToTxn add_partitions_to_txn AddPartitionsToTxnRequest;
    AddOffsetsToTxn add_offsets_to_txn AddOffsetsToTxnRequest;
    EndTxn end_txn EndTxnRequest;
    WriteTxnMarkers write_txn_markers WriteTxnMarkersRequest;
    TxnOffsetCommit txn_offset_commit TxnOffsetCommitRequest;
    DescribeAcls describe_acls DescribeAclsRequest;
    CreateAcls create_acls CreateAclsRequest;
    DeleteAcls delete_acls DeleteAclsRequest;
    DescribeConfigs describe_configs DescribeConfigsRequest;
    AlterConfigs alter_configs AlterConfigsRequest;
    AlterReplicaLogDirs alter_replica_log_dirs AlterReplicaLogDirsRequest;
    DescribeLogDirs describe_log_dirs DescribeLogDirsRequest;
    CreatePartitions create_partitions CreatePartitionsRequest;
    DeleteGroups delete_groups DeleteGroupsRequest;
    ElectLeaders elect_leaders ElectLeadersRequest;
    IncrementalAlterConfigs incremental_alter_configs IncrementalAlterConfigsRequest;
    AlterPartitionReassignments alter_partition_reassignments AlterPartitionReassignmentsRequest;
    ListPartitionReassignments list_partition_reassignments ListPartitionReassignmentsRequest;
    OffsetDelete offset_delete OffsetDeleteRequest;
    DescribeClientQuotas describe_client_quotas DescribeClientQuotasRequest;
    AlterClientQuotas alter_client_quotas AlterClientQuotasRequest;
    SaslHandshake sasl_handshake SaslHandshakeRequest;
    SaslAuthenticate sasl_authenticate SaslAuthenticateRequest;
    CreateDelegationToken create_delegation_token CreateDelegationTokenRequest;
    RenewDelegationToken renew_delegation_token RenewDelegationTokenRequest;
    ExpireDelegationToken expire_delegation_token ExpireDelegationTokenRequest;
    DescribeDelegationToken describe_delegation_token DescribeDelegationTokenRequest;
    DescribeUserScramCredentials describe_user_scram_credentials DescribeUserScramCredentialsRequest;
    AlterUserScramCredentials alter_user_scram_credentials AlterUserScramCredentialsRequest;
    DescribeQuorum describe_quorum DescribeQuorumRequest;
    UpdateFeatures update_features UpdateFeaturesRequest;
    DescribeCluster describe_cluster DescribeClusterRequest;
    DescribeProducers describe_producers DescribeProducersRequest;
    UnregisterBroker unregister_broker UnregisterBrokerRequest;
    ShareGroupHeartbeat share_group_heartbeat ShareGroupHeartbeatRequest;
    ShareGroupDescribe share_group_describe ShareGroupDescribeRequest;
    DescribeShareGroupOffsets describe_share_group_offsets DescribeShareGroupOffsetsRequest;
    AlterShareGroupOffsets alter_share_group_offsets AlterShareGroupOffsetsRequest;
    DeleteShareGroupOffsets delete_share_group_offsets DeleteShareGroupOffsetsRequest;
    ConsumerGroupHeartbeat consumer_group_heartbeat ConsumerGroupHeartbeatRequest;
    ConsumerGroupDescribe consumer_group_describe ConsumerGroupDescribeRequest;
    StreamsGroupHeartbeat streams_group_heartbeat StreamsGroupHeartbeatRequest;
    StreamsGroupDescribe streams_group_describe StreamsGroupDescribeRequest;
    DescribeTransactions describe_transactions DescribeTransactionsRequest;
    ListTransactions list_transactions ListTransactionsRequest;
    GetTelemetrySubscriptions get_telemetry_subscriptions GetTelemetrySubscriptionsRequest;
    PushTelemetry push_telemetry PushTelemetryRequest;
    ListConfigResources list_config_resources ListConfigResourcesRequest;
    DescribeTopicPartitions describe_topic_partitions DescribeTopicPartitionsRequest;
    ShareFetch share_fetch ShareFetchRequest;
    ShareAcknowledge share_acknowledge ShareAcknowledgeRequest;
    AddRaftVoter add_raft_voter AddRaftVoterRequest;
    RemoveRaftVoter remove_raft_voter RemoveRaftVoterRequest;
}

/// The versions of an API that are served, `None` when the API is not.
pub fn versions_of(api: ApiKey) -> Option<RangeInclusive<i16>> {
    if api == ApiKey::Produce {
        return Some(handlers::produce::VERSIONS);
    }
    APIS.iter().find(|(key, _)| *key == api).map(|(_, versions)| versions.clone())
}
