//! AlterClientQuotas (key 49).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-546) |
//! | 1 | flexible |
//!
//! Deviations: addresses are named by numbers and not by hosts. An entity that is named twice is refused
//! altogether, where Kafka does what was asked first. [`crate::quotas`] enforces the quotas.

use std::ops::RangeInclusive;

use odeon_actors::controller::{QuotaAlteration, Refusal};
use odeon_model::ErrorCode;
use odeon_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use odeon_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Sets and removes the quotas of users, client ids and addresses.
pub async fn handle(
    context: &RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let alterations = request.entries.into_iter().map(|entry| QuotaAlteration {
        entity: entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name)).collect(),
        quotas: entry
            .ops
            .into_iter()
            .map(|op| (op.key, (!op.remove).then_some(op.value)))
            .collect(),
    });
    let alterations: Vec<QuotaAlteration> = alterations.collect();
    let outcome = alter(context, alterations.clone(), request.validate_only).await;
    let results = outcome.unwrap_or_else(|refusal| vec![Err(refusal); alterations.len()]);
    let entries = alterations.into_iter().zip(results).map(answer);
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}

async fn alter(
    context: &RequestContext,
    alterations: Vec<QuotaAlteration>,
    validate_only: bool,
) -> Result<Vec<Result<(), Refusal>>, Refusal> {
    if !context.allows_cluster(Operation::AlterConfigs) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    super::audited::alter_quotas(context, alterations, validate_only).await
}

fn answer((asked, result): (QuotaAlteration, Result<(), Refusal>)) -> EntryData {
    let entity = asked.entity.into_iter();
    let entity = entity.map(|(entity_type, entity_name)| EntityData {
        entity_type,
        entity_name,
        ..Default::default()
    });
    let (code, message) = match result {
        Ok(()) => (ErrorCode::None, None),
        Err(refusal) => (refusal.code, refusal.message.map(brief)),
    };
    EntryData {
        error_code: code.code(),
        error_message: message,
        entity: entity.collect(),
        ..Default::default()
    }
}
