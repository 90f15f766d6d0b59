//! Metrics of share sessions, record locks and dead letters, as totals over the partitions that this node leads.

use odeon_gateway::GatewayState;

use super::exposition::Exposition;

pub(super) fn write(out: &mut Exposition, gateway: &GatewayState) {
    let totals = gateway.shares.statistics();
    out.gauge(
        "odeon_share_sessions",
        "Open share sessions.",
        gateway.share_sessions.count() as f64,
    );
    out.gauge(
        "odeon_share_partitions",
        "Partitions that share groups are reading, counted once for each group.",
        totals.partitions as f64,
    );
    out.gauge(
        "odeon_share_locked_records",
        "Records that members of share groups hold.",
        totals.locked as f64,
    );
    out.gauge(
        "odeon_share_waiting_records",
        "Records that wait for the retry backoff of their share group.",
        totals.waiting as f64,
    );
    let types = ["accept", "release", "reject", "renew"].into_iter().zip(totals.acknowledged);
    out.counters(
        "odeon_share_acknowledged_records_total",
        "Records that members of share groups have acknowledged.",
        ["type"],
        types.map(|(name, count)| ([name], count as f64)),
    );
    out.counter(
        "odeon_share_deleted_records_total",
        "Records that retention or DeleteRecords removed before a share group had processed them.",
        totals.deleted as f64,
    );
    out.counter(
        "odeon_share_expired_locks_total",
        "Records whose lock expired before they were acknowledged.",
        totals.expired as f64,
    );
    out.gauge(
        "odeon_share_dead_letters_pending",
        "Records that wait to be written to a dead letter topic. If it stays above 0, the log says why.",
        totals.pending_dead_letters as f64,
    );
    out.counter(
        "odeon_share_dead_letters_total",
        "Records written to dead letter topics.",
        totals.written_dead_letters as f64,
    );
}
