//! Sample requests for groups with the consumer protocol.

use odeon_protocol::messages as m;

use super::{Samples, name};

pub(super) fn add(samples: &mut Samples) {
    samples.add(|version, label| {
        let mut request = join("beating", "a", &name(label));
        request.subscribed_topic_regex = (version >= 1).then(String::new);
        if label == "wrong" {
            request.server_assignor = Some("nonsense".to_owned());
        }
        request
    });
    samples.add(|_, label| m::ConsumerGroupDescribeRequest {
        group_ids: vec![if label == "wrong" { "unknown" } else { "beating" }.to_owned()],
        include_authorized_operations: true,
        ..Default::default()
    });
}

/// The first heartbeat of a member that reads one topic.
pub fn join(group: &str, member: &str, topic: &str) -> m::ConsumerGroupHeartbeatRequest {
    m::ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: member.to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![topic.to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}
