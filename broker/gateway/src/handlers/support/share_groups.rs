//! What the handlers of the share group APIs have in common.

use std::sync::Arc;

use odeon_actors::group::GroupHandle;
use odeon_actors::group::share::{MAX_GROUP_PARTITIONS, MAX_SUBSCRIBED_TOPICS};
use odeon_metadata::TopicImage;
use odeon_model::ErrorCode;

use super::groups;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// Returns the group's coordinator, if share groups are enabled and the requester may perform `operation`.
pub(super) fn coordinator(
    context: &RequestContext,
    operation: Operation,
    group_id: &str,
) -> Result<GroupHandle, ErrorCode> {
    if context.node().image.get().share_version() < 1 {
        return Err(ErrorCode::UnsupportedVersion);
    }
    groups::coordinator(context, operation, group_id)
}

/// Returns a topic whose start offsets the requester may change.
pub(super) fn readable_topic(
    context: &RequestContext,
    name: &str,
) -> Result<Arc<TopicImage>, ErrorCode> {
    if !context.allows_topic(Operation::Read, name) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let image = context.node().image.get();
    image.topic(name).cloned().ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Explains the error of a whole group, where its code alone does not.
pub(super) fn message(code: ErrorCode) -> Option<String> {
    Some(match code {
        ErrorCode::UnsupportedVersion => {
            "share.version is 0. Run `odeon cluster upgrade`.".to_owned()
        }
        ErrorCode::GroupIdNotFound => {
            "The group does not exist, or is not a share group.".to_owned()
        }
        ErrorCode::InvalidGroupId => {
            "The id of a share group must have 1 to 1024 bytes.".to_owned()
        }
        ErrorCode::InvalidRequest => format!(
            "The group, member and rack ids must have 1 to 1024 bytes, the member epoch must be at least -1, and a \
             joining member must subscribe to 1 to {MAX_SUBSCRIBED_TOPICS} topics."
        ),
        ErrorCode::PolicyViolation => odeon_actors::limits::GROUPS.reached(),
        ErrorCode::GroupMaxSizeReached => format!(
            "A share group can have at most group.share.max.size members and {MAX_GROUP_PARTITIONS} partitions."
        ),
        _ => return None,
    })
}
