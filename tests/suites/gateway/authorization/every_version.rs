//! Every advertised API in every version, sent by a user to whom the ACLs allow nothing.
//!
//! `security::sasl` sends them all without a login.

use std::collections::BTreeSet;

use odeon_model::ErrorCode::{
    self, ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed,
    TransactionalIdAuthorizationFailed,
};
use odeon_model::acl::AclFilter;
use odeon_protocol::ApiKey;
use odeon_protocol::messages::ApiVersionsRequest;
use odeon_tests::raw::{RESPONSE_TIMEOUT, Reply};

use crate::gateway::samples::{self, GROUP, Sample, TOPIC, World};
use crate::security::acls::{allow_everything, with_acls};

/// What a user without rights gets.
#[derive(Debug, Clone, Copy)]
enum Expected {
    /// This error, and no other.
    Rejected(ErrorCode),
    /// A listing without entries.
    Empty,
    /// The API needs no right.
    Served,
}

fn expected(key: ApiKey, version: i16) -> Option<Expected> {
    use ApiKey::*;
    let code = match key {
        SaslHandshake
        | SaslAuthenticate
        | ApiVersions
        | DescribeCluster
        | GetTelemetrySubscriptions
        | PushTelemetry => {
            return Some(Expected::Served);
        }
        ListGroups | ListTransactions => return Some(Expected::Empty),
        // These versions have no error code.
        DescribeLogDirs if version < 3 => return Some(Expected::Empty),
        Produce
        | Fetch
        | ListOffsets
        | Metadata
        | OffsetForLeaderEpoch
        | CreateTopics
        | DeleteTopics
        | DeleteRecords
        | CreatePartitions
        | DescribeProducers
        | DescribeTopicPartitions
        | DescribeConfigs
        | AlterConfigs
        | IncrementalAlterConfigs => TopicAuthorizationFailed,
        OffsetCommit
        | OffsetFetch
        | OffsetDelete
        | ShareGroupHeartbeat
        | ShareGroupDescribe
        | DescribeShareGroupOffsets
        | AlterShareGroupOffsets
        | DeleteShareGroupOffsets
        | FindCoordinator
        | ShareFetch
        | ShareAcknowledge
        | JoinGroup
        | Heartbeat
        | LeaveGroup
        | SyncGroup
        | DescribeGroups
        | DeleteGroups
        | StreamsGroupHeartbeat
        | StreamsGroupDescribe
        | ConsumerGroupHeartbeat
        | ConsumerGroupDescribe => GroupAuthorizationFailed,
        AddPartitionsToTxn if version >= 4 => ClusterAuthorizationFailed,
        AddPartitionsToTxn | AddOffsetsToTxn | EndTxn | TxnOffsetCommit | DescribeTransactions => {
            TransactionalIdAuthorizationFailed
        }
        InitProducerId
        | WriteTxnMarkers
        | DescribeAcls
        | CreateAcls
        | DeleteAcls
        | AlterReplicaLogDirs
        | DescribeLogDirs
        | ElectLeaders
        | AlterPartitionReassignments
        | ListPartitionReassignments
        | DescribeClientQuotas
        | AlterClientQuotas
        | DescribeQuorum
        | UpdateFeatures
        | UnregisterBroker
        | ListConfigResources
        | AddRaftVoter
        | RemoveRaftVoter => ClusterAuthorizationFailed,
        DescribeUserScramCredentials | AlterUserScramCredentials => ClusterAuthorizationFailed,
        CreateDelegationToken
        | RenewDelegationToken
        | ExpireDelegationToken
        | DescribeDelegationToken => ErrorCode::DelegationTokenRequestNotAllowed,
        _ => return None,
    };
    Some(Expected::Rejected(code))
}

/// The errors at any depth of a response, from its `Debug` form.
fn errors(response: &str) -> Vec<ErrorCode> {
    let codes = response.split("error_code: ").skip(1).map(|rest| {
        let number = rest.split([',', ' ']).next().unwrap();
        ErrorCode::from_code(number.parse().unwrap())
    });
    codes.filter(|code| code.is_error()).collect()
}

fn is_as_expected(sample: &Sample, expected: Expected, response: &str) -> bool {
    let errors = errors(response);
    let is_denial = |code: &ErrorCode| code.name().ends_with("AUTHORIZATION_FAILED");
    match expected {
        // The samples for configs also name the cluster and a group.
        Expected::Rejected(code) if sample.key.name().ends_with("Configs") => {
            errors.contains(&code) && errors.iter().all(is_denial)
        }
        Expected::Rejected(code) => !errors.is_empty() && errors.iter().all(|one| *one == code),
        Expected::Empty => errors.is_empty() && !response.contains('"'),
        Expected::Served => !errors.iter().any(is_denial) && !response.contains(TOPIC),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_api_in_every_version_rejects_a_user_without_rights() {
    let node = with_acls().start().await;
    let handle = node.node.handle().clone();
    let controller = &handle.controller;
    controller.create_acls(allow_everything()).await.unwrap();
    let world = World::make(&node).await;
    let all = vec![AclFilter::default()];
    controller.delete_acls(all).await.unwrap();
    let before = handle.image.get();

    let (mut failures, mut checked) = (Vec::new(), BTreeSet::new());
    let mut connection = node.connect().await;
    for sample in samples::all(&world) {
        let Some(expected) = expected(sample.key, sample.version) else {
            panic!("{} has no row", sample.key.name());
        };
        connection.send_bytes(&sample.frame).await;
        let Reply::Frame(frame) = connection.receive(RESPONSE_TIMEOUT).await else {
            panic!("{sample}: no response");
        };
        let response = (sample.decode)(frame, sample.version).unwrap();
        // The other samples may be invalid in other ways. They must only change nothing.
        if sample.label == "sensible" {
            checked.insert((sample.key as i16, sample.version));
            if !is_as_expected(&sample, expected, &response) {
                failures.push(format!("{sample}: expected {expected:?}, got {response}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    let advertised = connection.call(0, &ApiVersionsRequest::default()).await;
    for api in advertised.api_keys {
        // Versions 0 to 2 of Produce are advertised for librdkafka, but not served.
        let first = if api.api_key == 0 { 3 } else { api.min_version };
        for version in first..=api.max_version {
            let key = api.api_key;
            assert!(checked.contains(&(key, version)), "API {key} v{version}");
        }
    }
    let mut after = (*handle.image.get()).clone();
    after.set_position(before.position());
    assert!(after == *before, "a rejected request changed the metadata");
    controller.create_acls(allow_everything()).await.unwrap();
    for (partition, end) in [(0, 9), (1, 0)] {
        let request = odeon_tests::node::list_offset_request(TOPIC, partition, -1);
        let response = connection.call(7, &request).await;
        assert_eq!(response.topics[0].partitions[0].offset, end);
    }
    let groups = odeon_protocol::messages::ListGroupsRequest::default();
    let groups = connection.call(4, &groups).await.groups;
    let groups: Vec<_> = groups.iter().map(|one| &one.group_id).collect();
    assert_eq!(groups, [GROUP]);
    node.stop().await;
}
