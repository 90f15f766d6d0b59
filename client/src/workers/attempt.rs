//! One attempt of a job: it runs on a worker, and then the job is acknowledged or waits for a retry.
//!
//! A worker that exceeds `max_processing_time` loses its job, and gets no other until it has replied.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::task::catch_panic;
use odeon_kernel::{TaskGuard, clock};

use super::policy::{Next, Policy, Retry};
use super::retries::HeldJob;
use super::settings::SettingsCache;
use super::{BusyWorker, Processor};
use crate::share::Shared;
use crate::subscription::{BlockedRecords, Listing};
use crate::typed::BLOCKED_BACKOFF;
use crate::typed::dead_letters::DeadLetters;
use crate::typed::function::{Cause, Failure};
use crate::{AcquiredRecord, Outcome, trace};

/// How long a worker gets no job after a crash, because an actor drops its reply port before it counts as stopped. It
/// rests as long after a failure in an outage, so that the whole backlog does not become dead letters.
const REST: Duration = Duration::from_millis(100);
/// How long a decoder may take before that counts against the job's timeout.
const DECODER_TIMEOUT: Duration = Duration::from_secs(60);

/// What the attempts of a pool share.
pub(super) struct Pool {
    pub(super) shared: Arc<Shared>,
    pub(super) policy: Policy,
    pub(super) settings: SettingsCache,
    pub(super) dead_letters: Option<DeadLetters>,
    pub(super) blocked: BlockedRecords,
}

/// The result of an attempt.
pub(super) struct Ended {
    /// How long it had its worker.
    pub(super) duration: Duration,
    pub(super) is_retry: bool,
    pub(super) has_failed: bool,
    pub(super) waiting: Option<Waiting>,
    /// The task that still waits for the worker.
    pub(super) overdue: Option<TaskGuard<Result<(), Failure>>>,
}

/// A job that needs another attempt.
pub(super) struct Waiting {
    pub(super) job: HeldJob,
    pub(super) retry: Retry,
    pub(super) backoff: Duration,
}

impl Pool {
    pub(super) async fn attempt(
        self: Arc<Self>,
        worker: BusyWorker,
        job: HeldJob,
        is_outage: bool,
    ) -> Ended {
        let (shared, worker) = (&self.shared, Arc::new(worker));
        let (clock, started) = (&**shared.client.clock(), shared.now());
        // Brokers count neither retries in this pool nor deliveries that were given back.
        let attempts = u16::try_from(job.history.attempts).unwrap_or(u16::MAX);
        let delivery = AcquiredRecord {
            delivery_count: job.acquired.delivery_count.max(attempts.saturating_add(1)),
            ..job.acquired.clone()
        };
        let mut ended = Ended {
            duration: Duration::ZERO,
            is_retry: delivery.delivery_count > 1,
            has_failed: false,
            waiting: None,
            overdue: None,
        };
        let mut task = TaskGuard::spawn(process(Arc::clone(shared), Arc::clone(&worker), delivery));
        let limit = shared.config.max_processing_time;
        // A function limits its handler itself. Only its decoder, or a handler that blocks, can take longer.
        let longest = match worker.worker {
            Processor::Function(_) => limit.saturating_add(DECODER_TIMEOUT),
            Processor::Worker(_) => limit,
        };
        let result = match clock::timeout(clock, longest, task.join()).await {
            Ok(Some(result)) => result,
            Ok(None) => Err(Failure::new(Cause::Error, "the worker's task panicked")),
            Err(_) => {
                ended.overdue = Some(task);
                Err(Failure::timeout(limit))
            }
        };
        match result {
            Ok(()) => shared.acknowledge(job.acquired.lock, Outcome::Accept),
            Err(failure) => {
                ended.has_failed = true;
                ended.waiting = Box::pin(self.fail(job, failure)).await;
                if is_outage
                    && (self.policy.has_dead_letters || self.settings.last().has_dead_letters)
                {
                    clock.sleep(REST).await;
                }
            }
        }
        ended.duration = shared.now().saturating_sub(started);
        ended
    }

    /// Acknowledges a failed job, or returns it for a retry. Only the log has the reason: an acknowledgement carries
    /// no text.
    async fn fail(&self, mut job: HeldJob, failure: Failure) -> Option<Waiting> {
        let Failure { cause, mut reason, delay } = failure;
        let HeldJob { acquired, history } = &mut job;
        history.attempts = history.attempts.saturating_add(1);
        history.failures = history.failures.saturating_add(u32::from(cause != Cause::Outage));
        let attempt = history.attempts.max(acquired.delivery_count.into());
        let settings = self.settings.current().await;
        let next = self.policy.decide(&settings, cause, history.failures);
        if let (Next::DeadLetter, Some(dead_letters)) = (next, &self.dead_letters) {
            match dead_letters.write(&acquired.record, &reason).await {
                Ok(()) => {
                    self.shared.acknowledge(acquired.lock, Outcome::Accept);
                    return None;
                }
                Err(error) => reason = format!("{reason}; cannot write the dead letter: {error}"),
            }
        }
        let (record, config) = (&acquired.record, &self.shared.config);
        let (partition, offset, group) = (&record.partition, record.offset, &config.group_id);
        let mut backoff = delay.unwrap_or_else(|| config.backoff.delay(attempt));
        let retry = match next {
            Next::Reject => {
                let is_dropped = !settings.has_dead_letters;
                tracing::warn!(%partition, offset, group, attempt, is_dropped, reason, "rejected a job");
                self.shared.acknowledge(acquired.lock, Outcome::Reject);
                return None;
            }
            Next::Retry(retry) => {
                tracing::warn!(%partition, offset, group, attempt, reason, "a job failed; retrying");
                retry
            }
            Next::Block | Next::DeadLetter => {
                tracing::error!(%partition, offset, group, attempt, reason, "a failing job is blocked; retrying");
                let listing = &mut history.listing;
                let listing = listing.get_or_insert_with(|| Listing::new(&self.blocked, record));
                listing.update(&reason);
                backoff = backoff.max(BLOCKED_BACKOFF);
                Retry::Anywhere
            }
        };
        acquired.record.detach();
        Some(Waiting { job, retry, backoff })
    }
}

async fn process(
    shared: Arc<Shared>,
    busy: Arc<BusyWorker>,
    delivery: AcquiredRecord,
) -> Result<(), Failure> {
    let (config, clock) = (&shared.config, &**shared.client.clock());
    let (record, group) = (&delivery.record, &config.group_id);
    let worker = match &busy.worker {
        Processor::Function(function) => {
            return function.call(record, group, clock, config.max_processing_time).await;
        }
        Processor::Worker(worker) => worker,
    };
    let processing = catch_panic(async { worker.process(delivery.clone()).await });
    let reason = match trace::in_span(record, group, processing).await {
        Ok(Some(Outcome::Accept)) => return Ok(()),
        Ok(Some(Outcome::Reject)) => {
            return Err(Failure::new(Cause::Rejected, "the worker rejected it"));
        }
        Ok(Some(Outcome::Release)) => {
            return Err(Failure::new(Cause::Error, "the worker released it"));
        }
        Ok(None) => "the worker failed without a reply".to_owned(),
        Err(panic) => format!("the worker panicked: {panic}"),
    };
    clock.sleep(REST).await;
    Err(Failure::new(Cause::Error, reason))
}
