//! Metrics of partitions, topics and log directories.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use odeon_actors::impaired_disks;
use odeon_actors::node::NodeHandle;
use odeon_actors::partition::losses;
use odeon_actors::partition::traffic::TrafficCounts;
use odeon_gateway::GatewayState;
use odeon_metadata::{MetadataImage, PartitionImage};
use odeon_model::{LossKind, TopicId};

use super::Exposition;

/// A topic that has or had a replica on this node.
struct Topic {
    name: Arc<str>,
    traffic: TrafficCounts,
    size_bytes: u64,
    under_replicated: u64,
}

/// Counts of partitions: `offline` and `reassigning` in the cluster, the others on this node.
#[derive(Default)]
struct Counts {
    offline: u64,
    reassigning: u64,
    replicas: u64,
    led: u64,
    not_preferred: u64,
    under_replicated: u64,
    under_min_isr: u64,
}

/// Returns how many topics were omitted.
pub(super) fn write(out: &mut Exposition, gateway: &GatewayState, limit: usize) -> usize {
    let (node, image) = (&gateway.node, gateway.node.image.get());
    let sizes = logs(out, node);
    let (counts, mut topics) = count(node, &image, &sizes);
    partitions(out, node, &image, &counts);
    let totals = gateway.totals();
    for (name, help, value) in [
        (
            "odeon_produced_bytes_total",
            "Bytes of batches that this node has written as a leader, without the coordinators' internal topics.",
            totals.bytes_in,
        ),
        ("odeon_produced_records_total", "Records in those batches.", totals.records_in),
        (
            "odeon_fetched_bytes_total",
            "Bytes of batches that this node has returned to consumers, without the coordinators' internal topics.",
            totals.bytes_out,
        ),
    ] {
        out.counter(name, help, value as f64);
    }
    // The sort is stable, and the image lists topics by name.
    topics
        .sort_by_key(|one| Reverse((one.traffic.bytes_in + one.traffic.bytes_out, one.size_bytes)));
    let omitted = topics.len().saturating_sub(limit);
    topics.truncate(limit);
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    by_topic(out, &topics);
    omitted
}

/// As in Kafka, replicas that a reassignment adds do not count.
fn is_under_replicated(partition: &PartitionImage) -> bool {
    partition.isr.len() + partition.adding_replicas.len() < partition.replicas.len()
}

fn count(
    node: &NodeHandle,
    image: &MetadataImage,
    sizes: &HashMap<TopicId, u64>,
) -> (Counts, Vec<Topic>) {
    let (mut counts, mut topics) = (Counts::default(), Vec::new());
    for topic in image.topics() {
        let mut under_replicated = 0;
        for (index, partition) in &topic.partitions {
            counts.offline += u64::from(!partition.has_leader());
            counts.reassigning += u64::from(partition.is_reassigning());
            counts.replicas += u64::from(partition.replicas.contains(&node.node_id));
            if partition.leader == node.node_id {
                let route = node.routing.get(topic.id, *index);
                counts.led += 1;
                counts.under_min_isr += u64::from(route.is_some_and(|route| route.view.is_short()));
                counts.not_preferred +=
                    u64::from(partition.preferred_leader() != Some(node.node_id));
                under_replicated += u64::from(is_under_replicated(partition));
            }
        }
        counts.under_replicated += under_replicated;
        if let Some(traffic) = node.routing.traffic().of(topic.id) {
            topics.push(Topic {
                name: Arc::clone(&topic.name),
                traffic,
                size_bytes: sizes.get(&topic.id).copied().unwrap_or(0),
                under_replicated,
            });
        }
    }
    (counts, topics)
}

fn partitions(out: &mut Exposition, node: &NodeHandle, image: &MetadataImage, counts: &Counts) {
    for (name, help, value) in [
        (
            "odeon_cluster_topics",
            "Topics in the cluster, internal ones included.",
            image.topic_count() as u64,
        ),
        ("odeon_cluster_partitions", "Partitions in the cluster.", image.partition_count() as u64),
        (
            "odeon_cluster_offline_partitions",
            "Partitions in the cluster that have no leader.",
            counts.offline,
        ),
        (
            "odeon_cluster_reassigning_partitions",
            "Partitions in the cluster that are being reassigned.",
            counts.reassigning,
        ),
        ("odeon_replicas", "Replicas that are assigned to this node.", counts.replicas),
        ("odeon_leader_partitions", "Partitions that this node leads.", counts.led),
        (
            "odeon_non_preferred_leader_partitions",
            "Partitions that this node leads although it is not their preferred leader.",
            counts.not_preferred,
        ),
        (
            "odeon_under_replicated_partitions",
            "Partitions that this node leads and that have a replica outside the ISR.",
            counts.under_replicated,
        ),
        (
            "odeon_under_min_isr_partitions",
            "Partitions that this node leads and whose ISR is smaller than `min.insync.replicas`.",
            counts.under_min_isr,
        ),
    ] {
        out.gauge(name, help, value as f64);
    }
    let elections = node.controller.elections();
    out.counter(
        "odeon_leader_elections_total",
        "Partition leaders that this node has elected as the active controller.",
        elections.all() as f64,
    );
    out.counter(
        "odeon_unclean_leader_elections_total",
        "Those elections that chose a replica which may lack committed records.",
        elections.unclean() as f64,
    );
}

