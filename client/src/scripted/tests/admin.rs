use odeon_protocol::messages::create_topics_response::CreatableTopicResult;
use odeon_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use odeon_protocol::messages::list_groups_response::ListedGroup;
use odeon_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};

use super::*;
use crate::{
    Acl, AclOperation, AclResourceType, ElectionType, Isolation, NewTopic, OffsetSpec,
    OffsetTarget, OpenTransaction, Placement, ScramHash,
};

fn groups(ids: &[&str], code: ErrorCode) -> ListGroupsResponse {
    let group = |id: &&str| ListedGroup { group_id: (*id).to_owned(), ..Default::default() };
    ListGroupsResponse {
        error_code: code.code(),
        groups: ids.iter().map(group).collect(),
        ..Default::default()
    }
}

#[test]
fn list_groups_waits_for_a_loading_coordinator_and_is_never_partial() {
    scripted(|brokers| async move {
        let clock = brokers.clock.clone();
        brokers.on(move |broker, _: &ListGroupsRequest| match broker {
            2 if clock.monotonic() < 5 * SECOND => {
                groups(&["b"], ErrorCode::CoordinatorLoadInProgress)
            }
            2 => groups(&["b", "c"], ErrorCode::None),
            _ => groups(&["a"], ErrorCode::None),
        });
        let admin = brokers.client().await.admin();
        let listed = admin.list_groups().await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|group| &*group.group_id)), ["a", "b", "c"]);

        brokers
            .respond::<ListGroupsRequest>([groups(&["a"], ErrorCode::CoordinatorLoadInProgress)]);
        let error = admin.list_groups().await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::CoordinatorLoadInProgress));
    });
}

#[test]
fn a_throttled_connection_gets_no_request_and_is_not_replaced() {
    scripted(|brokers| async move {
        // Longer than the request timeout.
        let throttled = ListGroupsResponse { throttle_time_ms: 40_000, ..Default::default() };
        brokers.respond::<ListGroupsRequest>([throttled, ListGroupsResponse::default()]);
        let admin = brokers.client().await.admin();
        admin.list_groups().await.unwrap();
        admin.list_groups().await.unwrap();
        let sent = brokers.sent::<ListGroupsRequest>();
        let same: Vec<_> = sent.iter().filter(|one| one.broker == sent[0].broker).collect();
        assert_eq!(same.len(), 2);
        assert!(same[1].at - same[0].at >= 40 * SECOND);
        assert_eq!(brokers.sent::<ApiVersionsRequest>().len(), 3);
    });
}

fn created(
    request: &CreateTopicsRequest,
    code: impl Fn(&str) -> ErrorCode,
) -> CreateTopicsResponse {
    let topics = request.topics.iter().map(|topic| CreatableTopicResult {
        name: topic.name.clone(),
        error_code: code(&topic.name).code(),
        error_message: Some("the broker's reason".to_owned()),
        ..Default::default()
    });
    CreateTopicsResponse { topics: topics.collect(), ..Default::default() }
}

#[test]
fn only_topics_over_the_mutation_quota_are_retried() {
    scripted(|brokers| async move {
        let clock = brokers.clock.clone();
        brokers.on(move |_, request: &CreateTopicsRequest| CreateTopicsResponse {
            throttle_time_ms: 7_000,
            ..created(request, |name| match name {
                "late" if clock.monotonic() < 7 * SECOND => ErrorCode::ThrottlingQuotaExceeded,
                "never" => ErrorCode::ThrottlingQuotaExceeded,
                _ => ErrorCode::None,
            })
        });
        let admin = brokers.client().await.admin();
        let results = admin
            .create_topics(&["late", "now", "never"].map(NewTopic::named), false)
            .await
            .unwrap();
        let codes = results
            .iter()
            .map(|(name, result)| (&**name, result.as_ref().err().and_then(ClientError::code)));
        let over_quota = Some(ErrorCode::ThrottlingQuotaExceeded);
        assert_eq!(Vec::from_iter(codes), [("now", None), ("late", None), ("never", over_quota)]);
        let sent = brokers.sent::<CreateTopicsRequest>();
        assert_eq!(Vec::from_iter(sent[..3].iter().map(|one| one.request.topics.len())), [3, 2, 1]);
        assert!(brokers.now() <= 60 * SECOND);
    });
}

#[test]
fn a_call_that_times_out_reports_the_brokers_last_message() {
    scripted(|brokers| async move {
        brokers.respond::<FindCoordinatorRequest>([no_coordinator("too few brokers")]);
        brokers
            .on(|_, request: &CreateTopicsRequest| created(request, |_| ErrorCode::NotController));
        let admin = brokers.client().await.admin();
        let error = admin.group_offsets("g").await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "find the coordinator of group 'g' (gave up retrying within 60000 ms): COORDINATOR_NOT_AVAILABLE: \
             too few brokers"
        );
        assert!(brokers.now() < 61 * SECOND);
        let error = admin.create_topics(&[NewTopic::named("a")], false).await.unwrap_err();
        assert_mentions(&error, "NOT_CONTROLLER: the broker's reason");
    });
}

