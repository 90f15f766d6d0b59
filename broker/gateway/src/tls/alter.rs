//! Checks a change of a broker's `ssl.*` settings before the controller stores it. Only that broker has the files.

use odeon_actors::controller::ConfigOperation;
use odeon_actors::settings::dynamic_layers;
use odeon_metadata::{ConfigResource, ConfigResourceType};
use odeon_model::ErrorCode;
use odeon_model::config::{
    AlterOp, ConfigError, ConfigMap, apply_incremental, find_broker_or_listener,
    validate_dynamic_broker, without_listener_prefix,
};

use crate::context::GatewayState;

/// Rejects `operations` if a listener's stores would not load with them. The caller has authorized the request.
///
/// Returns whether the change concerns a listener of this node.
pub(crate) async fn check_alteration(
    gateway: &GatewayState,
    resource: &ConfigResource,
    operations: &[ConfigOperation],
    replace_all: bool,
) -> Result<bool, (ErrorCode, String)> {
    let node = &gateway.node;
    let invalid = |message: String| (ErrorCode::InvalidRequest, message);
    // The controller rejects `ssl.*` keys as defaults for all brokers.
    if resource.kind != ConfigResourceType::Broker || resource.name.is_empty() {
        return Ok(false);
    }
    let is_tls = |one: &&ConfigOperation| {
        without_listener_prefix(&one.name).unwrap_or(&one.name).starts_with("ssl.")
    };
    let named: Vec<&ConfigOperation> = operations.iter().filter(is_tls).collect();
    if *resource != ConfigResource::broker(node.node_id) {
        // Deleting stays possible, to repair a broker that does not start with a stored setting.
        return match named.iter().all(|one| one.op == AlterOp::Delete) {
            true => Ok(false),
            false => Err(invalid(format!(
                "Only the broker that has the files can check its TLS settings; this request reached broker {}",
                node.node_id
            ))),
        };
    }
    if gateway.tls.is_empty() || named.is_empty() && !replace_all {
        return Ok(false);
    }
    let (own, defaults) = dynamic_layers(&node.image.get(), node.node_id);
    let base = if replace_all { ConfigMap::new() } else { own.clone() };
    let altered = apply(base, &named).map_err(|error| invalid(error.to_string()))?;
    let (before, after) =
        (super::merge(node, &own, &defaults), super::merge(node, &altered, &defaults));
    let mut is_concerned = false;
    for listener in gateway.tls.listeners.values() {
        // Setting the same path again reloads the file.
        let prefix = format!("listener.name.{}.", listener.name().to_lowercase());
        let is_named = named.iter().any(|one| one.name.starts_with(&prefix));
        if is_named || listener.settings(&before) != listener.settings(&after) {
            let (listener, after) = (listener.clone(), after.clone());
            node.blocking.run(move || listener.check(&after)).await.map_err(invalid)?;
            is_concerned = true;
        }
    }
    Ok(is_concerned)
}

fn apply(
    mut settings: ConfigMap,
    operations: &[&ConfigOperation],
) -> Result<ConfigMap, ConfigError> {
    for ConfigOperation { op, name, value } in operations {
        let current = settings.get(name).map(String::as_str);
        match apply_incremental(
            *op,
            name,
            find_broker_or_listener(name),
            current,
            value.as_deref(),
        )? {
            Some(value) => settings.insert(name.clone(), value),
            None => settings.remove(name),
        };
    }
    validate_dynamic_broker(&settings, true)?;
    Ok(settings)
}
