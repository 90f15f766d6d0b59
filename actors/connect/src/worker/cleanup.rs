//! Fencing tasks that have no successor, and deleting their assignments.

use futures_util::future::try_join_all;
use odeon_client::{ClientError, TransactionalConfig};

use crate::control::planner::Cleanup;
use crate::control::{Entry, TaskId};
use crate::shared::Shared;

pub(super) async fn run(shared: &Shared, cleanup: &Cleanup) -> Result<(), ClientError> {
    for tasks in cleanup.tasks.chunks(CONCURRENCY) {
        let fences = tasks
            .iter()
            .map(|(task, _, sink_group)| Box::pin(fence(shared, task, sink_group.as_deref())));
        try_join_all(fences).await?;
    }
    // Another planner may have done this, and assigned the task again, in the meantime.
    shared.sync().await?;
    let entries: Vec<_> = {
        let state = shared.state.borrow();
        let is_unchanged =
            |task, epoch| state.assignments.get(task).is_some_and(|one| one.offset == epoch);
        let tasks = cleanup.tasks.iter().filter(|(task, epoch, _)| is_unchanged(task, *epoch));
        tasks.map(|(task, _, _)| Entry::Assignment(task.clone(), None)).collect()
    };
    shared.write(&entries).await
}

/// How many tasks are fenced at a time. Each needs a connection.
const CONCURRENCY: usize = 16;

async fn fence(
    shared: &Shared,
    task: &TaskId,
    sink_group: Option<&str>,
) -> Result<(), ClientError> {
    let client = shared.admin().await?;
    let fenced = match sink_group {
        Some(group) => client.admin().remove_static_members(group, &[&task.to_string()]).await,
        None => {
            let config = TransactionalConfig::new(shared.transactional_id(task));
            client.transactional_producer(config).await.map(drop)
        }
    };
    match fenced {
        // A task that this worker may not fence could not write either, and must not block its connector forever.
        Err(error @ ClientError::Refused { .. }) if !error.is_retriable() => {
            tracing::warn!(%task, %error, "the cluster rejected the request to fence a connector task");
            Ok(())
        }
        fenced => fenced,
    }
}