#[test]
fn a_coordinator_is_found_although_the_usual_broker_is_stale() {
    scripted(|brokers| async move {
        brokers.on(|broker, _: &FindCoordinatorRequest| coordinator(broker.min(2)));
        brokers.on(|broker, _: &OffsetFetchRequest| OffsetFetchResponse {
            groups: vec![Default::default()],
            error_code: if broker == 1 { ErrorCode::NotCoordinator.code() } else { 0 },
            ..Default::default()
        });
        let admin = brokers.client().await.admin();
        assert!(admin.group_offsets("g").await.unwrap().is_empty());
    });
}

#[test]
fn metadata_without_brokers_is_ignored() {
    scripted(|brokers| async move {
        let client = brokers.client().await;
        let mut empty = metadata(1, 0);
        empty.brokers.clear();
        empty.topics[0].error_code = ErrorCode::UnknownTopicOrPartition.code();
        brokers.respond::<MetadataRequest>([empty.clone()]);
        assert_mentions(
            &client.admin().describe_topics(&["t"]).await.unwrap_err(),
            "no live broker",
        );
        assert_eq!(client.cluster().brokers.len(), 3);

        brokers.on(
            move |broker, _: &MetadataRequest| {
                if broker == 1 { empty.clone() } else { metadata(2, 0) }
            },
        );
        assert_eq!(client.admin().cluster().await.unwrap().topics().len(), 1);
    });
}

#[test]
fn rebootstrap_required_sends_the_client_back_to_its_bootstrap_address() {
    scripted(|brokers| async move {
        let client = brokers.client_of(BOOTSTRAP).await;
        // The client prefers its connections to the brokers from now on.
        brokers.respond::<ListGroupsRequest>([ListGroupsResponse::default()]);
        client.admin().list_groups().await.unwrap();
        brokers.on(|broker, _: &MetadataRequest| match broker {
            BOOTSTRAP => metadata(3, 1),
            _ => MetadataResponse {
                error_code: ErrorCode::RebootstrapRequired.code(),
                ..Default::default()
            },
        });
        assert_eq!(client.admin().cluster().await.unwrap().leader("t", 0).unwrap().0, 3);
        let asked = brokers.sent::<MetadataRequest>();
        assert_eq!(Vec::from_iter(asked[2..].iter().map(|one| one.broker)), [1, BOOTSTRAP]);
    });
}

