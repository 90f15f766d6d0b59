//! Keeps a share consumer in its group, and finds the leaders of its partitions.
//!
//! Locks belong to share sessions, so neither a new assignment nor a rejoin affects the records that a member holds.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_kernel::clock;
use odeon_model::{ErrorCode, NodeId, TopicPartition};
use odeon_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::session::Partitions;
use super::{PartitionKey, Shared, TICK};
use crate::ClientError;
use crate::coordinator::Coordinator;
use crate::error::check;
use crate::retry::Outage;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often leaders are looked up without a failure. A deposed leader that is cut off reports none.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(super) async fn send_heartbeats(shared: &Shared, mut coordinator: Coordinator) {
    use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
    let (client, group) = (&shared.client, &shared.config.group_id);
    let (mut epoch, mut backoff) = (JOIN_EPOCH, client.backoff());
    loop {
        if !shared.state().is_active(shared.now()) {
            tracing::warn!(
                group,
                "the member requested no records within `max_processing_time`; leaving its group"
            );
            assign(shared, Vec::new());
            leave(shared, &mut coordinator).await;
            while !shared.state().is_active(shared.now()) {
                client.clock().sleep(TICK).await;
            }
            epoch = JOIN_EPOCH;
        }
        let mut wait = backoff.next_delay();
        match heartbeat(shared, &mut coordinator, epoch).await {
            Ok(response) => {
                epoch = response.member_epoch;
                if let Some(assignment) = response.assignment {
                    let mut keys = Vec::new();
                    for topic in assignment.topic_partitions {
                        keys.extend(topic.partitions.iter().map(|index| (topic.topic_id, *index)));
                    }
                    assign(shared, keys);
                }
                // Kafka assigns a new group's partitions only after it has initialized them, so ask again soon.
                if !shared.state().assignment.is_empty() {
                    let interval_ms = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
                    (wait, backoff) =
                        (Duration::from_millis(interval_ms).max(TICK), client.backoff());
                }
            }
            Err(error) => match error.code() {
                Some(UnknownMemberId | FencedMemberEpoch | GroupIdNotFound)
                    if epoch != JOIN_EPOCH =>
                {
                    epoch = JOIN_EPOCH
                }
                _ if error.is_retriable() => {
                    tracing::debug!(%error, group, "share group heartbeat failed")
                }
                _ => {
                    shared.state().error = Some(error);
                    shared.progress.notify_one();
                }
            },
        }
        client.clock().sleep(wait).await;
    }
}

fn assign(shared: &Shared, assignment: Vec<PartitionKey>) {
    let mut state = shared.state();
    if state.assignment != assignment {
        state.assignment = assignment;
        shared.reroute.notify_one();
    }
}

/// Every heartbeat names the topics, so that its response has the assignment even if an earlier response was lost.
async fn heartbeat(
    shared: &Shared,
    coordinator: &mut Coordinator,
    member_epoch: i32,
) -> Result<ShareGroupHeartbeatResponse, ClientError> {
    let request = |_: i16| ShareGroupHeartbeatRequest {
        group_id: shared.config.group_id.clone(),
        member_id: shared.member_id.clone(),
        member_epoch,
        subscribed_topic_names: (member_epoch != LEAVE_EPOCH).then(|| shared.config.topics.clone()),
        ..Default::default()
    };
    let timeout = shared.client.config().request_timeout;
    let call = coordinator
        .call::<ShareGroupHeartbeatRequest>(i16::MAX, timeout, request, |body| body.error_code);
    let response = Box::pin(call).await?;
    let what = || format!("send a heartbeat to share group '{}'", shared.config.group_id);
    check(what, response.error_code, response.error_message.as_ref())?;
    Ok(response)
}

/// Leaves the group. After a failure, the coordinator removes the member when its session times out.
pub(super) async fn leave(shared: &Shared, coordinator: &mut Coordinator) {
    let leaving = heartbeat(shared, coordinator, LEAVE_EPOCH);
    let result = clock::timeout(&**shared.client.clock(), LEAVE_TIMEOUT, leaving).await;
    if !matches!(result, Ok(Ok(_))) {
        tracing::debug!(?result, group = shared.config.group_id, "failed to leave the share group");
    }
}

/// Runs until it is dropped.
pub(super) async fn find_leaders(shared: &Shared) {
    let (client, group) = (&shared.client, &shared.config.group_id);
    let topics: Vec<&str> = shared.config.topics.iter().map(String::as_str).collect();
    let (mut backoff, mut outage) = (client.backoff(), None);
    loop {
        shared.wait(&shared.reroute, LOOKUP_INTERVAL).await;
        let refreshed = Box::pin(client.refresh_elsewhere(&topics)).await;
        let Err(error) = route(shared).and(refreshed) else {
            (backoff, outage) = (client.backoff(), None);
            continue;
        };
        tracing::debug!(%error, group, "a share fetch or a leader lookup failed");
        if outage.get_or_insert(Outage::new(shared.now())).note_failure(shared.now()) {
            tracing::warn!(%error, group, "the share consumer cannot fetch some partitions; it keeps retrying");
        }
        client.clock().sleep(backoff.next_delay()).await;
        shared.reroute.notify_one();
    }
}

/// Assigns the partitions to their leaders' sessions. Fails if one has no leader, or failed since the last call.
fn route(shared: &Shared) -> Result<(), ClientError> {
    let cluster = shared.client.cluster();
    let topics = shared.config.topics.iter().filter_map(|name| cluster.last_known_topic(name));
    let topics: BTreeMap<_, _> = topics.map(|topic| (topic.id, topic)).collect();
    let mut leaders: BTreeMap<NodeId, Partitions> = BTreeMap::new();
    let mut state = shared.state();
    let mut failure = state.fetch_failure.take();
    state.named_assignment.clear();
    for (id, index) in state.partitions() {
        let Some(topic) = topics.get(&id) else {
            failure = Some(ClientError::refused(
                format!("find topic {id}"),
                ErrorCode::UnknownTopicId.code(),
                None,
            ));
            continue;
        };
        let partition = TopicPartition::new(topic.name.clone(), index);
        state.named_assignment.push(partition.clone());
        match topic.partition(index).and_then(|partition| partition.leader) {
            Some(leader) => drop(leaders.entry(leader).or_default().insert((id, index), partition)),
            None => failure = Some(ClientError::NoLeader(partition)),
        }
    }
    state.route(leaders);
    shared.send.notify_one();
    failure.map_or(Ok(()), Err)
}
