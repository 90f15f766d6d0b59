//! Metadata (key 3).
//!
//! | version | changes |
//! |---|---|
//! | 0 | an empty list means all topics |
//! | 1 | null means all topics, an empty list none; racks, controller id, internal flag |
//! | 2 | cluster id |
//! | 4 | `allow_auto_topic_creation` |
//! | 5 | offline replicas |
//! | 7 | leader epoch |
//! | 8 | authorised operations on request (KIP-430) |
//! | 9 | flexible |
//! | 10, 12 | topic ids; topics asked by id (KIP-516) |
//! | 11 | no more authorised operations of the cluster (KIP-700) |
//! | 13 | top-level error code (KIP-1102) |
//!
//! Missing topics are created if both the broker (`auto.create.topics.enable`) and the request allow it.
//!
//! Deviations: a request that creates a topic gets its response when the topic can be written to, where Kafka returns
//! LEADER_NOT_AVAILABLE. A controller listener responds too, with the controllers and no topics. When a leader's
//! process exits, librdkafka's response is held until the failover is complete, and lists the dead broker for a few
//! seconds more (`failover_hold`). A broker that may have been replaced does not name itself as a leader.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use odeon_actors::broker::Suspension;
use odeon_actors::controller::NewTopic;
use odeon_metadata::{MetadataImage, TopicImage};
use odeon_model::{ErrorCode, NodeId, Uuid, is_internal};
use odeon_protocol::messages::metadata_request::MetadataRequestTopic;
use odeon_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use odeon_protocol::messages::{MetadataRequest, MetadataResponse};

use super::{controllers, failover_hold, lookup};
use crate::apis::ListenerRole;
use crate::authorizer::{Operation, Resource, ResourceKind};
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=13;

/// "Not asked for", in place of a bit field of authorised operations.
const OPERATIONS_OMITTED: i32 = i32::MIN;

/// Describes the cluster and the topics asked for.
pub async fn handle(context: &RequestContext, request: MetadataRequest) -> MetadataResponse {
    if context.listener_role() == ListenerRole::Controller {
        return controllers::metadata(context);
    }
    if let Some(refused) = ids_too_early(context, &request) {
        return refused;
    }
    let is_librdkafka = failover_hold::is_librdkafka(context);
    if is_librdkafka {
        failover_hold::until_failed_over(context, &request).await;
    }
    let image = context.node().image.get();
    let still_listed = match is_librdkafka {
        true => failover_hold::still_listed(context, &image, &request),
        false => BTreeSet::new(),
    };
    let with_operations = request.include_topic_authorized_operations;
    // Only versions 8 to 10 have the field.
    let operations_wanted = request.include_cluster_authorized_operations;
    let topics = match asked(context, &request) {
        Asked::All => image
            .topics()
            .filter(|topic| context.shows_topic(&topic.name))
            .map(|topic| describe(context, &image, topic, with_operations))
            .collect(),
        Asked::Some(topics) => some(context, &image, topics, &request).await,
    };
    let mut response = MetadataResponse {
        brokers: brokers(context, &image, &still_listed),
        cluster_id: Some(context.node().cluster_id.to_string()),
        controller_id: controller(context, &image),
        topics,
        cluster_authorized_operations: cluster_operations(context, operations_wanted),
        ..Default::default()
    };
    if let Some(suspension) = context.node().routing.suspension() {
        redirect(context, &suspension, &request, &mut response);
    }
    response
}

/// Makes the client fetch its metadata from another broker, because this one's may be stale. Clients stay with a
/// broker while it is listed. It remains listed for the partitions that it still leads, and, unless it is known to be
/// fenced, for tools that inspect the whole cluster.
fn redirect(
    context: &RequestContext,
    suspension: &Suspension,
    request: &MetadataRequest,
    response: &mut MetadataResponse,
) {
    response.controller_id = -1;
    let names_topics = request.topics.as_ref().is_some_and(|topics| !topics.is_empty());
    let (own, routing) = (context.node().node_id, &context.node().routing);
    let has_leader = |id| {
        response.topics.iter().flat_map(|topic| &topic.partitions).any(|one| one.leader_id == id)
    };
    // The client may use other topics here, unless it has to look for a leader elsewhere.
    let is_needed = has_leader(own) || !(routing.is_empty() || has_leader(-1));
    if !is_needed
        && response.brokers.len() > 1
        && (names_topics || *suspension == Suspension::Fenced)
    {
        response.brokers.retain(|broker| broker.node_id != own);
    }
}

