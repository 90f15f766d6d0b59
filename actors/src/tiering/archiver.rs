//! Archiver: uploads, expires and deletes remote segments.
//!
//! - **Supervised by** `Tiering`; permanent. A restart loads and fences all manifests again.
//! - **Owns** a [`Worker`] for each tiered partition that this node leads, the store check, the heartbeats, and the
//!   deletion of topics.
//! - **Receives** only its own ticks, at which it compares its workers with the routing table, and wakes those whose
//!   logs have changed. An idle partition causes no request to the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::{TaskGuard, Waiter};
use odeon_model::{Offset, PartitionId, TopicId, Uuid};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use super::handle::Published;
use super::throttle::Throttle;
use super::worker::Worker;
use super::{RemoteStorage, deletion, heartbeats, store_check};
use crate::partition::{PartitionView, Route};
use crate::tiering::TieringContext;

const TICK: Duration = Duration::from_secs(1);
/// The shortest time between two ticks, while this node becomes the leader of many partitions.
const TICK_MIN: Duration = Duration::from_millis(50);
const CONCURRENT_MANIFESTS: usize = 32;

#[derive(Debug)]
pub(super) struct Archiver;

#[derive(Debug)]
pub(super) struct Tick;

impl ractor::Message for Tick {}

/// What the workers share.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) node: TieringContext,
    pub(super) storage: RemoteStorage,
    pub(super) uploads: Throttle,
    /// Limits all other work, so that a new leader's manifest never waits behind uploads.
    manifests: Semaphore,
}

impl Context {
    pub(super) async fn manifest_permit(&self) -> SemaphorePermit<'_> {
        let permit = self.manifests.acquire().await;
        permit.expect("the semaphore is never closed")
    }
}

#[derive(Debug)]
pub(super) struct ArchiverState {
    context: Arc<Context>,
    workers: BTreeMap<(TopicId, PartitionId), Running>,
    /// The timer, the store check, the heartbeats and the deletion of topics. They end only by a panic.
    tasks: [TaskGuard<()>; 4],
}

#[derive(Debug)]
struct Running {
    view: Arc<PartitionView>,
    owner: Uuid,
    seen: Inputs,
    wake: Arc<Notify>,
    task: TaskGuard<()>,
}

/// A change in any of these can give a worker something to do before its next regular round.
#[derive(Debug, Default, PartialEq, Eq)]
struct Inputs {
    is_checked: bool,
    may_delete: bool,
    log_start: Offset,
    /// The end of the closed segments below the last stable offset.
    stable_end: Option<Offset>,
    /// The metadata's position, for the partition that writes `topic.json`.
    metadata_index: Option<u64>,
}

/// Returns whether the view's leader still runs, and its topic is still tiered under `owner`.
pub(super) fn is_current(view: &PartitionView, owner: Uuid) -> bool {
    !view.is_closed() && view.reader.tiering().is_some_and(|tiering| tiering.owner == owner)
}

impl ArchiverState {
    fn start_workers(&mut self) {
        for route in self.context.node.routing.all() {
            let Some(tiering) = route.view.reader.tiering() else {
                continue;
            };
            let running = self.workers.get(&(route.view.topic_id, route.view.partition));
            if !running.is_some_and(|one| {
                Arc::ptr_eq(&one.view, &route.view) && one.owner == tiering.owner
            }) {
                self.start_worker(route, tiering.owner);
            }
        }
    }

    /// Cancels the partition's previous worker. The new one deletes what that leaves behind.
    fn start_worker(&mut self, route: Route, owner: Uuid) {
        let (view, wake) = (route.view.clone(), Arc::new(Notify::new()));
        let key = (view.topic_id, view.partition);
        self.workers.remove(&key);
        let published = Published { leader_epoch: view.leader_epoch, ..Published::default() };
        lock(&self.context.storage.0.partitions).insert(key, published);
        let task =
            TaskGuard::spawn(Worker::new(self.context.clone(), route, owner).run(wake.clone()));
        self.workers.insert(key, Running { view, owner, seen: Inputs::default(), wake, task });
    }

    fn wake_workers(&mut self) {
        let storage = &self.context.storage;
        let is_checked = storage.checked().is_ok();
        let metadata_index = self.context.node.image.get().position().index;
        self.workers.retain(|key, running| {
            if running.task.is_finished() {
                lock(&storage.0.partitions).remove(key);
                return false;
            }
            let (view, stable) = (&running.view, running.view.last_stable_offset());
            let mut bases = view.reader.segments().into_iter().map(|one| one.base_offset);
            let inputs = Inputs {
                is_checked,
                may_delete: storage.may_delete(view.topic_id) == Ok(true),
                log_start: view.log_start_offset(),
                stable_end: bases.rfind(|base| *base <= stable),
                metadata_index: (view.partition == 0).then_some(metadata_index),
            };
            if inputs != running.seen || !is_current(view, running.owner) {
                running.seen = inputs;
                running.wake.notify_one();
            }
            true
        });
    }
}

async fn send_ticks(node: TieringContext, archiver: ActorRef<Tick>) {
    let mut added = Waiter::new();
    added.register(&node.routing.added);
    loop {
        let _ = archiver.cast(Tick);
        node.clock.sleep(TICK_MIN).await;
        let _ = timeout(&*node.clock, TICK, added.wait()).await;
    }
}

#[ractor::async_trait]
impl Actor for Archiver {
    type Msg = Tick;
    type State = ArchiverState;
    type Arguments = (TieringContext, RemoteStorage);

    async fn pre_start(
        &self,
        myself: ActorRef<Tick>,
        arguments: Self::Arguments,
    ) -> Result<ArchiverState, ActorProcessingErr> {
        let (node, storage) = arguments;
        lock(&storage.0.partitions).clear();
        let tasks = [
            TaskGuard::spawn(store_check::run(node.clone(), storage.clone())),
            TaskGuard::spawn(heartbeats::run(node.clone(), storage.clone())),
            TaskGuard::spawn(deletion::run(node.clone(), storage.clone())),
            TaskGuard::spawn(send_ticks(node.clone(), myself)),
        ];
        let uploads = Throttle::new(
            &node,
            "remote.log.manager.copier.thread.pool.size",
            "remote.log.manager.copy.max.bytes.per.second",
        );
        let manifests = Semaphore::new(CONCURRENT_MANIFESTS);
        let context = Arc::new(Context { node, storage, uploads, manifests });
        Ok(ArchiverState { context, workers: BTreeMap::new(), tasks })
    }

    async fn handle(
        &self,
        _: ActorRef<Tick>,
        _: Tick,
        state: &mut ArchiverState,
    ) -> Result<(), ActorProcessingErr> {
        if state.tasks.iter().any(TaskGuard::is_finished) {
            return Err("a background task of the Archiver panicked".into());
        }
        state.context.uploads.refresh();
        state.start_workers();
        state.wake_workers();
        Ok(())
    }
}
