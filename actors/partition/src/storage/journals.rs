//! Retires the files of the log directories' journals in the background.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{TaskGuard, Waiter};
use odeon_log::DirState;

use super::StorageArguments;

/// Starts a task for each directory, so that a slow disk does not delay the others.
pub(super) fn start(arguments: &StorageArguments) -> Vec<TaskGuard<()>> {
    let start = |dir: &Arc<DirState>| TaskGuard::spawn(run(arguments.clone(), dir.clone()));
    arguments.logs.directories().map(start).collect()
}

/// Retires a file when it is full, or after the checkpoint interval. A failed attempt is repeated at the next of
/// these events. The segments are synced one at a time, so that a commit waits behind at most one fsync.
async fn run(arguments: StorageArguments, dir: Arc<DirState>) {
    let interval = arguments.checkpoint_interval.max(Duration::from_millis(1));
    let mut closed = Waiter::new();
    closed.register(dir.journal_file_closed());
    loop {
        let (logs, state) = (arguments.logs.clone(), dir.clone());
        let step = move || logs.retire_journal_step(&state);
        while arguments.blocking.run(step.clone()).await {}
        tokio::select! {
            biased;
            () = closed.wait() => {}
            () = arguments.clock.sleep(interval) => {
                let (logs, state) = (arguments.logs.clone(), dir.clone());
                arguments.blocking.run(move || logs.rotate_journal(&state)).await;
            }
        }
    }
}
