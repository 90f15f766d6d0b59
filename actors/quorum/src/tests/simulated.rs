//! A quorum on simulated time, disks and network.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::sim::{self, Pace, SimClock, SimDisk};
use odeon_kernel::{Blocking, Rng, SharedClock, SharedDisk};
use odeon_mesh::LocalNetwork;

use super::faults::{Faults, FaultyPeers};
use super::{Recorder, config, node_timers};
use crate::{MeshPeers, Quorum};

pub(super) const ELECTION: Duration = Duration::from_secs(1);
pub(super) const DIR: &str = "/meta/__cluster_metadata-0";

pub(super) struct Simulated {
    pub(super) clock: SharedClock,
    pub(super) network: LocalNetwork,
    pub(super) faults: Arc<Mutex<Faults>>,
    pub(super) disks: BTreeMap<i32, SimDisk>,
    pub(super) quorums: BTreeMap<i32, Quorum>,
    pub(super) recorders: BTreeMap<i32, Recorder>,
    voters: Vec<i32>,
    /// The leader of each term so far.
    leaders: BTreeMap<u64, i32>,
}

/// Runs `test` on a quorum whose voters have just been started.
pub(super) fn simulate<T, F>(
    seed: u64,
    voters: i32,
    test: impl FnOnce(Simulated) -> F + Send + 'static,
) -> T
where
    T: Send + 'static,
    F: Future<Output = T> + Send,
{
    println!("seed {seed}");
    let clock = SimClock::new(0);
    let shared: SharedClock = Arc::new(clock.clone());
    sim::run(&clock, &Arc::new(Rng::from_seed(seed)), async move {
        let mut cluster = Simulated {
            network: LocalNetwork::new(shared.clone()),
            clock: shared,
            faults: Arc::default(),
            disks: BTreeMap::new(),
            quorums: BTreeMap::new(),
            recorders: BTreeMap::new(),
            voters: (1..=voters).collect(),
            leaders: BTreeMap::new(),
        };
        for node in 1..=voters {
            cluster.start(node).await;
        }
        test(cluster).await
    })
}

impl Simulated {
    pub(super) async fn start(&mut self, node: i32) {
        let recorder = Recorder::default();
        let mesh = MeshPeers(Arc::new(self.network.node(node)));
        let peers = Arc::new(FaultyPeers { mesh, faults: self.faults.clone() });
        let mut config = config(node, &self.voters, Path::new("/meta"), peers, &recorder);
        let new_disk = || SimDisk::new(self.clock.clone());
        let disk: SharedDisk = Arc::new(self.disks.entry(node).or_insert_with(new_disk).clone());
        if disk.exists(DIR.as_ref()) {
            crate::bootstrap::verify(&disk, DIR.as_ref()).unwrap();
        }
        config.disk = disk;
        config.clock = self.clock.clone();
        config.blocking = Blocking::Delayed(Pace::default());
        config.timers = node_timers(ELECTION);
        config.limits.snapshot_entries = 15;
        config.limits.kept_entries = 0;
        config.limits.segment_bytes = 200;
        self.quorums.insert(node, Quorum::start(config).await.unwrap());
        self.recorders.insert(node, recorder);
    }

    /// Detaches the running replica from the network and from the node's disk.
    pub(super) fn kill(&mut self, node: i32) {
        self.network.crash(node);
        self.quorums.remove(&node);
        self.disks.insert(node, self.disks[&node].fork());
    }

    /// Returns the ready leader with the highest term, and asserts that no term has had two leaders.
    pub(super) fn leader(&mut self) -> Option<(u64, i32)> {
        let mut newest = None;
        for (node, quorum) in &self.quorums {
            assert_eq!(*quorum.failed().borrow(), None);
            let role = *quorum.role().borrow();
            if role.ready {
                assert_eq!(*self.leaders.entry(role.term).or_insert(*node), *node, "{role:?}");
                newest = newest.max(Some((role.term, *node)));
            }
        }
        newest
    }

    pub(super) async fn until<T>(&mut self, mut check: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..6_000 {
            if let Some(found) = check(self) {
                return found;
            }
            self.clock.sleep(Duration::from_millis(10)).await;
        }
        panic!("timed out: {:?}", self.quorums);
    }

    /// Commits an entry and returns the leader.
    pub(super) async fn write(&mut self, text: &'static str) -> i32 {
        let (term, node) = self.until(Self::leader).await;
        self.quorums[&node].propose(term, Bytes::from(text)).await.unwrap();
        node
    }

    /// Commits an entry, waits until all running nodes have the leader's entries, and returns those.
    pub(super) async fn converge(&mut self, text: &'static str) -> Vec<String> {
        let leader = self.write(text).await;
        let texts = self.recorders[&leader].texts();
        self.until(|cluster| {
            let mut nodes = cluster.quorums.keys();
            nodes.all(|node| cluster.recorders[node].texts() == texts).then_some(())
        })
        .await;
        texts
    }

    /// Commits "first" on three voters, and returns the leader and the followers. `seed` orders the followers.
    pub(super) async fn roles(&mut self, seed: u64) -> [i32; 3] {
        self.converge("first").await;
        let (_, leader) = self.until(Self::leader).await;
        let follower = (leader + i32::from(seed.is_multiple_of(2))) % 3 + 1;
        [leader, follower, 6 - leader - follower]
    }
}
