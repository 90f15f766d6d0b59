//! The failed jobs of a pool that wait for their retries, and what the pool remembers of those that it gave back. Pure.
//!
//! Retries that fail slowly run up a debt of worker time, which new jobs pay off. No retry is due meanwhile, so failing
//! jobs cannot keep new ones from the workers. An idle worker cancels the debt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_model::Offset;

use super::policy::Retry;
use super::settings::GroupSettings;
use crate::AcquiredRecord;
use crate::share::{MAX_RECORDS, PartitionKey};
use crate::subscription::Listing;

#[cfg(test)]
mod tests;

/// The pool fetches nothing while this much, or [`MAX_RECORDS`] jobs, wait.
const MAX_BYTES: usize = 64 << 20;
/// A due job that has waited this long for a worker is offered to other members.
const HANDOVER: Duration = Duration::from_secs(10);
/// How long a blocked job stays listed after it was given back. Usually it returns sooner.
const LISTING_GRACE: Duration = Duration::from_secs(5);
/// A worker that is idle for this long shows that no new job is available.
const IDLE_TIME: Duration = Duration::from_millis(200);
/// How much debt a shorter idle time pays off, as a multiple of it.
const IDLE_WEIGHT: u32 = 10;

type JobKey = (PartitionKey, Offset);

/// What this pool has seen of a job.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The failed attempts.
    pub(super) attempts: u32,
    /// Those of them that used up a retry.
    pub(super) failures: u32,
    pub(super) listing: Option<Listing>,
}

/// A job whose lock the pool holds.
#[derive(Debug)]
pub(super) struct HeldJob {
    pub(super) acquired: AcquiredRecord,
    pub(super) history: History,
}

/// What to do with a job whose backoff has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Run,
    GiveBack,
    Release,
}

#[derive(Debug, Default)]
pub(super) struct Retries {
    /// By the end of the backoff, and then by arrival.
    waiting: BTreeMap<(Duration, u64), (HeldJob, Retry)>,
    arrivals: u64,
    bytes: usize,
    /// The last [`MAX_RECORDS`] jobs that left, each with the time when it did. Their backoffs continue to grow.
    remembered: BTreeMap<JobKey, (Duration, History)>,
    departures: BTreeSet<(Duration, JobKey)>,
    /// The departures whose listings have not expired.
    listed: BTreeSet<(Duration, JobKey)>,
    debt: Duration,
    idle_since: Option<Duration>,
    ticked_at: Duration,
}

impl Retries {
    pub(super) fn push(&mut self, job: HeldJob, retry: Retry, due_at: Duration) {
        self.arrivals += 1;
        self.bytes += job.acquired.record.memory_bytes();
        self.waiting.insert((due_at, self.arrivals), (job, retry));
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= MAX_RECORDS || self.bytes >= MAX_BYTES
    }

    /// The time until the next backoff ends, unless one has ended already.
    pub(super) fn next_due(&self, now: Duration) -> Option<Duration> {
        let (due_at, _) = self.waiting.keys().next()?;
        due_at.checked_sub(now).filter(|left| !left.is_zero())
    }

    /// Takes the next job that is due. It is run only if the pool `has_idle_worker`.
    pub(super) fn pop(
        &mut self,
        now: Duration,
        has_idle_worker: bool,
        group: &GroupSettings,
    ) -> Option<(HeldJob, Action)> {
        let entry = self.waiting.first_entry()?;
        let ((due_at, _), (job, retry)) = (*entry.key(), entry.get());
        let may_give_back = group.may_give_back(job.acquired.delivery_count);
        let action = match retry {
            _ if now < due_at || !self.debt.is_zero() => return None,
            Retry::Counted => Action::Release,
            Retry::Anywhere if may_give_back => Action::GiveBack,
            _ if has_idle_worker => Action::Run,
            _ if may_give_back && now >= due_at.saturating_add(HANDOVER) => Action::GiveBack,
            _ => return None,
        };
        let (job, _) = entry.remove();
        self.bytes -= job.acquired.record.memory_bytes();
        Some((job, action))
    }

    /// Notes the worker time of a retry that failed.
    pub(super) fn charge(&mut self, duration: Duration) {
        self.debt += duration;
    }

    /// Notes the worker time of a job's first attempt.
    pub(super) fn credit(&mut self, duration: Duration) {
        self.debt = self.debt.saturating_sub(duration);
    }

    /// Must follow each round of starting jobs.
    pub(super) fn tick(&mut self, now: Duration, has_idle_worker: bool) {
        if let Some(since) = self.idle_since {
            self.credit(now.saturating_sub(since.max(self.ticked_at)) * IDLE_WEIGHT);
        }
        self.ticked_at = now;
        self.idle_since = has_idle_worker.then(|| self.idle_since.unwrap_or(now));
        if self.idle_since.is_some_and(|since| now >= since + IDLE_TIME) {
            self.debt = Duration::ZERO;
        }
        while let Some(&(left_at, key)) = self.listed.first()
            && now >= left_at + LISTING_GRACE
        {
            self.listed.pop_first();
            if let Some((_, history)) = self.remembered.get_mut(&key) {
                history.listing = None;
            }
        }
    }

    /// Keeps the history of a job whose lock the pool no longer holds.
    pub(super) fn remember(&mut self, job: HeldJob, now: Duration) {
        let key = job.acquired.lock.key();
        self.forget(key);
        self.remembered.insert(key, (now, job.history));
        self.departures.insert((now, key));
        self.listed.insert((now, key));
        if let Some(&(_, oldest)) = self.departures.first()
            && self.departures.len() > MAX_RECORDS
        {
            self.forget(oldest);
        }
    }

    /// Joins a fetched record with its history.
    pub(super) fn recall(&mut self, acquired: AcquiredRecord) -> HeldJob {
        HeldJob { history: self.forget(acquired.lock.key()).unwrap_or_default(), acquired }
    }

    fn forget(&mut self, key: JobKey) -> Option<History> {
        let (left_at, history) = self.remembered.remove(&key)?;
        self.departures.remove(&(left_at, key));
        self.listed.remove(&(left_at, key));
        Some(history)
    }
}
