//! The faults of the tiering suite. Each round has one fault of the store and one of the cluster.

use std::path::Path;
use std::time::Duration;

use odeon_actors::tiering::StoreFaults;
use odeon_kernel::clock::timeout;
use odeon_kernel::spawn;
use odeon_model::{NodeId, TopicPartition};
use odeon_tests::damage::{Backup, Damage};

use super::{TOPIC, Tiered};

/// Injects the faults, and waits until all replicas are in sync again. The store stays faulty.
pub(super) async fn round(world: &Tiered, is_durable: bool) {
    let (cluster, rng) = (&world.cluster, &world.rng);
    let (failure_percent, lost_response_percent) =
        [(0, 0), (10, 0), (0, 10), (5, 5), (100, 0)][rng.below(5) as usize];
    let faults = StoreFaults {
        jitter: Duration::from_millis(1 + rng.below(40)),
        failure_percent,
        lost_response_percent,
        ..StoreFaults::default()
    };
    world.set_store_faults(faults);
    world.sleep(500 + rng.below(1_500)).await;
    let leader = world.topic.leader(0).await;
    let victim = [leader, 1 + rng.below(3) as NodeId][rng.below(2) as usize];
    let (kind, is_undamaged) = (rng.below(10), world.ledger().counts.damaged_disks == 0);
    cluster.note(|| format!("fault {kind} with victim {victim}, leader {leader} and {faults:?}"));
    match kind {
        0 | 1 => pause(world, leader).await,
        2 | 3 if is_undamaged => damage(world, victim).await,
        4 if is_durable => {
            cluster.ids().for_each(|id| cluster.power_cut(id));
            restart_all(world).await;
        }
        5 => {
            world.ledger().counts.moves += 1;
            let logs = cluster
                .with_node(victim, |node| node.handle().logs.clone())
                .unwrap();
            let is_first = world
                .log(victim)
                .is_some_and(|log| log.folder().starts_with("/data"));
            let target = Path::new(if is_first { "/more" } else { "/data" });
            logs.begin_move(&TopicPartition::new(TOPIC, 0), target)
                .unwrap();
        }
        6 => delete_records(world, leader).await,
        7 => {
            let actor = [
                "Tiering/Archiver",
                "Tiering/RemoteCache",
                "Replicas/orders-0",
            ][rng.below(3) as usize];
            let supervisor = cluster
                .with_node(victim, |node| node.supervisor().clone())
                .unwrap();
            let _ = supervisor
                .kill(&format!("Roles/Broker/{actor}"), Duration::from_secs(2))
                .await;
        }
        _ => {
            world.ledger().counts.restarts += 1;
            cluster.power_cut(victim);
            world.sleep(rng.below(2_500)).await;
            cluster.restart(victim).await;
        }
    }
    if failure_percent == 100 {
        // An empty or damaged leader waits for the store.
        world.set_store_faults(StoreFaults {
            failure_percent: 5,
            ..faults
        });
    }
    world.until_in_sync().await;
}

/// Starts all nodes concurrently.
pub(super) async fn restart_all(world: &Tiered) {
    let boots: Vec<_> = world
        .cluster
        .ids()
        .map(|id| spawn(world.cluster.clone().boot(id)))
        .collect();
    for boot in boots {
        boot.await.unwrap().unwrap();
    }
}

/// The leader stops within a request to the store, and resumes before it learns that it has a successor.
async fn pause(world: &Tiered, leader: NodeId) {
    let digits = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"];
    let next_manifest = digits[((world.manifest().number + 1) % 10) as usize];
    let stalled_suffix =
        Some([".log", ".meta", "manifest", next_manifest][world.rng.below(4) as usize]);
    let store = world.cluster.store(leader);
    store.set_faults(StoreFaults {
        stalled_suffix,
        ..StoreFaults::default()
    });
    world.sleep(1_000).await;
    world.cluster.isolate(leader);
    world.sleep(2_000 + world.rng.below(1_500)).await;
    store.set_faults(StoreFaults::default());
    world.sleep(200).await;
    world.ledger().counts.failovers +=
        u64::from(world.cluster.leader_of(TOPIC, 0).unwrap().0 != leader);
    world.cluster.heal();
}

async fn damage(world: &Tiered, id: NodeId) {
    let (cluster, rng) = (&world.cluster, &world.rng);
    let log = world.log(id).unwrap();
    let (folder, backup) = (
        log.folder(),
        Backup::take(cluster.disk(id), log.directory().path()).unwrap(),
    );
    drop(log);
    world.sleep(1_000).await;
    cluster.stop(id).await;
    let kind = Some(Damage::random(rng)).filter(|kind| *kind != Damage::RollBackAll);
    let kind = kind.unwrap_or(Damage::DeleteDirectory);
    let done = kind
        .apply(cluster.disk(id), &backup, rng, |path| {
            path.starts_with(&folder)
        })
        .unwrap();
    cluster.note(|| format!("damage: {done:?}"));
    world.ledger().counts.damaged_disks += 1;
    cluster.restart(id).await;
}

async fn delete_records(world: &Tiered, leader: NodeId) {
    let routes = world
        .cluster
        .with_node(leader, |node| node.handle().routing.all())
        .unwrap();
    let Some(route) = routes.into_iter().find(|route| &*route.view.topic == TOPIC) else {
        return;
    };
    let before = world.ledger().deletion_requested;
    let offset = before.max(world.rng.below(route.view.high_watermark() as u64 + 1) as i64);
    world.ledger().deletion_requested = offset;
    let (clock, deletion) = (world.cluster.clock(), route.leader.delete_records(offset));
    if let Ok(Ok(_)) = timeout(&*clock, Duration::from_secs(2), deletion).await {
        world.ledger().deletion_acknowledged = offset;
    }
}
