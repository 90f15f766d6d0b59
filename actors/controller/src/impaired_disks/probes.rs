//! Summarizes the timed probes of a log directory, and compares the summaries of different brokers. Pure.
//!
//! A probe is the same small synced write on every disk, whether or not its replicas are in sync. A saturated disk
//! delays probes too, so a disk counts as slow only beside a faster one that does as much work.
//!
//! A disk is isolated when seven of its last eight probes were slow, where a long probe counts up to four times. It
//! returns after 30 s with a median below half of either threshold. A full disk returns after about 10 s without a
//! failed append.

use std::collections::VecDeque;
use std::time::Duration;

use odeon_model::Uuid;
use serde::{Deserialize, Serialize};

/// The number of probes in a summary.
const WINDOW: usize = 8;
/// A disk is full if it has rejected records during this many of the latest probes.
const FULL_WINDOW: usize = 3;
/// A faster disk is never slow.
const FLOOR: Duration = Duration::from_millis(25);
/// How many times longer than its peers a slow disk takes.
const RATIO: u32 = 5;
/// A difference in load that explains no delay.
const NEGLIGIBLE_BYTES_PER_SECOND: u64 = 4_000_000;

/// A probe queues behind the directory's own work, so it may take this long for each MB/s, within the two limits.
const TIME_PER_MEGABYTE: Duration = Duration::from_millis(25);
const IDLE_LIMIT: Duration = Duration::from_millis(200);
const BUSY_LIMIT: Duration = Duration::from_secs(5);

/// The longest probe that a load explains.
fn time_limit(megabytes_per_second: f64) -> Duration {
    TIME_PER_MEGABYTE.mul_f64(megabytes_per_second).clamp(IDLE_LIMIT, BUSY_LIMIT)
}

/// What a broker reports about its disks in a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReports {
    /// The broker's default of `min.insync.replicas`, which the controller's own settings may not show.
    pub min_insync: usize,
    /// Whether the broker is about to stop, and waits for slow replicas to rejoin its ISRs.
    pub is_stopping: bool,
    /// The directories that have been probed.
    pub directories: Vec<DiskReport>,
}

/// The summary of one directory's latest probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The directory's id.
    pub directory: Uuid,
    /// Whether it has just rejected a follower's records for lack of space.
    pub is_full: bool,
    /// `None` until enough consecutive probes have succeeded.
    pub speed: Option<Speed>,
}

/// The times of a directory's latest probes, and its load meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Speed {
    second_fastest: Duration,
    median: Duration,
    second_slowest: Duration,
    bytes_per_second: u64,
}

impl Speed {
    /// Whether this disk is far slower than most of `peers`, and not merely busier.
    pub(crate) fn is_slow(&self, peers: &[Self]) -> bool {
        let own = self.second_fastest;
        let faster = || peers.iter().filter(move |peer| peer.second_slowest <= own / RATIO);
        let load = self.bytes_per_second.saturating_sub(NEGLIGIBLE_BYTES_PER_SECOND);
        own >= FLOOR
            && faster().count() * 2 > peers.len()
            && faster().any(|peer| peer.bytes_per_second >= load - load / 5)
    }

    /// Whether a comparison with other disks could show that this one is slow.
    pub fn is_suspect(&self) -> bool {
        self.second_fastest >= FLOOR
    }

    /// Whether this disk is clearly not slow. The margin keeps a disk near the threshold from changing its state.
    pub(crate) fn is_well(&self, peers: &[Self]) -> bool {
        let faster = peers.iter().filter(|peer| peer.median / 2 <= self.median / RATIO);
        self.median < FLOOR / 2 || faster.count() * 2 <= peers.len()
    }
}

/// One probe, and what happened in its directory since the previous one.
#[derive(Debug, Clone, Copy)]
pub struct Probe {
    /// How long it took; `None` if it failed or hung.
    pub time: Option<Duration>,
    /// The rate of appends and of reads that waited for the disk.
    pub bytes_per_second: u64,
    /// Whether a follower's append failed for lack of space.
    pub is_full: bool,
}

/// The latest probes of one directory, the newest first.
#[derive(Debug, Default)]
pub struct Probes(VecDeque<Probe>);

impl Probes {
    /// Adds a probe. It counts once for each started second, so that a slower disk does not take longer to detect, but
    /// never for more than half of the window. It counts twice as fast if the disk has work, but too little to explain
    /// the delay, because a write can need several such syncs.
    pub fn add(&mut self, probe: Probe) {
        let time = probe.time.unwrap_or_default();
        let peak =
            self.0.iter().map(|one| one.bytes_per_second).fold(probe.bytes_per_second, u64::max);
        let is_urgent = peak > 0 && time >= time_limit(peak as f64 / 1e6);
        let seconds = if is_urgent { time * 2 } else { time }.as_secs();
        for _ in (0..=seconds).take(WINDOW / 2) {
            self.0.push_front(probe);
        }
        self.0.truncate(WINDOW);
    }

