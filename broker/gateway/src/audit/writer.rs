//! AuditWriter: writes the audit log's queue to its sink.
//!
//! - **Supervised by** `Edge`; permanent. It is started before the listeners and stopped after them.
//! - **Owns** nothing: the queue belongs to the [`AuditLog`] and survives a restart.
//! - **Receives** no messages. Recording an event wakes it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::{Blocking, ChildSpec, locks};

use super::{AuditLog, AuditSink};

/// How long repeats of an event are counted before their sum is written.
const PERIOD: Duration = Duration::from_secs(10);
/// The least time between two writes, so that a flood of events becomes few writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// How long a stopping node waits for the last write.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

impl AuditLog {
    /// The actor that writes this log to its sink.
    pub fn writer(self: Arc<Self>, blocking: Blocking) -> ChildSpec {
        ChildSpec::task_with_stop("Audit", move || {
            (run(self.clone(), blocking), flush(self.clone(), blocking))
        })
    }
}

async fn flush(log: Arc<AuditLog>, blocking: Blocking) {
    locks::lock(&log.queue).end_period(log.clock.now_ms());
    let _ = timeout(&*log.clock, STOP_TIMEOUT, write(&log, blocking)).await;
}

async fn run(log: Arc<AuditLog>, blocking: Blocking) -> Result<(), String> {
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use futures_util::future::BoxFuture;
    use odeon_kernel::clock::{Clock, SystemClock};
    use odeon_kernel::supervisor::{Supervisor, SupervisorOptions};

    use super::*;
    use crate::audit::{AuditEvent, AuditFile, Origin};

    /// Its first sleep panics, and later ones never end.
    #[derive(Debug, Default)]
    struct PanicsOnce(AtomicBool, tokio::sync::Notify);

    impl Clock for PanicsOnce {
        fn now_ms(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            assert!(self.0.swap(true, Ordering::Relaxed), "injected");
            self.1.notify_one();
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn the_writer_is_restarted_after_a_panic_and_flushes_when_it_stops() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sink = AuditFile::create(file.path().into(), 1 << 20).unwrap();
        let clock = Arc::new(PanicsOnce::default());
        let log = Arc::new(AuditLog::new(AuditSink::File(sink.into()), clock.clone()));
        let real = Arc::new(SystemClock::new());
        let children = vec![log.clone().writer(Blocking::Inline)];
        let root = Supervisor::start_root(SupervisorOptions::new("Edge", real.clone()), children);
        let root = root.await.unwrap();

        let restarted = timeout(&*real, Duration::from_secs(30), clock.1.notified());
        restarted.await.expect("the writer runs again");
        let (children, _) = root.handle().which_children(1).await.unwrap();
        assert_eq!(children[0].last_exit.as_deref(), Some("injected"));

        let origin =
            Origin { principal: "User:a", host: "127.0.0.1", listener: "SSL", client_id: "" };
        log.record(AuditEvent::new("create_topic", origin));
        root.shutdown().await;
        let written = std::fs::read_to_string(file.path()).unwrap();
        assert!(written.contains("create_topic"), "{written}");
    }
}
