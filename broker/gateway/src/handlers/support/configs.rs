//! What the two APIs that change settings share.

use odeon_actors::controller::{AlterConfigs, ConfigAlteration, ConfigOperation, ConfigResult};
use odeon_metadata::{ConfigResource, ConfigResourceType};
use odeon_model::ErrorCode;

use super::mirror_writes;
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;
use crate::tls;

/// One resource of a request.
#[derive(Debug)]
pub struct Alteration {
    /// The resource's kind, as in the request.
    pub resource_type: i8,
    /// Its name.
    pub resource_name: String,
    /// The operations, or why they are invalid.
    pub operations: Result<Vec<ConfigOperation>, (ErrorCode, String)>,
}

/// The result for one resource.
#[derive(Debug)]
pub struct Outcome {
    /// As asked.
    pub resource_type: i8,
    /// As asked.
    pub resource_name: String,
    /// [`ErrorCode::None`], or why not.
    pub code: ErrorCode,
    /// What is wrong.
    pub message: Option<String>,
}

/// Authorizes every resource, and passes the permitted ones to the controller. The results are in request order.
pub async fn alter(
    context: &RequestContext,
    requested: Vec<Alteration>,
    replace_all: bool,
    validate_only: bool,
) -> Vec<Outcome> {
    let mut outcomes = Vec::with_capacity(requested.len());
    let (mut resources, mut places) = (Vec::new(), Vec::new());
    let mut changes_tls = false;
    for mut requested in requested {
        if requested.resource_type == ConfigResourceType::BrokerLogger.code() && !replace_all {
            let name = &requested.resource_name;
            let result = super::loggers::alter(context, name, requested.operations, validate_only);
            let (code, message) = result.err().unzip();
            outcomes.push(Outcome {
                resource_type: requested.resource_type,
                resource_name: requested.resource_name,
                code: code.unwrap_or(ErrorCode::None),
                message,
            });
            continue;
        }
        let mut resource = resource(context, requested.resource_type, &requested.resource_name);
        if let (Ok(allowed), Ok(operations)) = (&resource, &requested.operations) {
            match tls::check_alteration(&context.gateway, allowed, operations, replace_all).await {
                Ok(is_concerned) => changes_tls |= is_concerned,
                Err(rejection) => resource = Err(rejection),
            }
        }
        if let (Ok(allowed), Ok(operations)) = (&resource, &requested.operations)
            && allowed.kind == ConfigResourceType::Group
        {
            resource = super::dead_letter_topic::check(context, operations).and(resource);
        }
        if let (Ok(allowed), Ok(operations)) = (&resource, &mut requested.operations)
            && !mirror_writes::may_alter(context, allowed, operations)
        {
            let message = mirror_writes::NEEDS_ALTER.to_owned();
            resource = Err((ErrorCode::ClusterAuthorizationFailed, message));
        }
        let (code, message) = match (resource, requested.operations) {
            (Ok(resource), Ok(operations)) => {
                places.push(outcomes.len());
                resources.push(ConfigAlteration { resource, operations });
                (ErrorCode::None, None)
            }
            (Err((code, message)), _) | (_, Err((code, message))) => (code, Some(message)),
        };
        outcomes.push(Outcome {
            resource_type: requested.resource_type,
            resource_name: requested.resource_name,
            code,
            message,
        });
    }
    if resources.is_empty() {
        return outcomes;
    }
    let wanted = AlterConfigs { resources, replace_all, validate_only };
    let results = super::audited::alter_configs(context, wanted).await;
    if changes_tls {
        // The listener logs a failure.
        let _ = context.gateway.tls.refresh(context.node()).await;
    }
    let results: Vec<(ErrorCode, Option<String>)> = match results {
        Ok(results) => results
            .into_iter()
            .map(|ConfigResult { error, message, .. }| (error, message))
            .collect(),
        Err(refusal) => places.iter().map(|_| (refusal.code, refusal.message.clone())).collect(),
    };
    for (place, (code, message)) in places.into_iter().zip(results) {
        if let Some(outcome) = outcomes.get_mut(place) {
            (outcome.code, outcome.message) = (code, message);
        }
    }
    outcomes
}

fn resource(
    context: &RequestContext,
    resource_type: i8,
    name: &str,
) -> Result<ConfigResource, (ErrorCode, String)> {
    let refuse = |code: ErrorCode| Err((code, code.message().to_owned()));
    match ConfigResourceType::from_code(resource_type) {
        Some(ConfigResourceType::Topic) if mirror_writes::is_name_list(name) => {
            if !context.allows_cluster(Operation::Alter) {
                return refuse(ErrorCode::ClusterAuthorizationFailed);
            }
            Ok(ConfigResource::topic(name))
        }
        Some(ConfigResourceType::Topic) => {
            if !context.allows_topic(Operation::AlterConfigs, name) {
                return refuse(ErrorCode::TopicAuthorizationFailed);
            }
            Ok(ConfigResource::topic(name))
        }
        Some(kind @ (ConfigResourceType::Broker | ConfigResourceType::ClientMetrics)) => {
            if !context.allows_cluster(Operation::AlterConfigs) {
                return refuse(ErrorCode::ClusterAuthorizationFailed);
            }
            Ok(ConfigResource::new(kind, name))
        }
        Some(ConfigResourceType::Group) => {
            if !context.allows(Operation::AlterConfigs, Resource::group(name)) {
                return refuse(ErrorCode::GroupAuthorizationFailed);
            }
            Ok(ConfigResource::group(name))
        }
        _ => {
            let message = format!("Unexpected resource type {resource_type}.");
            Err((ErrorCode::InvalidRequest, message))
        }
    }
}
