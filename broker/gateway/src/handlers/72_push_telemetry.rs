//! PushTelemetry (key 72): a client's own metrics.
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-714) |
//!
//! Deviations: see GetTelemetrySubscriptions. Only gauges and sums are kept, which is what clients have.

use std::ops::RangeInclusive;

use odeon_protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};

use crate::context::RequestContext;
use crate::offload::Job;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Stores a client's metrics. This requires no ACL.
pub async fn handle(
    context: &RequestContext,
    request: PushTelemetryRequest,
) -> PushTelemetryResponse {
    let push = move |context: &RequestContext| {
        let node = context.node();
        let client = context.client_instance(request.client_instance_id);
        let (image, now) = (node.image.get(), node.clock.monotonic());
        context.gateway.telemetry.push(&image, client, &request, now)
    };
    let pushed = context.decompress(Job::Small, push).await;
    PushTelemetryResponse {
        error_code: pushed.err().map_or(0, |code| code.code()),
        ..Default::default()
    }
}
