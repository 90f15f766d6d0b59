//! The task of a worker pool: it gives each idle worker a job, and keeps the failed jobs until their retries.
//!
//! The pool renews the lock of every job that it has taken, so each must end in an acknowledgement or be given back.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use odeon_kernel::{TaskGuard, clock};
use odeon_model::ErrorCode;

use super::attempt::{Ended, Pool, Waiting};
use super::policy::{Policy, Retry};
use super::retries::{Action, HeldJob, Retries};
use super::settings::SettingsCache;
use super::{BusyWorker, Workers};
use crate::share::TICK;
use crate::subscription::{DRAIN_TIMEOUT, StopSignal};
use crate::typed::function::Failure;
use crate::{Client, ClientError, Outcome, QueueConfig, ShareConsumer, Subscription};

/// Below this duration of a job, waiting for a fetch would cost a worker a noticeable part of its time.
const SHORT_JOB: Duration = Duration::from_millis(100);
const PREFETCH_PER_WORKER: usize = 5;
/// A fetched record that gets no worker for this long is given back.
const MAX_PREFETCH_AGE: Duration = Duration::from_secs(1);
/// This many new jobs that fail without a success in between are an outage.
const OUTAGE_FAILURES: u32 = 100;
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

impl Client {
    /// Joins a share group as one member, and gives each of its records to an idle worker, at least once and in no
    /// particular order. [`Client::worker_pool`] does the same with a function instead of actors.
    ///
    /// It returns before the pool has joined. A new group skips the records from before its first fetch, unless its
    /// `share.auto.offset.reset` is `earliest`.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`].
    pub fn work(
        &self,
        config: QueueConfig,
        workers: &Workers,
    ) -> Result<Subscription, ClientError> {
        let settings = SettingsCache::new(self, &config.group_id);
        let consumer = self.share_consumer(config)?;
        let pool = Pool {
            shared: Arc::clone(&consumer.shared),
            policy: Policy::default(),
            settings,
            dead_letters: None,
            blocked: Arc::default(),
        };
        Ok(spawn(consumer, pool, workers.clone()))
    }
}

pub(super) fn spawn(consumer: ShareConsumer, pool: Pool, workers: Workers) -> Subscription {
    let (shared, blocked) = (Arc::clone(&pool.shared), Arc::clone(&pool.blocked));
    let dispatcher = Dispatcher {
        consumer,
        pool: Arc::new(pool),
        workers,
        running: FuturesUnordered::new(),
        overdue: Vec::new(),
        retries: Retries::default(),
        short_jobs: VecDeque::new(),
        consecutive_failures: 0,
        next_warning: Duration::ZERO,
    };
    let group = &shared.config.group_id;
    Subscription::spawn_for(&shared.client, group, DRAIN_TIMEOUT, blocked, |stop| {
        Box::pin(dispatcher.run(stop))
    })
}

struct Dispatcher {
    consumer: ShareConsumer,
    pool: Arc<Pool>,
    workers: Workers,
    running: FuturesUnordered<BoxFuture<'static, Ended>>,
    overdue: Vec<TaskGuard<Result<(), Failure>>>,
    retries: Retries,
    /// When recent short jobs ended.
    short_jobs: VecDeque<Duration>,
    /// The first attempts that have failed since the last success.
    consecutive_failures: u32,
    next_warning: Duration,
}

impl Dispatcher {
    async fn run(mut self, stop: StopSignal) -> Result<(), ClientError> {
        let shared = Arc::clone(&self.consumer.shared);
        let (result, drain_timeout) = tokio::select! {
            biased;
            drain_timeout = stop => (Ok(()), drain_timeout),
            error = self.serve() => (Err(error), DRAIN_TIMEOUT),
        };
        shared.demand(0);
        let group = &shared.config.group_id;
        if clock::timeout(&**shared.client.clock(), drain_timeout, self.drain()).await.is_err() {
            let jobs = self.running.len();
            tracing::warn!(
                group,
                jobs,
                "the worker pool stops before its jobs finish; they will be delivered again"
            );
        }
        self.running.clear();
        shared.state().give_back_on_close();
        if let Err(error) = self.consumer.close().await {
            tracing::warn!(%error, group, "the worker pool's last acknowledgements failed; jobs may run again");
        }
        result
    }

    /// Runs jobs until a fatal error. Cancel safe.
    async fn serve(&mut self) -> ClientError {
        let shared = Arc::clone(&self.consumer.shared);
        let mut workers = self.workers.0.subscribe();
        loop {
            let failure = match self.consumer.check() {
                Err(error) if is_fatal(&error) => return error,
                Err(error) => Some(error),
                Ok(()) => shared.state().unconfirmed.take(),
            };
            if let Some(error) = failure.filter(|_| shared.now() >= self.next_warning) {
                self.next_warning = shared.now() + WARNING_INTERVAL;
                let group = &shared.config.group_id;
                tracing::warn!(%error, group, "a request of the worker pool failed; jobs may wait or run again");
            }
            self.start_retries();
            self.start_jobs();
            let idle = self.workers.idle();
            self.retries.tick(shared.now(), idle > 0);
            let wanted = idle + self.prefetch(idle);
            shared.demand(if self.retries.is_full() { 0 } else { wanted });
            tokio::select! {
                biased;
                () = self.progress() => {}
                _ = workers.changed() => {}
            }
        }
    }

