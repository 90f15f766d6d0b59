//! Periodically checks the state that the nodes publish.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{Clock, TaskGuard};
use odeon_metadata::MetadataImage;
use odeon_model::{NodeId, TopicId};

use super::invariants::{insync, leaders, liveness, metadata, panics, quorum, tiered};
use super::{World, faults};

/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(50);
/// The time between two checks while the quorum changes its leader.
const FAST_INTERVAL: Duration = Duration::from_millis(1);

/// The results of earlier checks.
#[derive(Default)]
pub struct Seen {
    pub images: BTreeMap<u64, Arc<MetadataImage>>,
    /// Each node's latest image.
    pub shown: BTreeMap<NodeId, Arc<MetadataImage>>,
    pub partitions: BTreeMap<(TopicId, i32), (i32, NodeId, Vec<NodeId>)>,
    /// How far any node has applied the metadata log.
    pub applied: u64,
    /// The newest term with a ready leader, and when the monitor first saw that.
    pub ready: (u64, Duration),
    pub leaders: BTreeMap<leaders::Led, (leaders::Incarnation, i64)>,
    pub term: u64,
    /// A task for each incarnation, so that every change of the metadata is checked.
    watchers: BTreeMap<leaders::Incarnation, TaskGuard<()>>,
    pub lacking: insync::Lacking,
}

pub async fn run(world: World) {
    let mut seen = Seen::default();
    for tick in 0..u64::MAX {
        let is_fast = world.clock.monotonic() < world.known().fast_checks_until;
        let interval = if is_fast { FAST_INTERVAL } else { INTERVAL };
        world.clock.sleep(interval).await;
        if let Some(panic) = panics::seen() {
            world.known().wrong.get_or_insert(panic);
        }
        for id in world.cluster.running() {
            check_node(&world, &mut seen, id);
        }
        if is_fast && tick % 50 != 0 {
            continue;
        }
        insync::check(&world, &mut seen);
        restart_the_ended(&world);
        if tick % 8 == 0 {
            liveness::check_calm(&world);
            tiered::check(&world);
        }
    }
}

fn check_node(world: &World, seen: &mut Seen, id: NodeId) {
    let shown = world.cluster.with_node(id, |node| {
        let handle = node.handle();
        let routes: Vec<_> = handle.routing.all();
        let routes = routes.into_iter().filter(|route| !route.view.is_closed());
        let led: Vec<_> = routes
            .map(|route| {
                let view = &route.view;
                let key = (view.topic_id, view.partition, view.leader_epoch);
                (key, view.log_end_offset())
            })
            .collect();
        let role = *handle.quorum.role().borrow();
        let incarnation = (id, handle.incarnation_id);
        seen.watchers.entry(incarnation).or_insert_with(|| {
            let (world, mut images) = (world.clone(), handle.image.clone());
            TaskGuard::spawn(async move {
                while images.changed().await.is_ok() {
                    world.image();
                }
            })
        });
        (handle.image.get(), role, incarnation, led)
    });
    let Some((image, role, incarnation, led)) = shown else {
        return;
    };
    let term = role.term;
    let mut known = world.known();
    let now = world.clock.monotonic();
    let role = quorum::Role { id, term, is_ready: role.ready, applied: image.position().index };
    quorum::check(&mut known, seen, role, now, world.setup.quorum_lease());
    leaders::check(&mut known, seen, incarnation, led);
    if term > seen.term {
        known.counts.elections += u64::from(seen.term > 0);
        seen.term = term;
    }
    let shown = seen.shown.get(&id);
    if shown.is_some_and(|shown| Arc::ptr_eq(shown, &image)) {
        return;
    }
    metadata::check(&mut known, seen, id, &image);
    seen.shown.insert(id, image.clone());
    for topic in image.topics() {
        for (index, partition) in &topic.partitions {
            let key = (topic.id, *index);
            let now = (partition.partition_epoch, partition.leader, partition.isr.clone());
            match seen.partitions.get(&key) {
                Some(before) if before.0 > now.0 => {}
                Some(before) if before.0 == now.0 && *before != now => {
                    known.wrong(format!("{key:?} in one epoch: {before:?} and {now:?}"));
                }
                _ => {
                    seen.partitions.insert(key, now);
                }
            }
        }
    }
}

/// Restarts each node whose root supervisor has stopped, as a service manager would restart its process.
fn restart_the_ended(world: &World) {
    for id in world.cluster.running() {
        let ended = world.cluster.with_node(id, |node| node.supervisor().slot().get().is_none());
        if ended == Some(true) && !world.cluster.is_stopping(id) {
            world.cluster.note(|| format!("node {id} gave up"));
            world.known().counts.gave_up += 1;
            world.cluster.kill(id);
            faults::restart_within(world, id, 500);
        }
    }
}
