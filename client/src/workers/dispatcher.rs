//! The task of a worker pool: it gives each idle worker a record, and acknowledges the outcome.
//!
//! A worker that exceeds `max_processing_time` loses its record, and gets no other until it has replied.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use odeon_kernel::task::catch_panic;
use odeon_kernel::{TaskGuard, clock};
use odeon_model::ErrorCode;

use super::{BusyWorker, Workers};
use crate::share::{Shared, TICK};
use crate::subscription::{DRAIN_TIMEOUT, StopSignal};
use crate::{
    AcquiredRecord, Client, ClientError, Outcome, QueueConfig, ShareConsumer, Subscription,
};

/// Below this duration of a job, waiting for a fetch would cost a worker a noticeable part of its time.
const SHORT_JOB: Duration = Duration::from_millis(100);
const PREFETCH_PER_WORKER: usize = 5;
/// A crashing actor drops its reply port before it counts as stopped. It gets no record for this long.
const CRASH_BACKOFF: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

impl Client {
    /// Joins a share group as one member, and gives each of its records to an idle worker, at least once and in no
    /// particular order. [`Client::worker_pool`] does the same with a function instead of actors.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`].
    pub fn work(
        &self,
        config: QueueConfig,
        workers: &Workers,
    ) -> Result<Subscription, ClientError> {
        let group = config.group_id.clone();
        let dispatcher = Dispatcher {
            consumer: self.share_consumer(config)?,
            workers: workers.clone(),
            running: FuturesUnordered::new(),
            overdue: Vec::new(),
            short_jobs: VecDeque::new(),
            next_warning: Duration::ZERO,
        };
        Ok(Subscription::spawn_for(
            self,
            &group,
            DRAIN_TIMEOUT,
            Arc::default(),
            |stop| Box::pin(dispatcher.run(stop)),
        ))
    }
}

enum JobEnd {
    Short,
    Long,
    /// The task still waits for the worker.
    Overdue(TaskGuard<Outcome>),
}

struct Dispatcher {
    consumer: ShareConsumer,
    workers: Workers,
    running: FuturesUnordered<BoxFuture<'static, JobEnd>>,
    overdue: Vec<TaskGuard<Outcome>>,
    /// When recent short jobs ended.
    short_jobs: VecDeque<Duration>,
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
        if clock::timeout(&**shared.client.clock(), drain_timeout, self.drain())
            .await
            .is_err()
        {
            let jobs = self.running.len();
            tracing::warn!(
                group,
                jobs,
                "the worker pool stops before its jobs finish; they will be delivered again"
            );
        }
        self.running.clear();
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
            self.start_jobs();
            let idle = self.workers.idle();
            shared.demand(idle + self.prefetch(idle));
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
        let expired = self
            .short_jobs
            .partition_point(|end| *end + SHORT_JOB < now);
        self.short_jobs.drain(..expired);
        if !shared.config.prefetch {
            return 0;
        }
        let limit = (idle + self.running.len()) * PREFETCH_PER_WORKER;
        self.short_jobs
            .len()
            .min(limit)
            .min(shared.config.max_records)
    }

    /// Finishes the running jobs, and the records that are already acquired: releasing them would use up a delivery.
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

    fn start_jobs(&mut self) {
        let shared = &self.consumer.shared;
        while shared.state().has_records() {
            let Some(worker) = self.workers.reserve() else {
                break;
            };
            let Some(record) = shared.state().take(1, shared.now()).pop() else {
                break;
            };
            self.running
                .push(Box::pin(run_job(Arc::clone(shared), worker, record)));
        }
    }

    /// Waits until jobs end or a response arrives, for at most a tick. Cancel safe.
    async fn progress(&mut self) {
        let shared = &self.consumer.shared;
        let mut ended = tokio::select! {
            biased;
            Some(end) = self.running.next() => Some(end),
            () = shared.wait(&shared.progress, TICK) => None,
        };
        while let Some(end) = ended {
            match end {
                JobEnd::Short => self.short_jobs.push_back(shared.now()),
                JobEnd::Long => {}
                JobEnd::Overdue(task) => {
                    self.overdue.retain(|task| !task.is_finished());
                    self.overdue.push(task);
                }
            }
            ended = self.running.next().now_or_never().flatten();
        }
    }
}

async fn run_job(shared: Arc<Shared>, worker: BusyWorker, acquired: AcquiredRecord) -> JobEnd {
    let (lock, started) = (acquired.lock, shared.now());
    let (partition, offset) = (acquired.record.partition.clone(), acquired.record.offset);
    let mut task = TaskGuard::spawn(process(Arc::clone(&shared), worker, acquired));
    let result = clock::timeout(
        &**shared.client.clock(),
        shared.config.max_processing_time,
        task.join(),
    )
    .await;
    let Ok(outcome) = result else {
        let group = &shared.config.group_id;
        tracing::warn!(%partition, offset, group, "a job exceeded `max_processing_time`; releasing its record");
        shared.acknowledge(lock, Outcome::Release);
        return JobEnd::Overdue(task);
    };
    shared.acknowledge(lock, outcome.unwrap_or(Outcome::Release));
    if shared.now() < started + SHORT_JOB {
        JobEnd::Short
    } else {
        JobEnd::Long
    }
}

/// The worker stays busy during the backoff, so that an outage does not use up the deliveries of the whole backlog.
async fn process(shared: Arc<Shared>, busy: BusyWorker, acquired: AcquiredRecord) -> Outcome {
    let mut backoff = shared
        .config
        .backoff
        .delay(u32::from(acquired.delivery_count.max(1)));
    let (partition, offset) = (acquired.record.partition.clone(), acquired.record.offset);
    match catch_panic(async { busy.worker.process(acquired).await }).await {
        Ok(Some(Outcome::Release)) => {}
        Ok(Some(outcome)) => return outcome,
        crashed => {
            let (group, panic) = (&shared.config.group_id, crashed.err());
            tracing::warn!(%partition, offset, group, panic, "a worker failed without a reply; releasing its record");
            backoff = backoff.max(CRASH_BACKOFF);
        }
    }
    shared.client.clock().sleep(backoff).await;
    Outcome::Release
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
