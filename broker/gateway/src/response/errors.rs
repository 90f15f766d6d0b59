//! Finds the error codes in a response, at its top level and in its topics, partitions or other results.

use odeon_model::ErrorCode;
use odeon_protocol::messages as m;

/// The number of distinct codes that an [`ErrorSet`] can hold, from -1 upwards.
pub(crate) const CODES: usize = 192;

/// The distinct error codes of one response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ErrorSet([u64; CODES / 64]);

impl ErrorSet {
    #[inline]
    fn insert(&mut self, code: i16) {
        if code != 0 {
            let slot = usize::try_from(i32::from(code) + 1).ok();
            let slot = slot.filter(|slot| *slot < CODES).unwrap_or(0);
            self.0[slot / 64] |= 1 << (slot % 64);
        }
    }

    /// Whether the response has no error.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0 == [0; CODES / 64]
    }

    /// The codes' positions in a table of [`CODES`] entries.
    pub(crate) fn slots(self) -> impl Iterator<Item = usize> {
        (0..CODES).filter(move |slot| self.0[slot / 64] & 1 << (slot % 64) != 0)
    }

    /// The code at a position.
    pub(crate) fn code(slot: usize) -> ErrorCode {
        ErrorCode::from_code(i16::try_from(slot).map_or(-1, |slot| slot - 1))
    }
}

/// A response that can carry error codes.
pub trait ErrorCodes {
    /// The distinct codes, other than `NONE`.
    fn errors(&self) -> ErrorSet;
}

/// Each path leads through arrays to a field with an error code.
macro_rules! error_codes {
    ($($($name:ident)+: $paths:tt;)*) => { $($(error_codes!(@one $name $paths);)+)* };
    (@one $name:ident [$($($field:ident).+),+]) => {
        impl ErrorCodes for m::$name {
            fn errors(&self) -> ErrorSet {
                let (mut found, response) = (ErrorSet::default(), self);
                $(error_codes!(@visit found response $($field)+);)+
                found
            }
        }
    };
    (@visit $found:ident $item:ident $code:ident) => { $found.insert($item.$code) };
    (@visit $found:ident $item:ident $array:ident $($rest:ident)+) => {
        for item in &$item.$array {
            error_codes!(@visit $found item $($rest)+);
        }
    };
}

error_codes! {
    AddOffsetsToTxnResponse AddRaftVoterResponse ApiVersionsResponse ConsumerGroupHeartbeatResponse
    CreateDelegationTokenResponse DescribeAclsResponse DescribeClientQuotasResponse DescribeClusterResponse
    DescribeDelegationTokenResponse EndTxnResponse ExpireDelegationTokenResponse GetTelemetrySubscriptionsResponse
    HeartbeatResponse InitProducerIdResponse JoinGroupResponse ListConfigResourcesResponse ListGroupsResponse
    ListPartitionReassignmentsResponse ListTransactionsResponse PushTelemetryResponse RemoveRaftVoterResponse
    RenewDelegationTokenResponse SaslAuthenticateResponse SaslHandshakeResponse SyncGroupResponse
    StreamsGroupHeartbeatResponse UnregisterBrokerResponse: [error_code];
    DeleteRecordsResponse DescribeProducersResponse ListOffsetsResponse OffsetCommitResponse
    OffsetForLeaderEpochResponse TxnOffsetCommitResponse: [topics.partitions.error_code];
    AlterUserScramCredentialsResponse CreateAclsResponse CreatePartitionsResponse DeleteGroupsResponse
    DescribeConfigsResponse: [results.error_code];
    DescribeLogDirsResponse DescribeUserScramCredentialsResponse
    UpdateFeaturesResponse: [error_code, results.error_code];
    ShareGroupHeartbeatResponse: [error_code];
    ShareGroupDescribeResponse: [groups.error_code];
    DescribeShareGroupOffsetsResponse: [groups.error_code, groups.topics.partitions.error_code];
    AlterShareGroupOffsetsResponse: [error_code, responses.partitions.error_code];
    DeleteShareGroupOffsetsResponse: [error_code, responses.error_code];
    AlterConfigsResponse DeleteTopicsResponse IncrementalAlterConfigsResponse: [responses.error_code];
    AlterPartitionReassignmentsResponse FetchResponse: [error_code, responses.partitions.error_code];
    DescribeQuorumResponse OffsetDeleteResponse: [error_code, topics.partitions.error_code];
    ConsumerGroupDescribeResponse DescribeGroupsResponse StreamsGroupDescribeResponse: [groups.error_code];
    AddPartitionsToTxnResponse: [
        error_code,
        results_by_transaction.topic_results.results_by_partition.partition_error_code,
        results_by_topic_v3_and_below.results_by_partition.partition_error_code
    ];
    ShareAcknowledgeResponse: [error_code, responses.partitions.error_code];
    ShareFetchResponse: [error_code, responses.partitions.error_code, responses.partitions.acknowledge_error_code];
    AlterClientQuotasResponse: [entries.error_code];
    AlterReplicaLogDirsResponse: [results.partitions.error_code];
    CreateTopicsResponse: [topics.error_code];
    DeleteAclsResponse: [filter_results.error_code, filter_results.matching_acls.error_code];
    DescribeTopicPartitionsResponse: [topics.error_code, topics.partitions.error_code];
    DescribeTransactionsResponse: [transaction_states.error_code];
    ElectLeadersResponse: [error_code, replica_election_results.partition_result.error_code];
    FindCoordinatorResponse: [error_code, coordinators.error_code];
    LeaveGroupResponse: [error_code, members.error_code];
    MetadataResponse: [error_code, topics.error_code, topics.partitions.error_code];
    OffsetFetchResponse: [
        error_code, topics.partitions.error_code, groups.error_code, groups.topics.partitions.error_code
    ];
    ProduceResponse: [responses.partition_responses.error_code];
    WriteTxnMarkersResponse: [markers.topics.partitions.error_code];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_has_a_slot_of_its_own() {
        for code in ErrorCode::ALL.iter().filter(|code| code.is_error()) {
            let mut set = ErrorSet::default();
            set.insert(code.code());
            set.insert(0);
            let found: Vec<_> = set.slots().map(ErrorSet::code).collect();
            assert_eq!(found, [*code]);
        }
    }
}
