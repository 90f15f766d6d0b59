//! The new leaders that wait for the store before they start. They have no route yet, and health reads this instead.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_model::{PartitionId, TopicId};

use super::{RemoteStorage, TieringError};

pub(super) type Waits = Mutex<BTreeMap<(TopicId, PartitionId), Arc<Wait>>>;

#[derive(Debug)]
pub(super) struct Wait {
    /// A monotonic time.
    since: Duration,
    error: Mutex<Option<TieringError>>,
}

/// Lists a leader as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingLeader {
    storage: RemoteStorage,
    key: (TopicId, PartitionId),
    wait: Arc<Wait>,
}

impl RemoteStorage {
    pub(crate) fn start_waiting(&self, topic_id: TopicId, partition: PartitionId) -> WaitingLeader {
        let wait = Arc::new(Wait { since: self.0.clock.monotonic(), error: Mutex::default() });
        let key = (topic_id, partition);
        lock(&self.0.waits).insert(key, wait.clone());
        WaitingLeader { storage: self.clone(), key, wait }
    }

    /// Returns why a partition's new leader has not started, if it has waited for the store for at least `minimum`.
    pub fn awaited(
        &self,
        topic_id: TopicId,
        partition: PartitionId,
        minimum: Duration,
    ) -> Option<String> {
        let wait = lock(&self.0.waits).get(&(topic_id, partition))?.clone();
        let error = lock(&wait.error).as_ref().map(ToString::to_string);
        let cause = error.unwrap_or_else(|| "remote storage has not responded yet".to_owned());
        (self.0.clock.monotonic() >= wait.since + minimum).then_some(cause)
    }
}

impl WaitingLeader {
    pub(crate) fn note(&self, error: &TieringError) {
        *lock(&self.wait.error) = Some(error.clone());
    }
}

impl Drop for WaitingLeader {
    fn drop(&mut self) {
        let mut waits = lock(&self.storage.0.waits);
        // A cancelled task may be dropped after its successor has started.
        if waits.get(&self.key).is_some_and(|one| Arc::ptr_eq(one, &self.wait)) {
            waits.remove(&self.key);
        }
    }
}
