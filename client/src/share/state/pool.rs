//! What only a worker pool does with a share consumer: it keeps records between attempts, gives them back unused, and
//! waits until the group has its start offsets.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::{LockId, Outcome, PartitionKey};
use super::State;

impl State {
    /// Renews a lock until its record is acknowledged. Returns `false` if the lock is lost.
    pub(crate) fn hold(&mut self, id: LockId, now: Duration) -> bool {
        let lock = self.lock(id).filter(|lock| now < lock.expires_at);
        lock.map(|lock| lock.taken_at = Some(Duration::MAX)).is_some()
    }

    /// Releases a record, and asks the broker not to count this delivery. Does nothing if the lock is lost.
    pub(crate) fn give_back(&mut self, id: LockId) {
        if let Some(lock) = self.lock(id) {
            lock.is_given_back = true;
            self.acknowledge(id, Outcome::Release);
        }
    }

    /// Gives back the records that have been ready since `since`, if `may` allows it for their delivery count.
    pub(crate) fn give_back_ready(&mut self, since: Duration, may: impl Fn(u16) -> bool) {
        let mut index = 0;
        while let Some(record) = self.ready.get(index) {
            let (id, is_allowed) = (record.lock, may(record.delivery_count));
            match self.lock(id) {
                Some(lock) if lock.acquired_at > since => return,
                Some(_) if !is_allowed => index += 1,
                _ => {
                    self.give_back(id);
                    self.ready.remove(index);
                }
            }
        }
    }

    /// Makes closing give back the records without an outcome, instead of counting their deliveries as failed.
    pub(crate) fn give_back_on_close(&mut self) {
        self.gives_back_on_close = true;
    }

    /// Fetches these partitions once, whatever the assignment and the demand. That fixes the group's start offsets.
    pub(in crate::share) fn start(&mut self, partitions: BTreeSet<PartitionKey>) {
        self.unstarted = partitions;
    }

    /// The partitions to fetch. The group has no state for any before the first assignment.
    pub(in crate::share) fn partitions(&self) -> BTreeSet<PartitionKey> {
        let unstarted = self.unstarted.iter().filter(|_| !self.assignment.is_empty());
        self.assignment.iter().chain(unstarted).copied().collect()
    }

    pub(in crate::share) fn is_started(&self) -> bool {
        self.unstarted.is_empty()
    }
}