/// The bit field of what the requester may do to the cluster; none of it without Describe.
pub fn cluster_operations(context: &RequestContext, wanted: bool) -> i32 {
    match wanted {
        false => OPERATIONS_OMITTED,
        true if !context.shows(Operation::Describe, Resource::CLUSTER) => 0,
        true => context.authorized_operations(ResourceKind::Cluster, Resource::CLUSTER.name),
    }
}

/// Rejects a request by topic id in versions 10 and 11, whose responses require a topic name.
fn ids_too_early(context: &RequestContext, request: &MetadataRequest) -> Option<MetadataResponse> {
    let topics = request.topics.as_ref().filter(|_| context.api_version < 12)?;
    if topics.iter().all(|topic| topic.name.is_some() && topic.topic_id.is_zero()) {
        return None;
    }
    let refuse = |topic: &MetadataRequestTopic| {
        let name = topic.name.clone().unwrap_or_default();
        refused(Some(name), topic.topic_id, ErrorCode::InvalidRequest)
    };
    let topics = topics.iter().map(refuse).collect();
    Some(MetadataResponse { topics, ..Default::default() })
}

enum Asked {
    All,
    Some(Vec<(Option<String>, Uuid)>),
}

fn asked(context: &RequestContext, request: &MetadataRequest) -> Asked {
    match &request.topics {
        None => Asked::All,
        Some(topics) if topics.is_empty() && context.api_version == 0 => Asked::All,
        Some(topics) => {
            Asked::Some(topics.iter().map(|topic| (topic.name.clone(), topic.topic_id)).collect())
        }
    }
}

/// The brokers that a client can reach through its listener, and the fenced ones in `still_listed`.
fn brokers(
    context: &RequestContext,
    image: &MetadataImage,
    still_listed: &BTreeSet<NodeId>,
) -> Vec<MetadataResponseBroker> {
    image
        .brokers()
        .filter(|broker| !broker.fenced || still_listed.contains(&broker.id))
        .filter_map(|broker| {
            let node_id = broker.id;
            let (host, port, rack) = lookup::endpoint(image, node_id, &context.peer.listener)?;
            Some(MetadataResponseBroker { node_id, host, port, rack, ..Default::default() })
        })
        .collect()
}

/// The broker that admin requests go to. Every live broker forwards them, so each names itself.
pub fn controller(context: &RequestContext, image: &MetadataImage) -> i32 {
    let local = context.node().node_id;
    let live = image.brokers().any(|broker| broker.id == local && !broker.fenced);
    if live { local } else { -1 }
}

async fn some(
    context: &RequestContext,
    image: &MetadataImage,
    asked: Vec<(Option<String>, Uuid)>,
    request: &MetadataRequest,
) -> Vec<MetadataResponseTopic> {
    let with_operations = request.include_topic_authorized_operations;
    let mut answers = Vec::with_capacity(asked.len());
    let mut missing = Vec::new();
    let mut seen = std::collections::HashSet::new();
    for (name, id) in asked {
        // The id is ignored where there is a name.
        if !seen.insert(name.clone().ok_or(id)) {
            continue;
        }
        match (name, id) {
            (None, id) => answers.push(match image.topic_by_id(id) {
                Some(topic) if context.allows_topic(Operation::Describe, &topic.name) => {
                    describe(context, image, topic, with_operations)
                }
                // UNKNOWN_TOPIC_ID would tell the client that its topic was deleted.
                Some(_) => refused(None, id, ErrorCode::TopicAuthorizationFailed),
                None => refused(None, id, ErrorCode::UnknownTopicId),
            }),
            (Some(name), _) if !context.allows_topic(Operation::Describe, &name) => {
                answers.push(refused(Some(name), Uuid::ZERO, ErrorCode::TopicAuthorizationFailed));
            }
            (Some(name), _) => match image.topic(&name) {
                Some(topic) => answers.push(describe(context, image, topic, with_operations)),
                None => missing.push(name),
            },
        }
    }
    let create = request.allow_auto_topic_creation || context.api_version < 4;
    answers.extend(absent(context, missing, create, with_operations).await);
    answers
}

