//! Detects directories whose disk no longer completes writes, by writing and syncing a small file in each.
//!
//! The broker's heartbeats report the result. The watchdog itself makes the active controller resign.
//!
//! Invariants:
//! - It runs on the system runtime, because a hanging disk can block every thread that serves partitions.
//! - A directory has at most one probe in flight, so a hang costs one thread.
//! - A directory counts as hung from a probe that times out until one completes in time.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::time::Duration;

use odeon_actors::node::NodeHandle;
use odeon_kernel::clock::timeout;
use odeon_kernel::disk::OpenMode;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{SharedDisk, TaskGuard, watch};

/// The file that a probe writes. It holds no data.
const PROBE_FILE: &str = ".io-probe";
const PROBES_PER_TIMEOUT: u32 = 5;

/// The directories that count as hung.
pub(super) type HungDirs = watch::Sender<BTreeSet<PathBuf>>;

/// Starts a task on `system` for each log directory and for the metadata directory.
pub(super) fn start(
    node: &NodeHandle,
    disk: &SharedDisk,
    hung: &HungDirs,
    system: &tokio::runtime::Handle,
) -> Vec<TaskGuard<()>> {
    let limit = odeon_actors::settings::io_timeout(&node.properties);
    if limit.is_zero() || is_planted(Bug::HungDiskLeads) {
        return Vec::new();
    }
    let dirs = node.config.log_dirs.iter().chain([&node.config.metadata_log_dir]);
    let dirs: BTreeSet<_> = dirs.map(PathBuf::from).collect();
    let _entered = system.enter();
    let spawn =
        |dir| TaskGuard::spawn(monitor(node.clone(), disk.clone(), hung.clone(), dir, limit));
    dirs.into_iter().map(spawn).collect()
}

async fn monitor(
    node: NodeHandle,
    disk: SharedDisk,
    hung: HungDirs,
    dir: PathBuf,
    limit: Duration,
) {
    // The replicas in an offline directory have already been reported, and nothing waits for its disk.
    let is_offline = || node.logs.directories().any(|one| one.path() == dir && one.is_offline());
    let holds_metadata = dir == Path::new(&node.config.metadata_log_dir);
    let is_in_use = || holds_metadata || !is_offline();
    while is_in_use() {
        node.clock.sleep(limit / PROBES_PER_TIMEOUT).await;
        let (disk, file) = (disk.clone(), dir.join(PROBE_FILE));
        // A probe that fails has not hung. The logs handle full and failed disks when their own writes fail.
        let mut probe = Box::pin(node.blocking.run(move || drop(probe(&disk, &file))));
        let mut is_late = false;
        while timeout(&*node.clock, limit, &mut probe).await.is_err() && is_in_use() {
            is_late = true;
            if hung.send_if_modified(|hung| hung.insert(dir.clone())) {
                tracing::error!(
                    dir = %dir.display(),
                    timeout = ?limit,
                    "a write did not complete within odeon.log.dir.io.timeout.ms; this node gives up its leaderships"
                );
            }
            if holds_metadata {
                // The Raft engine may itself be waiting for the disk.
                let _ = timeout(&*node.clock, limit, node.quorum.resign()).await;
            }
        }
        if !is_late && hung.send_if_modified(|hung| hung.remove(&dir)) {
            tracing::info!(dir = %dir.display(), "directory completes writes again");
        }
    }
    hung.send_if_modified(|hung| hung.remove(&dir));
}

fn probe(disk: &SharedDisk, path: &Path) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    file.write_all_at(&[IoSlice::new(&[0])], 0)?;
    file.sync_data()
}
