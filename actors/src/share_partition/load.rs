//! Loads a share partition's state, and applies `share.auto.offset.reset` if it has no start offset.
//!
//! The start offset is stored before any record is delivered. Otherwise the next leader could choose a later one.

use std::sync::Arc;
use std::time::Duration;

use odeon_metadata::MetadataImage;
use odeon_model::config::{GroupConfig, ShareOffsetReset};
use odeon_model::{ErrorCode, Offset};

use super::member::ShareView;
use super::registry::SharePartitions;
use super::state::Deliveries;
use crate::controller::{EPOCH_GAP, recovery_times};
use crate::group::share::StateVersion;
use crate::partition::PartitionView;
use crate::share_partition::ShareContext;

/// How long after the start of a successful write an actor may deliver records. A successor waits this long after its
/// load has fenced such writes, so a deposed leader cannot deliver what the successor has finished.
pub(super) const LEASE: Duration = Duration::from_millis(250);

/// Whether the lease is needed.
pub(super) fn has_other_brokers(image: &MetadataImage) -> bool {
    image.brokers().nth(1).is_some()
}

/// Makes one attempt. The errors are those of the state store, and `KAFKA_STORAGE_ERROR`.
pub(super) async fn load(
    shares: &SharePartitions,
    view: &ShareView,
    config: &GroupConfig,
) -> Result<(StateVersion, Deliveries), ErrorCode> {
    let (key, log) = (&view.key, &view.log);
    let (group, topic, partition) = (&*key.group, &*log.topic, log.partition);
    let ends = recovered_ends(&shares.node.image.get(), log);
    let (mut version, stored) = shares.store.load(key, log.leader_epoch, ends).await?;
    let start = match stored.start_offset {
        Some(start) => start,
        None => first_offset(&shares.node, log, config.share_auto_offset_reset).await.map_err(
            |error| {
                tracing::warn!(
                    group,
                    topic,
                    partition,
                    error,
                    "failed to find a share group's start offset"
                );
                ErrorCode::KafkaStorageError
            },
        )?,
    };
    let mut deliveries = Deliveries::restore(start, &stored.ranges, config);
    let log_end = log.log_end_offset();
    if deliveries.truncate(log_end) {
        tracing::warn!(
            group,
            topic,
            partition,
            log_end,
            "a share group's state extends past the end of the log; new records will be delivered from there"
        );
    }
    if std::mem::take(&mut deliveries.is_dirty) || stored.start_offset.is_none() {
        shares.store.write(key, version.advance(), deliveries.snapshot()).await?;
    }
    if log.leader_epoch > 0 && has_other_brokers(&shares.node.image.get()) {
        shares.node.clock.sleep(LEASE).await;
    }
    Ok((version, deliveries))
}

/// Returns where the new records begin after each recovery of the cluster, oldest first.
fn recovered_ends(image: &MetadataImage, log: &PartitionView) -> Vec<Offset> {
    // After a recovery by an older release, the coordinator may still run that release.
    if recovery_times(image).is_empty() {
        return Vec::new();
    }
    (1..=log.leader_epoch / EPOCH_GAP)
        .map(|count| log.end_of_epoch(count * EPOCH_GAP - 1))
        .collect()
}

async fn first_offset(
    node: &ShareContext,
    log: &Arc<PartitionView>,
    reset: ShareOffsetReset,
) -> Result<Offset, String> {
    log.until_readable().await;
    let end = log.high_watermark();
    let timestamp = match reset {
        ShareOffsetReset::Earliest => return Ok(log.log_start_offset()),
        ShareOffsetReset::Latest => return Ok(end),
        ShareOffsetReset::ByDuration(age_ms) => node.clock.now_ms().saturating_sub(age_ms).max(0),
    };
    if let Some(remote) = &node.tiering {
        let found = remote.offset_for_timestamp(log, timestamp, end).await;
        if let Some(found) = found.map_err(|error| error.to_string())? {
            return Ok(found.offset);
        }
    }
    let reader = log.reader.clone();
    let found = node.blocking.run(move || reader.offset_for_timestamp(timestamp, end)).await;
    Ok(found.map_err(|error| error.to_string())?.map_or(end, |found| found.offset))
}
