//! Rebuilding the groups from one partition of `__consumer_offsets`.

use std::sync::Arc;

use bytes::Bytes;
use odeon_records::{BatchHeader, ControlRecord, Limits, records};

use super::config::GroupConfig;
use super::state::Groups;
use crate::coordinators::TransactionVersion;
use crate::coordinators::log::replay;
use crate::coordinators::{CoordinatorLog, CoordinatorLogError};
use crate::producer_ids::Producer;

/// Rebuilds all groups from the log.
pub(crate) async fn load(
    partition: i32,
    log: Arc<dyn CoordinatorLog>,
    config: GroupConfig,
) -> Result<Groups, CoordinatorLogError> {
    let mut replayed = Replay { partition, groups: Groups::new(config), ..Replay::default() };
    replay(&*log, |header, batch| replayed.batch(header, batch)).await?;
    let Replay { groups, records, skipped, .. } = replayed;
    if skipped > 0 {
        tracing::warn!(
            partition,
            skipped,
            "group coordinator skipped unknown or invalid records in __consumer_offsets"
        );
    }
    tracing::debug!(
        partition,
        groups = groups.len(),
        records,
        "group coordinator loaded a partition of __consumer_offsets"
    );
    Ok(groups)
}

/// The state of a replay in progress.
#[derive(Debug, Default)]
struct Replay {
    partition: i32,
    groups: Groups,
    records: u64,
    skipped: u64,
}

impl Replay {
    fn batch(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<(), CoordinatorLogError> {
        let producer = Producer::new(header.producer_id, header.producer_epoch);
        for record in records(batch, Limits::default()) {
            let record = record?;
            if header.is_control() {
                let control = ControlRecord::parse(record.key.as_deref(), record.value.as_deref())?;
                self.marker(header.max_timestamp, producer, control);
            } else if let Some(key) = record.key {
                let within = header.is_transactional().then_some(producer);
                self.apply(&key, record.value.as_ref(), header.max_timestamp, within);
            }
        }
        Ok(())
    }

    fn marker(&mut self, now_ms: i64, producer: Producer, control: ControlRecord) {
        let (commit, coordinator_epoch) = match control {
            ControlRecord::Commit { coordinator_epoch } => (true, coordinator_epoch),
            ControlRecord::Abort { coordinator_epoch } => (false, coordinator_epoch),
            ControlRecord::Other(_) => return,
        };
        // The log does not store the version. It only affects guards, and those from before the replay are rejected
        // anyway.
        let version = TransactionVersion::Classic;
        self.groups.apply_marker(now_ms, producer, commit, coordinator_epoch, version);
    }

    /// Skips a record that is malformed or of an unknown type, so that one foreign record does not make all groups of
    /// the partition unavailable.
    fn apply(&mut self, key: &Bytes, value: Option<&Bytes>, now_ms: i64, within: Option<Producer>) {
        self.records += 1;
        let applied = match within {
            None => self.groups.apply(key, value, now_ms),
            Some(producer) => self.groups.apply_in_transaction(key, value, now_ms, producer),
        };
        match applied {
            Ok(true) => {}
            Ok(false) => self.skipped += 1,
            Err(error) => {
                self.skipped += 1;
                tracing::warn!(
                    %error,
                    partition = self.partition,
                    "skipped an unreadable record in __consumer_offsets"
                );
            }
        }
    }
}
