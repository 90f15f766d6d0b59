//! A node recovers from its peers when its metadata log or its identity files are damaged.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::disk::Disk;
use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_kernel::{Rng, spawn};
use odeon_model::NodeId;
use odeon_tests::cluster::ClusterBuilder;
use odeon_tests::{TestCluster, poll_every};

use crate::deadlines::run_simulated;

const LOG: &str = "/data/__cluster_metadata-0";
const SEGMENT: &str = "/data/__cluster_metadata-0/00000000000000000000.raft";
const META: &str = "/data/meta.properties";
const TARGETS: [&str; 6] = [
    SEGMENT,
    "/data/__cluster_metadata-0/raft-state",
    "/data/__cluster_metadata-0/raft-end",
    LOG,
    META,
    "/data/odeon-directories",
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Flip,
    Truncate,
    Delete,
    RollBack,
}

fn list(disk: &SimDisk, dir: &str) -> Vec<PathBuf> {
    let entries = disk.read_dir(dir.as_ref()).unwrap().into_iter();
    entries.map(|entry| Path::new(dir).join(entry.name)).collect()
}

fn damage(disk: &SimDisk, older: &SimDisk, target: &str, fault: Fault, rng: &Rng) {
    let files = if target == LOG { list(disk, LOG) } else { vec![target.into()] };
    for path in files {
        let mut bytes = disk.read(&path).unwrap();
        let position = usize::try_from(rng.below(bytes.len() as u64)).unwrap();
        disk.remove_file(&path).unwrap();
        match fault {
            Fault::Flip => bytes[position] ^= 1 << rng.below(8),
            Fault::Truncate => bytes.truncate(position),
            Fault::Delete => continue,
            Fault::RollBack => bytes = older.read(&path).unwrap(),
        }
        disk.write_atomic(&path, &bytes).unwrap();
    }
}

/// Waits until every node lists the three voters with their current directory ids.
async fn until_all_vote(cluster: &TestCluster) {
    let meta = |id| String::from_utf8(cluster.disk(id).read(META.as_ref()).unwrap()).unwrap();
    let is_current = |id: NodeId| {
        let voters = cluster.with_node(id, |node| node.handle().quorum.status().voters).unwrap();
        voters.len() == 3
            && voters
                .iter()
                .all(|voter| meta(voter.node_id).contains(&voter.directory_id.to_string()))
    };
    let all_vote = || cluster.ids().all(is_current);
    let interval = Duration::from_millis(20);
    let has_held = poll_every(&cluster.clock(), interval, Duration::from_secs(10), all_vote).await;
    assert!(has_held, "a node did not get its vote back");
}

async fn damage_each_file(builder: ClusterBuilder, rng: Arc<Rng>) {
    let cluster = builder.start().await;
    let older: Vec<_> = cluster.ids().map(|id| cluster.disk(id).fork()).collect();
    let topic = cluster.create_topic("orders", 1, 3).await;
    let mut written = Vec::new();
    for fault in [Fault::Flip, Fault::Truncate, Fault::Delete, Fault::RollBack] {
        for target in TARGETS {
            let index = usize::try_from(rng.below(4)).unwrap();
            let id = cluster.ids().nth(index).unwrap();
            let round = format!("{fault:?} {target} on node {id}");
            println!("{round}");
            topic.produce(0, &round).await;
            written.push(round);
            let mut down = vec![id];
            if rng.below(3) == 0 {
                down.extend(cluster.ids().filter(|other| *other != id));
            }
            down.iter().for_each(|id| cluster.kill(*id));
            let disk = cluster.disk(id);
            damage(disk, &older[index], target, fault, &rng);
            let segment = disk.read(SEGMENT.as_ref()).ok();
            let boots: Vec<_> = down.iter().map(|id| spawn(cluster.clone().boot(*id))).collect();
            for boot in boots {
                boot.await.unwrap().unwrap();
            }
            until_all_vote(&cluster).await;
            let paths = list(disk, "/data");
            assert!(
                !paths.iter().any(|path| path.to_string_lossy().ends_with("-stray")),
                "{paths:?}"
            );
            if target == SEGMENT && fault != Fault::Delete {
                let name = Path::new(SEGMENT).file_name().unwrap();
                assert!(
                    paths.iter().any(|dir| disk.read(&dir.join(name)).ok() == segment),
                    "{paths:?}"
                );
            }
        }
    }
    topic.produce(0, "last").await;
    written.push("last".to_owned());
    assert_eq!(topic.fetch(0, 0).await, written);
    cluster.shutdown().await;
}

#[test]
fn a_voter_or_learner_rejoins_after_any_fault_in_its_metadata_log_or_identity_files() {
    let (clock, rng) = (SimClock::new(1_700_000_000_000), Arc::new(Rng::from_seed(0)));
    let builder = ClusterBuilder::new(4).voters(3).simulated(&clock, &rng);
    run_simulated(&clock, &rng, damage_each_file(builder, rng.clone()));
}
