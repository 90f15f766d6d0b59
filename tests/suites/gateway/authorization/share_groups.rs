//! The rights for the members and offsets of share groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_gateway::Operation::{self, Delete, Describe, Read};
use odeon_gateway::authorizer::Requester;
use odeon_gateway::{Authorizer, Resource, ResourceKind};
use odeon_model::ErrorCode::{GroupAuthorizationFailed, TopicAuthorizationFailed};
use odeon_protocol::messages as m;
use odeon_tests::NodeBuilder;

use super::{Names, On, Table};
use crate::gateway::samples::share_groups as samples;

pub(super) async fn rows(t: &mut Table) {
    let failed = GroupAuthorizationFailed;
    let make = |n: Names| samples::join(n.group, n.topic);
    let codes = |a: &m::ShareGroupHeartbeatResponse| vec![a.error_code];
    let rights = [(Read, On::Group), (Describe, On::Topic)];
    t.row((1, true), make, codes, failed, &rights).await;

    let make = |n: Names| samples::describe(n.group);
    let codes = |a: &m::ShareGroupDescribeResponse| vec![a.groups[0].error_code];
    let rights = [(Describe, On::Group)];
    t.row((1, false), make, codes, failed, &rights).await;

    let make = |n: Names| samples::describe_offsets(n.group, n.topic);
    let codes = |a: &m::DescribeShareGroupOffsetsResponse| vec![a.groups[0].error_code];
    let rights = [(Describe, On::Group), (Describe, On::Topic)];
    t.row((1, false), make, codes, failed, &rights).await;

    let make = |n: Names| samples::alter_offsets(n.group, n.topic);
    let codes = |a: &m::AlterShareGroupOffsetsResponse| vec![a.error_code];
    let rights = [(Read, On::Group), (Read, On::Topic)];
    t.row((0, true), make, codes, failed, &rights).await;

    let make = |n: Names| samples::delete_offsets(n.group, n.topic);
    let codes = |a: &m::DeleteShareGroupOffsetsResponse| vec![a.error_code];
    let rights = [(Delete, On::Group), (Read, On::Topic)];
    t.row((0, true), make, codes, failed, &rights).await;
}

#[derive(Debug, Default)]
struct DenyTopics(AtomicBool);

impl Authorizer for DenyTopics {
    fn allows(&self, _: Requester<'_>, _: Operation, resource: Resource<'_>) -> bool {
        resource.kind != ResourceKind::Topic || !self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rights_on_a_group_neither_reveal_nor_change_its_topics() {
    let deny = Arc::new(DenyTopics::default());
    let node = NodeBuilder::default().authorizer(deny.clone()).start().await;
    node.create_topic("t", 1, &[]).await;
    node.create_group_coordinators().await;
    let mut c = node.connect().await;
    let mut alter = samples::alter_offsets("idle", "t");
    assert_eq!(c.call(0, &alter).await.error_code, 0);
    assert_eq!(c.call(1, &samples::join("busy", "t")).await.error_code, 0);

    deny.0.store(true, Ordering::SeqCst);
    alter.topics[0].partitions[0].start_offset = 5;
    let mut offsets = samples::describe_offsets("idle", "t");
    let described = c.call(1, &offsets).await.groups[0].topics[0].clone();
    let codes = [
        described.partitions[0].error_code,
        c.call(1, &samples::join("busy", "t")).await.error_code,
        c.call(1, &samples::describe("busy")).await.groups[0].error_code,
        c.call(0, &alter).await.responses[0].partitions[0].error_code,
        c.call(0, &samples::delete_offsets("idle", "t")).await.responses[0].error_code,
    ];
    assert_eq!(codes, [TopicAuthorizationFailed.code(); 5]);
    assert!(described.topic_id.is_zero() && described.partitions[0].start_offset == -1);
    offsets.groups[0].topics = None;
    assert!(c.call(1, &offsets).await.groups[0].topics.is_empty());
    deny.0.store(false, Ordering::SeqCst);
    assert_eq!(c.call(1, &offsets).await.groups[0].topics[0].partitions[0].start_offset, 0);
    node.stop().await;
}
