//! The rows of the cluster-wide APIs.

use odeon_gateway::Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use odeon_model::ErrorCode::{
    ClusterAuthorizationFailed, DelegationTokenRequestNotAllowed, IllegalSaslState,
};
use odeon_protocol::messages as m;
use odeon_protocol::messages::{alter_client_quotas_request, elect_leaders_request};

use super::rows::{CHANGES, READS};
use super::{Names, On, Table};

/// The APIs that need Alter or Describe on the cluster.
pub(super) async fn rows(t: &mut Table) {
    let (failed, alter) = (ClusterAuthorizationFailed, [(Alter, On::Cluster)]);
    let make = |n: Names| m::ElectLeadersRequest {
        topic_partitions: Some(vec![elect_leaders_request::TopicPartitions {
            topic: n.topic.to_owned(),
            partitions: vec![0],
            ..Default::default()
        }]),
        ..Default::default()
    };
    let codes = |a: &m::ElectLeadersResponse| vec![a.error_code];
    t.row((2, CHANGES), make, codes, failed, &alter).await;
    let each = |a: &m::ElectLeadersResponse| {
        let topics = a.replica_election_results.iter();
        let all = topics.flat_map(|topic| &topic.partition_result);
        all.map(|partition| partition.error_code).collect()
    };
    t.row((0, CHANGES), make, each, failed, &alter).await;
    let make = |n: Names| crate::gateway::samples::move_to("/nowhere", n.topic);
    let codes = |a: &m::AlterReplicaLogDirsResponse| vec![a.results[0].partitions[0].error_code];
    t.row((2, READS), make, codes, failed, &alter).await;
    let make = |n: Names| crate::gateway::samples::reassign(n.topic);
    let codes = |a: &m::AlterPartitionReassignmentsResponse| vec![a.error_code];
    t.row((1, CHANGES), make, codes, failed, &alter).await;
    let make =
        |_: Names| m::ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
    let codes = |a: &m::ListPartitionReassignmentsResponse| vec![a.error_code];
    let describe = [(Describe, On::Cluster)];
    t.row((0, READS), make, codes, failed, &describe).await;
    let make = |_: Names| m::UnregisterBrokerRequest { broker_id: 99, ..Default::default() };
    let codes = |a: &m::UnregisterBrokerResponse| vec![a.error_code];
    t.row((0, READS), make, codes, failed, &alter).await;
    let make = |_: Names| m::UpdateFeaturesRequest::default();
    let codes = |a: &m::UpdateFeaturesResponse| vec![a.error_code];
    t.row((2, READS), make, codes, failed, &alter).await;
    let make = |_: Names| m::AddRaftVoterRequest { cluster_id: None, ..Default::default() };
    let codes = |a: &m::AddRaftVoterResponse| vec![a.error_code];
    t.row((1, READS), make, codes, failed, &alter).await;
    let make = |_: Names| m::RemoveRaftVoterRequest { cluster_id: None, ..Default::default() };
    let codes = |a: &m::RemoveRaftVoterResponse| vec![a.error_code];
    t.row((0, READS), make, codes, failed, &alter).await;
    let make = |_: Names| m::DescribeUserScramCredentialsRequest::default();
    let codes = |a: &m::DescribeUserScramCredentialsResponse| vec![a.error_code];
    t.row((0, READS), make, codes, failed, &describe).await;
    let make = |n: Names| crate::gateway::samples::delete_user(n.group);
    let codes = |a: &m::AlterUserScramCredentialsResponse| vec![a.results[0].error_code];
    t.row((0, READS), make, codes, failed, &alter).await;
    logins(t).await;
    configured(t).await;
    acls(t).await;
}

async fn acls(t: &mut Table) {
    use crate::gateway::samples::acls::{create, delete, describe};
    let (failed, alter) = (ClusterAuthorizationFailed, [(Alter, On::Cluster)]);
    let codes = |a: &m::DescribeAclsResponse| vec![a.error_code];
    let checked = [(Describe, On::Cluster)];
    t.row((3, READS), |n| describe(n.topic), codes, failed, &checked).await;
    let codes = |a: &m::CreateAclsResponse| vec![a.results[0].error_code];
    t.row((3, CHANGES), |n| create(n.topic), codes, failed, &alter).await;
    let codes = |a: &m::DeleteAclsResponse| vec![a.filter_results[0].error_code];
    t.row((3, CHANGES), |n| delete(n.topic), codes, failed, &alter).await;
}

/// The APIs that an anonymous client may not use, regardless of the authorizer.
async fn logins(t: &mut Table) {
    let make = |_: Names| m::SaslHandshakeRequest::default();
    t.row((1, READS), make, |a| vec![a.error_code], IllegalSaslState, &[]).await;
    let make = |_: Names| m::SaslAuthenticateRequest::default();
    t.row((2, READS), make, |a| vec![a.error_code], IllegalSaslState, &[]).await;
    let failed = DelegationTokenRequestNotAllowed;
    let make = |_: Names| m::CreateDelegationTokenRequest::default();
    t.row((3, READS), make, |a| vec![a.error_code], failed, &[]).await;
    let make = |_: Names| m::RenewDelegationTokenRequest::default();
    t.row((2, READS), make, |a| vec![a.error_code], failed, &[]).await;
    let make = |_: Names| m::ExpireDelegationTokenRequest::default();
    t.row((2, READS), make, |a| vec![a.error_code], failed, &[]).await;
    let make = |_: Names| m::DescribeDelegationTokenRequest::default();
    t.row((3, READS), make, |a| vec![a.error_code], failed, &[]).await;
}

/// The APIs that need DescribeConfigs or AlterConfigs on the cluster.
async fn configured(t: &mut Table) {
    let (failed, describe) = (ClusterAuthorizationFailed, [(DescribeConfigs, On::Cluster)]);
    let make = |_: Names| m::DescribeClientQuotasRequest::default();
    let codes = |a: &m::DescribeClientQuotasResponse| vec![a.error_code];
    t.row((1, READS), make, codes, failed, &describe).await;
    let make = |_: Names| m::ListConfigResourcesRequest::default();
    let codes = |a: &m::ListConfigResourcesResponse| vec![a.error_code];
    t.row((1, READS), make, codes, failed, &describe).await;
    let make = |_: Names| m::AlterClientQuotasRequest {
        entries: vec![alter_client_quotas_request::EntryData::default()],
        ..Default::default()
    };
    let codes = |a: &m::AlterClientQuotasResponse| vec![a.entries[0].error_code];
    let alter = [(AlterConfigs, On::Cluster)];
    t.row((1, READS), make, codes, failed, &alter).await;
}
