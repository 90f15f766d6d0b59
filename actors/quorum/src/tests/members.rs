//! Membership changes: replicas that join, become voters and leave.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_kernel::clock::{Clock, SystemClock};
use odeon_mesh::{Cut, LinkFault};
use odeon_model::Uuid;
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;

use super::directory;
use super::three::{Cluster, NODES, texts};
use crate::types::Membership;
use crate::{MemberError, QuorumStatus, ReplicaId};

fn replica(node_id: i32) -> ReplicaId {
    ReplicaId { node_id, directory_id: directory(node_id) }
}

impl Cluster {
    /// Waits until the leader reports the expected status, and returns it.
    async fn described(
        &self,
        through: i32,
        wanted: impl Fn(&QuorumStatus) -> bool,
    ) -> QuorumStatus {
        let last = std::cell::RefCell::new(String::new());
        let clock = SystemClock::new();
        let looking = async {
            loop {
                let status = self.quorums[&through].describe().await;
                last.replace(format!("{status:?}"));
                match status {
                    Ok(status) if wanted(&status) => return status,
                    _ => clock.sleep(Duration::from_millis(5)).await,
                }
            }
        };
        let found = tokio::time::timeout(Duration::from_secs(20), looking).await;
        found.unwrap_or_else(|_| panic!("not in time: {}", last.borrow()))
    }
}

fn voters(status: &QuorumStatus) -> Vec<(i32, Uuid)> {
    let voters = status.voters.iter();
    voters.map(|one| (one.node_id, one.directory_id)).collect()
}

fn observers(status: &QuorumStatus) -> Vec<i32> {
    status.observers.iter().map(|one| one.node_id).collect()
}

