//! Combines the probes of a log directory with its load, for the controller and for health.
//!
//! Health does not depend on the controller, which isolates only a minority of disks and may be slow itself.
//!
//! A directory is reported when, for 15 s, half of its probes exceed a limit that grows with its load, or it is slow
//! beside any one directory of up to eight other brokers. The report ends when it has been well for 15 s.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_actors::impaired_disks::ISOLATION_ENABLE;
use odeon_actors::impaired_disks::probes::{Probe, Probes, Speed};
use odeon_actors::node::NodeHandle;
use odeon_log::DirState;
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh, call};

use super::ProbedDirs;
use super::episode::Episode;

/// The longest time between two probes of a log directory.
const INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(3);
/// The longest time between two probes of a single node at rest.
const REST_INTERVAL: Duration = Duration::from_secs(30);
/// A mesh service that returns the speeds of a node's log directories. Release 0.1.4 lacks it.
const SPEEDS: &str = "disk-speeds";
const DEADLINE: Duration = Duration::from_millis(500);
/// The number of brokers with which a disk is compared.
const MAX_PEERS: usize = 8;

pub(super) fn serve(mesh: &dyn Mesh, probed: &ProbedDirs) {
    let probed = probed.subscribe();
    odeon_mesh::serve(mesh, SPEEDS, MAX_MESSAGE_BYTES, move |_, (): ()| {
        let speeds = Vec::from_iter(probed.borrow().values().filter_map(|one| one.speed));
        std::future::ready(Ok(speeds))
    });
}

/// The speeds on the other brokers that respond. Without isolation, the operator has accepted unequal disks.
async fn peer_speeds(node: &NodeHandle) -> Vec<Speed> {
    if node.broker_text(ISOLATION_ENABLE).as_deref() == Some("false") {
        return Vec::new();
    }
    let (image, mut calls) = (node.image.get(), Vec::new());
    let is_peer = |id: &_| *id != node.node_id && image.is_active(*id);
    for id in image.brokers().map(|one| one.id).filter(is_peer).take(MAX_PEERS) {
        calls.push(call::<_, Vec<Speed>>(
            &*node.mesh,
            id,
            SPEEDS,
            &(),
            DEADLINE,
            MAX_MESSAGE_BYTES,
        ));
    }
    join_all(calls).await.into_iter().flatten().flatten().collect()
}

/// The measurements of one log directory.
pub(super) struct Meter {
    dir: Arc<DirState>,
    probed: ProbedDirs,
    probes: Probes,
    episode: Episode,
    /// The directory's total of appended, read and compacted bytes at the time `at`.
    bytes: u64,
    at: Duration,
}

impl Meter {
    pub(super) fn new(dir: Arc<DirState>, probed: ProbedDirs, at: Duration) -> Self {
        Self { dir, probed, probes: Probes::default(), episode: Episode::default(), bytes: 0, at }
    }

    pub(super) fn interval(&self) -> Duration {
        if self.probes.is_idle() { IDLE_INTERVAL } else { INTERVAL }
    }

    /// Whether the disk was idle and fast at the last probe, has had no work since, and needs no probe yet.
    pub(super) fn may_rest(&self, now: Duration) -> bool {
        now + IDLE_INTERVAL < self.at + REST_INTERVAL
            && self.probes.is_idle()
            && self.total_bytes() == self.bytes
            && self.dir.slowness().is_none()
    }

    fn total_bytes(&self) -> u64 {
        self.dir.appended_bytes() + self.dir.cold_read_bytes() + self.dir.compaction_bytes()
    }

    /// Reports a probe that is still running after `limit`.
    pub(super) fn record_late(&mut self, limit: Duration) {
        self.episode.begin(format!("a sync of one byte has taken more than {limit:?}"));
        self.publish();
    }

    /// Records a probe that has ended. It has no `time` if it failed or was late.
    pub(super) async fn record(&mut self, node: &NodeHandle, time: Option<Duration>) {
        let (bytes, now) = (self.total_bytes(), node.clock.monotonic());
        let seconds = now.saturating_sub(self.at).as_secs_f64();
        self.probes.add(Probe {
            time: time.filter(|_| !self.dir.is_offline()),
            bytes_per_second: (bytes.saturating_sub(self.bytes) as f64 / seconds) as u64,
            is_full: self.dir.take_rejected_copy(),
        });
        (self.bytes, self.at) = (bytes, now);
        let report = self.probes.report(self.dir.id());
        self.probed.send_modify(|all| {
            all.insert(report.directory, report);
        });
        let is_suspect = report.speed.as_ref().is_some_and(Speed::is_suspect);
        let peers = if is_suspect { peer_speeds(node).await } else { Vec::new() };
        let began = now.saturating_sub(time.unwrap_or_default());
        self.episode.note(self.probes.slowness(&peers), began..now);
        self.publish();
    }

    fn publish(&self) {
        let (dir, reported) = (self.dir.path().display(), self.episode.reported());
        match (self.dir.slowness(), &reported) {
            (None, Some(cause)) => tracing::warn!(%dir, cause, "log directory is slow"),
            (Some(_), None) => tracing::info!(%dir, "log directory is no longer slow"),
            _ => {}
        }
        self.dir.set_slowness(reported);
    }
}
