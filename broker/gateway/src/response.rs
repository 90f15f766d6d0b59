//! What quotas and counters need of every response.

use odeon_protocol::messages as m;
use odeon_schema::Message;

pub(crate) mod errors;

pub use errors::{ErrorCodes, ErrorSet};

/// The bytes of a message at most. A string of the protocol holds 32,767.
const MESSAGE_BYTES: usize = 1_024;

/// A message for people, cut off where it repeats too much of what the client sent.
pub fn brief(mut message: String) -> String {
    if message.len() > MESSAGE_BYTES {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES));
        message.push_str("...");
    }
    message
}

/// A response as quotas and counters see it.
pub trait Response: Message + ErrorCodes {
    /// Tells the client how long it must wait. A response without that field says nothing; its
    /// connection is muted all the same.
    fn set_throttle_time_ms(&mut self, throttle_time_ms: i32);

    /// Bytes of the records that it carries.
    fn record_bytes(&self) -> u64;
}

macro_rules! responses {
    ($($name:ident: $($field:ident)*;)*) => {$(
        impl Response for m::$name {
            fn set_throttle_time_ms(&mut self, throttle_time_ms: i32) {
                let _ = throttle_time_ms;
                $(responses!(set $field self throttle_time_ms);)*
            }

            fn record_bytes(&self) -> u64 {
                let parts: &[u64] = &[$(responses!(bytes $field self)),*];
                parts.iter().sum()
            }
        }
    )*};
    (set throttle $self:ident $value:ident) => { $self.throttle_time_ms = $value; };
    (set records $self:ident $value:ident) => {};
    (bytes throttle $self:ident) => { 0 };
    (bytes records $self:ident) => {{
        let partitions = $self.responses.iter().flat_map(|topic| &topic.partitions);
        let records = partitions.filter_map(|partition| partition.records.as_ref());
        records.map(|records| records.len() as u64).sum::<u64>()
    }};
}

responses! {
    ApiVersionsResponse: throttle;
    MetadataResponse: throttle;
    ProduceResponse: throttle;
    FetchResponse: throttle records;
    ShareFetchResponse: throttle records;
    ShareAcknowledgeResponse: throttle;
    ListOffsetsResponse: throttle;
    OffsetForLeaderEpochResponse: throttle;
    CreateTopicsResponse: throttle;
    DeleteTopicsResponse: throttle;
    CreatePartitionsResponse: throttle;
    DeleteRecordsResponse: throttle;
    DescribeConfigsResponse: throttle;
    IncrementalAlterConfigsResponse: throttle;
    AlterConfigsResponse: throttle;
    DescribeAclsResponse: throttle;
    CreateAclsResponse: throttle;
    DeleteAclsResponse: throttle;
    DescribeClientQuotasResponse: throttle;
    AlterClientQuotasResponse: throttle;
    ListConfigResourcesResponse: throttle;
    GetTelemetrySubscriptionsResponse: throttle;
    PushTelemetryResponse: throttle;
    DescribeClusterResponse: throttle;
    DescribeTopicPartitionsResponse: throttle;
    AlterReplicaLogDirsResponse: throttle;
    DescribeLogDirsResponse: throttle;
    DescribeProducersResponse: throttle;
    DescribeQuorumResponse: ;
    ElectLeadersResponse: throttle;
    AlterPartitionReassignmentsResponse: throttle;
    ListPartitionReassignmentsResponse: throttle;
    UnregisterBrokerResponse: throttle;
    UpdateFeaturesResponse: throttle;
    AddRaftVoterResponse: throttle;
    RemoveRaftVoterResponse: throttle;
    SaslHandshakeResponse: ;
    SaslAuthenticateResponse: ;
    CreateDelegationTokenResponse: throttle;
    RenewDelegationTokenResponse: throttle;
    ExpireDelegationTokenResponse: throttle;
    DescribeDelegationTokenResponse: throttle;
    DescribeUserScramCredentialsResponse: throttle;
    AlterUserScramCredentialsResponse: throttle;
    InitProducerIdResponse: throttle;
    AddPartitionsToTxnResponse: throttle;
    AddOffsetsToTxnResponse: throttle;
    EndTxnResponse: throttle;
    WriteTxnMarkersResponse: ;
    TxnOffsetCommitResponse: throttle;
    DescribeTransactionsResponse: throttle;
    ListTransactionsResponse: throttle;
    FindCoordinatorResponse: throttle;
    JoinGroupResponse: throttle;
    SyncGroupResponse: throttle;
    HeartbeatResponse: throttle;
    LeaveGroupResponse: throttle;
    ShareGroupHeartbeatResponse: throttle;
    ShareGroupDescribeResponse: throttle;
    DescribeShareGroupOffsetsResponse: throttle;
    AlterShareGroupOffsetsResponse: throttle;
    DeleteShareGroupOffsetsResponse: throttle;
    StreamsGroupHeartbeatResponse: throttle;
    StreamsGroupDescribeResponse: throttle;
    ConsumerGroupHeartbeatResponse: throttle;
    ConsumerGroupDescribeResponse: throttle;
    OffsetCommitResponse: throttle;
    OffsetFetchResponse: throttle;
    OffsetDeleteResponse: throttle;
    DescribeGroupsResponse: throttle;
    ListGroupsResponse: throttle;
    DeleteGroupsResponse: throttle;
}