fn by_topic(out: &mut Exposition, topics: &[Topic]) {
    let series = |value: fn(&Topic) -> u64| {
        let topics = topics.iter();
        topics.map(move |topic| ([&*topic.name], value(topic) as f64))
    };
    out.counters(
        "odeon_topic_produced_bytes_total",
        "Bytes of batches that this node has written to a topic as a leader.",
        ["topic"],
        series(|topic| topic.traffic.bytes_in),
    );
    out.counters(
        "odeon_topic_produced_records_total",
        "Records that this node has written to a topic as a leader.",
        ["topic"],
        series(|topic| topic.traffic.records_in),
    );
    out.counters(
        "odeon_topic_fetched_bytes_total",
        "Bytes of a topic's batches that this node has returned to consumers.",
        ["topic"],
        series(|topic| topic.traffic.bytes_out),
    );
    out.gauges(
        "odeon_topic_log_size_bytes",
        "The size of a topic's replicas on this node.",
        ["topic"],
        series(|topic| topic.size_bytes),
    );
    out.gauges(
        "odeon_topic_under_replicated_partitions",
        "A topic's under-replicated partitions that this node leads.",
        ["topic"],
        series(|topic| topic.under_replicated),
    );
}

/// Writes the metrics of the log directories, and returns the size of each topic on this node.
fn logs(out: &mut Exposition, node: &NodeHandle) -> HashMap<TopicId, u64> {
    let (mut by_topic, mut by_dir, mut corrupt) = (HashMap::new(), BTreeMap::new(), 0.0);
    let mut with_loss = 0.0;
    for log in node.logs.logs() {
        let losses = losses::of_replica(&node.routing, &log);
        with_loss += f64::from(losses.iter().any(|loss| loss.kind != LossKind::Corrupt));
        let size_bytes = log.reader().size_bytes();
        *by_topic.entry(log.topic_id()).or_default() += size_bytes;
        *by_dir.entry(log.directory().id()).or_insert(0) += size_bytes;
        corrupt += f64::from(log.damage().is_some());
    }
    let dirs = node.logs.directories().map(|dir| {
        let space = node.logs.space_bytes(dir);
        let size_bytes = by_dir.get(&dir.id()).copied().unwrap_or(0);
        let (free, capacity) = space.unzip();
        let impairment = impaired_disks::of_directory(&node.image.get(), node.node_id, dir.id());
        let values = [
            Some(size_bytes),
            free,
            capacity,
            Some(dir.is_offline().into()),
            Some((impairment.is_some() || dir.slowness().is_some()).into()),
        ];
        (dir.path().display().to_string(), values)
    });
    let dirs: Vec<_> = dirs.collect();
    let families = [
        ("odeon_log_dir_size_bytes", "The size of the logs in a log directory."),
        ("odeon_log_dir_free_bytes", "Free space on a log directory's file system."),
        ("odeon_log_dir_capacity_bytes", "The size of a log directory's file system."),
        (
            "odeon_log_dir_offline",
            "1 if a log directory has failed and its replicas are not served.",
        ),
        ("odeon_log_dir_impaired", "1 if a log directory is slow or full."),
    ];
    for (column, (name, help)) in families.into_iter().enumerate() {
        let dirs = dirs.iter();
        let series =
            dirs.filter_map(|(path, values)| Some(([path.as_str()], values[column]? as f64)));
        out.gauges(name, help, ["dir"], series);
    }
    let labelled = || dirs.iter().map(|(path, _)| [path.as_str()]).zip(node.logs.directories());
    out.gauges(
        "odeon_log_journal_bypassed",
        "1 while a log directory's disk is saturated, so that large appends are written only to their segments.",
        ["dir"],
        labelled().map(|(label, dir)| (label, f64::from(dir.bypasses_journal()))),
    );
    out.counters(
        "odeon_log_write_path_switches_total",
        "Switches of a log directory between its journal and direct syncs of segments.",
        ["dir"],
        labelled().map(|(label, dir)| (label, dir.write_path_switches() as f64)),
    );
    out.gauge(
        "odeon_log_corrupt_replicas",
        "Replicas on this node with corruption that has not been repaired.",
        corrupt,
    );
    out.gauge(
        "odeon_log_data_loss_replicas",
        "Replicas on this node that lost committed records, or have some that their leader lacks.",
        with_loss,
    );
    let scrubbed = node.scrub_progress.get();
    out.gauge(
        "odeon_log_scrub_progress_ratio",
        "The share of this node's logs whose checksums the scrubber has verified in its current round.",
        scrubbed.ratio,
    );
    out.gauge(
        "odeon_log_scrub_completed_timestamp_seconds",
        "When the scrubber last completed a round, in seconds since the Unix epoch; 0 if it has not.",
        scrubbed.completed_ms.unwrap_or(0) as f64 / 1000.0,
    );
    out.histograms(
        "odeon_fsync_duration_seconds",
        "Time that this process has waited for each sync of a file, directory or file system.",
        [],
        [([], odeon_kernel::disk::sync_durations())],
    );
    out.encoded(&odeon_gateway::metrics::of_logs(&node.logs));
    by_topic
}
