//! Requests about streams groups.

use odeon_protocol::messages as m;
use odeon_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};

use super::{Samples, TOPIC};

pub(super) fn add(samples: &mut Samples) {
    samples.add(|_, label| {
        let topic = if label == "wrong" { "not a name" } else { TOPIC };
        join("streaming", "a", vec![reading(topic)])
    });
    samples.add(|_, label| describe(if label == "wrong" { "unknown" } else { "streaming" }));
}

/// A stateless subtopology with one source.
pub fn reading(topic: &str) -> Subtopology {
    Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec![topic.to_owned()],
        ..Default::default()
    }
}

/// The first heartbeat of a member, in a process of its own.
pub fn join(
    group: &str,
    member: &str,
    subtopologies: Vec<Subtopology>,
) -> m::StreamsGroupHeartbeatRequest {
    m::StreamsGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: member.to_owned(),
        process_id: Some(member.to_owned()),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { subtopologies, ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        client_tags: Some(Vec::new()),
        ..Default::default()
    }
}

/// Describes one group.
pub fn describe(group: &str) -> m::StreamsGroupDescribeRequest {
    m::StreamsGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() }
}
