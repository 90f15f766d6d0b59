//! Loads groups with their lag, and formats it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use odeon_client::{Client, ClientError, GroupListing, Isolation, OffsetSpec};
use odeon_console::groups::{Group, Lag, Logs, RecordTimes};
use odeon_kernel::clock::timeout;
use odeon_model::ErrorCode;

use crate::cli::printable::printable;
use crate::cli::{ClusterArgs, output};

const CONCURRENT_GROUPS: usize = 25;

/// The offsets and ages of one group's partitions. It waits for leaders that are being elected.
pub(super) async fn logs_of(
    client: &Client,
    group: &Group,
    limit: Duration,
) -> Result<Logs, ClientError> {
    let (admin, mut logs) = (client.admin(), Logs::default());
    let partitions: Vec<_> = group.offsets.keys().cloned().collect();
    for of_topic in partitions.chunk_by(|a, b| a.topic == b.topic) {
        for (spec, offsets) in
            [(OffsetSpec::Earliest, &mut logs.starts), (OffsetSpec::Latest, &mut logs.ends)]
        {
            let wanted = of_topic.iter().map(|one| (one.clone(), spec)).collect();
            let found = match admin.list_offsets(&wanted, Isolation::default()).await {
                // Offsets outlive their topic for a while.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => break,
                found => found?,
            };
            offsets.extend(found.into_iter().filter_map(|(one, found)| Some((one, found?.offset))));
        }
    }
    Box::pin(RecordTimes::default().find_ages(client, group.next_offsets(&logs), &mut logs, limit))
        .await;
    Ok(logs)
}

/// The total of each group. A list is also useful without them, so a failure is a warning.
pub(super) async fn totals(
    client: &Client,
    listed: &[GroupListing],
    cluster: &ClusterArgs,
) -> Vec<Lag> {
    let (admin, clock, limit) = (&client.admin(), &*client.config().clock, cluster.node_timeout());
    let deadline = clock.monotonic() + cluster.timeout();
    let load = |index: usize| async move {
        let id = &listed[index].group_id;
        let left = deadline.saturating_sub(clock.monotonic()).min(limit);
        match timeout(clock, left, Box::pin(admin.group_status(id))).await {
            Ok(Ok(status)) => Ok(Group::new(status, |_| true)),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("describing group '{id}' timed out")),
        }
    };
    let groups: Vec<_> = futures_util::stream::iter(0..listed.len())
        .map(load)
        .buffered(CONCURRENT_GROUPS)
        .collect()
        .await;
    let partitions: BTreeSet<_> =
        groups.iter().flatten().flat_map(|one| one.offsets.keys().cloned()).collect();
    let mut failure = groups.iter().find_map(|one| one.as_ref().err().cloned());
    let mut logs = Logs::default();
    match Box::pin(admin.partition_stats(&Vec::from_iter(partitions), limit)).await {
        Ok(stats) => {
            for (partition, one) in stats {
                logs.starts.extend(one.start_offset.map(|start| (partition.clone(), start)));
                logs.ends.extend(one.end_offset.map(|end| (partition, end)));
            }
        }
        Err(error) => failure = Some(error.to_string()),
    }
    if let Some(cause) = failure {
        output::note(&format!("warning: some lags are unknown: {}", printable(&cause)));
    }
    let offsets = groups.iter().flatten().flat_map(|one| one.next_offsets(&logs)).collect();
    Box::pin(RecordTimes::default().find_ages(client, offsets, &mut logs, limit)).await;
    let total = |group: &Group| group.total(group.offsets.keys(), &logs);
    groups.iter().map(|one| one.as_ref().map(total).unwrap_or_default()).collect()
}

/// The age as one word with its two largest units, such as `2h5m`.
pub(super) fn age(lag: Lag) -> String {
    let seconds = match lag.age_ms {
        None => return "unknown".to_owned(),
        Some(0) => return "-".to_owned(),
        Some(ms) => ms / 1000,
    };
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h{}m", seconds / 3600, seconds / 60 % 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

pub(super) fn records(lag: Lag) -> String {
    lag.records.map_or("unknown".to_owned(), |count| count.to_string())
}

/// A remark for the end of a row. It is empty unless records were deleted unread.
pub(super) fn deleted(lag: Lag) -> String {
    lag.deleted
        .filter(|count| *count > 0)
        .map_or_else(String::new, |count| format!(" ({count} deleted unread)"))
}