#[test]
fn offsets_are_listed_by_the_newest_leader_in_its_epoch() {
    scripted(|brokers| async move {
        depose_broker_1(&brokers);
        brokers.on(|broker, _: &ListOffsetsRequest| ListOffsetsResponse {
            topics: vec![ListOffsetsTopicResponse {
                name: "t".to_owned(),
                partitions: vec![ListOffsetsPartitionResponse {
                    offset: i64::from(broker) * 10,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        });
        let (admin, wanted) =
            (brokers.client().await.admin(), [(partition(), OffsetSpec::Latest)].into());
        let found = admin.list_offsets(&wanted, Isolation::default()).await.unwrap();
        assert_eq!(found[&partition()].unwrap().offset, 20);
        let sent = brokers.sent::<ListOffsetsRequest>();
        assert_eq!(sent[0].request.topics[0].partitions[0].current_leader_epoch, 1);
    });
}

#[test]
fn a_missing_result_is_an_error_and_not_a_default() {
    scripted(|brokers| async move {
        brokers.respond::<DescribeQuorumRequest>([DescribeQuorumResponse::default()]);
        brokers.respond::<ListOffsetsRequest>([ListOffsetsResponse {
            topics: vec![ListOffsetsTopicResponse {
                name: "t".to_owned(),
                partitions: vec![ListOffsetsPartitionResponse { offset: -1, ..Default::default() }],
                ..Default::default()
            }],
            ..Default::default()
        }]);
        let (admin, partitions) = (brokers.client().await.admin(), [partition()].into());
        assert_mentions(&admin.quorum().await.unwrap_err(), "no result");
        let ends = admin.resolve_offsets(&partitions, OffsetTarget::Latest).await;
        assert_eq!(ends.unwrap_err().code(), Some(ErrorCode::OffsetNotAvailable));
    });
}

#[test]
fn admin_calls_fail_if_the_response_omits_a_requested_item() {
    scripted(|brokers| async move {
        let mut with_new_groups = versions();
        with_new_groups.api_keys.extend([77, 89, 90, 91, 92].map(|api_key| ApiVersion {
            api_key,
            max_version: 1,
            ..Default::default()
        }));
        brokers.respond::<ApiVersionsRequest>([with_new_groups]);
        let admin = brokers.client().await.admin();
        macro_rules! assert_no_result {
            ($($request:ty => $call:expr,)*) => {$(
                brokers.respond::<$request>([Default::default()]);
                let error = Box::pin($call).await.expect_err(stringify!($call));
                assert_mentions(&error, "no result");
            )*};
        }
        let (partitions, offsets) = ([partition()], [(partition(), 0)].into());
        let acl = Acl::allow("User:u", AclOperation::Write, AclResourceType::Topic, "t");
        let placement = Placement { topic: "t".to_owned(), partition: 0, replicas: vec![1] };
        let open = OpenTransaction {
            partition: partition(),
            producer_id: 7,
            producer_epoch: 0,
            coordinator_epoch: 0,
            start_offset: 0,
            last_timestamp_ms: 0,
        };
        assert_no_result! {
            CreateTopicsRequest => async { admin.create_topics(&[NewTopic::named("t")], false).await?.remove(0).1 },
            DeleteTopicsRequest => async { admin.delete_topics(&["t"]).await?.remove(0).1 },
            CreatePartitionsRequest => admin.create_partitions("t", 2),
            DescribeConfigsRequest => admin.topic_configs("t"),
            IncrementalAlterConfigsRequest => admin.alter_topic_configs("t", &[]),
            CreateAclsRequest => admin.create_acls(&[acl]),
            DeleteAclsRequest => admin.delete_acls(&[Default::default()]),
            AlterClientQuotasRequest => admin.alter_client_quotas(&Default::default(), &Default::default()),
            AlterUserScramCredentialsRequest => admin.delete_scram_credential("u", ScramHash::Sha512),
            AlterPartitionReassignmentsRequest => admin.reassign_partitions(&[placement]),
            AlterPartitionReassignmentsRequest => admin.cancel_reassignments(&partitions),
            ElectLeadersRequest => admin.elect_preferred(&[("t".to_owned(), 0)]),
            ElectLeadersRequest => async {
                admin.elect_leaders(ElectionType::Preferred, &partitions).await?.remove(0).1
            },
            DescribeProducersRequest => admin.open_transactions(&partitions),
            WriteTxnMarkersRequest => admin.abort_transaction(&open),
            DeleteGroupsRequest => admin.delete_group("g"),
            LeaveGroupRequest => admin.remove_static_members("g", &["m"]),
            OffsetFetchRequest => admin.group_offsets("g"),
            OffsetCommitRequest => admin.alter_group_offsets("g", &offsets),
            OffsetDeleteRequest => admin.delete_group_offsets("g", &partitions),
            AlterShareGroupOffsetsRequest => admin.alter_share_group_offsets("g", &offsets),
        }
        brokers.respond::<DeleteShareGroupOffsetsRequest>([Default::default()]);
        let deleted = admin.delete_share_group_offsets("g", "t").await;
        assert_mentions(&deleted.unwrap_err(), "has no offsets");
        // The client tries these requests in turn. A result with the given code makes it send the next one.
        macro_rules! assert_each_step_fails {
            ($($request:ty => $code:ident,)*) => {$(
                assert_no_result! { $request => admin.group_status("g"), }
                brokers.on(|_, _: &$request| {
                    let mut response = <$request as Request>::Response::default();
                    response.groups.push(Default::default());
                    response.groups[0].error_code = ErrorCode::$code.code();
                    response
                });
            )*};
        }
        assert_each_step_fails! {
            ConsumerGroupDescribeRequest => GroupIdNotFound,
            DescribeGroupsRequest => GroupIdNotFound,
            StreamsGroupDescribeRequest => GroupIdNotFound,
            ShareGroupDescribeRequest => None,
            DescribeShareGroupOffsetsRequest => None,
        }
        Box::pin(admin.group_status("g")).await.unwrap();
    });
}

#[test]
fn a_preferred_election_fails_for_a_rejected_partition_but_not_for_a_lagging_replica() {
    scripted(|brokers| async move {
        let admin = brokers.client().await.admin();
        for (code, fails) in [
            (ErrorCode::ElectionNotNeeded, false),
            (ErrorCode::PreferredLeaderNotAvailable, false),
            (ErrorCode::UnknownTopicOrPartition, true),
            (ErrorCode::ClusterAuthorizationFailed, true),
        ] {
            brokers.respond::<ElectLeadersRequest>([ElectLeadersResponse {
                replica_election_results: vec![ReplicaElectionResult {
                    topic: "t".to_owned(),
                    partition_result: vec![PartitionResult {
                        error_code: code.code(),
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            }]);
            let error = admin.elect_preferred(&[("t".to_owned(), 0)]).await.err();
            assert_eq!(error.and_then(|error| error.code()), fails.then_some(code));
        }
    });
}
