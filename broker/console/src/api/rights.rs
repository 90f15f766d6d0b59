//! Rejects a request with a body before that body is parsed, if the caller lacks the right that its route needs.
//!
//! This grants nothing: the gateway's handlers and the Connect worker still authorize each operation.

use odeon_gateway::{Operation, Resource};
use odeon_model::ErrorCode;
use serde::Deserialize;

use super::{ApiError, Call};

/// The resource's name in a body. The other fields are skipped, and take no memory.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Named {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Validation {
    name: String,
    config: Named,
}

pub(super) fn check(call: &Call, segments: &[&str]) -> Result<(), ApiError> {
    // Without ACLs and logins, the worker does not consult a custom authorizer either.
    if call.gateway().acls.is_none() && !call.api.access.requires_login() {
        return Ok(());
    }
    let require = |operation, resource: Resource<'_>, code| {
        // The second check audits the denial.
        if call.may(operation, resource)
            || call.api.access.allows(&call.caller, operation, resource)
        {
            return Ok(());
        }
        let (principal, kind, name) = (&call.caller.principal, resource.kind, resource.name);
        Err(ApiError::of_code(
            format!("{principal} lacks {operation:?} on {kind:?} '{name}'"),
            code,
        ))
    };
    let topic = |operation, name: &str| {
        require(operation, Resource::topic(name), ErrorCode::TopicAuthorizationFailed)
    };
    let group = |operation, name: &str| {
        require(operation, Resource::group(name), ErrorCode::GroupAuthorizationFailed)
    };
    let connector =
        |name: &str| group(Operation::AlterConfigs, &format!("connect-{}", name.trim()));
    match segments {
        ["topics"] if call.may(Operation::Create, Resource::CLUSTER) => Ok(()),
        ["topics"] => topic(Operation::Create, &call.body::<Named>()?.name),
        ["topics", name, "partitions"] => topic(Operation::Alter, name),
        ["topics", name, "configs"] => topic(Operation::AlterConfigs, name),
        ["topics", name, "records"] => topic(Operation::Write, name),
        ["topics", name, "records", "resend"] => topic(Operation::Read, name),
        ["calls", name, _] => topic(Operation::Write, &format!("{name}-commands")),
        // This is enough for the preview of a reset.
        ["groups", id, ..] => group(Operation::Describe, id),
        ["connectors"] => connector(&call.body::<Named>()?.name),
        ["connectors", name, ..] => connector(name),
        ["plugins", ..] => {
            let Validation { name, config } = call.body()?;
            connector(if name.is_empty() { &config.name } else { &name })
        }
        _ => require(Operation::Alter, Resource::CLUSTER, ErrorCode::ClusterAuthorizationFailed),
    }
}
