//! The rows of groups under the consumer and streams protocols.

use odeon_gateway::Operation::{Describe, Read};
use odeon_model::ErrorCode::GroupAuthorizationFailed;
use odeon_protocol::messages as m;

use super::{Names, On, Table};
use crate::gateway::samples::{TOPIC, join_consumers, share_records, streams};

pub(super) async fn rows(t: &mut Table) {
    let failed = GroupAuthorizationFailed;
    let make = |n: Names| join_consumers(n.group, "member", n.topic);
    let codes = |a: &m::ConsumerGroupHeartbeatResponse| vec![a.error_code];
    let checked = [(Read, On::Group), (Describe, On::Topic)];
    t.row((0, true), make, codes, failed, &checked).await;

    let make = |n: Names| streams::join(n.group, "member", vec![streams::reading(n.topic)]);
    let codes = |a: &m::StreamsGroupHeartbeatResponse| vec![a.error_code];
    t.row((0, true), make, codes, failed, &checked).await;

    let make = |n: Names| streams::describe(n.group);
    let codes = |a: &m::StreamsGroupDescribeResponse| vec![a.groups[0].error_code];
    t.row((0, false), make, codes, failed, &[(Describe, On::Group)]).await;

    let make = |n: Names| m::ConsumerGroupDescribeRequest {
        group_ids: vec![n.group.to_owned()],
        ..Default::default()
    };
    let codes = |a: &m::ConsumerGroupDescribeResponse| vec![a.groups[0].error_code];
    let checked = [(Describe, On::Group)];
    t.row((1, false), make, codes, failed, &checked).await;
}

pub(super) async fn share_record_rows(t: &mut Table) {
    let id = t.node.node.handle().image.get().topic(TOPIC).unwrap().id;
    let (failed, checked) = (GroupAuthorizationFailed, [(Read, On::Group), (Read, On::Topic)]);
    let make = |n: Names| share_records::fetch(n.group, "member", id);
    let codes = |a: &m::ShareFetchResponse| vec![a.error_code];
    t.row((2, false), make, codes, failed, &checked).await;

    let make = |n: Names| share_records::acknowledge(n.group, "member", id, (0, 0), &[1]);
    let codes = |a: &m::ShareAcknowledgeResponse| vec![a.error_code];
    t.row((2, false), make, codes, failed, &checked).await;
}
