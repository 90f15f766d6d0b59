use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_log::LogConfig;

use super::*;
use crate::test_logs::{manager, new_writer};

fn cleaner() -> CleanerState {
    let clock: SharedClock = Arc::new(SimClock::default());
    let image = Watch::fixed(MetadataImage::new("cluster"));
    let properties = Arc::new(ConfigMap::default());
    let rate = "log.cleaner.io.max.bytes.per.second";
    let quota = BrokerQuota::new(rate, 1, image.clone(), properties.clone(), clock.clone());
    CleanerState {
        summaries: Summaries::new(clock.clone()),
        arguments: CleanerArguments {
            logs: manager(&SimDisk::new(clock.clone()), &clock),
            quota: Arc::new(quota),
            node_id: 1,
            image,
            properties,
            stalls: Stalls::new(clock.clone()),
            blocking: Blocking::Inline,
            clock,
        },
        agenda: Agenda::default(),
        running: BTreeMap::new(),
        failing: BTreeMap::new(),
        _timer: TaskGuard::spawn(async {}),
    }
}

#[tokio::test]
async fn a_failed_check_is_retried_after_the_backoff_unless_the_log_is_closed() {
    for (is_closed, retries) in [(false, 1), (true, 0)] {
        let mut cleaner = cleaner();
        let log = new_writer(&cleaner.arguments.logs).log();
        log.set_config(LogConfig { compact: true, ..LogConfig::default() });
        match is_closed {
            true => log.close().unwrap(),
            false => log.directory().fail("a disk error"),
        }
        assert!(cleaner.check().await.is_empty());
        let retry_ms = cleaner.arguments.clock.now_ms() + 10_000;
        assert!(cleaner.agenda.due(retry_ms - 1).is_empty());
        assert_eq!(cleaner.agenda.due(retry_ms).len(), retries);
    }
}

#[tokio::test]
async fn a_compaction_that_keeps_failing_is_a_stall_until_its_log_is_deleted() {
    let clock = Arc::new(SimClock::default());
    let mut cleaner = cleaner();
    cleaner.arguments.stalls = Stalls::new(clock.clone());
    let log = new_writer(&cleaner.arguments.logs).log();
    for _ in 0..2 {
        let trouble = Trouble { why: "a key is too large".to_owned(), retry: RETRY };
        cleaner.ended(log.partition().clone(), Some(trouble));
        clock.advance(Duration::from_secs(15));
    }
    assert_eq!(cleaner.arguments.stalls.reports()[0].cause, "t-0: a key is too large");
    assert!(cleaner.agenda.due(cleaner.arguments.clock.now_ms() + 3_599_999).is_empty());
    cleaner.arguments.logs.delete(log.partition()).unwrap();
    cleaner.check().await;
    assert!(cleaner.arguments.stalls.reports().is_empty());
}
