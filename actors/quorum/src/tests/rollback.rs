//! Replicas that start from older or corrupt files.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use odeon_kernel::sim::{Bug, plant};
use odeon_kernel::{SharedDisk, spawn};
use odeon_mesh::Cut;

use super::faults::MARKED;
use super::simulated::{DIR, ELECTION, Simulated, simulate};
use crate::bootstrap::{announce_loading, verify};
use crate::{MeshPeers, ProposeError, Quorum};

#[test]
fn a_restored_voter_or_learner_catches_up_with_an_idle_leader_from_entries_or_a_snapshot() {
    for (seed, entries) in [(0, 2), (1, 2), (2, 40), (3, 40)] {
        simulate(seed, 3, move |mut cluster| async move {
            cluster.start(4).await;
            let [_, voter, _] = cluster.roles(seed).await;
            let restored = if seed.is_multiple_of(2) { voter } else { 4 };
            let (copy, leader) = (cluster.disks[&restored].fork(), cluster.leader());
            for _ in 0..entries {
                cluster.write("later").await;
            }
            let texts = cluster.converge("last").await;
            cluster.kill(restored);
            cluster.disks.insert(restored, copy);
            cluster.start(restored).await;
            cluster
                .until(|cluster| (cluster.recorders[&restored].texts() == texts).then_some(()))
                .await;
            assert_eq!(cluster.leader(), leader);
        });
    }
}

/// Returns the end of a voter's log, as the leader knows it.
fn log_end(leader: &Quorum, node: i32) -> i64 {
    let voters = leader.status().voters;
    voters.iter().find(|voter| voter.node_id == node).unwrap().log_end_offset
}

#[test]
fn an_acknowledgement_that_arrives_after_a_rollback_does_not_count_towards_a_majority() {
    simulate(0, 5, |mut cluster| async move {
        cluster.converge("first").await;
        cluster.converge("second").await;
        let (term, leader) = cluster.leader().unwrap();
        let [restored, third, fourth, fifth] = [0, 1, 2, 3].map(|step| (leader + step) % 5 + 1);
        let (quorum, faults) = (cluster.quorums[&leader].clone(), cluster.faults.clone());
        let copy = cluster.disks[&restored].fork();

        // An entry reaches two of the five voters.
        faults.lock().unwrap().blocked = vec![third, fourth, fifth];
        let outcome = quorum.propose(term, Bytes::from(MARKED)).await;
        assert!(matches!(outcome, Err(ProposeError::Unknown)), "{outcome:?}");
        let end = log_end(&quorum, leader);
        assert_eq!(log_end(&quorum, restored), end);

        // After a failed append, the engine sends its commit index in a request without an id. The response
        // acknowledges the entry again, and is delayed until a heartbeat has revealed the rollback.
        let (release, released) = tokio::sync::oneshot::channel();
        faults.lock().unwrap().delay = Some((restored, released));
        faults.lock().unwrap().blocked.push(restored);
        quorum.proposer(term).propose(Bytes::from(MARKED), |_| {});
        cluster.until(|_| faults.lock().unwrap().has_responded.then_some(())).await;
        cluster.kill(restored);
        cluster.disks.insert(restored, copy);
        cluster.start(restored).await;
        cluster.until(|_| (log_end(&quorum, restored) < end).then_some(())).await;
        release.send(()).unwrap();

        // Another voter stores the entry before the next heartbeat, so two voters have it again.
        faults.lock().unwrap().blocked = vec![restored, fourth, fifth];
        cluster.until(|_| (log_end(&quorum, third) >= end).then_some(())).await;
        assert!(quorum.status().high_watermark < end, "two of five voters committed an entry");

        faults.lock().unwrap().blocked.clear();
        assert_eq!(cluster.converge("last").await, ["first", "second", MARKED, MARKED, "last"]);
        assert_eq!(cluster.leader(), Some((term, leader)));
    });
}

/// Commits an entry on two voters, rolls one of them back, and restarts all in the order that `seed` selects.
fn entries_after_a_restart_with_a_rollback(seed: u64) -> Vec<String> {
    simulate(seed, 3, move |mut cluster| async move {
        let mut nodes = cluster.roles(0).await;
        let restored = nodes[usize::from(seed < 6)];
        let copy = cluster.disks[&restored].fork();
        cluster.kill(nodes[2]);
        cluster.write("committed").await;
        nodes[..2].iter().for_each(|node| cluster.kill(*node));
        cluster.disks.insert(restored, copy);
        nodes.rotate_left(usize::try_from(seed % 3).unwrap());
        if seed.is_multiple_of(2) {
            nodes.reverse();
        }
        for (node, timeouts) in nodes.into_iter().zip([7, 4, 0]) {
            cluster.start(node).await;
            cluster.clock.sleep(ELECTION * timeouts).await;
        }
        cluster.converge("last").await
    })
}

#[test]
fn a_committed_entry_survives_a_rollback_in_every_start_order() {
    let survives =
        |seed| entries_after_a_restart_with_a_rollback(seed) == ["first", "committed", "last"];
    assert!((0..12).all(survives));
    let _planted = plant(Bug::RolledBackVoter);
    assert!(!(0..12).all(survives));
}

