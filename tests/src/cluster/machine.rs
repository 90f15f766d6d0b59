//! What a node runs on, and what outlives it: a disk and a clock.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::disk::{DirEntry, DirLock};
use odeon_kernel::locks;
use odeon_kernel::sim::SimDisk;
use odeon_kernel::{Clock, Disk, DiskFile, OpenMode, SharedClock, SharedDisk, TaskGuard, watch};
use odeon_model::NodeId;
use odeon_node::Node;

use super::history::History;

/// The size of each directory's file system, and the bytes that other files leave free on it.
type Volumes = Arc<Mutex<BTreeMap<&'static str, (u64, u64)>>>;

/// A machine: its disk, its clock, and the node's incarnation if it is on.
pub(super) struct Machine {
    disk: SimDisk,
    volumes: Volumes,
    clock: NodeClock,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    incarnation: Option<Incarnation>,
    node: Option<Node>,
    connections: Vec<TaskGuard<()>>,
}

/// One run of a node, from its start until it stops or is killed. Clones share their state.
#[derive(Clone)]
pub(super) struct Incarnation {
    disk: SimDisk,
    volumes: Volumes,
    has_ended: Arc<AtomicBool>,
    end: Arc<watch::Sender<bool>>,
}

impl Machine {
    pub(super) fn new(clock: &SharedClock) -> Self {
        let clock = NodeClock { base: clock.clone(), shift_ms: Arc::default() };
        Self {
            disk: SimDisk::new(Arc::new(clock.clone())),
            clock,
            volumes: Arc::default(),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        locks::lock(&self.state)
    }

    pub(super) fn disk(&self) -> &SimDisk {
        &self.disk
    }

    pub(super) fn set_volume(&self, directory: &'static str, bytes: u64, foreign_percent: u64) {
        locks::lock(&self.volumes)
            .insert(directory, (bytes, bytes / 100 * (100 - foreign_percent)));
    }

    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.state().incarnation.clone()
    }

    pub(super) fn clock(&self) -> &NodeClock {
        &self.clock
    }

    /// Records every disk operation in `history`.
    pub(super) fn watch(&self, id: NodeId, history: History) {
        self.disk.set_hook(Arc::new(move |operation, path| {
            history.note(|| format!("node {id} disk {operation:?} {}", path.display()));
            Ok(())
        }));
    }

    /// Whether a node is starting, running or stopping.
    pub(super) fn is_on(&self) -> bool {
        self.state().incarnation.is_some()
    }

    /// Whether this is the current incarnation.
    pub(super) fn is_current(&self, incarnation: &Incarnation) -> bool {
        let state = self.state();
        let current = state.incarnation.as_ref();
        current.is_some_and(|current| Arc::ptr_eq(&current.has_ended, &incarnation.has_ended))
    }

    pub(super) fn is_running(&self) -> bool {
        self.state().node.is_some()
    }

    pub(super) fn with_node<T>(&self, inspect: impl FnOnce(&Node) -> T) -> Option<T> {
        self.state().node.as_ref().map(inspect)
    }

    /// Begins an incarnation, unless the machine is on.
    pub(super) fn begin(&self) -> Option<Incarnation> {
        if self.is_on() {
            return None;
        }
        let incarnation = Incarnation {
            disk: self.disk.clone(),
            volumes: self.volumes.clone(),
            has_ended: Arc::default(),
            end: Arc::new(watch::Sender::new(false)),
        };
        self.state().incarnation = Some(incarnation.clone());
        Some(incarnation)
    }

    /// Stores a node that has started, unless it was killed meanwhile.
    pub(super) fn set_started(&self, incarnation: &Incarnation, node: Node) {
        let mut state = self.state();
        if !incarnation.has_ended.load(Ordering::SeqCst) {
            state.node = Some(node);
        }
    }

    /// Keeps a connection's task until the incarnation ends.
    pub(super) fn keep(&self, connection: TaskGuard<()>) {
        let mut state = self.state();
        state.connections.retain(|task| !task.is_finished());
        state.connections.push(connection);
    }

    /// Takes the node out to be stopped; its disk stays.
    pub(super) fn release(&self) -> Option<Node> {
        self.state().node.take()
    }

    /// Ends the incarnation, which immediately loses its disk and its connections. Returns the node, if it was running.
    pub(super) fn end(&self) -> Option<Node> {
        let (incarnation, node, connections) = {
            let mut state = self.state();
            let connections = std::mem::take(&mut state.connections);
            (state.incarnation.take(), state.node.take(), connections)
        };
        if let Some(incarnation) = incarnation {
            incarnation.has_ended.store(true, Ordering::SeqCst);
            incarnation.end.send_replace(true);
        }
        drop(connections);
        node
    }
}

impl Incarnation {
    /// The machine's disk, whose operations fail after this incarnation has ended.
    pub(super) fn disk(&self) -> SharedDisk {
        Arc::new(IncarnationDisk(self.clone()))
    }

    /// Waits for `work`. Returns `None` if the incarnation ends first.
    pub(super) async fn or_end<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut end = self.end.subscribe();
        if self.has_ended.load(Ordering::SeqCst) {
            return None;
        }
        tokio::select! {
            biased;
            _ = end.wait_for(|has_ended| *has_ended) => None,
            done = work => Some(done),
        }
    }

    fn check(&self) -> io::Result<()> {
        match self.has_ended.load(Ordering::SeqCst) {
            true => Err(io::Error::other("this life is over")),
            false => Ok(()),
        }
    }
}

/// A disk that fails after its incarnation has ended. [`SimDisk`] itself invalidates the open files.
struct IncarnationDisk(Incarnation);

impl fmt::Debug for IncarnationDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.disk.fmt(f)
    }
}

impl Disk for IncarnationDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.0.check()?;
        self.0.disk.open(path, mode)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.check()?;
        self.0.disk.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.check()?;
        self.0.disk.read_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.check()?;
        self.0.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.check()?;
        self.0.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.check()?;
        self.0.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.check()?;
        self.0.disk.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.0.disk.exists(path)
    }

    fn space_bytes(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.0.check()?;
        let (free, total) = self.0.disk.space_bytes(path)?;
        let volumes = locks::lock(&self.0.volumes);
        let volume = volumes.iter().find(|(directory, _)| path.starts_with(directory));
        // All files of the node count for each of its directories.
        Ok(volume
            .map_or((free, total), |(_, (size, left))| (left.saturating_sub(total - free), *size)))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.0.check()?;
        self.0.disk.lock(path)
    }
}

/// A node's clock: the cluster's, with a wall clock that may be shifted. Clones are the same.
#[derive(Debug, Clone)]
pub struct NodeClock {
    base: SharedClock,
    shift_ms: Arc<AtomicI64>,
}

impl NodeClock {
    /// Shifts the wall clock, as an operator or NTP does.
    pub fn shift_wall_ms(&self, by_ms: i64) {
        self.shift_ms.fetch_add(by_ms, Ordering::SeqCst);
    }
}

impl Clock for NodeClock {
    fn now_ms(&self) -> i64 {
        let shift_ms = self.shift_ms.load(Ordering::SeqCst);
        self.base.now_ms().saturating_add(shift_ms)
    }

    fn monotonic(&self) -> Duration {
        self.base.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.base.sleep(duration)
    }
}
