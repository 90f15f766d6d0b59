//! Validates the schema ids of a produced batch.
//!
//! The connection's later batches wait while the registry catches up, so they cannot overtake this one.

use odeon_model::ErrorCode;
use odeon_records::{PreparedBatch, ValidationError, ValidationRules};

use super::produce_limits::ProduceCost;
use crate::context::RequestContext;

/// Passes on the result of the other checks, unless the batch has a wrong schema id.
pub(super) async fn check(
    context: &RequestContext,
    topic: &str,
    rules: &ValidationRules,
    validated: Result<PreparedBatch, ValidationError>,
    cost: &mut ProduceCost,
) -> Result<PreparedBatch, ValidationError> {
    let (mut batch, registry) = (validated?, &context.gateway.registry);
    let (ids, strategies) = (std::mem::take(&mut batch.schema_ids), rules.schema_validation);
    if registry.knows(topic, strategies, &ids) {
        return Ok(batch);
    }
    if cost.has_timed_out {
        return Err(ValidationError {
            error: ErrorCode::RequestTimedOut,
            message: "An earlier batch of the request timed out; this batch was not written."
                .to_owned(),
            record_errors: Vec::new(),
        });
    }
    let result = Box::pin(registry.validate(topic, strategies, ids, context.arrived)).await;
    cost.has_timed_out = matches!(&result, Err(error) if error.error == ErrorCode::RequestTimedOut);
    result.map(|()| batch)
}
