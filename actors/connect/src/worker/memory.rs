//! Estimates the memory that connectors take on one worker, and enforces a node's limit on it.

use super::Worker;
use crate::control::ConnectorRecord;
use crate::shared::Shared;

/// A task's thread, clients and batches.
const TASK_BYTES: u64 = 4 << 20;
/// The stack that a task's thread reserves. Only `ulimit` counts it.
const STACK_BYTES: u64 = 8 << 20;
/// A configuration is held as a record, and by each task in several forms.
const CONFIG_COPIES: u64 = 4;

/// A connector's part on each of `workers`. A stopped connector counts too, so that it can always be resumed.
fn estimate(connector: &ConnectorRecord, workers: u64) -> u64 {
    let counts_stacks = odeon_kernel::system::reserved_memory_limit().is_some();
    let entries = connector.config.iter();
    let text: usize = entries.map(|(key, value)| 64 + key.len() + value.len()).sum();
    let config = CONFIG_COPIES * text as u64;
    let task = TASK_BYTES + u64::from(counts_stacks) * STACK_BYTES + config;
    let workers = connector.location.as_ref().map_or(workers, |_| 1);
    config + u64::from(connector.tasks) * task / workers
}

impl Shared {
    /// The estimate for all connectors, with `changed` in place of the one with its name.
    fn connector_bytes(&self, changed: Option<(&str, &ConnectorRecord)>) -> u64 {
        let dead = self.dead.borrow().len();
        let state = self.state.borrow();
        let workers = state.workers.len().saturating_sub(dead).max(1) as u64;
        let connectors = state.connectors.iter();
        let others =
            connectors.filter(|(name, _)| changed.is_none_or(|(changed, _)| changed != *name));
        let all = others.map(|(_, one)| &*one.value).chain(changed.map(|(_, one)| one));
        all.map(|one| estimate(one, workers)).sum()
    }

    /// Rejects a new or changed connector that takes the worker above its limit. One without more tasks, and with a
    /// configuration of usual size, can always be changed.
    pub(crate) fn check_memory(
        &self,
        name: &str,
        new: &ConnectorRecord,
        old: Option<&ConnectorRecord>,
    ) -> Result<(), String> {
        let is_usual = new.config.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
            <= 16 << 10;
        let adds_little = old.is_some_and(|old| {
            new.tasks <= old.tasks && (is_usual || estimate(new, 1) <= estimate(old, 1))
        });
        let needed = self.connector_bytes(Some((name, new)));
        match self.host.max_connector_bytes() {
            Some(max) if needed > max && !adds_little => Err(format!(
                "The node would have {needed} bytes of connectors, above its limit of {max}. Raise \
                 odeon.limit.connectors.bytes if the memory allows it, or delete connectors or lower their tasks.max."
            )),
            _ => Ok(()),
        }
    }
}

impl Worker {
    /// The estimated memory of the connectors and of this worker's share of their tasks, in bytes.
    #[doc(hidden)]
    pub fn connector_bytes(&self) -> u64 {
        self.shared.connector_bytes(None)
    }
}
