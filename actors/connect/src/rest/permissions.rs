//! Who may use the routes of a connector.

use super::{Response, connector};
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
    match connector(worker, name) {
        Ok(record) if !can_check(worker, &record) => Err(Response::error(
            403,
            format!("Connector {name} has an owner, so only a node's REST API can manage it"),
        )),
        Ok(record) => Ok(caller.check_manage(&record)?),
        Err(_) => Ok(()),
    }
}

/// Like [`check_alter`], for an optional part of a response.
pub(super) fn may_alter(
    worker: &Shared,
    caller: &Rights,
    name: &str,
    record: &ConnectorRecord,
) -> bool {
    can_check(worker, record) && caller.may_alter_connector(name) && caller.may_manage(record)
}

/// A worker outside a node knows neither the cluster's users nor its ACLs.
fn can_check(worker: &Shared, record: &ConnectorRecord) -> bool {
    record.users.is_empty() || worker.host.node_id().is_some()
}
