//! Metrics of the node's schema registry.

use odeon_registry::Statistics;

use super::Exposition;

pub(super) fn write(out: &mut Exposition, registry: Statistics) {
    out.gauge(
        "odeon_registry_versions",
        "Versions of all subjects in the schema registry, including soft-deleted ones.",
        registry.versions as f64,
    );
    out.gauge(
        "odeon_registry_bytes",
        "Estimated memory of the schemas, which `odeon.registry.max.bytes` limits.",
        registry.bytes as f64,
    );
    out.gauge(
        "odeon_registry_unreadable_records",
        "Records of `_schemas` that cannot be read, and that block new schemas.",
        registry.unreadable_records as f64,
    );
    out.counters(
        "odeon_registry_responses_total",
        "Responses of the schema registry, with the status `2xx`, `4xx` or `5xx`.",
        ["status"],
        [["2xx"], ["4xx"], ["5xx"]].into_iter().zip(registry.responses.map(|count| count as f64)),
    );
    out.counter(
        "odeon_registry_rejected_batches_total",
        "Produced batches that schema validation rejected.",
        registry.rejected_batches as f64,
    );
}
