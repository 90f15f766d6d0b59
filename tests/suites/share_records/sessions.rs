//! Share sessions: their epochs, limits, quotas and access rights.

use odeon_gateway::context::Peer;
use odeon_model::acl::{AclFilter, AclOperation, AclResourceType};
use odeon_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use odeon_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, ForgottenTopic,
};
use odeon_tests::frame_of;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::security::acls::{CLASS, CLASS_KEY, allow};

#[test]
fn closing_an_old_connection_does_not_end_the_new_session() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(2).await;
        let (mut old, mut new, mut other) =
            (queue.member("a").await, queue.member("a").await, queue.member("b").await);
        assert_eq!(old.fetch(9).await, [(0, 1, 1)]);
        let abandoned = old.wait(9);
        queue.pass(100).await;
        assert_eq!(new.fetch(9).await, NOTHING);
        queue.produce(1).await;
        assert_eq!(delivered(&abandoned.await.unwrap().0).unwrap(), NOTHING);
        queue.pass(100).await;
        assert_eq!(other.fetch(9).await, [(2, 2, 1)]);
        assert_eq!(new.acknowledge(0, 0, &[ACCEPT]).await, OK);
        drop(new);
        assert_eq!(delivered(&other.send_fetch(9, 100).await).unwrap(), [(1, 1, 2)]);
    });
}

#[test]
fn a_reset_reaches_an_actor_that_an_old_session_keeps_running() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(3).await;
        let (mut a, mut b) = (queue.member("a").await, queue.member("b").await);
        assert_eq!(a.fetch(9).await, [(0, 2, 1)]);
        queue.reset(1).await;
        assert_eq!(b.fetch(9).await, [(1, 2, 1)]);
        queue.reset(0).await;
        assert_eq!(b.acknowledge(1, 2, &[ACCEPT]).await, ErrorCode::NotLeaderOrFollower);
        assert_eq!(a.fetch(9).await, [(0, 2, 1)]);
    });
}

#[test]
fn invalid_requests_and_exceeded_limits_are_rejected() {
    let builder = ClusterBuilder::new(1)
        .set("group.share.max.size", "1")
        .set("group.share.max.share.sessions", "1");
    simulate(builder, |queue| async move {
        queue.produce(3).await;
        let mut a = queue.member("a").await;
        assert_eq!(a.fetch(9).await, [(0, 2, 1)]);
        let invalid = [
            (1, 0, vec![1]),
            (-1, 0, vec![1]),
            (0, i64::MAX, vec![1]),
            (0, 0, vec![]),
            (0, 2, vec![1, 1]),
            (0, 1, vec![1, 5]),
        ];
        for (first, last, types) in invalid {
            assert_eq!(a.acknowledge(first, last, &types).await, ErrorCode::InvalidRequest);
        }
        assert_eq!(a.acknowledge(0, i64::MAX - 1, &[ACCEPT]).await, ErrorCode::InvalidRecordState);
        for (member, share_session_epoch, code) in [
            ("a", 1, ErrorCode::InvalidShareSessionEpoch),
            ("b", 1, ErrorCode::ShareSessionNotFound),
            ("b", 0, ErrorCode::ShareSessionLimitReached),
            ("", 0, ErrorCode::InvalidRequest),
        ] {
            let request = m::ShareFetchRequest {
                share_session_epoch,
                ..fetch(GROUP, member, queue.topic_id)
            };
            assert_eq!(delivered(&queue.call(2, request).await), Err(code));
        }
        assert_eq!(a.acknowledge(0, 2, &[ACCEPT]).await, OK);
        let partition = |partition_index| FetchPartition { partition_index, ..Default::default() };
        a.request.topics[0].partitions = (1..=10_000).map(partition).collect();
        assert_eq!(delivered(&a.send_fetch(9, 0).await), Err(ErrorCode::ShareSessionLimitReached));
    });
}

#[test]
fn fetched_records_count_against_the_consumer_quota() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        let entity = vec![EntityData {
            entity_type: "user".to_owned(),
            entity_name: None,
            ..Default::default()
        }];
        let ops = vec![OpData {
            key: "consumer_byte_rate".to_owned(),
            value: 100.0,
            ..Default::default()
        }];
        let entries = vec![EntryData { entity, ops, ..Default::default() }];
        queue.call(1, m::AlterClientQuotasRequest { entries, ..Default::default() }).await;
        queue.produce(200).await;
        queue.produce(200).await;
        let response = queue.member("a").await.send_fetch(500, 0).await;
        assert_eq!(delivered(&response).unwrap(), [(0, 199, 1)]);
        assert!(response.throttle_time_ms > 0);
    });
}

