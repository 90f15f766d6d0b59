//! Clients that transfer money in transactions, and an auditor. [`Bank`] has the invariants.

use odeon_actors::coordinators::coordinator_for;
use odeon_kernel::spawn;
use odeon_tests::cluster::{Bank, Protocol};

use super::{OFFSETS_PARTITIONS, TRANSACTIONS_TOPIC, Working, World};

/// The topic whose partitions are accounts.
pub const TOPIC: &str = "bank";
/// The number of accounts.
pub const ACCOUNTS: i32 = 2;

/// The minimum number of requests in a transfer.
const OPERATIONS: u64 = 8;

/// Opens the bank, and starts the clients.
pub async fn start(world: &World, clients: &mut Vec<Working>) -> Bank {
    let bank = Bank::open(&world.cluster, TOPIC, ACCOUNTS).await;
    clients.push(spawn(audit(world.clone(), bank.clone())));
    clients.extend([0, 1].map(|number| spawn(work(world.clone(), bank.clone(), number))));
    bank
}

async fn work(world: World, bank: Bank, number: usize) {
    let protocol = [Protocol::Second, Protocol::Classic][number % 2];
    let id = format!("clerk-{number}");
    let mut clerk = bank.clerk(&id, protocol);
    let home = coordinator_for(&id, OFFSETS_PARTITIONS);
    world.known().progresses(&id);
    while !world.is_over() {
        world.pause(2 * world.setup.pause_ms).await;
        match clerk.transfer().await {
            Ok(true) => {
                if let Some((coordinator, _)) = world.cluster.leader_of(TRANSACTIONS_TOPIC, home) {
                    world.announce_ack(coordinator, &(TRANSACTIONS_TOPIC.to_owned(), home));
                }
                let mut known = world.known();
                known.counts.operations += OPERATIONS;
                known.counts.transfers += 1;
                known.progresses(&id);
            }
            Ok(false) => {}
            Err(what) => world.known().wrong(what),
        }
    }
}

async fn audit(world: World, bank: Bank) {
    while !world.is_over() {
        world.pause(3_000).await;
        match bank.audit().await {
            Ok(()) => world.known().progresses("auditor"),
            Err(what) => world.known().wrong(what),
        }
    }
}
