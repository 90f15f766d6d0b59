//! Checks a request that names a share group's dead letter topic.
//!
//! The broker later writes to that topic without a principal, so the client that names it needs Write on it.

use odeon_actors::controller::ConfigOperation;
use odeon_actors::share_partition::check_dead_letter_topic;
use odeon_model::config::AlterOp;
use odeon_model::{ErrorCode, topic_name_problem};

use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// Checks the changes to a group's configs. The controller rejects a request that repeats a key.
pub(super) fn check(
    context: &RequestContext,
    operations: &[ConfigOperation],
) -> Result<(), (ErrorCode, String)> {
    let mut changes = operations.iter().filter(|operation| operation.op != AlterOp::Delete);
    let change = changes.find(|operation| operation.name == "errors.deadletterqueue.topic.name");
    let Some(name) = change
        .and_then(|change| change.value.as_deref())
        .map(str::trim)
        .filter(|name| !name.is_empty())
    else {
        return Ok(());
    };
    let invalid = |message: String| (ErrorCode::InvalidConfig, brief(message));
    if let Some(problem) = topic_name_problem(name) {
        return Err(invalid(problem));
    }
    if !context.allows_topic(Operation::Write, name) {
        let message = format!("Naming {name} as a dead letter topic needs Write on it.");
        return Err((ErrorCode::TopicAuthorizationFailed, message));
    }
    if context.node().image.get().share_version() == 1 {
        return Err(invalid("Dead letter topics need share.version 2.".to_owned()));
    }
    check_dead_letter_topic(&context.node().share_context(), name).map_err(invalid)
}
