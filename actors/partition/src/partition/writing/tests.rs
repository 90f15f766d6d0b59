use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use futures_util::FutureExt;
use odeon_kernel::Clock;
use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_log::LogManager;

use super::*;
use crate::test_logs::{manager, new_writer, stage};

/// A clock on which each operation takes a set time, and which records the thread that read it last.
#[derive(Debug, Default)]
struct Stopwatch {
    time: SimClock,
    step: Mutex<Duration>,
    seen_by: Mutex<Option<ThreadId>>,
}

impl Clock for Stopwatch {
    fn now_ms(&self) -> i64 {
        self.time.now_ms()
    }

    fn monotonic(&self) -> Duration {
        *self.seen_by.lock().unwrap() = Some(thread::current().id());
        self.time.advance(*self.step.lock().unwrap());
        self.time.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.time.sleep(duration)
    }
}

/// The writer of a new log, and the manager that keeps the log open.
fn writer() -> (LogWriter, Arc<LogManager>) {
    let clock: SharedClock = Arc::new(SimClock::default());
    let logs = manager(&SimDisk::new(clock.clone()), &clock);
    (new_writer(&logs), logs)
}

#[tokio::test]
async fn writes_leave_their_thread_for_as_long_as_their_disk_is_slow() {
    let (mut writer, _logs) = writer();
    let watch = Arc::new(Stopwatch::default());
    let clock: SharedClock = watch.clone();
    // The pause before a write, how long it takes, and whether it is done here.
    let writes = [(0, 1, true), (0, 100, true), (200, 100, false), (200, 1, false), (200, 1, true)];
    for (log_end, (pause_ms, takes_ms, is_here)) in (1..).zip(writes) {
        watch.time.advance(Duration::from_millis(pause_ms));
        *watch.step.lock().unwrap() = Duration::from_millis(takes_ms);
        stage(&mut writer);
        let written =
            write(&mut writer, Deferral::Forbidden, Blocking::Pool, &clock).await.unwrap();
        assert_eq!(written.log_end, log_end);
        let here = Some(thread::current().id());
        assert_eq!(*watch.seen_by.lock().unwrap() == here, is_here, "{log_end}");
    }
    assert_eq!(writer.log().directory().stalls().count(), 2);
}

#[test]
fn a_disk_that_stalls_holds_only_a_few_threads() {
    let (mut writer, _logs) = writer();
    let (log, clock): (_, SharedClock) = (writer.log(), Arc::new(SimClock::default()));
    let dir = log.directory();
    dir.stalls().note(Duration::ZERO, Duration::from_secs(1));
    let others = dir.slots(Lane::Write).try_acquire(4).unwrap();
    stage(&mut writer);
    let mut writing = pin!(write(&mut writer, Deferral::Forbidden, Blocking::Inline, &clock));
    assert!(writing.as_mut().now_or_never().is_none());
    assert_eq!(log.view().log_end(), 0);
    drop(others);
    assert_eq!(writing.now_or_never().unwrap().unwrap().log_end, 1);
}
