//! Who may use the routes of a connector.

use super::{Response, connector, last_readable};
use crate::control::ConnectorRecord;
use crate::rights::Rights;
use crate::shared::Shared;

/// A status needs Describe. Every other route, also an unknown one, needs the right to alter the connector.
pub(super) fn check_route(
    worker: &Shared,
    caller: &Rights,
    method: &str,
    name: &str,
    rest: &[&str],
) -> Result<(), Response> {
    match (method, rest) {
        ("GET", ["status"] | ["tasks", _, "status"]) => Ok(caller.check_describe_connector(name)?),
        _ => check_alter(worker, caller, name),
    }
}

/// Checks that `caller` may create the connector or, if it exists, change it and see its configuration.
pub(super) fn check_alter(worker: &Shared, caller: &Rights, name: &str) -> Result<(), Response> {
    caller.check_alter_connector(name)?;
    if !worker.state.borrow().has(name) {
        return Ok(());
    }
    if !can_check(worker, name) {
        return Err(Response::error(
            403,
            format!("Connector {name} has an owner, so only a node's REST API can manage it"),
        ));
    }
    let record = connector(worker, name).ok();
    Ok(caller.check_manage(record.as_ref().map(|record| &*record.value))?)
}

/// Like [`check_alter`], for an optional part of a response. `record` is the current configuration, if there is one.
pub(super) fn may_alter(
    worker: &Shared,
    caller: &Rights,
    name: &str,
    record: Option<&ConnectorRecord>,
) -> bool {
    can_check(worker, name) && caller.may_alter_connector(name) && caller.may_manage(record)
}

/// A worker outside a node knows neither the cluster's users nor its ACLs.
fn can_check(worker: &Shared, name: &str) -> bool {
    worker.host.node_id().is_some()
        || last_readable(worker, name).is_none_or(|record| record.users.is_empty())
}
