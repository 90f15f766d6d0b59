//! Disks that lose data or hang.
//!
//! Each round has one victim, and ends only when the cluster has repaired it. Every committed metadata entry, and
//! every acknowledged record of a redundant topic, therefore has an intact copy at all times.

use std::path::Path;
use std::time::Duration;

use odeon_kernel::Clock;
use odeon_model::NodeId;
use odeon_protocol::messages::AlterReplicaLogDirsRequest;
use odeon_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use odeon_tests::damage::{Backup, Damage};

use super::machines::restart_within;
use super::{DEADLINE, Fault, heal};
use crate::clustersim::random::Choose;
use crate::clustersim::topics::Safety;
use crate::clustersim::{Place, World};

/// The longest delay between two starts. A rollback is safe only if the voters wait for longer than this.
const START_DELAY_MAX_MS: u64 = 4_000;
/// How long a node with a hanging disk may block its partitions or the metadata.
const HANG_TIMEOUT: Duration = Duration::from_secs(20);

fn shuffled_nodes(world: &World) -> Vec<NodeId> {
    world.rng.shuffled(world.operator.members())
}

/// Damages the victim's files, usually while it or the whole cluster is down.
pub async fn lose_data(world: &World) {
    let victim = super::victim(world).await.expect("the cluster has converged");
    let (cluster, rng) = (&world.cluster, &world.rng);
    let backup = back_up(world, victim).await;
    let mut stale = vec![victim];
    let is_worst_case = world.setup.has_stale_majority;
    match rng.below(8) {
        0 | 1 if !is_worst_case => match rng.one_of(&world.setup.faults) {
            Fault::FailedSync | Fault::NoSpace => {}
            fault => Box::pin(super::one(world, fault)).await,
        },
        choice if is_worst_case || choice == 2 => {
            // A minority falls behind, so that the victim's copy counts for what is acknowledged next.
            let others = shuffled_nodes(world)
                .into_iter()
                .filter(|id| *id != victim && cluster.is_voter(*id));
            for id in others.take((world.setup.voters as usize - 1) / 2) {
                take_down(world, id).await;
                stale.push(id);
            }
            world.clock.sleep(Duration::from_secs(3)).await;
        }
        _ => {}
    }
    world.pause(1_500).await;
    move_between_directories(world, victim).await;
    world.next_ack().await;
    heal(world);
    if !world.setup.has_short_wait && rng.below(10) == 0 {
        // A running node reads only its segments again. Other damage would stay hidden until a later round.
        let is_segment = |path: &Path| path.extension() == Some("log".as_ref());
        return damage(world, victim, Damage::FlipBit, &backup, is_segment);
    }
    let restarts_all = is_worst_case || rng.below(2) == 0;
    for id in shuffled_nodes(world) {
        if restarts_all || id == victim {
            take_down(world, id).await;
        }
    }
    // An earlier fault may have restarted the victim.
    cluster.kill(victim);
    damage_at_random(world, victim, &backup);
    if is_worst_case {
        for id in stale {
            restart_within(world, id, 20);
        }
        world.clock.sleep(Duration::from_millis(START_DELAY_MAX_MS)).await;
        return;
    }
    if world.setup.has_short_retention && !restarts_all && stale.len() == 1 {
        // The other replicas receive tombstones, which expire before the victim returns.
        world.clock.sleep(Duration::from_secs(5)).await;
    }
    start_in_any_order(world).await;
    if rng.below(4) == 0 {
        world.pause(1_000).await;
        cluster.note(|| format!("node {victim} loses power during its repair"));
        world.known().has_lost_power = true;
        cluster.power_cut(victim);
    }
}

/// Copies a node's disk, while the node runs or after a clean shutdown.
async fn back_up(world: &World, id: NodeId) -> Backup {
    if world.rng.below(4) == 0 {
        world.cluster.stop(id).await;
        restart_within(world, id, 10);
    }
    world.cluster.note(|| format!("node {id} is backed up"));
    Backup::take(world.cluster.disk(id), Path::new("/")).unwrap()
}

async fn take_down(world: &World, id: NodeId) {
    let how = world.rng.below(4);
    world.cluster.note(|| format!("node {id} goes down in way {how}"));
    match how {
        0 => drop(world.cluster.stop(id).await),
        1 => world.cluster.kill(id),
        _ => world.cut_power(id, how == 2),
    }
}

