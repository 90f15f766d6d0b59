//! Fields that many responses have, for code that handles any API.

use std::any::Any;
use std::time::Duration;

use odeon_protocol::messages as m;

/// Returns how long the client must wait before its next request on the same connection (KIP-219).
pub(crate) fn throttle_time(response: &dyn Any) -> Duration {
    macro_rules! throttled {
        ($($name:ident)*) => {$(
            if let Some(response) = response.downcast_ref::<m::$name>() {
                return Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
            }
        )*};
    }
    throttled! {
        ProduceResponse FetchResponse ListOffsetsResponse MetadataResponse OffsetCommitResponse OffsetFetchResponse
        FindCoordinatorResponse JoinGroupResponse HeartbeatResponse LeaveGroupResponse SyncGroupResponse
        DescribeGroupsResponse ListGroupsResponse ApiVersionsResponse CreateTopicsResponse DeleteTopicsResponse
        DeleteRecordsResponse InitProducerIdResponse OffsetForLeaderEpochResponse AddPartitionsToTxnResponse
        AddOffsetsToTxnResponse EndTxnResponse TxnOffsetCommitResponse DescribeAclsResponse CreateAclsResponse
        DeleteAclsResponse DescribeConfigsResponse AlterConfigsResponse AlterReplicaLogDirsResponse
        DescribeLogDirsResponse CreatePartitionsResponse CreateDelegationTokenResponse RenewDelegationTokenResponse
        ExpireDelegationTokenResponse DescribeDelegationTokenResponse DeleteGroupsResponse ElectLeadersResponse
        IncrementalAlterConfigsResponse AlterPartitionReassignmentsResponse ListPartitionReassignmentsResponse
        OffsetDeleteResponse DescribeClientQuotasResponse AlterClientQuotasResponse
        DescribeUserScramCredentialsResponse AlterUserScramCredentialsResponse UpdateFeaturesResponse
        DescribeClusterResponse DescribeProducersResponse UnregisterBrokerResponse DescribeTransactionsResponse
        ListTransactionsResponse ConsumerGroupHeartbeatResponse ConsumerGroupDescribeResponse
        GetTelemetrySubscriptionsResponse PushTelemetryResponse ListConfigResourcesResponse
        DescribeTopicPartitionsResponse ShareGroupHeartbeatResponse ShareGroupDescribeResponse ShareFetchResponse
        ShareAcknowledgeResponse AddRaftVoterResponse RemoveRaftVoterResponse StreamsGroupHeartbeatResponse
        StreamsGroupDescribeResponse DescribeShareGroupOffsetsResponse AlterShareGroupOffsetsResponse
        DeleteShareGroupOffsetsResponse
    }
    Duration::ZERO
}

/// Returns the broker's error message from a coordinator's or the controller's response. If the response has a
/// result for each resource, it is the first of their messages.
pub(crate) fn error_message(response: &dyn Any) -> Option<String> {
    macro_rules! messages {
        ($($name:ident $(.$results:ident)?,)*) => {$(
            if let Some(response) = response.downcast_ref::<m::$name>() {
                return messages!(@of response $($results)?);
            }
        )*};
        (@of $response:ident) => { $response.error_message.clone() };
        (@of $response:ident $results:ident) => {
            $response.$results.iter().find_map(|result| result.error_message.clone())
        };
    }
    messages! {
        AlterClientQuotasResponse.entries,
        AlterPartitionReassignmentsResponse,
        AlterUserScramCredentialsResponse.results,
        ConsumerGroupDescribeResponse.groups,
        ConsumerGroupHeartbeatResponse,
        CreateAclsResponse.results,
        CreatePartitionsResponse.results,
        CreateTopicsResponse.topics,
        DeleteAclsResponse.filter_results,
        DeleteGroupsResponse.results,
        DeleteTopicsResponse.responses,
        DescribeGroupsResponse.groups,
        IncrementalAlterConfigsResponse.responses,
        StreamsGroupDescribeResponse.groups,
        ShareGroupHeartbeatResponse,
        UnregisterBrokerResponse,
    }
    None
}

#[cfg(test)]
mod tests {
    use odeon_protocol::for_each_api;

    use super::*;

    /// Fails when a regenerated protocol has a new response with a throttle time.
    #[test]
    fn every_response_with_a_throttle_time_is_listed() {
        let source = include_str!("response.rs");
        let listed: Vec<_> = source.split_whitespace().collect();
        macro_rules! check {
            ($(($key:ident, $request:ident, $response:ident),)*) => {$(
                let has_field = format!("{:?}", m::$response::default()).contains("throttle_time_ms");
                assert!(!has_field || listed.contains(&stringify!($response)), stringify!($response));
            )*};
        }
        for_each_api!(check);
    }

    #[test]
    fn a_negative_throttle_time_is_ignored() {
        for (throttle_time_ms, expected_ms) in [(250, 250), (-1, 0)] {
            let response = m::HeartbeatResponse { throttle_time_ms, ..Default::default() };
            assert_eq!(throttle_time(&response), Duration::from_millis(expected_ms));
        }
    }
}
