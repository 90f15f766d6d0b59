//! Derives the metadata of a recovered cluster from a copy that may be stale. Pure.
//!
//! The result describes a cluster whose brokers have all failed at once: assignments and settings stay, and the
//! ordinary comparison of logs elects the leaders. Counters skip the values that the lost voters may have issued.
//!
//! Leader epochs skip 1,000,000, and producer ids at least 2^32.

use odeon_kernel::Rng;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_log::RECOVERY_GRACE_MS;
use odeon_metadata::{MetadataImage, MetadataRecord, NO_LEADER};
use odeon_schema::metadata::register_broker_record::BrokerFeature;
use odeon_schema::metadata::{PartitionRecord, ProducerIdsRecord};

use super::LOG_REPORTS_FEATURE;
use super::state::give_up_writing;
use crate::table::Table;

/// More changes of one partition than a copy can lack. Clients ignore a leader with an epoch below one they have seen.
pub const EPOCH_GAP: i32 = 1_000_000;

/// Adds the time of its recovery to a [`recovered_image`], in milliseconds since 1970.
pub fn note_recovery(image: &mut MetadataImage, now_ms: i64) {
    let record = Table::Recoveries.record(now_ms, Some(image.cluster_id().to_string()));
    image.apply(&record.into());
}

/// Returns the times that [`note_recovery`] has added, in no particular order.
pub fn recovery_times(image: &MetadataImage) -> Vec<i64> {
    let times = Table::Recoveries.rows(image).into_keys();
    times.filter_map(|time| time.parse().ok()).collect()
}

/// Returns whether the cluster was recovered so recently that nothing expires by age.
pub fn is_in_recovery_grace(image: &MetadataImage, now_ms: i64) -> bool {
    recovery_times(image).iter().any(|time| now_ms < time.saturating_add(RECOVERY_GRACE_MS))
}

/// Returns the highest leader epoch that a partition, now at `epoch`, can have had before the first of the recoveries
/// at `times` that followed `since_ms`. Returns `None` if none followed, or if the partition is newer.
pub fn last_epoch_before_recovery(epoch: i32, times: &[i64], since_ms: i64) -> Option<i32> {
    let later = times.iter().filter(|time| **time > since_ms).count();
    let gaps = epoch / EPOCH_GAP - i32::try_from(later.checked_sub(1)?).ok()?;
    (gaps > 0).then(|| gaps * EPOCH_GAP - 1)
}

/// Returns the first image of the cluster `cluster_id`, or `None` if a counter would overflow.
pub fn recovered_image(
    stale: &MetadataImage,
    cluster_id: &str,
    rng: &Rng,
) -> Option<MetadataImage> {
    let mut image = MetadataImage::new(cluster_id);
    for mut record in stale.snapshot_records() {
        match &mut record {
            // An unfinished metadata transaction comes last, and is dropped.
            MetadataRecord::BeginTransaction(_) => break,
            // These have the removals of replicas. A lost change may have given such a replica back to its broker.
            MetadataRecord::NoOp(_) => continue,
            MetadataRecord::Partition(partition) => remove_leader(partition)?,
            MetadataRecord::RegisterBroker(broker) => {
                broker.fenced = true;
                // A lost broker of an older release would prevent the comparison, and an empty log could be elected.
                broker.features.retain(|feature| feature.name != LOG_REPORTS_FEATURE);
                broker.features.push(BrokerFeature {
                    name: LOG_REPORTS_FEATURE.to_owned(),
                    max_supported_version: 1,
                    ..Default::default()
                });
            }
            _ => {}
        }
        image.apply(&record);
    }
    // The original cluster may still run on the same store.
    if !is_planted(Bug::RecoveredWriter) {
        for record in give_up_writing(&image) {
            image.apply(&record.into());
        }
    }
    // The gap is random, because the same backup can be recovered more than once.
    let gap = (1 << 32) + i64::try_from(rng.below(1 << 38)).ok()?;
    let producer_ids = ProducerIdsRecord {
        next_producer_id: stale.next_producer_id().checked_add(gap)?,
        ..Default::default()
    };
    image.apply(&producer_ids.into());
    Some(image)
}

fn remove_leader(partition: &mut PartitionRecord) -> Option<()> {
    partition.eligible_leader_replicas.get_or_insert_default().append(&mut partition.isr);
    if partition.leader != NO_LEADER {
        partition.last_known_elr = Some(vec![partition.leader]);
    }
    partition.leader = NO_LEADER;
    partition.leader_epoch = partition.leader_epoch.checked_add(EPOCH_GAP)?;
    partition.partition_epoch = partition.partition_epoch.checked_add(EPOCH_GAP)?;
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_recovery_is_remembered_and_bounds_the_epochs_before_it() {
        let mut image = MetadataImage::new("old");
        assert!(!is_in_recovery_grace(&image, 0));
        for now_ms in [100, 200] {
            image = recovered_image(&image, "new", &Rng::from_seed(1)).unwrap();
            note_recovery(&mut image, now_ms);
        }
        assert!(is_in_recovery_grace(&image, 199 + RECOVERY_GRACE_MS));
        assert!(!is_in_recovery_grace(&image, 200 + RECOVERY_GRACE_MS));
        let times = recovery_times(&image);
        let epochs = [50, 150, 250].map(|ms| last_epoch_before_recovery(2_000_007, &times, ms));
        assert_eq!(epochs, [Some(999_999), Some(1_999_999), None]);
        assert_eq!(last_epoch_before_recovery(7, &times, 150), None);
    }
}
