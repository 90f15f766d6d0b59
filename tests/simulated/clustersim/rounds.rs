//! The course of a run. In each round the operator works during one kind of fault, and then the cluster must converge.

use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::{Clock, TaskGuard, spawn};

use super::faults::{self, lasting, slow_disks, storage};
use super::invariants::{self, at_rest, converged, groups, hand_overs, liveness, tiered};
use super::setup::Setup;
use super::{World, load, money, monitor, queues};

/// A time after which tombstones and markers have expired: the default `delete.retention.ms` plus any clock skew.
const TOMBSTONES_MS: i64 = 48 * 60 * 60 * 1_000;
/// How long compaction runs after they have expired.
const CLEANING: Duration = Duration::from_millis(1_500);
/// How long the operator works in a round whose faults have no course of their own.
const WORK: Duration = Duration::from_secs(5);
/// How long a restarted node gets to catch up, and to lead again after a periodic election.
const RETURN: Duration = Duration::from_millis(2_500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Round {
    /// There is no fault, so every partition must stay available.
    Calm,
    /// There is no fault, but a leader stops cleanly and starts again.
    Restart,
    /// Short faults overlap.
    Faults,
    /// One node's files are corrupted, deleted or rolled back.
    Damage,
    HungDisk,
    LostNode,
    FailedDirectory,
    FullDirectory,
    /// One node restarts without access to the store.
    MissingStore,
    /// The disks of one, two or all nodes are slow.
    SlowDisks,
}

impl Round {
    pub const ALL: [Self; 10] = [
        Self::Calm,
        Self::Restart,
        Self::Faults,
        Self::Damage,
        Self::HungDisk,
        Self::LostNode,
        Self::FailedDirectory,
        Self::FullDirectory,
        Self::MissingStore,
        Self::SlowDisks,
    ];

    pub fn is_possible(self, setup: &Setup) -> bool {
        match self {
            Self::Calm | Self::Faults | Self::FullDirectory => true,
            Self::Damage | Self::HungDisk => setup.voters >= 3,
            Self::Restart | Self::LostNode | Self::SlowDisks => setup.nodes > 1,
            Self::FailedDirectory => setup.log_dirs.contains(','),
            Self::MissingStore => setup.has_store,
        }
    }

    async fn run(self, world: &World) -> Result<(), String> {
        world.operator.record(&format!("round {self:?}"));
        Box::pin(world.operator.set_isolation(true)).await;
        world.known().is_healed = false;
        world.known().calm_since = (self == Self::Calm).then(|| world.clock.monotonic());
        let mut writer = hand_overs::Writer::new(world);
        let actions = &world.setup.actions;
        tokio::select! {
            biased;
            result = Box::pin(self.inject(world)) => result?,
            () = Box::pin(world.operator.work(actions)) => {}
            () = Box::pin(world.operator.overlap(actions)), if world.setup.has_overlaps => {}
            () = Box::pin(writer.run(self)) => {}
        }
        Box::pin(liveness::check_health(world)).await?;
        Box::pin(invariants::repaired::check(world)).await?;
        world.operator.record("all faults end");
        world.known().is_healed = true;
        lasting::end(world);
        Box::pin(converged::check(world)).await?;
        Box::pin(writer.check()).await?;
        liveness::check(world).await
    }

    async fn inject(self, world: &World) -> Result<(), String> {
        match self {
            Self::Calm => world.clock.sleep(WORK).await,
            Self::Restart => {
                world.clock.sleep(Duration::from_secs(1)).await;
                if let Some(node) = hand_overs::leader(world) {
                    world.operator.record(&format!("node {node} restarts"));
                    world.cluster.stop(node).await;
                }
                faults::heal_and_restart(world).await?;
                world.clock.sleep(RETURN).await;
            }
            Self::Faults => faults::inject(world, Duration::from_secs(7)).await,
            Self::Damage => {
                storage::lose_data(world).await;
                // A rolled-back voter waits only seconds for the others.
                faults::heal_and_restart(world).await?;
            }
            Self::HungDisk => storage::hang(world).await?,
            Self::SlowDisks => slow_disks::run(world).await,
            _ => {
                world.pause(1_500).await;
                lasting::begin(world, self).await;
                world.clock.sleep(WORK).await;
            }
        }
        Ok(())
    }
}

pub async fn run(world: World) -> Result<(), String> {
    let (world, setup) = (&world, &world.setup);
    Box::pin(world.start()).await?;
    let _monitor = TaskGuard::spawn(monitor::run(world.clone()));
    let mut clients = load::start(world);
    let _health = TaskGuard::spawn(liveness::watch_health(world.clone()));
    let bank = match setup.has_transactions {
        true => Some(money::start(world, &mut clients).await),
        false => None,
    };
    let workers = match setup.has_queue {
        true => queues::start(world).await,
        false => Vec::new(),
    };
    world.clock.sleep(Duration::from_secs(1)).await;
    liveness::check(world).await?;
    if setup.has_limits {
        Box::pin(load::limits::reach(world)).await?;
    }
    for round in &setup.rounds {
        Box::pin(round.run(world)).await?;
    }
    at_rest::check_throttles(world)?;
    world.known().calm_since = None;
    let _operator = TaskGuard::spawn(Box::pin(keep_lifting_throttles(world.clone())));
    if setup.has_groups {
        groups::check(world).await?;
    }
    if world.all_places().iter().any(|place| world.is_compacted(place)) {
        for id in world.cluster.ids() {
            world.cluster.node_clock(id).shift_wall_ms(TOMBSTONES_MS);
        }
        world.clock.sleep(CLEANING).await;
    }
    world.stopping.store(true, Ordering::SeqCst);
    for client in clients {
        client.await.map_err(|error| error.to_string())?;
    }
    if setup.has_queue {
        queues::drain(world).await?;
    }
    drop(workers);
    if let Some(bank) = bank {
        bank.settle().await?;
    }
    tiered::check_at_rest(world).await?;
    Box::pin(invariants::check(world)).await
}

/// The Balancer plans to even out only after a calm spell, so a throttled move can begin after the last round.
async fn keep_lifting_throttles(world: World) {
    loop {
        world.clock.sleep(Duration::from_secs(1)).await;
        world.operator.lift_throttles().await;
    }
}

/// Ends the run at its first violation, and turns a panic into a result.
pub async fn supervise(world: World) -> Result<(), String> {
    let task = spawn(Box::pin(run(world.clone())));
    while !task.is_finished() {
        world.clock.sleep(Duration::from_millis(200)).await;
        if let Some(wrong) = world.known().wrong.clone() {
            return Err(wrong);
        }
        if world.clock.monotonic() > Duration::from_secs(400) {
            return Err("the run does not end".to_owned());
        }
    }
    task.await.map_err(|error| error.to_string())?
}
