//! The operations that all responses have, so that the code that sends them is not generic.

use std::any::Any;

use bytes::Bytes;
use odeon_protocol::{ApiKey, EncodeError, encode_response, messages as m};

use crate::local::Value;

pub(crate) mod errors;

pub use errors::{ErrorCodes, ErrorSet};

/// The length limit of an error message. A string of the protocol holds at most 32,767 bytes.
const MESSAGE_BYTES: usize = 1_024;

/// Truncates an error message, which may quote long input from the client.
pub fn brief(mut message: String) -> String {
    if message.len() > MESSAGE_BYTES {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES));
        message.push_str("...");
    }
    message
}

/// The response of any API.
pub trait Response: ErrorCodes + Any + Send {
    /// Sets how long the client must wait, if the response has that field. The connection is muted in either case.
    fn set_throttle_time_ms(&mut self, throttle_time_ms: i32);

    /// Encodes the response's frame, as segments to write in order.
    ///
    /// # Errors
    /// The version cannot carry the response.
    fn to_frame(
        &self,
        correlation_id: i32,
        api: ApiKey,
        version: i16,
    ) -> Result<Vec<Bytes>, EncodeError>;

    /// Moves the response out for a client in this process, and leaves an empty one.
    fn take_value(&mut self) -> Value;

    /// The size of the records in the response.
    fn record_bytes(&self) -> u64;
}

macro_rules! responses {
    ($($name:ident: $($field:ident)*;)*) => {$(
        impl Response for m::$name {
            fn set_throttle_time_ms(&mut self, throttle_time_ms: i32) {
                let _ = throttle_time_ms;
                $(responses!(set $field self throttle_time_ms);)*
            }

            fn to_frame(&self, correlation_id: i32, api: ApiKey, version: i16) -> Result<Vec<Bytes>, EncodeError> {
                encode_response(correlation_id, api, version, self)
            }

            fn take_value(&mut self) -> Value {
                Box::new(std::mem::take(self))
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
