//! Logs on a simulated disk, for tests.

use std::path::PathBuf;
use std::sync::Arc;

use odeon_kernel::sim::SimDisk;
use odeon_kernel::{Rng, SharedClock};
use odeon_log::{Lease, LogConfig, LogManager, LogWriter, ManagerConfig, Origin};
use odeon_model::{TopicPartition, Uuid};
use odeon_records::{BatchBuilder, PreparedBatch};

pub(crate) const DIR: &str = "/data";

pub(crate) fn manager(disk: &SimDisk, clock: &SharedClock) -> Arc<LogManager> {
    let config = ManagerConfig {
        dirs: vec![PathBuf::from(DIR)],
        node_id: 1,
        cluster_id: Some("cluster".to_owned()),
        defaults: LogConfig::default(),
        max_open_files: 100,
        recovery_threads: 1,
        sync_later_bytes: u64::MAX,
        journal_bytes: 64 << 10,
    };
    let rng = Arc::new(Rng::from_seed(1));
    Arc::new(LogManager::open(config, Arc::new(disk.clone()), clock.clone(), rng).unwrap())
}

/// Returns the writer of a new log `t-0`.
pub(crate) fn new_writer(logs: &LogManager) -> LogWriter {
    let partition = TopicPartition::new("t", 0);
    let log = logs.create(&partition, Uuid::ONE, LogConfig::default());
    let lease = Lease { leader_epoch: 0, incarnation: 1 };
    log.unwrap().take_lease(lease).unwrap()
}

/// One record of 100 bytes.
pub(crate) fn stage(writer: &mut LogWriter) {
    let mut batch = BatchBuilder::new();
    batch.push(1, None, Some(&[7; 100]), &[]).unwrap();
    let batch = PreparedBatch::from_trusted(batch.build().unwrap().into()).unwrap();
    writer.stage(batch, Origin::Client).unwrap();
}