async fn start_in_any_order(world: &World) {
    for id in shuffled_nodes(world) {
        if !world.cluster.is_on(id) {
            world.pause(*world.pick(&[20, 500, START_DELAY_MAX_MS]).unwrap()).await;
            restart_within(world, id, 1);
        }
    }
}

fn damage_at_random(world: &World, id: NodeId, backup: &Backup) {
    let setup = &world.setup;
    let kind = setup.damage;
    // A node that misses one of several directories exits by design, because the disk may not be mounted yet.
    let keeps_mounts = kind == Damage::DeleteDirectory && setup.log_dirs != setup.metadata_dir;
    let is_allowed = |path: &Path| match setup.aims_at_segment {
        true => (0..2).any(|index| path.ends_with(format!("orders-{index}/{:020}.log", 0))),
        false => !(keeps_mounts && path.parent() == Some(Path::new("/"))),
    };
    damage(world, id, kind, backup, is_allowed);
}

fn damage(
    world: &World,
    id: NodeId,
    kind: Damage,
    backup: &Backup,
    is_allowed: impl Fn(&Path) -> bool,
) {
    let applied = kind.apply(world.cluster.disk(id), backup, &world.rng, is_allowed);
    if let Some(description) = applied.unwrap() {
        world.known().counts.damaged_disks += 1;
        world.operator.record(&format!("node {id}: {description}"));
        let image = world.image();
        let exposed = world.setup.topics.iter().filter(|topic| topic.safety != Safety::Redundant);
        world
            .known()
            .written_off
            .extend(exposed.filter_map(|topic| Some(image.topic(topic.name)?.id)));
    }
}

/// Starts to move a node's replicas to one of its log directories, if it has several.
pub async fn move_between_directories(world: &World, id: NodeId) {
    let directories: Vec<&str> = world.setup.log_dirs.split(',').collect();
    if directories.len() == 1 {
        return;
    }
    let topics = world.setup.topics.iter().map(|topic| AlterReplicaLogDirTopic {
        name: topic.name.to_owned(),
        partitions: (0..topic.partitions).collect(),
        ..Default::default()
    });
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: (*world.pick(&directories).unwrap()).to_owned(),
            topics: topics.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut client = world.cluster.client("mover").with_request_timeout(DEADLINE);
    if let Ok(response) = client.call(id, 2, &request).await {
        let results = response.results.iter().flat_map(|topic| &topic.partitions);
        world.known().counts.moves +=
            results.filter(|result| result.error_code == 0).count() as u64;
    }
    world.pause(*world.pick(&[10, 1_000]).unwrap()).await;
}

/// One or all directories of a node hang, until other nodes lead their partitions and the metadata can change.
pub async fn hang(world: &World) -> Result<(), String> {
    let victim = super::victim(world).await.ok_or("no node is running")?;
    let cluster = &world.cluster;
    let directory = *world.pick(&["/", "/data", world.setup.metadata_dir]).unwrap();
    world.operator.record(&format!("node {victim}: {directory} hangs"));
    world.known().counts.hung_disks += 1;
    cluster.hang_disk(victim, Some(directory));
    let is_stuck = |place: &Place| {
        let (log, image) = (cluster.log(victim, &place.0, place.1), world.image());
        let partition = image.partition(&place.0, place.1);
        log.is_some_and(|log| log.folder().starts_with(directory))
            && partition.is_some_and(|one| one.leader == victim && one.isr.len() > 1)
    };
    let deadline = world.clock.monotonic() + HANG_TIMEOUT;
    let mut client = cluster.client("operator").with_request_timeout(DEADLINE);
    loop {
        world.clock.sleep(Duration::from_secs(1)).await;
        let (via, value) = (
            world.operator.brokers().into_iter().find(|id| *id != victim).unwrap(),
            (60_000 + world.rng.below(60_000)).to_string(),
        );
        let change =
            client.set_topic_config(via, world.setup.topics[0].name, "max.message.bytes", &value);
        let problem = match (change.await, world.places().into_iter().find(is_stuck)) {
            (_, Some(place)) => format!("it still leads {place:?}"),
            (Err(error), None) => format!("a metadata change fails with {error:?}"),
            (Ok(()), None) => break,
        };
        if world.clock.monotonic() > deadline || world.is_over() {
            return Err(format!("the disk of node {victim} hangs, and {problem}"));
        }
    }
    world.pause(1_000).await;
    if world.rng.below(2) == 0 {
        world.cut_power(victim, false);
    }
    cluster.hang_disk(victim, None);
    Ok(())
}
