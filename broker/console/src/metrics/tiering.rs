//! Metrics of tiered storage. A node without a store has no series, and each partition is counted by its leader.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use odeon_actors::node::NodeHandle;
use odeon_model::TieredStats;

use super::Exposition;

/// The totals of some partitions.
#[derive(Default)]
struct Totals {
    remote_bytes: u64,
    lag_bytes: u64,
    failing: u32,
}

impl Totals {
    fn add(&mut self, stats: &TieredStats) {
        self.remote_bytes += stats.remote_bytes.unwrap_or(0);
        self.lag_bytes += stats.upload_lag_bytes;
        self.failing += u32::from(stats.error.is_some());
    }
}

pub(super) fn write(out: &mut Exposition, node: &NodeHandle, limit: usize) {
    let (image, mut all, mut topics) = (node.image.get(), Totals::default(), Vec::new());
    if let Some(tiering) = &node.tiering {
        for topic in image.topics() {
            let mut totals = None;
            let routes =
                topic.partitions.keys().filter_map(|index| node.routing.get(topic.id, *index));
            for stats in routes.filter_map(|route| tiering.stats(&route.view)) {
                totals.get_or_insert_with(Totals::default).add(&stats);
                all.add(&stats);
            }
            topics.extend(totals.map(|totals| (&*topic.name, totals)));
        }
    }
    topics.sort_by_key(|(_, totals)| Reverse(totals.remote_bytes + totals.lag_bytes));
    topics.truncate(limit);
    out.gauges(
        "odeon_topic_remote_size_bytes",
        "The size in tiered storage of a topic's partitions that this node leads.",
        ["topic"],
        topics.iter().map(|(name, totals)| ([*name], totals.remote_bytes as f64)),
    );
    out.gauges(
        "odeon_topic_upload_lag_bytes",
        "The size of those partitions' closed segments that are not uploaded yet.",
        ["topic"],
        topics.iter().map(|(name, totals)| ([*name], totals.lag_bytes as f64)),
    );
    gauges(out, node, &all);
    counters(out, node);
}

fn gauges(out: &mut Exposition, node: &NodeHandle, all: &Totals) {
    let tiering = node.tiering.as_ref();
    out.gauge(
        "odeon_remote_size_bytes",
        "The size in tiered storage of the partitions that this node leads.",
        tiering.map(|_| all.remote_bytes as f64),
    );
    out.gauge(
        "odeon_remote_upload_lag_bytes",
        "The size of those partitions' closed segments that are not uploaded yet.",
        tiering.map(|_| all.lag_bytes as f64),
    );
    out.gauge(
        "odeon_remote_failing_partitions",
        "Partitions that this node leads and that cannot upload, or have a missing or corrupt object.",
        tiering.map(|_| f64::from(all.failing)),
    );
    out.gauge(
        "odeon_remote_store_check_failed",
        "1 while the node cannot verify its store, and therefore uploads nothing.",
        tiering.map(|tiering| f64::from(tiering.problem().is_some())),
    );
    out.gauge(
        "odeon_remote_cache_bytes",
        "The memory of downloaded records and indexes.",
        tiering.map(|tiering| tiering.counters().cache_bytes.load(Ordering::Relaxed) as f64),
    );
}

fn counters(out: &mut Exposition, node: &NodeHandle) {
    let counters = node.tiering.as_ref().map(|tiering| tiering.counters());
    for (name, help, counter) in [
        (
            "odeon_remote_uploaded_bytes_total",
            "Bytes uploaded to tiered storage.",
            counters.map(|all| &all.uploaded_bytes),
        ),
        (
            "odeon_remote_downloaded_bytes_total",
            "Bytes downloaded from tiered storage.",
            counters.map(|all| &all.downloaded_bytes),
        ),
        (
            "odeon_remote_upload_errors_total",
            "Failed uploads and deletions in tiered storage.",
            counters.map(|all| &all.upload_errors),
        ),
        (
            "odeon_remote_read_errors_total",
            "Failed downloads from tiered storage, including missing and corrupt objects.",
            counters.map(|all| &all.read_errors),
        ),
    ] {
        out.counter(name, help, counter.map(|one| one.load(Ordering::Relaxed) as f64));
    }
}
