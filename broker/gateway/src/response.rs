//! What quotas and counters need of every response.

use odeon_protocol::messages as m;
use odeon_schema::Message;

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
pub trait Response: Message {
    /// Tells the client how long it must wait. A response without that field says nothing; its
    /// connection is muted all the same.
    fn set_throttle_time_ms(&mut self, throttle_time_ms: i32);

    /// Whether it tells of an error: of the whole, or of a topic or partition where those matter most.
    fn has_error(&self) -> bool;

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

            fn has_error(&self) -> bool {
                let found: &[bool] = &[$(responses!(failed $field self)),*];
                found.contains(&true)
            }

            fn record_bytes(&self) -> u64 {
                let parts: &[u64] = &[$(responses!(bytes $field self)),*];
                parts.iter().sum()
            }
        }
    )*};
    (set throttle $self:ident $value:ident) => { $self.throttle_time_ms = $value; };
    (set error $self:ident $value:ident) => {};
    (set records $self:ident $value:ident) => {};
    (set parts $self:ident $value:ident) => {};
    (failed throttle $self:ident) => { false };
    (failed error $self:ident) => { $self.error_code != 0 };
    (failed records $self:ident) => { false };
    (failed parts $self:ident) => { $self.any_failed() };
    (bytes throttle $self:ident) => { 0 };
    (bytes error $self:ident) => { 0 };
    (bytes records $self:ident) => { fetched_bytes($self) };
    (bytes parts $self:ident) => { 0 };
}

/// A response that tells errors of its partitions.
trait Parts {
    fn any_failed(&self) -> bool;
}

macro_rules! parts {
    ($($name:ident: $topics:ident $partitions:ident;)*) => {$(
        impl Parts for m::$name {
            fn any_failed(&self) -> bool {
                let mut parts = self.$topics.iter().flat_map(|topic| &topic.$partitions);
                parts.any(|part| part.error_code != 0)
            }
        }
    )*};
}

parts! {
    ProduceResponse: responses partition_responses;
    FetchResponse: responses partitions;
    ListOffsetsResponse: topics partitions;
    OffsetCommitResponse: topics partitions;
    TxnOffsetCommitResponse: topics partitions;
}

fn fetched_bytes(response: &m::FetchResponse) -> u64 {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let records = partitions.filter_map(|partition| partition.records.as_ref());
    records.map(|records| records.len() as u64).sum()
}

responses! {
    ApiVersionsResponse: throttle error;
    MetadataResponse: throttle error;
    ProduceResponse: throttle parts;
    FetchResponse: throttle error records parts;
    ListOffsetsResponse: throttle parts;
    OffsetForLeaderEpochResponse: throttle;
    CreateTopicsResponse: throttle;
    DeleteTopicsResponse: throttle;
    CreatePartitionsResponse: throttle;
    DeleteRecordsResponse: throttle;
    DescribeConfigsResponse: throttle;
    IncrementalAlterConfigsResponse: throttle;
    AlterConfigsResponse: throttle;
    DescribeAclsResponse: throttle error;
    CreateAclsResponse: throttle;
    DeleteAclsResponse: throttle;
    DescribeClientQuotasResponse: throttle error;
    AlterClientQuotasResponse: throttle;
    ListConfigResourcesResponse: throttle error;
    GetTelemetrySubscriptionsResponse: throttle error;
    PushTelemetryResponse: throttle error;
    DescribeClusterResponse: throttle error;
    DescribeTopicPartitionsResponse: throttle;
    AlterReplicaLogDirsResponse: throttle;
    DescribeLogDirsResponse: throttle error;
    DescribeProducersResponse: throttle;
    DescribeQuorumResponse: error;
    ElectLeadersResponse: throttle error;
    AlterPartitionReassignmentsResponse: throttle error;
    ListPartitionReassignmentsResponse: throttle error;
    UnregisterBrokerResponse: throttle error;
    UpdateFeaturesResponse: throttle error;
    AddRaftVoterResponse: throttle error;
    RemoveRaftVoterResponse: throttle error;
    SaslHandshakeResponse: error;
    SaslAuthenticateResponse: error;
    CreateDelegationTokenResponse: throttle error;
    RenewDelegationTokenResponse: throttle error;
    ExpireDelegationTokenResponse: throttle error;
    DescribeDelegationTokenResponse: throttle error;
    DescribeUserScramCredentialsResponse: throttle error;
    AlterUserScramCredentialsResponse: throttle;
    InitProducerIdResponse: throttle error;
    AddPartitionsToTxnResponse: throttle error;
    AddOffsetsToTxnResponse: throttle error;
    EndTxnResponse: throttle error;
    WriteTxnMarkersResponse: ;
    TxnOffsetCommitResponse: throttle parts;
    DescribeTransactionsResponse: throttle;
    ListTransactionsResponse: throttle error;
    FindCoordinatorResponse: throttle error;
    JoinGroupResponse: throttle error;
    SyncGroupResponse: throttle error;
    HeartbeatResponse: throttle error;
    LeaveGroupResponse: throttle error;
    ConsumerGroupHeartbeatResponse: throttle error;
    ConsumerGroupDescribeResponse: throttle;
    OffsetCommitResponse: throttle parts;
    OffsetFetchResponse: throttle error;
    OffsetDeleteResponse: throttle error;
    DescribeGroupsResponse: throttle;
    ListGroupsResponse: throttle error;
    DeleteGroupsResponse: throttle;
}
