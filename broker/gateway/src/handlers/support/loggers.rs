//! The BROKER_LOGGER config resource (KIP-412): the log levels of the process that this node runs in.

use odeon_actors::controller::ConfigOperation;
use odeon_kernel::log_levels::{self, LogLevels, NOT_INSTALLED};
use odeon_model::ErrorCode;
use odeon_model::config::AlterOp;
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};

use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// The config source DYNAMIC_BROKER_LOGGER_CONFIG.
const SOURCE: i8 = 6;

type Rejection = (ErrorCode, String);

fn levels(
    context: &RequestContext,
    operation: Operation,
    broker: &str,
) -> Result<&'static dyn LogLevels, Rejection> {
    if !context.allows_cluster(operation) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        return Err((code, code.message().to_owned()));
    }
    let node_id = context.node().node_id;
    if broker.parse() != Ok(node_id) {
        let message = format!("Unexpected broker id, expected {node_id} but received {broker}");
        return Err((ErrorCode::InvalidRequest, message));
    }
    log_levels::installed().ok_or((ErrorCode::InvalidRequest, NOT_INSTALLED.to_owned()))
}

/// Lists the loggers with their levels.
pub(super) fn describe(
    context: &RequestContext,
    resource: DescribeConfigsResource,
) -> DescribeConfigsResult {
    let mut result = DescribeConfigsResult { error_message: None, ..Default::default() };
    match levels(context, Operation::DescribeConfigs, &resource.resource_name) {
        Ok(levels) => {
            let keys = resource.configuration_keys.unwrap_or_default();
            let loggers = levels.levels().into_iter();
            let loggers = loggers.filter(|(name, _)| keys.is_empty() || keys.contains(name));
            let configs = loggers.map(|(name, logger)| DescribeConfigsResourceResult {
                name,
                value: Some(logger.level.to_owned()),
                config_source: SOURCE,
                documentation: None,
                ..Default::default()
            });
            result.configs = configs.collect();
        }
        Err((code, message)) => {
            (result.error_code, result.error_message) = (code.code(), Some(brief(message)));
        }
    }
    (result.resource_type, result.resource_name) = (resource.resource_type, resource.resource_name);
    result
}

/// Sets and resets levels. They last until the process ends.
pub(super) fn alter(
    context: &RequestContext,
    broker: &str,
    operations: Result<Vec<ConfigOperation>, Rejection>,
    validate_only: bool,
) -> Result<(), Rejection> {
    let levels = levels(context, Operation::AlterConfigs, broker)?;
    let operations = operations?;
    let mut changes = Vec::with_capacity(operations.len());
    for operation in &operations {
        let level = match operation.op {
            AlterOp::Set => operation.value.as_deref(),
            AlterOp::Delete => None,
            _ => {
                let message = "A log level can only be set or deleted.".to_owned();
                return Err((ErrorCode::InvalidRequest, message));
            }
        };
        changes.push((&*operation.name, level));
    }
    let changed = levels.change(&changes, validate_only);
    changed.map_err(|message| (ErrorCode::InvalidConfig, message))?;
    if !validate_only {
        context.audit("config_changed", |event| {
            let keys: Vec<_> = changes.iter().map(|(logger, _)| *logger).collect();
            let event = event.with("resource_type", "brokerlogger");
            event.with("resource", broker).with("keys", keys.join(","))
        });
    }
    Ok(())
}