    /// The number of records to keep ready for busy workers: as many as they have finished in the last [`SHORT_JOB`].
    fn prefetch(&mut self, idle: usize) -> usize {
        let shared = &self.consumer.shared;
        let now = shared.now();
        let expired = self.short_jobs.partition_point(|end| *end + SHORT_JOB < now);
        self.short_jobs.drain(..expired);
        if !shared.config.prefetch {
            return 0;
        }
        let limit = (idle + self.running.len()) * PREFETCH_PER_WORKER;
        self.short_jobs.len().min(limit).min(shared.config.max_records)
    }

    /// Finishes the running jobs, and the records that are already acquired: Kafka would count their deliveries.
    async fn drain(&mut self) {
        loop {
            self.start_jobs();
            if self.running.is_empty()
                && (self.workers.idle() == 0 || !self.consumer.shared.state().expects_records())
            {
                return;
            }
            self.progress().await;
        }
    }

    /// Runs or hands back the failed jobs whose backoffs have ended.
    fn start_retries(&mut self) {
        let shared = Arc::clone(&self.consumer.shared);
        let (now, settings) = (shared.now(), self.pool.settings.last());
        while let Some((job, action)) = self.retries.pop(now, self.workers.idle() > 0, &settings) {
            let lock = job.acquired.lock;
            let is_held = shared.state().hold(lock, now);
            match action {
                // The broker delivers it again.
                _ if !is_held => {}
                Action::Release => shared.acknowledge(lock, Outcome::Release),
                Action::GiveBack => shared.state().give_back(lock),
                Action::Run => {
                    let Some(worker) = self.workers.reserve() else {
                        self.retries.push(job, Retry::Here, now);
                        return;
                    };
                    self.start(worker, job);
                    continue;
                }
            }
            self.retries.remember(job, now);
        }
    }

    /// Starts fetched jobs, and gives back those that have waited too long for a worker.
    fn start_jobs(&mut self) {
        let shared = Arc::clone(&self.consumer.shared);
        while shared.state().has_records() {
            let Some(worker) = self.workers.reserve() else {
                break;
            };
            let Some(record) = shared.state().take(1, shared.now()).pop() else {
                break;
            };
            shared.state().hold(record.lock, shared.now());
            let job = self.retries.recall(record);
            self.start(worker, job);
        }
        if let Some(since) = shared.now().checked_sub(MAX_PREFETCH_AGE) {
            let settings = self.pool.settings.last();
            let may_give_back = |delivery_count| settings.may_give_back(delivery_count);
            shared.state().give_back_ready(since, may_give_back);
        }
    }

    fn start(&mut self, worker: BusyWorker, job: HeldJob) {
        let is_outage = self.consecutive_failures >= OUTAGE_FAILURES;
        let attempt = Arc::clone(&self.pool).attempt(worker, job, is_outage);
        self.running.push(Box::pin(attempt));
    }

    /// Waits until attempts end, a response arrives or a backoff ends, for at most a tick. Cancel safe.
    async fn progress(&mut self) {
        let shared = &self.consumer.shared;
        let limit = self.retries.next_due(shared.now()).unwrap_or(TICK).min(TICK);
        let mut ended = tokio::select! {
            biased;
            Some(end) = self.running.next() => Some(end),
            () = shared.wait(&shared.progress, limit) => None,
        };
        while let Some(end) = ended {
            self.note(end);
            ended = self.running.next().now_or_never().flatten();
        }
    }

    fn note(&mut self, ended: Ended) {
        let now = self.consumer.shared.now();
        if ended.duration < SHORT_JOB {
            self.short_jobs.push_back(now);
        } else if ended.is_retry && ended.has_failed {
            self.retries.charge(ended.duration);
        }
        if !ended.is_retry {
            self.retries.credit(ended.duration);
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        }
        if !ended.has_failed {
            self.consecutive_failures = 0;
        }
        if let Some(Waiting { job, retry, backoff }) = ended.waiting {
            self.retries.push(job, retry, now.saturating_add(backoff));
        }
        if let Some(task) = ended.overdue {
            self.overdue.retain(|task| !task.is_finished());
            self.overdue.push(task);
        }
    }
}

/// A full group and a failed login can pass by themselves. Retrying a corrupt batch would exhaust its records.
fn is_fatal(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unsupported { .. }
            | ClientError::Damaged { .. }
            | ClientError::Encode(_)
            | ClientError::Closed
    ) || matches!(
        error.code(),
        Some(
            ErrorCode::GroupAuthorizationFailed
                | ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupIdNotFound
                | ErrorCode::InvalidGroupId
                | ErrorCode::InvalidRequest
                | ErrorCode::UnsupportedVersion
        )
    )
}
