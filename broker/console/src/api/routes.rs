//! From a method and a path to a handler.

use futures_util::future::{FutureExt, LocalBoxFuture};
use odeon_streams_pending::Action;

use super::{
    ApiError, Call, Outcome, acls, cluster, connectors, dead_letters, durable, groups, plugins,
    produce, records, resend, rights, schemas, session, topics, users,
};
use crate::bodies::{MAX_PARSED_BYTES, parsed_bytes};

const LIST: &str = "search page per_page";
const SORTED_LIST: &str = "search page per_page sort";
const RECORDS: &str = "from partition cursor limit filter key header field since until \
                       wait_ms truncate isolation decode export";

pub(super) async fn route(call: &Call) -> Outcome {
    let segments: Vec<&str> = call.target.segments.iter().map(String::as_str).collect();
    let method = call.method.as_str();
    let Some((parameters, handler)) = find(call, method, &segments) else {
        let mut methods = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter();
        return Err(match methods.any(|other| find(call, other, &segments).is_some()) {
            true => ApiError::new(405, "this resource does not support the method"),
            false => ApiError::not_found(),
        });
    };
    // A reset checks the mode itself, because its preview changes nothing.
    if method != "GET" && !matches!(segments[..], ["groups", _, "reset"]) {
        check_writable(call)?;
    }
    call.target.accept(parameters)?;
    if method == "GET" {
        // Requests for records have their own limits, because they may wait for long.
        let _permit = match parameters {
            RECORDS => None,
            _ => Some(call.api.queries.acquire().await),
        };
        return call.api.access.until_removed(&call.caller, handler).await?;
    } else if method != "DELETE" {
        rights::check(call, &segments)?;
    }
    let bytes = match segments[..] {
        // The JSON values of records stay text, so their number needs no limit.
        ["topics", _, "records"] => parsed_bytes(&call.body).min(MAX_PARSED_BYTES),
        // The handler holds the dead letters that it has read.
        ["connectors", _, "dead-letters", _] | ["topics", _, "records", _] => {
            parsed_bytes(&call.body).max(MAX_PARSED_BYTES)
        }
        _ => parsed_bytes(&call.body),
    };
    let _memory = call.api.bodies.admit(bytes).await?;
    handler.await
}

pub(super) fn check_writable(call: &Call) -> Result<(), ApiError> {
    let message = "this console is read-only (odeon.http.console.mode)";
    match call.api.is_read_only() {
        true => Err(ApiError::new(403, message)),
        false => Ok(()),
    }
}

