use std::path::Path;

use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_kernel::supervisor::{ChildSpec, Restart, Supervisor, SupervisorOptions};
use odeon_kernel::{Disk, Slot};
use odeon_log::LogConfig;
use odeon_model::{TopicPartition, Uuid};

use super::*;
use crate::test_logs::{DIR, manager, new_writer, stage};

fn arguments(logs: &Arc<LogManager>, clock: &SharedClock) -> StorageArguments {
    let never = Duration::from_secs(1_000_000);
    StorageArguments {
        logs: logs.clone(),
        metadata_dir: DIR.into(),
        routing: Arc::default(),
        retention_interval: never,
        checkpoint_interval: never,
        scrub_bytes: 0,
        scrub_progress: Arc::new(View::new(ScrubProgress::default())),
        blocking: Blocking::Inline,
        clock: clock.clone(),
    }
}

#[tokio::test]
async fn the_actor_fails_when_the_metadata_directory_or_the_last_log_directory_vanishes() {
    let clock: SharedClock = Arc::new(SimClock::default());
    let disk = SimDisk::new(clock.clone());
    let mut arguments = arguments(&manager(&disk, &clock), &clock);
    arguments.check_directories(0).await.unwrap();
    arguments.metadata_dir = "/gone".into();
    let error = arguments.check_directories(1).await.unwrap_err().to_string();
    assert!(error.starts_with("the metadata directory /gone was removed"), "{error}");
    disk.remove_dir_all(Path::new(DIR)).unwrap();
    let error = arguments.check_directories(2).await.unwrap_err().to_string();
    assert!(error.starts_with("all log directories have failed"), "{error}");
    assert!(error.ends_with("start the node again"), "{error}");
}

#[tokio::test]
async fn a_deleted_log_is_removed_after_its_delay() {
    let clock = SimClock::default();
    let _time = clock.run_by_itself();
    let clock: SharedClock = Arc::new(clock);
    let disk = SimDisk::new(clock.clone());
    let logs = manager(&disk, &clock);
    let arguments = arguments(&logs, &clock);
    let slot = Slot::new(clock.clone());
    let storage = ChildSpec::actor("Storage", Restart::Permanent, &slot, move || {
        (Storage, arguments.clone())
    });
    let options = SupervisorOptions::new("root", clock.clone());
    let _root = Supervisor::start_root(options, vec![storage]).await.unwrap();

    // The later one first.
    for (partition, delay_s) in [(0, 60), (1, 5)] {
        let partition = TopicPartition::new("t", partition);
        let config = LogConfig { file_delete_delay_ms: delay_s * 1000, ..LogConfig::default() };
        logs.create(&partition, Uuid::ONE, config).unwrap();
        logs.delete(&partition).unwrap();
    }
    let left = || {
        let entries = disk.read_dir(Path::new(DIR)).unwrap();
        entries.iter().filter(|entry| entry.is_dir).count()
    };
    for (wait_s, wanted) in [(4, 2), (2, 1), (53, 1), (2, 0)] {
        clock.sleep(Duration::from_secs(wait_s)).await;
        assert_eq!(left(), wanted, "at {:?}", clock.monotonic());
    }
}

#[test]
fn a_node_with_little_data_scrubs_it_once_a_minute_and_finds_corruption() {
    const STEP_BYTES: usize = 1 << 20;
    let clock: SharedClock = Arc::new(SimClock::default());
    let disk = SimDisk::new(clock.clone());
    let logs = manager(&disk, &clock);
    let mut writer = new_writer(&logs);
    stage(&mut writer);
    writer.write().unwrap();
    let synced = writer.sync_job().unwrap().unwrap().run();
    writer.complete_sync(synced).unwrap();

    let mut scrubbing = Scrubbing::default();
    assert!(!scrubbing.is_due(&logs, 0));
    let mut steps = Vec::new();
    for second in 0..130 {
        if second == 100 {
            let file = Path::new(DIR).join("t-0/00000000000000000000.log");
            disk.corrupt(&file, 100, 1).unwrap();
        }
        if scrubbing.is_due(&logs, STEP_BYTES) {
            steps.push((second, scrubbing.step(&logs, STEP_BYTES, 0).len()));
        }
    }
    assert_eq!(steps, [(0, 0), (64, 0), (128, 1)]);
}

#[test]
fn a_round_reaches_the_last_log_despite_restarts_and_a_log_that_grows_faster_than_it_is_read() {
    let clock: SharedClock = Arc::new(SimClock::default());
    let disk = SimDisk::new(clock.clone());
    let logs = manager(&disk, &clock);
    let append = |writer: &mut odeon_log::LogWriter, batches| {
        (0..batches).for_each(|_| stage(writer));
        writer.write().unwrap();
        let synced = writer.sync_job().unwrap().unwrap().run();
        writer.complete_sync(synced).unwrap();
    };
    let mut busy = new_writer(&logs);
    let last = logs.create(&TopicPartition::new("z", 0), Uuid::ONE, LogConfig::default());
    append(&mut last.unwrap().take_lease(busy.lease()).unwrap(), 1);
    append(&mut busy, 4);
    let file = Path::new(DIR).join("z-0/00000000000000000000.log");
    disk.corrupt(&file, 100, 1).unwrap();

    let mut steps = Vec::new();
    for now_ms in 1..=5 {
        let mut scrubbing = Scrubbing::resume(&logs);
        assert!(scrubbing.is_due(&logs, 1));
        let damaged = scrubbing.step(&logs, 1, now_ms).len();
        steps.push((damaged, scrubbing.progress().ratio));
        append(&mut busy, 2);
    }
    assert_eq!((steps[0], steps[4]), ((0, 0.2), (1, 1.0)));
    assert_eq!(Scrubbing::resume(&logs).progress().completed_ms, Some(5));
    assert_eq!(
        logs.bookmark(&busy.log().directory(), odeon_log::Bookmark::Scrubbing).unwrap(),
        "5"
    );
}
