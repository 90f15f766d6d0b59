//! Money moves between accounts while coordinators and leaders are killed, stopped and isolated. `cargo xtask bank`
//! runs more rounds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use odeon_kernel::spawn;
use odeon_model::NodeId;
use odeon_tests::cluster::{Bank, Clerk, Protocol};
use odeon_tests::{ClusterBuilder, TestCluster};

use super::coordinator;
use crate::cluster::threads_within;
use crate::deadlines::WAIT_LIMIT;

const ACCOUNTS: i32 = 4;
const CLERKS: usize = 4;
/// The default number of rounds: each fault, at a coordinator and at a leader.
const ROUNDS: usize = 6;
/// The time between two faults.
const FAULT_INTERVAL: Duration = Duration::from_millis(300);
/// How long a node is isolated. This is longer than a failover takes.
const ISOLATION: Duration = Duration::from_secs(3);

fn rounds() -> usize {
    let asked = std::env::var("ODEON_BANK_ROUNDS").ok();
    asked.and_then(|text| text.parse().ok()).unwrap_or(ROUNDS)
}

fn clerk_id(number: usize) -> String {
    format!("clerk-{number}")
}

/// Moves money until the bank closes.
async fn work(mut clerk: Clerk, closed: Arc<AtomicBool>) {
    while !closed.load(Ordering::SeqCst) {
        clerk.transfer().await.unwrap();
    }
}

/// The node that a fault strikes: a clerk's coordinator, or an account's leader.
fn victim(cluster: &TestCluster, round: usize) -> NodeId {
    match round / 3 % 2 {
        0 => coordinator(cluster, &clerk_id(round % CLERKS)),
        _ => {
            let account = round as i32 % ACCOUNTS;
            cluster.leader_of("bank", account).unwrap().0
        }
    }
}

/// Injects the round's fault, and ends it.
async fn inject_fault(cluster: &TestCluster, bank: &Bank, round: usize) {
    let victim = victim(cluster, round);
    if !cluster.is_on(victim) {
        return;
    }
    if round % 3 == 2 {
        cluster.isolate(victim);
        tokio::time::sleep(ISOLATION).await;
        cluster.heal();
        return;
    }
    match round % 3 {
        0 => cluster.kill(victim),
        _ => drop(cluster.stop(victim).await),
    }
    bank.audit().await.unwrap();
    cluster.restart(victim).await;
}

#[test]
fn transfers_are_atomic_whichever_node_fails() {
    threads_within(WAIT_LIMIT * rounds().div_ceil(ROUNDS).max(1) as u32, async {
        let cluster = ClusterBuilder::new(3)
            .set("transaction.abort.timed.out.transaction.cleanup.interval.ms", "200")
            .start()
            .await;
        let (bank, closed) =
            (Bank::open(&cluster, "bank", ACCOUNTS).await, Arc::new(AtomicBool::new(false)));
        let clerks: Vec<_> = (0..CLERKS)
            .map(|number| {
                let protocol = [Protocol::Second, Protocol::Classic][number % 2];
                spawn(work(bank.clerk(&clerk_id(number), protocol), closed.clone()))
            })
            .collect();
        for round in 0..rounds() {
            tokio::time::sleep(FAULT_INTERVAL).await;
            let before = bank.committed();
            inject_fault(&cluster, &bank, round).await;
            while bank.committed() == before {
                tokio::time::sleep(FAULT_INTERVAL / 10).await;
            }
            bank.audit().await.unwrap();
        }
        closed.store(true, Ordering::SeqCst);
        for clerk in clerks {
            clerk.await.unwrap();
        }
        bank.settle().await.unwrap();
        println!("{} transfers were committed", bank.committed());
        cluster.shutdown().await;
    });
}