    /// Whether the disk is unused and fast, so that it needs fewer probes.
    pub fn is_idle(&self) -> bool {
        let is_idle = |one: &Probe| {
            one.bytes_per_second == 0 && !one.is_full && one.time.is_some_and(|time| time < FLOOR)
        };
        self.0.len() == WINDOW && self.0.iter().all(is_idle)
    }

    /// Describes why the disk is slow, if it is: for its load, or beside any of `peers`. This suffices for a report,
    /// but not for an isolation, which needs enough faster disks.
    pub fn slowness(&self, peers: &[Speed]) -> Option<String> {
        let mut times = Vec::from_iter(self.0.iter().filter_map(|one| one.time));
        times.sort_unstable();
        let median = *times.iter().nth_back(WINDOW / 2 - 1)?;
        let total: f64 = self.0.iter().map(|one| one.bytes_per_second as f64).sum();
        let load = total / self.0.len() as f64 / 1e6;
        let own = format!("a sync of one byte takes {} ms at {load:.1} MB/s", median.as_millis());
        if median >= time_limit(load) {
            return Some(own);
        }
        let speed = self.speed()?;
        let faster = peers.iter().find(|peer| speed.is_slow(&[**peer]))?;
        Some(format!("{own}, and {} ms on another node", faster.median.as_millis()))
    }

    /// Summarizes the probes.
    pub fn report(&self, directory: Uuid) -> DiskReport {
        let is_full = self.0.iter().take(FULL_WINDOW).any(|one| one.is_full);
        DiskReport { directory, is_full, speed: self.speed() }
    }

    fn speed(&self) -> Option<Speed> {
        let mut times = Vec::from_iter(self.0.iter().filter_map(|one| one.time));
        times.sort_unstable();
        (times.len() == WINDOW).then(|| Speed {
            second_fastest: times[1],
            median: times[WINDOW / 2],
            second_slowest: times[WINDOW - 2],
            bytes_per_second: self.0.iter().map(|one| one.bytes_per_second / WINDOW as u64).sum(),
        })
    }
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;

    use super::*;

    /// The speed after `WINDOW` probes that repeat these times.
    fn speed(millis: &[u64], megabytes_per_second: u64) -> Speed {
        probes(millis, megabytes_per_second).speed().unwrap()
    }

    fn probes(millis: &[u64], megabytes_per_second: u64) -> Probes {
        let mut probes = Probes::default();
        for time in millis.iter().cycle().take(WINDOW) {
            probes.add(Probe {
                time: Some(Duration::from_millis(*time)),
                bytes_per_second: megabytes_per_second * 1_000_000,
                is_full: false,
            });
        }
        probes
    }

    #[test]
    fn a_disk_is_reported_if_its_load_does_not_explain_its_delay_or_one_peer_is_far_faster() {
        for (millis, load, is_slow) in [
            (199, 0, false),
            (200, 0, true),
            (900, 20, true),
            (900, 53, false),
            (2_500, 110, false),
            (5_000, 1_000, true),
        ] {
            assert_eq!(probes(&[millis], load).slowness(&[]).is_some(), is_slow, "{millis} {load}");
        }
        let peers = [speed(&[100], 50), speed(&[2], 50)];
        assert_eq!(
            probes(&[100], 50).slowness(&peers).unwrap(),
            "a sync of one byte takes 100 ms at 50.0 MB/s, and 2 ms on another node"
        );
        assert_eq!(probes(&[100], 50).slowness(&peers[..1]), None);
        assert_eq!(probes(&[100], 120).slowness(&peers), None, "it also serves a backlog");
    }

    #[test]
    fn a_disk_is_impaired_by_latency_or_lost_bandwidth_but_not_by_load_or_one_stall() {
        let peers = [speed(&[1, 2, 1, 900, 1, 2, 1, 2], 50); 2];
        assert!(speed(&[100], 50).is_slow(&peers));
        assert!(speed(&[600, 300], 5).is_slow(&peers));
        assert!(speed(&[1, 1, 1, 1, 1, 1, 5_000, 5_000], 0).is_slow(&peers));
        assert!(!speed(&[600, 300], 120).is_slow(&peers));
        assert!(!speed(&[1, 1, 1, 1, 1, 1, 1, 14_000], 50).is_slow(&peers));
        assert!(!speed(&[100], 50).is_slow(&[]));
        let marginal = speed(&[20], 50);
        assert!(!marginal.is_slow(&peers) && !marginal.is_well(&peers));
    }

    #[test]
    fn two_long_probes_suffice_only_under_a_light_load() {
        for (load, is_slow) in [(0, false), (1, true), (110, false)] {
            let own = speed(&[1, 1, 1, 1, 1, 1, 1_500, 1_500], load);
            assert_eq!(own.is_slow(&[speed(&[1], load); 2]), is_slow, "{load}");
        }
    }

    #[test]
    fn none_of_three_equal_saturated_disks_is_impaired() {
        let rng = Rng::from_seed(1);
        let saturated = || speed(&[(); WINDOW].map(|()| 2 + rng.below(800 >> rng.below(9))), 110);
        for round in 0..10_000 {
            assert!(!saturated().is_slow(&[saturated(), saturated()]), "round {round}");
        }
    }
}
