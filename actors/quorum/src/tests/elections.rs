//! How long elections take, in simulated time.

use odeon_kernel::spawn;
use odeon_mesh::Cut;

use super::simulated::{ELECTION, simulate};
use crate::rollback::ABSENCE_TIMEOUTS;

#[test]
fn a_sole_voter_commits_without_an_election_timeout() {
    simulate(0, 1, |mut cluster| async move {
        cluster.write("first").await;
        cluster.quorums[&1].shutdown().await;
        assert_eq!(*cluster.quorums[&1].failed().borrow(), None);
        cluster.start(1).await;
        assert_eq!(cluster.converge("second").await, ["first", "second"]);
        assert!(cluster.clock.monotonic() < ELECTION / 2);
    });
}

#[test]
fn a_confirmed_exit_of_the_leader_skips_the_election_timeout() {
    for seed in 0..12 {
        simulate(seed, 3, move |mut cluster| async move {
            let [leader, lagging, current] = cluster.roles(seed).await;
            let before = cluster.leader();
            cluster.quorums[&current].node_died(lagging).await;
            assert_eq!(cluster.leader(), before, "a follower's exit starts no election");
            if seed % 3 > 0 {
                cluster.network.cut(leader, lagging, Cut::Silent);
                cluster.write("second").await;
            }
            cluster.kill(leader);
            let killed = cluster.clock.monotonic();
            for node in [lagging, current] {
                let quorum = cluster.quorums[&node].clone();
                spawn(async move { quorum.node_died(leader).await });
                if seed % 3 == 2 {
                    cluster.clock.sleep(ELECTION / 20).await;
                }
            }
            cluster.write("last").await;
            let took = cluster.clock.monotonic() - killed;
            assert!(took < ELECTION / 2, "{took:?}");
        });
    }
}

#[test]
fn a_rolling_restart_hands_over_without_an_election_timeout() {
    simulate(0, 3, |mut cluster| async move {
        for _ in 0..4 {
            let [leader, ..] = cluster.roles(0).await;
            let stopped = cluster.clock.monotonic();
            cluster.quorums.remove(&leader).unwrap().shutdown().await;
            cluster.write("next").await;
            cluster.start(leader).await;
            cluster.converge("last").await;
            let took = cluster.clock.monotonic() - stopped;
            assert!(took < ELECTION, "{took:?}");
        }
    });
}

#[test]
fn restarted_voters_wait_only_if_one_is_absent() {
    for seed in 0..2 {
        simulate(seed, 3, move |mut cluster| async move {
            let nodes = cluster.roles(seed).await;
            for (returning, timeouts) in [(3, 1), (2, ABSENCE_TIMEOUTS)] {
                nodes.iter().for_each(|node| cluster.kill(*node));
                let started = cluster.clock.monotonic();
                for node in &nodes[..returning] {
                    cluster.start(*node).await;
                }
                cluster.converge("next").await;
                let took = cluster.clock.monotonic() - started;
                assert!(
                    (ELECTION * timeouts..ELECTION * (timeouts + 4)).contains(&took),
                    "{took:?}"
                );
            }
        });
    }
}
