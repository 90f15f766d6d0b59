//! DescribeClientQuotas (key 48).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-546) |
//! | 1 | flexible |
//!
//! Deviations: none known. [`crate::quotas`] describes which quotas are enforced.

use std::ops::RangeInclusive;

use odeon_actors::controller::Refusal;
use odeon_metadata::{QUOTA_KINDS, QuotaFilter, QuotaMatch};
use odeon_model::ErrorCode;
use odeon_protocol::messages::describe_client_quotas_request::ComponentData;
use odeon_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use odeon_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Describes the quotas of users, client ids and addresses.
pub async fn handle(
    context: &RequestContext,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    match describe(context, request) {
        Ok(entries) => DescribeClientQuotasResponse {
            error_message: None,
            entries: Some(entries),
            ..Default::default()
        },
        Err(refusal) => DescribeClientQuotasResponse {
            error_code: refusal.code.code(),
            error_message: refusal.message.map(brief),
            entries: None,
            ..Default::default()
        },
    }
}

fn describe(
    context: &RequestContext,
    request: DescribeClientQuotasRequest,
) -> Result<Vec<EntryData>, Refusal> {
    if !context.allows_cluster(Operation::DescribeConfigs) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let filter = filter(request)?;
    let image = context.node().image.get();
    let entries = image.quotas(&filter).map(|(entity, quotas)| EntryData {
        entity: entity
            .iter()
            .map(|(kind, name)| EntityData {
                entity_type: kind.clone(),
                entity_name: name.clone(),
                ..Default::default()
            })
            .collect(),
        values: quotas
            .iter()
            .map(|(key, value)| ValueData { key: key.clone(), value: *value, ..Default::default() })
            .collect(),
        ..Default::default()
    });
    Ok(entries.collect())
}

fn filter(request: DescribeClientQuotasRequest) -> Result<QuotaFilter, Refusal> {
    let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let mut kinds: Vec<(String, QuotaMatch)> = Vec::new();
    for component in request.components {
        let wanted = wanted(&component)?;
        if kinds.iter().any(|(kind, _)| *kind == component.entity_type) {
            return invalid("The filter has a duplicate entity type");
        }
        kinds.push((component.entity_type, wanted));
    }
    if kinds.len() > 1 && kinds.iter().any(|(kind, _)| kind == "ip") {
        return invalid("An ip entity cannot be combined with a user or client-id");
    }
    let strict = request.strict;
    Ok(QuotaFilter { kinds, strict })
}

fn wanted(component: &ComponentData) -> Result<QuotaMatch, Refusal> {
    let kind = component.entity_type.as_str();
    if kind.is_empty() {
        let message = "The entity type must not be empty";
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    if !QUOTA_KINDS.contains(&kind) {
        let message = format!("Unsupported entity type {kind}");
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    }
    match (component.match_type, &component.r#match) {
        (0, Some(name)) => Ok(QuotaMatch::Name(name.clone())),
        (1, None) => Ok(QuotaMatch::Default),
        (2, None) => Ok(QuotaMatch::Any),
        (match_type, _) => {
            let message = format!(
                "The filter for {kind} has an invalid combination of match type {match_type} and name"
            );
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
    }
}
