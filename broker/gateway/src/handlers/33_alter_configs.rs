//! AlterConfigs (key 33): replaces all settings of a resource. Clients use IncrementalAlterConfigs.
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served |
//! | 2 | flexible |
//!
//! Deviations: the `odeon.mirror.*` settings are kept.

use std::ops::RangeInclusive;

use odeon_actors::controller::ConfigOperation;
use odeon_model::config::AlterOp;
use odeon_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use odeon_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::configs::{Alteration, alter};
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// Replaces settings.
pub async fn handle(
    context: &RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let requested = request.resources.into_iter().map(|resource| Alteration {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        operations: Ok(resource
            .configs
            .into_iter()
            .map(|config| ConfigOperation {
                op: AlterOp::Set,
                name: config.name,
                value: config.value,
            })
            .collect()),
    });
    let outcomes = alter(context, requested.collect(), true, request.validate_only).await;
    let responses = outcomes.into_iter().map(|outcome| AlterConfigsResourceResponse {
        error_code: outcome.code.code(),
        error_message: outcome.message.map(brief),
        resource_type: outcome.resource_type,
        resource_name: outcome.resource_name,
        ..Default::default()
    });
    AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}