/// Isolates the leader. The others elect a successor and commit an entry, and its follower is then rolled back.
/// Returns the old leader, the successor and the follower, which is down.
async fn forget_an_election(cluster: &mut Simulated) -> [i32; 3] {
    let [old, ..] = cluster.roles(0).await;
    let copies = [1, 2, 3].map(|node| (node, cluster.disks[&node].fork()));
    cluster.network.isolate(old, Cut::Silent);
    cluster.until(|cluster| cluster.leader().filter(|(_, node)| *node != old)).await;
    let successor = cluster.write("committed").await;
    let restored = 6 - old - successor;
    cluster.kill(restored);
    cluster.disks.extend(copies.into_iter().filter(|(node, _)| *node == restored));
    [old, successor, restored]
}

#[test]
fn a_restored_voter_does_not_acknowledge_the_leader_that_it_helped_to_replace() {
    for seed in 0..2 {
        simulate(seed, 3, |mut cluster| async move {
            let [old, successor, restored] = forget_an_election(&mut cluster).await;
            cluster.network.heal_all();
            cluster.network.isolate(successor, Cut::Silent);
            cluster.network.cut(successor, restored, Cut::Silent);
            cluster.start(restored).await;
            let deposed = cluster.quorums[&old].clone();
            let term = deposed.role().borrow().term;
            let proposal = spawn(async move { deposed.propose(term, Bytes::from("stale")).await });
            cluster.clock.sleep(ELECTION * 3).await;
            cluster.network.heal_all();
            assert!(proposal.await.unwrap().is_err());
            assert_eq!(cluster.converge("last").await, ["first", "committed", "last"]);
        });
    }
}

#[test]
fn an_election_without_an_absent_leader_does_not_reuse_its_term() {
    for seed in 0..2 {
        simulate(seed, 3, |mut cluster| async move {
            let [old, successor, restored] = forget_an_election(&mut cluster).await;
            let (forgotten, _) = cluster.leader().unwrap();
            cluster.kill(old);
            cluster.kill(successor);
            cluster.network.heal_all();
            cluster.start(restored).await;
            cluster.start(old).await;
            assert!(cluster.until(Simulated::leader).await.0 > forgotten);
            cluster.start(successor).await;
            cluster.converge("last").await;
        });
    }
}

#[test]
fn a_voter_that_is_loading_its_partitions_is_awaited_longer() {
    simulate(0, 3, |mut cluster| async move {
        let [old, successor, restored] = forget_an_election(&mut cluster).await;
        cluster.kill(old);
        cluster.kill(successor);
        cluster.network.heal_all();
        let loading = MeshPeers(Arc::new(cluster.network.node(successor)));
        announce_loading(&loading);
        cluster.start(restored).await;
        cluster.start(old).await;
        cluster.clock.sleep(ELECTION * 15).await;
        cluster.start(successor).await;
        assert_eq!(cluster.converge("last").await, ["first", "committed", "last"]);
    });
}

#[test]
fn a_replica_fails_if_the_quorum_has_lost_entries_that_it_applied() {
    simulate(0, 3, |mut cluster| async move {
        let [_, successor, restored] = forget_an_election(&mut cluster).await;
        let (forgotten, _) = cluster.leader().unwrap();
        cluster.network.heal_all();
        cluster.network.isolate(successor, Cut::Silent);
        cluster.network.cut(successor, restored, Cut::Silent);
        cluster.start(restored).await;
        cluster.until(|cluster| cluster.leader().filter(|(term, _)| *term > forgotten)).await;
        cluster.network.heal_all();
        let failed = cluster.quorums[&successor].failed();
        let why = cluster.until(|_| failed.borrow().clone()).await;
        assert!(why.contains("lost committed entries"), "{why}");
    });
}

#[test]
fn any_flipped_bit_truncation_deletion_or_rollback_of_one_file_is_detected_after_a_kill() {
    let (older, disk) = simulate(0, 1, |mut cluster| async move {
        for _ in 0..20 {
            cluster.write("entry").await;
        }
        let older = cluster.disks[&1].fork();
        cluster.kill(1);
        cluster.start(1).await;
        cluster.write("last").await;
        (older, cluster.disks[&1].fork())
    });
    let (older, disk): (SharedDisk, SharedDisk) = (Arc::new(older), Arc::new(disk));
    let dir = Path::new(DIR);
    let files = disk.read_dir(dir).unwrap();
    assert!(files.iter().any(|file| file.name.ends_with(".snapshot")));
    for file in files.iter().filter(|file| !file.name.starts_with(".reserve")) {
        let path = dir.join(&file.name);
        let intact = disk.read(&path).unwrap();
        let mut variants = vec![None, older.read(&path).ok().filter(|old| *old != intact)];
        for position in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[position] ^= 1 << (position % 8);
            variants.extend([Some(flipped), Some(intact[..position].to_vec())]);
        }
        let expected = match &*file.name {
            "raft-end" => Ok(Some(vec![1])),
            _ => Err(ErrorKind::InvalidData),
        };
        for variant in variants {
            match &variant {
                Some(bytes) => disk.write_atomic(&path, bytes).unwrap(),
                None => disk.remove_file(&path).unwrap(),
            }
            assert_eq!(
                verify(&disk, dir).map_err(|error| error.kind()),
                expected,
                "{path:?}: {variant:?}"
            );
            disk.write_atomic(&path, &intact).unwrap();
        }
    }
}
