//! What the handlers of group APIs share: finding the coordinator, with authorisation, and going through
//! the groups or the offsets of a request.

use odeon_actors::group::message::{CommitTopic, TopicErrors};
use odeon_actors::group::{GroupHandle, mirrored_state};
use odeon_metadata::MetadataImage;
use odeon_model::mirror::MirrorState;
use odeon_model::{ErrorCode, Uuid, tags};
use odeon_protocol::RawTaggedField;

use super::repeats::retain_first;
use crate::authorizer::{Operation, ResourceKind};
use crate::context::RequestContext;

/// The coordinator of a group, if the requester may do `operation` to the group. Deleting the positions of a
/// mirrored group also needs Alter on the cluster.
///
/// # Errors
/// `GROUP_AUTHORIZATION_FAILED`, `COORDINATOR_NOT_AVAILABLE`, `NOT_COORDINATOR`.
pub fn coordinator(
    context: &RequestContext,
    operation: Operation,
    group_id: &str,
) -> Result<GroupHandle, ErrorCode> {
    if !context.allows_group(operation, group_id) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    let node = context.node();
    let image = node.image.get();
    if operation == Operation::Delete
        && mirrored_state(&image, group_id).is_some()
        && !context.allows_cluster(Operation::Alter)
    {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    node.groups.coordinator(&image, group_id)
}

/// Returns the state that a mirror's request expects the group to have, or `None` for an application's request.
///
/// # Errors
/// `CLUSTER_AUTHORIZATION_FAILED`, `INVALID_REQUEST`.
pub fn expected_mirror_state(
    context: &RequestContext,
    fields: &[RawTaggedField],
) -> Result<Option<MirrorState>, ErrorCode> {
    let Some(field) = fields.iter().find(|field| field.tag == tags::MIRROR) else {
        return Ok(None);
    };
    if !context.allows_cluster(Operation::Alter) {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    let state = MirrorState::decode(&field.value).ok_or(ErrorCode::InvalidRequest)?;
    Ok(Some(state))
}

/// Maps a code to one that all members retry. After COORDINATOR_NOT_AVAILABLE, Java's consumers give up fetching
/// offsets and sarama's give up joining. After NOT_COORDINATOR, all look up the coordinator again.
pub const fn member_error_code(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
        code => code,
    }
}

/// The name and id of a topic that a request names by either; an id that is not known is an error.
///
/// # Errors
/// `UNKNOWN_TOPIC_ID`.
pub fn name_topic(
    image: &MetadataImage,
    name: String,
    id: Uuid,
) -> Result<(String, Uuid), ErrorCode> {
    if id.is_zero() {
        let id = image.topic(&name).map_or(Uuid::ZERO, |topic| topic.id);
        return Ok((name, id));
    }
    let topic = image.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId)?;
    Ok((topic.name.to_string(), id))
}

/// Describes each distinct group by calling `ask` with its coordinator.
pub async fn describe<T>(
    context: &RequestContext,
    mut group_ids: Vec<String>,
    ask: impl AsyncFn(&GroupHandle, String) -> Result<T, ErrorCode>,
) -> Vec<(String, Result<T, ErrorCode>)> {
    retain_first(&mut group_ids, String::clone);
    let mut described = Vec::with_capacity(group_ids.len());
    for group_id in group_ids {
        let found = match coordinator(context, Operation::Describe, &group_id) {
            Ok(coordinator) => ask(&coordinator, group_id.clone()).await,
            Err(code) => Err(code),
        };
        described.push((group_id, found));
    }
    described
}

/// The requester's authorized operations on a group, if they were requested (KIP-430).
pub fn operations(context: &RequestContext, group_id: &str, wanted: bool) -> i32 {
    match wanted {
        true => context.authorized_operations(ResourceKind::Group, group_id),
        false => i32::MIN,
    }
}

/// Returns the offsets to pass to the coordinator, and a result for each partition of the request: no error yet for
/// those that are passed on, and the reason for those that are rejected.
pub fn admit_offsets(
    context: &RequestContext,
    coordinator: &Result<GroupHandle, ErrorCode>,
    asked: Vec<CommitTopic>,
) -> (Vec<CommitTopic>, Vec<TopicErrors>) {
    let image = context.node().image.get();
    let mut passed_on = Vec::with_capacity(asked.len());
    let mut answers = Vec::with_capacity(asked.len());
    for topic in asked {
        let partitions = topic.partitions.iter();
        let mut answer = TopicErrors {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.map(|one| (one.partition, ErrorCode::None)).collect(),
        };
        let admitted = match coordinator {
            Ok(_) => admit_topic(context, &image, topic, &mut answer),
            Err(code) => Err(*code),
        };
        match admitted {
            Ok(topic) if topic.partitions.is_empty() => {}
            Ok(topic) => passed_on.push(topic),
            Err(code) => answer_offsets(std::slice::from_mut(&mut answer), Err(code)),
        }
        answers.push(answer);
    }
    (passed_on, answers)
}

/// Returns the topic with its existing partitions. The others get an error in `answer`.
fn admit_topic(
    context: &RequestContext,
    image: &MetadataImage,
    asked: CommitTopic,
    answer: &mut TopicErrors,
) -> Result<CommitTopic, ErrorCode> {
    let mut partitions = asked.partitions;
    let (topic, topic_id) = name_topic(image, asked.topic, asked.topic_id)?;
    if !context.allows_topic(Operation::Read, &topic) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let found = image.topic(&topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    for (partition, error) in &mut answer.partitions {
        if found.partition(*partition).is_none() {
            *error = ErrorCode::UnknownTopicOrPartition;
        }
    }
    partitions.retain(|one| found.partition(one.partition).is_some());
    Ok(CommitTopic { topic, topic_id, partitions })
}

/// Fills in the coordinator's results for the partitions that [`admit_offsets`] passed on, which are in the same
/// order.
pub fn answer_offsets(answers: &mut [TopicErrors], results: Result<Vec<TopicErrors>, ErrorCode>) {
    let partitions = answers.iter_mut().flat_map(|topic| &mut topic.partitions);
    let open = partitions.filter(|(_, error)| *error == ErrorCode::None);
    match results {
        Ok(results) => {
            let results = results.into_iter().flat_map(|topic| topic.partitions);
            for ((_, error), (_, code)) in open.zip(results) {
                *error = code;
            }
        }
        Err(code) => open.for_each(|(_, error)| *error = code),
    }
}