/// The parameters that a route takes, and its handler, which has not started yet.
#[rustfmt::skip]
fn find<'a>(
    call: &'a Call,
    method: &str,
    segments: &[&'a str],
) -> Option<(&'static str, LocalBoxFuture<'a, Outcome>)> {
    Some(match (method, segments) {
        ("GET", ["session"]) => ("", session::describe(call).boxed_local()),
        ("GET", ["overview"]) => ("", cluster::overview(call).boxed_local()),
        ("GET", ["nodes"]) => ("", cluster::nodes(call).boxed_local()),
        ("GET", ["nodes", id]) => ("", cluster::node(call, id).boxed_local()),
        ("GET", ["actors"]) => ("node search children", cluster::actors(call).boxed_local()),

        ("GET", ["topics"]) => {
            ("search page per_page internal user_topic unhealthy sort", topics::list(call).boxed_local())
        }
        ("POST", ["topics"]) => ("", topics::create(call).boxed_local()),
        ("GET", ["topics", name]) => ("", topics::describe(call, name).boxed_local()),
        ("DELETE", ["topics", name]) => ("", topics::delete(call, name).boxed_local()),
        ("GET", ["topics", name, "partitions"]) =>
            ("search page per_page unhealthy", topics::partitions(call, name).boxed_local()),
        ("POST", ["topics", name, "partitions"]) => ("", topics::add_partitions(call, name).boxed_local()),
        ("GET", ["topics", name, "configs"]) => ("", topics::configs(call, name).boxed_local()),
        ("PATCH", ["topics", name, "configs"]) => ("", topics::alter_configs(call, name).boxed_local()),
        ("GET", ["topics", name, "records"]) => (RECORDS, records::list(call, name).boxed_local()),
        ("POST", ["topics", name, "records"]) => ("", produce::produce(call, name).boxed_local()),
        ("POST", ["topics", name, "records", "resend"]) => ("", resend::from_topic(call, name).boxed_local()),

        ("GET", ["schemas"]) => (LIST, schemas::list(call).boxed_local()),
        ("GET", ["schemas", subject]) => ("version compare", schemas::describe(call, subject).boxed_local()),

        ("GET", ["groups"]) => ("search page per_page sort topic", groups::list(call).boxed_local()),
        ("GET", ["groups", id]) => ("", groups::describe(call, id).boxed_local()),
        ("DELETE", ["groups", id]) => ("", groups::delete(call, id).boxed_local()),
        ("GET", ["groups", id, "offsets"]) => (SORTED_LIST, groups::offsets(call, id).boxed_local()),
        ("DELETE", ["groups", id, "offsets"]) => ("topic", groups::delete_offsets(call, id).boxed_local()),
        ("POST", ["groups", id, "reset"]) => ("", groups::reset(call, id).boxed_local()),

        ("GET", ["connectors"]) => (SORTED_LIST, connectors::list(call).boxed_local()),
        ("POST", ["connectors"]) => ("", connectors::create(call).boxed_local()),
        ("GET", ["connectors", name]) => ("", connectors::describe(call, name).boxed_local()),
        ("PATCH", ["connectors", name]) => ("", connectors::alter(call, name).boxed_local()),
        ("DELETE", ["connectors", name]) => ("", connectors::delete(call, name).boxed_local()),
        ("POST", ["connectors", name, action @ ("pause" | "resume")]) =>
            ("", connectors::set_state(call, name, action).boxed_local()),
        ("POST", ["connectors", name, "restart"]) => ("", connectors::restart(call, name).boxed_local()),
        ("GET", ["connectors", name, "dead-letters"]) => (RECORDS, dead_letters::list(call, name).boxed_local()),
        ("POST", ["connectors", name, "dead-letters", "resend"]) =>
            ("", dead_letters::resend(call, name).boxed_local()),
        ("GET", ["plugins"]) => ("", plugins::list(call).boxed_local()),
        ("GET", ["plugins", name]) => ("", plugins::describe(call, name).boxed_local()),
        ("POST", ["plugins", name, "validate"]) => ("", plugins::validate(call, name).boxed_local()),

        ("GET", ["calls"]) => (LIST, durable::types(call).boxed_local()),
        ("GET", ["calls", name]) => ("key call id state limit", durable::list(call, name).boxed_local()),
        ("POST", ["calls", name, "retry"]) => ("", durable::change(call, name, Action::Retry).boxed_local()),
        ("POST", ["calls", name, "cancel"]) => ("", durable::change(call, name, Action::Cancel).boxed_local()),
        ("POST", ["calls", name, "discard"]) => ("", durable::change(call, name, Action::Discard).boxed_local()),

        ("GET", ["users"]) => (LIST, users::list(call).boxed_local()),
        ("PUT", ["users", name]) => ("", users::set_password(call, name).boxed_local()),
        ("DELETE", ["users", name]) => ("", users::delete(call, name).boxed_local()),
        ("GET", ["acls"]) => (LIST, acls::list(call).boxed_local()),
        ("POST", ["acls"]) => ("", acls::create(call).boxed_local()),
        ("POST", ["acls", "delete"]) => ("", acls::delete(call).boxed_local()),
        ("GET", ["acls", "explain"]) =>
            ("principal operation resource_type name host", acls::explain(call).boxed_local()),
        _ => return None,
    })
}
