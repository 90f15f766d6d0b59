//! From a topic's name or id and a partition's index to its route, with the code a client expects
//! when there is none.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::controller::{NewTopic, Refusal};
use odeon_actors::internal_topics::CoordinatorTopic;
use odeon_actors::partition::Route;
use odeon_kernel::{StallKind, locks};
use odeon_metadata::{MetadataImage, PartitionImage, TopicImage, directory};
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, PartitionId, Uuid};

use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::session::TopicRef;

static CREATING: StallKind = StallKind {
    symptom: "cannot create an internal topic, so groups or transactions wait",
    remedy: "The node retries while clients need the topic.",
};
/// Clients retry about once a second, so the stall ends when none has failed for this long.
const QUIET: Duration = Duration::from_secs(10);

/// Returns a coordinator's topic. A missing one is created, and returned once its partitions have leaders.
///
/// # Errors
/// `COORDINATOR_NOT_AVAILABLE`, with the cause as its message, when the topic cannot be created.
pub async fn internal_topic(
    context: &RequestContext,
    topic: &CoordinatorTopic,
) -> Result<Arc<TopicImage>, Refusal> {
    let (node, name) = (context.node(), topic.name);
    if let Some(found) = node.image.get().topic(name) {
        return Ok(found.clone());
    }
    let wanted = NewTopic::automatic(name, node.internal_topic(name));
    let replicas = wanted.replication_factor;
    let created = node.controller.create_topics(vec![wanted], false).await;
    let ids: Vec<_> = created.iter().flatten().map(|topic| topic.topic_id).collect();
    node.until_led(&ids).await;
    if let Some(found) = node.image.get().topic(name) {
        return Ok(found.clone());
    }
    let (code, message) = match created.map(|mut created| created.pop()) {
        Ok(created) => created.map_or((ErrorCode::None, None), |one| (one.error, one.message)),
        Err(refusal) => (refusal.code, refusal.message),
    };
    let cause = message.as_deref().unwrap_or(code.message());
    let unavailable =
        |message: String| Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message));
    let cause = match code {
        // The topic exists, and this node will soon have it in its metadata.
        ErrorCode::None | ErrorCode::TopicAlreadyExists => {
            return unavailable(format!("The internal topic {name} is being created."));
        }
        ErrorCode::InvalidReplicationFactor => {
            let key = topic.replication_factor_key;
            format!("{cause} Start more brokers, or lower {key}, which is {replicas}.")
        }
        _ => cause.to_owned(),
    };
    let mut stall = locks::lock(&context.gateway.topic_creation);
    let stall = stall.get_or_insert_with(|| node.stalls.track(&CREATING));
    stall.fail(name, &cause);
    stall.lapse_after(QUIET);
    if context.gateway.warnings.is_due(name, node.clock.monotonic()) {
        tracing::warn!(
            topic = name,
            cause,
            "cannot create an internal topic; clients that need its coordinators wait"
        );
    }
    unavailable(format!("The internal topic {name} cannot be created. {cause}"))
}

/// Whether a replica is out of reach: its broker, or the log directory that it is in.
pub fn is_offline(image: &MetadataImage, partition: &PartitionImage, id: NodeId) -> bool {
    let home = partition.directory(id).unwrap_or(directory::UNASSIGNED);
    let broker = image.broker(id);
    broker.is_none_or(|broker| broker.fenced || !broker.is_online(home))
}

/// The names that come more than once.
pub fn repeated<'a>(names: impl Iterator<Item = &'a str>) -> HashSet<String> {
    let mut seen = HashSet::new();
    names.filter(|name| !seen.insert(*name)).map(str::to_owned).collect()
}

/// Finds a topic by id when the request names one, else by name.
///
/// # Errors
/// `UNKNOWN_TOPIC_ID` or `UNKNOWN_TOPIC_OR_PARTITION`.
pub fn topic(image: &MetadataImage, name: &str, id: Uuid) -> Result<Arc<TopicImage>, ErrorCode> {
    if id.is_zero() {
        return image.topic(name).cloned().ok_or(ErrorCode::UnknownTopicOrPartition);
    }
    image.topic_by_id(id).cloned().ok_or(ErrorCode::UnknownTopicId)
}

/// Finds a topic on which the requester may perform `operation`. Without that permission, a name gets the same
/// error whether or not the topic exists, so that it reveals nothing.
///
/// # Errors
/// As [`topic`], `UNKNOWN_TOPIC_ID` for a zero id, and `TOPIC_AUTHORIZATION_FAILED`.
pub fn permitted(
    context: &RequestContext,
    image: &MetadataImage,
    operation: Operation,
    by_id: bool,
    wanted: &TopicRef,
) -> Result<Arc<TopicImage>, ErrorCode> {
    if by_id && wanted.id.is_zero() {
        return Err(ErrorCode::UnknownTopicId);
    }
    let found = topic(image, &wanted.name, wanted.id);
    let name = match &found {
        Ok(topic) => &*topic.name,
        Err(_) if by_id => return found,
        Err(_) => &wanted.name,
    };
    if context.allows_topic(operation, name) {
        found
    } else {
        Err(ErrorCode::TopicAuthorizationFailed)
    }
}

/// A partition's leader according to the metadata image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// The leader's id, -1 for none.
    pub id: NodeId,
    /// Its epoch.
    pub epoch: LeaderEpoch,
}

/// Finds the local leader of a partition.
///
/// # Errors
/// `UNKNOWN_TOPIC_OR_PARTITION` when the topic has no such partition, `NOT_LEADER_OR_FOLLOWER` when
/// another node leads it, or the local leader is just starting.
pub fn route(
    context: &RequestContext,
    topic: &TopicImage,
    partition: PartitionId,
) -> Result<Route, ErrorCode> {
    let route = context.node().routing.get(topic.id, partition);
    route.ok_or_else(|| match topic.partition(partition) {
        Some(_) => ErrorCode::NotLeaderOrFollower,
        None => ErrorCode::UnknownTopicOrPartition,
    })
}

/// Returns a partition's leader according to the metadata image, for a response's `current_leader`.
pub fn leader(context: &RequestContext, topic: &TopicImage, partition: PartitionId) -> Leader {
    topic.partition(partition).map_or(Leader { id: -1, epoch: -1 }, |partition| Leader {
        id: context.node().leader_for_clients(partition),
        epoch: partition.leader_epoch,
    })
}

/// Returns a node's host, port and rack for the clients of a listener.
pub fn endpoint(
    image: &MetadataImage,
    node: NodeId,
    listener: &str,
) -> Option<(String, i32, Option<String>)> {
    let broker = image.broker(node)?;
    let endpoint = broker.endpoint(listener)?;
    Some((endpoint.host.clone(), endpoint.port.into(), broker.rack.clone()))
}

/// Checks the leader epoch a client believes in against the local leader's.
///
/// # Errors
/// `FENCED_LEADER_EPOCH` when the client is behind, `UNKNOWN_LEADER_EPOCH` when it is ahead.
pub fn check_epoch(believed: LeaderEpoch, actual: LeaderEpoch) -> Result<(), ErrorCode> {
    match believed {
        -1 => Ok(()),
        believed if believed < actual => Err(ErrorCode::FencedLeaderEpoch),
        believed if believed > actual => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// The code a client gets for a failed read of a log.
pub fn log_error(error: &odeon_log::LogError) -> ErrorCode {
    odeon_actors::partition::log_error_code(error)
}
