//! GetTelemetrySubscriptions (key 71): what a client is to push of its own metrics.
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-714) |
//!
//! Deviations: Kafka advertises this API and PushTelemetry only with a plugin that takes the metrics. Here
//! they are always kept for the console's `/clients`; and sums are asked for since the client's start, as
//! Prometheus wants them, not since the last push.

use std::ops::RangeInclusive;

use odeon_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use odeon_records::Compression;

use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// The accepted compression types, in order of preference.
const PACKED: [Compression; 4] =
    [Compression::Zstd, Compression::Lz4, Compression::Gzip, Compression::Snappy];

/// Returns a client's subscription. This needs no permission.
pub async fn handle(
    context: &RequestContext,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let node = context.node();
    let client = context.client_instance(request.client_instance_id);
    let (image, now) = (node.image.get(), node.clock.monotonic());
    let telemetry = &context.gateway.telemetry;
    let offer = match telemetry.ask(&image, client, now) {
        Ok(offer) => offer,
        Err(code) => {
            return GetTelemetrySubscriptionsResponse {
                error_code: code.code(),
                ..Default::default()
            };
        }
    };
    GetTelemetrySubscriptionsResponse {
        client_instance_id: offer.instance_id,
        subscription_id: offer.subscription_id,
        accepted_compression_types: PACKED.map(|codec| codec.id().cast_signed()).to_vec(),
        push_interval_ms: offer.demand.interval_ms,
        telemetry_max_bytes: telemetry.max_bytes(),
        delta_temporality: false,
        requested_metrics: offer.demand.metrics.into_iter().collect(),
        ..Default::default()
    }
}
