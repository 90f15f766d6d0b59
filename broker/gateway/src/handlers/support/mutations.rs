//! Creates and deletes topics and partitions for a client, within its `controller_mutation_rate`, and audits that.
//!
//! A request may overdraw the quota. The next one is rejected with THROTTLING_QUOTA_EXCEEDED until the debt is paid.
//! Versions that do not know this error are served and then slowed down (KIP-599).

use std::any::Any;

use odeon_actors::controller::{
    NewPartitions, NewTopic, Refusal, TopicCreation, TopicRef, TopicResult,
};
use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::{ErrorCode, mirror};
use odeon_protocol::ApiKey;
use odeon_protocol::messages::{
    CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse,
};

use super::{audited, mirror_writes};
use crate::context::RequestContext;

/// Whether a version of an API can be rejected for the quota. A topic that Metadata would create is not created.
fn is_strict(api: ApiKey, version: i16) -> bool {
    match api {
        ApiKey::CreateTopics => version >= 6,
        ApiKey::DeleteTopics => version >= 5,
        ApiKey::CreatePartitions => version >= 3,
        _ => true,
    }
}

/// Whether a response carries the time until the quota is no longer overdrawn.
pub(crate) fn waits(api: ApiKey, version: i16, response: &dyn Any) -> bool {
    let exceeded = ErrorCode::ThrottlingQuotaExceeded.code();
    let is_rejected = match api {
        ApiKey::CreateTopics => (response.downcast_ref::<CreateTopicsResponse>())
            .is_some_and(|all| all.topics.iter().any(|one| one.error_code == exceeded)),
        ApiKey::DeleteTopics => (response.downcast_ref::<DeleteTopicsResponse>())
            .is_some_and(|all| all.responses.iter().any(|one| one.error_code == exceeded)),
        ApiKey::CreatePartitions => (response.downcast_ref::<CreatePartitionsResponse>())
            .is_some_and(|all| all.results.iter().any(|one| one.error_code == exceeded)),
        _ => false,
    };
    is_rejected || !is_strict(api, version)
}

fn admit(context: &RequestContext, api: ApiKey) -> Result<(), Refusal> {
    if is_strict(api, context.api_version) && !context.charge_mutations(0).is_zero() {
        let message = "The client has exceeded its controller_mutation_rate";
        return Err(Refusal::new(ErrorCode::ThrottlingQuotaExceeded, message));
    }
    Ok(())
}

fn record(context: &RequestContext, event: &'static str, topic: &str, partitions: usize) {
    context.charge_mutations(partitions);
    context.audit(event, |event| event.with("topic", topic).with("partitions", partitions));
}

/// Audits a request whose outcome is unknown.
fn note_timeout(context: &RequestContext, event: &'static str, refusal: &Refusal) {
    if refusal.code == ErrorCode::RequestTimedOut {
        context.audit(event, |event| event.failed(refusal.code.name()));
    }
}

fn partition_count(image: &MetadataImage, topic: &str) -> usize {
    image.topic(topic).map_or(0, |topic| topic.partitions.len())
}

/// Creates topics for a request of `api`, which is CreateTopics, Metadata or StreamsGroupHeartbeat.
pub(super) async fn create_topics(
    context: &RequestContext,
    api: ApiKey,
    topics: Vec<NewTopic>,
    validate_only: bool,
) -> Result<Vec<TopicCreation>, Refusal> {
    admit(context, api)?;
    let configs = topics.iter().flat_map(|topic| &topic.configs);
    if !mirror_writes::may_set(context, configs.map(|(name, _)| name)) {
        return Err(Refusal::new(
            ErrorCode::ClusterAuthorizationFailed,
            mirror_writes::NEEDS_ALTER,
        ));
    }
    let results = context.node().controller.create_topics(topics, validate_only).await;
    let results = results.inspect_err(|refusal| note_timeout(context, "topic_created", refusal))?;
    for created in results.iter().filter(|one| !validate_only && !one.error.is_error()) {
        let partitions = usize::try_from(created.num_partitions).unwrap_or(0);
        record(context, "topic_created", &created.name, partitions);
        if let Some(state) = created.configs.get(mirror::STATE) {
            let topic = ConfigResource::topic(created.name.as_str());
            audited::mirror_state(context, ErrorCode::None, &topic, state);
        }
    }
    Ok(results)
}

pub(super) async fn delete_topics(
    context: &RequestContext,
    topics: Vec<TopicRef>,
) -> Result<Vec<TopicResult>, Refusal> {
    admit(context, ApiKey::DeleteTopics)?;
    let before = context.node().image.get();
    let results = context.node().controller.delete_topics(topics).await;
    let results = results.inspect_err(|refusal| note_timeout(context, "topic_deleted", refusal))?;
    for deleted in results.iter().filter(|one| !one.error.is_error()) {
        let name = deleted.name.as_deref().unwrap_or_default();
        record(context, "topic_deleted", name, partition_count(&before, name));
    }
    Ok(results)
}

pub(super) async fn create_partitions(
    context: &RequestContext,
    topics: Vec<NewPartitions>,
    validate_only: bool,
) -> Result<Vec<TopicResult>, Refusal> {
    admit(context, ApiKey::CreatePartitions)?;
    let before = context.node().image.get();
    let requested = topics.clone();
    let results = context.node().controller.create_partitions(topics, validate_only).await;
    let results =
        results.inspect_err(|refusal| note_timeout(context, "partitions_created", refusal))?;
    for (topic, result) in requested.iter().zip(&results) {
        if !validate_only && !result.error.is_error() {
            let count = usize::try_from(topic.count).unwrap_or(0);
            let added = count.saturating_sub(partition_count(&before, &topic.name));
            record(context, "partitions_created", &topic.name, added);
        }
    }
    Ok(results)
}