/// Describes topics that do not exist, after creating them if that is allowed.
async fn absent(
    context: &RequestContext,
    names: Vec<String>,
    create: bool,
    with_operations: bool,
) -> Vec<MetadataResponseTopic> {
    let node = context.node();
    let mut answers = Vec::with_capacity(names.len());
    let mut wanted = Vec::new();
    for name in names {
        if let Err(code) = odeon_actors::controller::check_topic_name(&name) {
            answers.push(refused(Some(name), Uuid::ZERO, code));
        } else if !(create && node.config.topics.auto_create_topics_enable)
            || node.image.get().is_reserved_for_copy(&name)
        {
            answers.push(refused(Some(name), Uuid::ZERO, ErrorCode::UnknownTopicOrPartition));
        } else if !context.holds(Operation::Create, Resource::CLUSTER)
            && !context.allows_topic(Operation::Create, &name)
        {
            answers.push(refused(Some(name), Uuid::ZERO, ErrorCode::TopicAuthorizationFailed));
        } else {
            wanted.push(NewTopic::automatic(&name, node.internal_topic(&name)));
        }
    }
    if wanted.is_empty() {
        return answers;
    }
    let names: Vec<String> = wanted.iter().map(|topic| topic.name.to_string()).collect();
    let created =
        super::mutations::create_topics(context, odeon_protocol::ApiKey::Metadata, wanted, false)
            .await;
    let ids = created.iter().flatten().map(|topic| topic.topic_id);
    node.until_led(&ids.collect::<Vec<_>>()).await;
    let image = node.image.get();
    for (index, name) in names.into_iter().enumerate() {
        let code = match &created {
            Ok(results) => results.get(index).map_or(ErrorCode::UnknownServerError, |r| r.error),
            Err(refusal) => refusal.code,
        };
        let code = match code {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => match image.topic(&name) {
                Some(topic) => {
                    answers.push(describe(context, &image, topic, with_operations));
                    continue;
                }
                // This node has not applied the creation yet.
                None => ErrorCode::LeaderNotAvailable,
            },
            ErrorCode::InvalidReplicationFactor | ErrorCode::InvalidTopicException => code,
            ErrorCode::PolicyViolation => ErrorCode::PolicyViolation,
            _ => ErrorCode::UnknownTopicOrPartition,
        };
        answers.push(refused(Some(name), Uuid::ZERO, code));
    }
    answers
}

fn refused(name: Option<String>, topic_id: Uuid, code: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: code.code(),
        is_internal: name.as_deref().is_some_and(is_internal),
        name,
        topic_id,
        topic_authorized_operations: OPERATIONS_OMITTED,
        ..Default::default()
    }
}

fn describe(
    context: &RequestContext,
    image: &MetadataImage,
    topic: &TopicImage,
    with_operations: bool,
) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter().map(|(index, partition)| {
        let reachable = |id: &i32| {
            let broker = image.broker(*id).filter(|broker| !broker.fenced);
            broker.is_some_and(|broker| broker.endpoint(&context.peer.listener).is_some())
        };
        let leader = Some(context.node().leader_for_clients(partition)).filter(reachable);
        let offline = |id: &&i32| lookup::is_offline(image, partition, **id);
        MetadataResponsePartition {
            error_code: if leader.is_some() { 0 } else { ErrorCode::LeaderNotAvailable.code() },
            partition_index: *index,
            leader_id: leader.unwrap_or(-1),
            leader_epoch: partition.leader_epoch,
            replica_nodes: partition.replicas.clone(),
            isr_nodes: partition.isr.clone(),
            offline_replicas: partition.replicas.iter().filter(offline).copied().collect(),
            ..Default::default()
        }
    });
    MetadataResponseTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: is_internal(&topic.name),
        partitions: partitions.collect(),
        topic_authorized_operations: if with_operations {
            context.authorized_operations(ResourceKind::Topic, &topic.name)
        } else {
            OPERATIONS_OMITTED
        },
        ..Default::default()
    }
}