#[tokio::test]
async fn a_learner_follows_and_is_listed_by_every_node() {
    let mut cluster = Cluster::start(|_| {}).await;
    for text in texts(0..5) {
        cluster.write(&text, &[]).await;
    }
    cluster.boot_as(4, directory(4), &[]).await;
    cluster.settle(4, &texts(0..5)).await;
    let (leader, term) = cluster.leader(&[4]).await;
    for node in [1, 2, 3, 4] {
        let status = cluster
            .described(node, |status| {
                let mut all = status.voters.iter().chain(&status.observers);
                all.all(|one| one.log_end_offset == status.high_watermark)
            })
            .await;
        assert_eq!((status.leader_id, status.leader_epoch), (leader, term));
        assert_eq!(voters(&status), NODES.map(|id| (id, directory(id))));
        assert_eq!(observers(&status), [4]);
    }
    // A majority of the voters commits, regardless of the learners.
    cluster.write("entry 5", &[4]).await;
    cluster.settle(4, &texts(0..6)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_voter_that_lost_its_disk_votes_as_another_and_only_once_it_has_caught_up() {
    let mut cluster = Cluster::start(|_| {}).await;
    for text in texts(0..5) {
        cluster.write(&text, &[]).await;
    }
    let (leader, _) = cluster.leader(&[]).await;
    let lost = NODES.into_iter().find(|node| *node != leader).unwrap();
    cluster.quorums.remove(&lost).unwrap().shutdown().await;
    let new = Uuid([99; 16]);
    cluster.boot_as(lost, new, &[]).await;
    // It replaces the node's previous replica.
    let is_new =
        |status: &QuorumStatus| voters(status).contains(&(lost, new)) && status.voters.len() == 3;
    let status = cluster.described(lost, is_new).await;
    assert_eq!(observers(&status), [0_i32; 0]);
    cluster.settle(lost, &texts(0..5)).await;
    // Its vote counts: with another voter down, the majority needs it.
    let gone = NODES.into_iter().find(|node| ![leader, lost].contains(node)).unwrap();
    cluster.quorums.remove(&gone).unwrap().shutdown().await;
    cluster.write("entry 5", &[gone]).await;
    cluster.settle(lost, &texts(0..6)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn an_interrupted_replacement_of_a_voter_leaves_no_observer() {
    let mut cluster = Cluster::start(|_| {}).await;
    let leader = cluster.write("entry 0", &[]).await;
    let lost = NODES.into_iter().find(|node| *node != leader).unwrap();
    cluster.quorums.remove(&lost).unwrap().shutdown().await;
    let new = ReplicaId { directory_id: Uuid([99; 16]), ..replica(lost) };
    let (before, after) =
        (NODES.map(replica), NODES.map(|id| if id == lost { new } else { replica(id) }));
    // Only the first of the replacement's two steps. The nodes' own changes of address can get in its way.
    super::in_time(async {
        loop {
            let raft = cluster.quorums[&cluster.leader(&[]).await.0].raft();
            let current = raft.metrics().borrow_watched().membership_config.clone();
            if current.voter_ids().any(|voter| voter == new) {
                return;
            }
            let mut nodes: BTreeMap<_, _> =
                current.nodes().map(|(id, at)| (*id, at.clone())).collect();
            nodes.entry(new).or_default();
            let joint = Membership::new(vec![before.into(), after.into()], nodes).unwrap();
            if raft.append_membership(joint, EntryPayload::Blank, []).await.is_ok() {
                return;
            }
        }
    })
    .await;
    let expected = after.map(|voter| (voter.node_id, voter.directory_id));
    let status = cluster.described(leader, |status| voters(status) == expected).await;
    assert_eq!(observers(&status), [0_i32; 0]);
    cluster.stop().await;
}

#[tokio::test]
async fn voters_are_added_and_removed_by_node_and_directory() {
    let mut cluster = Cluster::start(|_| {}).await;
    cluster.write("entry 0", &[]).await;
    let (leader, _) = cluster.leader(&[]).await;
    let follower = NODES.into_iter().find(|node| *node != leader).unwrap();
    let ask = cluster.quorums[&follower].clone();

    let taken = ask.add_voter(replica(leader)).await;
    assert!(matches!(taken, Err(MemberError::DuplicateVoter(_))), "{taken:?}");
    let other = ReplicaId { directory_id: Uuid([99; 16]), ..replica(leader) };
    let taken = ask.add_voter(other).await;
    assert!(matches!(taken, Err(MemberError::DuplicateVoter(_))), "{taken:?}");
    let unknown = ask.remove_voter(other).await;
    assert!(matches!(unknown, Err(MemberError::VoterNotFound(_))), "{unknown:?}");
    let absent = ask.add_voter(replica(4)).await;
    assert!(matches!(absent, Err(MemberError::NotNow(_))), "{absent:?}");

    cluster.boot_as(4, directory(4), &[]).await;
    cluster.settle(4, &texts(0..1)).await;
    let follows = |status: &QuorumStatus| {
        let ends = status.observers.iter().map(|one| one.log_end_offset);
        ends.eq([status.high_watermark])
    };
    cluster.described(follower, follows).await;
    ask.add_voter(replica(4)).await.unwrap();
    let status = cluster.described(4, |status| status.voters.len() == 4).await;
    assert_eq!(observers(&status), [0_i32; 0]);

    // A leader that is removed continues as a learner, and another voter leads.
    ask.remove_voter(replica(leader)).await.unwrap();
    let status = cluster.described(follower, |status| observers(status) == [leader]).await;
    assert_ne!(status.leader_id, leader);
    cluster.write("entry 1", &[leader]).await;
    cluster.settle(leader, &texts(0..2)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_last_voter_cannot_be_removed() {
    let dir = tempfile::tempdir().unwrap();
    let quorum = crate::Quorum::start(super::alone(dir.path(), &super::Recorder::default()));
    let quorum = quorum.await.unwrap();
    super::ready(&quorum).await;
    let last = quorum.remove_voter(replica(1)).await;
    assert!(matches!(last, Err(MemberError::VoterNotFound(_))), "{last:?}");
    assert_eq!(voters(&quorum.describe().await.unwrap()), [(1, directory(1))]);
    quorum.shutdown().await;
}

#[tokio::test]
async fn every_node_learns_of_one_that_requests_to_join_and_receives_nothing() {
    let mut cluster = Cluster::start(|_| {}).await;
    let leader = cluster.write("entry 0", &[]).await;
    let lost = LinkFault { cut: Some(Cut::Silent), ..LinkFault::default() };
    cluster.network.set_fault(leader, 4, lost);
    cluster.boot_as(4, directory(4), &[]).await;
    for node in NODES {
        let status = cluster.described(node, |status| status.join_failures.contains_key(&4)).await;
        assert!(status.join_failures[&4].contains("has not caught up"));
    }
    cluster.stop().await;
}
