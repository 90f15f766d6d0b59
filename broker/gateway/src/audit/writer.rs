//! AuditWriter: writes the audit log's queue to its sink.
//!
//! - **Supervised by** `Edge`; permanent. It is started before the listeners and stopped after them.
//! - **Owns** nothing: the queue belongs to the [`AuditLog`] and survives a restart.
//! - **Receives** no messages. Recording an event wakes it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::{Blocking, TaskGuard, locks};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::{AuditLog, AuditSink};

/// How long repeats of an event are counted before their sum is written.
const PERIOD: Duration = Duration::from_secs(10);
/// The least time between two writes, so that a flood of events becomes few writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// How long a stopping node waits for the last write.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The actor. See the module.
#[derive(Debug)]
pub struct AuditWriter;

#[ractor::async_trait]
impl Actor for AuditWriter {
    type Msg = ();
    type State = (Arc<AuditLog>, Blocking, Option<TaskGuard<()>>);
    type Arguments = (Arc<AuditLog>, Blocking);

    async fn pre_start(
        &self,
        _: ActorRef<()>,
        (log, blocking): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let task = TaskGuard::spawn(run(log.clone(), blocking));
        Ok((log, blocking, Some(task)))
    }

    async fn post_stop(
        &self,
        _: ActorRef<()>,
        (log, blocking, task): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        drop(task.take());
        locks::lock(&log.queue).end_period(log.clock.now_ms());
        let _ = timeout(&*log.clock, STOP_TIMEOUT, write(log, *blocking)).await;
        Ok(())
    }
}

async fn run(log: Arc<AuditLog>, blocking: Blocking) {
    let clock = &log.clock;
    let mut period_end = None;
    loop {
        if period_end.is_some_and(|end| end <= clock.monotonic()) {
            locks::lock(&log.queue).end_period(clock.now_ms());
            period_end = None;
        }
        write(&log, blocking).await;
        clock.sleep(WRITE_INTERVAL).await;
        if period_end.is_none() && locks::lock(&log.queue).has_open_period() {
            period_end = Some(clock.monotonic() + PERIOD);
        }
        let woken = log.wake_writer.notified();
        match period_end {
            Some(end) => {
                let _ = timeout(&**clock, end.saturating_sub(clock.monotonic()), woken).await;
            }
            None => woken.await,
        }
    }
}

async fn write(log: &Arc<AuditLog>, blocking: Blocking) {
    let log = log.clone();
    let work = move || match &log.sink {
        AuditSink::Nowhere => {}
        AuditSink::NodeLog => {
            let batch = locks::lock(&log.queue).take();
            for line in batch.text.lines() {
                tracing::warn!("audit: {line}");
            }
        }
        AuditSink::File(file) => {
            // Taking the batch under the file's lock keeps the lines in order.
            let mut file = locks::lock(file);
            let batch = locks::lock(&log.queue).take();
            if !batch.text.is_empty()
                && let Err(error) = file.append(&batch.text)
            {
                let mut queue = locks::lock(&log.queue);
                if !queue.has_lost_events() {
                    tracing::error!(%error, "failed to write the audit log; events are being lost");
                }
                queue.note_lost(batch.events + batch.reported_lost);
                log.lost.fetch_add(batch.events, Ordering::Relaxed);
            }
        }
    };
    blocking.run(work).await;
}
