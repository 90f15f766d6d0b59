//! Crashes the node at a disk operation that was chosen in advance.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use odeon_kernel::sim::{DiskHook, SimDisk};
use tokio::sync::Notify;

use super::history::History;

/// The crash point. Clones share it.
#[derive(Debug, Clone)]
pub struct End(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    at_operation: u64,
    done: AtomicU64,
    reached: AtomicBool,
    woken: Notify,
}

impl End {
    /// Fails the disk operation with this number, and all later ones.
    pub fn at(at_operation: u64) -> Self {
        Self(Arc::new(Inner {
            at_operation,
            done: AtomicU64::new(0),
            reached: AtomicBool::new(false),
            woken: Notify::new(),
        }))
    }

    pub fn is_reached(&self) -> bool {
        self.0.reached.load(Ordering::Relaxed)
    }

    /// The number of disk operations so far.
    pub fn operations(&self) -> u64 {
        self.0.done.load(Ordering::Relaxed)
    }

    /// Waits for the crash.
    pub async fn wait(&self) {
        while !self.is_reached() {
            self.0.woken.notified().await;
        }
    }

    /// The hook that runs before each disk operation. A `killed` process writes nothing more, but after power loss the
    /// last operation may be partly done.
    pub fn hook(&self, history: History, killed: Option<SimDisk>) -> DiskHook {
        let end = self.clone();
        Arc::new(move |operation, path| {
            let inner = &end.0;
            if !end.is_reached() {
                history.note(format!("disk {operation:?} {}", path.display()));
                if inner.done.fetch_add(1, Ordering::Relaxed) < inner.at_operation {
                    return Ok(());
                }
                inner.reached.store(true, Ordering::Relaxed);
                inner.woken.notify_one();
                if let Some(disk) = &killed {
                    disk.kill_process();
                }
            }
            Err(io::Error::other("the power is gone"))
        })
    }
}
