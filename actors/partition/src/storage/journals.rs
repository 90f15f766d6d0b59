//! Writes and syncs the segments that the log directories' journals cover, at a steady pace.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{TaskGuard, Waiter};
use odeon_log::DirState;

use super::StorageArguments;

/// The pause between two rounds of syncs. A commit of the journal waits for whatever else the disk is writing.
const SYNC_PAUSE: Duration = Duration::from_millis(50);
/// The interval between two rounds of writes of deferred appends.
const TAIL_INTERVAL: Duration = Duration::from_millis(250);

/// Starts tasks for each directory, so that a slow disk does not delay the others.
pub(super) fn start(arguments: &StorageArguments) -> Vec<TaskGuard<()>> {
    let start = |dir: &Arc<DirState>| {
        [
            TaskGuard::spawn(sync_segments(arguments.clone(), dir.clone())),
            TaskGuard::spawn(write_tails(arguments.clone(), dir.clone())),
        ]
    };
    arguments.logs.directories().flat_map(start).collect()
}

/// Syncs busy logs early, and retires a file when it is full or at the checkpoint interval. A failed attempt is
/// repeated at the next of these events.
async fn sync_segments(arguments: StorageArguments, dir: Arc<DirState>) {
    let interval = arguments.checkpoint_interval.max(Duration::from_millis(1));
    let mut rotation = arguments.clock.sleep(interval);
    let mut due = Waiter::new();
    due.register(dir.sync_due());
    loop {
        let (logs, state) = (arguments.logs.clone(), dir.clone());
        let continues = arguments.blocking.run(move || logs.sync_journaled(&state)).await;
        tokio::select! {
            biased;
            () = &mut rotation => {
                let (logs, state) = (arguments.logs.clone(), dir.clone());
                arguments.blocking.run(move || logs.rotate_journal(&state)).await;
                rotation = arguments.clock.sleep(interval);
            }
            () = arguments.clock.sleep(SYNC_PAUSE), if continues => {}
            () = due.wait(), if !continues => {}
        }
    }
}

async fn write_tails(arguments: StorageArguments, dir: Arc<DirState>) {
    let mut added = Waiter::new();
    added.register(dir.tail_added());
    loop {
        arguments.clock.sleep(TAIL_INTERVAL).await;
        let dir = dir.clone();
        if !arguments.blocking.run(move || dir.write_oldest_tails()).await {
            added.wait().await;
        }
    }
}
