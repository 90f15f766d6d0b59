//! A time limit on the task's clock.

use std::time::Duration;

use odeon_connect::TaskContext;

/// The result of `work`, or `None` if it takes longer than `limit`. As cancel safe as `work`.
pub(crate) async fn within<F: Future>(
    task: &TaskContext,
    limit: Duration,
    work: F,
) -> Option<F::Output> {
    tokio::select! {
        biased;
        output = work => Some(output),
        // The timer is created only if the work is not ready.
        () = async { task.clock().sleep(limit).await } => None,
    }
}
