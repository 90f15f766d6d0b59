//! Detects disks that hang and measures the others, by writing and syncing a small file in each directory.
//!
//! The broker's heartbeats report the result. The watchdog itself makes the active controller resign.
//!
//! Invariants:
//! - It runs on the system runtime, because a hanging disk can block every thread that serves partitions.
//! - A directory has at most one probe in flight, so a hang costs one thread.
//! - A directory counts as hung from a probe that times out until one completes in time.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::time::Duration;

use odeon_actors::impaired_disks::probes::DiskReport;
use odeon_actors::node::NodeHandle;
use odeon_kernel::clock::timeout;
use odeon_kernel::disk::OpenMode;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{SharedDisk, TaskGuard, watch};
use odeon_model::Uuid;

mod episode;
mod meter;

use meter::Meter;

/// The file that a probe writes. It holds no data.
const PROBE_FILE: &str = ".io-probe";
const PROBES_PER_TIMEOUT: u32 = 5;

/// The directories that count as hung.
pub(super) type HungDirs = watch::Sender<BTreeSet<PathBuf>>;
/// The results for each log directory.
pub(super) type ProbedDirs = watch::Sender<BTreeMap<Uuid, DiskReport>>;

/// Starts a task on `system` for each log directory and for the metadata directory. A node without peers has no
/// `hung`, because it can hand nothing over: it only measures its log directories, and less often at rest.
pub(super) fn start(
    node: &NodeHandle,
    disk: &SharedDisk,
    hung: Option<&HungDirs>,
    probed: &ProbedDirs,
    system: &tokio::runtime::Handle,
) -> Vec<TaskGuard<()>> {
    let limit = odeon_actors::settings::io_timeout(&node.properties);
    if limit.is_zero() || is_planted(Bug::HungDiskLeads) {
        return Vec::new();
    }
    meter::serve(&*node.mesh, probed);
    let dirs = node.config.log_dirs.iter().chain(hung.map(|_| &node.config.metadata_log_dir));
    let dirs: BTreeSet<_> = dirs.map(PathBuf::from).collect();
    let _entered = system.enter();
    let spawn = |dir| {
        TaskGuard::spawn(monitor(
            node.clone(),
            disk.clone(),
            hung.cloned(),
            probed.clone(),
            dir,
            limit,
        ))
    };
    dirs.into_iter().map(spawn).collect()
}

async fn monitor(
    node: NodeHandle,
    disk: SharedDisk,
    hung: Option<HungDirs>,
    probed: ProbedDirs,
    dir: PathBuf,
    limit: Duration,
) {
    // The replicas in an offline directory have already been reported, and nothing waits for its disk.
    let is_offline = || node.logs.directories().any(|one| one.path() == dir && one.is_offline());
    let holds_metadata = dir == Path::new(&node.config.metadata_log_dir);
    let is_in_use = || holds_metadata || !is_offline();
    let log_dir = node.logs.directories().find(|one| one.path() == dir).cloned();
    let mut meter = log_dir.map(|dir| Meter::new(dir, probed, node.clock.monotonic()));
    let end_hang = || hung.as_ref().is_some_and(|all| all.send_if_modified(|all| all.remove(&dir)));
    while is_in_use() {
        let interval = meter.as_ref().map_or(Duration::MAX, Meter::interval);
        node.clock.sleep(interval.min(limit / PROBES_PER_TIMEOUT)).await;
        if hung.is_none() && meter.as_ref().is_none_or(|one| one.may_rest(node.clock.monotonic())) {
            continue;
        }
        // A probe that fails has not hung. The logs handle full and failed disks when their own writes fail.
        let (disk, path) = (disk.clone(), dir.join(PROBE_FILE));
        let mut probe = Box::pin(node.blocking.run_timed(&node.clock, move || probe(&disk, &path)));
        let mut is_late = false;
        let time = loop {
            match timeout(&*node.clock, limit, &mut probe).await {
                Ok((result, time)) => break (result.is_ok() && !is_late).then_some(time),
                Err(_) if !is_in_use() => break None,
                Err(_) => {}
            }
            is_late = true;
            if let Some(meter) = &mut meter {
                meter.record_late(limit);
            }
            let Some(hung) = &hung else { continue };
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
        };
        if let Some(meter) = &mut meter {
            meter.record(&node, time).await;
        }
        if !is_late && end_hang() {
            tracing::info!(dir = %dir.display(), "directory completes writes again");
        }
    }
    end_hang();
}

fn probe(disk: &SharedDisk, path: &Path) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    file.write_all_at(&[IoSlice::new(&[0])], 0)?;
    file.sync_data()
}