#[test]
fn every_request_needs_read_on_the_topic_and_a_dead_letter_topic_needs_write() {
    let builder =
        ClusterBuilder::new(1).set(CLASS_KEY, CLASS).set("allow.everyone.if.no.acl.found", "true");
    simulate(builder, |queue| async move {
        queue.produce(2).await;
        let mut member = queue.member("a").await;
        assert_eq!(member.fetch(1).await, [(0, 0, 1)]);
        let node = queue.cluster.with_node(1, |node| node.handle().clone()).unwrap();
        let only_describe = allow(AclOperation::Describe, AclResourceType::Topic, "*");
        node.controller.create_acls(vec![only_describe]).await.unwrap();
        let denied = ErrorCode::TopicAuthorizationFailed;
        assert_eq!(queue.set(dead_letters::NAME_KEY, "dlq.jobs").await, denied);
        assert_eq!(member.acknowledge(0, 0, &[ACCEPT]).await, denied);
        member.request.topics.clear();
        assert_eq!(delivered(&member.send_fetch(1, 0).await), Err(denied));
        node.controller.delete_acls(vec![AclFilter::default()]).await.unwrap();
        assert_eq!(member.fetch(9).await, [(1, 1, 1)]);
    });
}

#[test]
fn another_principal_cannot_use_replace_or_close_a_session() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(1).await;
        let mut member = queue.member("a").await;
        assert_eq!(member.fetch(1).await, [(0, 0, 1)]);
        let peer = Peer {
            principal: "User:other".to_owned(),
            is_delegated: false,
            host: "127.0.0.1".to_owned(),
            port: 0,
            software: Default::default(),
            listener: "PLAINTEXT".into(),
            security_protocol: "PLAINTEXT".into(),
        };
        let limits = odeon_gateway::connection::ConnectionLimits {
            frame_bytes: 4_096,
            in_flight_bytes: 4_096,
            in_flight_requests: 1,
            idle: Duration::from_secs(60),
        };
        let gateway = queue.cluster.with_node(1, |node| node.gateway().clone()).unwrap();
        let (mut near, far) = tokio::io::duplex(4_096);
        odeon_kernel::spawn(Box::pin(odeon_gateway::connection::serve(far, gateway, peer, limits)));
        for share_session_epoch in [1, 0, -1] {
            let request = m::ShareFetchRequest { share_session_epoch, ..member.request.clone() };
            near.write_all(&frame_of(1, 2, &request)).await.unwrap();
            let mut frame = vec![0u8; near.read_u32().await.unwrap() as usize];
            near.read_exact(&mut frame).await.unwrap();
            let (_, response) =
                odeon_protocol::decode_response::<m::ShareFetchRequest>(frame.into(), 2).unwrap();
            assert_eq!(delivered(&response), Err(ErrorCode::GroupAuthorizationFailed));
        }
        assert_eq!(member.acknowledge(0, 0, &[ACCEPT]).await, OK);
    });
}

#[test]
fn a_fetch_that_removes_a_partition_or_closes_the_session_acknowledges_but_acquires_nothing() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(4).await;
        let mut member = queue.member("a").await;
        assert_eq!(member.fetch(3).await, [(0, 2, 1)]);
        let accept = |offset: i64| {
            vec![AcknowledgementBatch {
                first_offset: offset,
                last_offset: offset,
                acknowledge_types: vec![ACCEPT],
                ..Default::default()
            }]
        };
        member.request.topics[0].partitions[0].acknowledgement_batches = accept(0);
        let reopening = m::ShareFetchRequest { share_session_epoch: 0, ..member.request.clone() };
        assert_eq!(delivered(&queue.call(2, reopening).await), Err(ErrorCode::InvalidRequest));
        member.request.forgotten_topics_data = vec![ForgottenTopic {
            topic_id: queue.topic_id,
            partitions: vec![0],
            ..Default::default()
        }];
        assert_eq!(member.fetch(9).await, NOTHING);
        member.request.forgotten_topics_data.clear();
        member.request.topics[0].partitions[0].acknowledgement_batches = accept(1);
        member.request.share_session_epoch = -1;
        assert_eq!(member.fetch(9).await, NOTHING);
        assert_eq!(queue.member("b").await.fetch(9).await, [(2, 2, 2), (3, 3, 1)]);
    });
}
