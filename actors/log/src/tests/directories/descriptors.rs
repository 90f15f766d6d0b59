//! Behaviour at the process's limit on open files.

use super::*;

impl Dirs {
    fn allow_files(&self, open_max: usize) {
        self.faults.lock().unwrap().open_max = open_max;
    }

    fn open_files(&self) -> usize {
        self.faults.lock().unwrap().open
    }
}

/// A manager whose file cache exceeds the process's limit.
fn greedy(dirs: &Dirs) -> LogManager {
    dirs.open_with(&["a"], 1, Some("c"), 10_000).unwrap()
}

fn create(manager: &LogManager, n: i32) -> Result<Log> {
    manager.create(&topic(n), TOPIC_ID, LogConfig::default())
}

#[test]
fn unused_partitions_keep_no_file_open() {
    let dirs = Dirs::new();
    let manager = greedy(&dirs);
    for n in 0..50 {
        create(&manager, n).unwrap();
    }
    assert_eq!(dirs.open_files(), 0);
    assert_eq!(manager.shutdown(-1), 1);
    drop(manager);
    let manager = greedy(&dirs);
    assert_eq!(manager.load_all().unwrap().loaded, 50);
    assert_eq!(dirs.open_files(), 0);
}

#[test]
fn idle_files_are_closed_when_the_process_has_too_many_open() {
    let dirs = Dirs::new();
    let manager = greedy(&dirs);
    dirs.allow_files(30);
    for round in 0..2 {
        for n in 0..50 {
            let mut writer = create(&manager, n).unwrap().take_lease(lease(round)).unwrap();
            append(&mut writer, batch(1));
        }
    }
    assert!(manager.logs().iter().all(|log| log.view().flushed() == 2));
    assert!(dirs.open_files() <= 30);
}

#[test]
fn without_descriptors_work_is_refused_and_no_directory_fails() {
    let dirs = Dirs::new();
    let manager = greedy(&dirs);
    let log = create(&manager, 0).unwrap();
    let mut writer = log.take_lease(lease(0)).unwrap();
    append(&mut writer, batch(1));
    writer.stage(batch(1), Origin::Client).unwrap();
    writer.write().unwrap();

    dirs.allow_files(0);
    let is_refused = |error: LogError| error.is_out_of_descriptors() && !error.takes_dir_offline();
    assert!(is_refused(create(&manager, 1).unwrap_err()));
    assert_eq!(dirs.open_files(), 0, "all was given back");
    writer.stage(batch(1), Origin::Client).unwrap();
    assert!(is_refused(writer.write().unwrap_err()));
    assert!(is_refused(log.reader().read(0, 9, 9, true).unwrap_err()));
    let job = writer.sync_job().unwrap().expect("something to sync");
    assert!(is_refused(writer.complete_sync(job.run()).unwrap_err()));
    manager.checkpoint();
    assert_eq!(log.directory().offline_reason(), None);

    dirs.allow_files(usize::MAX);
    let mut writer = log.take_lease(lease(1)).unwrap();
    assert!(writer.needs_sync().unwrap(), "what was not synced is not forgotten");
    assert_eq!(append(&mut writer, batch(1)).base_offset, 2);
    assert_eq!(log.view().flushed(), 3);
    create(&manager, 1).unwrap();
}

#[test]
fn remaining_handles_of_a_deleted_log_keep_no_file_open() {
    let dirs = Dirs::new();
    let manager = greedy(&dirs);
    let before = dirs.open_files();
    let log = create(&manager, 0).unwrap();
    append(&mut log.take_lease(lease(0)).unwrap(), batch(1));
    assert!(dirs.open_files() > before);
    manager.delete(log.partition()).unwrap();
    assert!(log.reader().read(0, 9, 9, true).is_err());
    assert_eq!(dirs.open_files(), before);
}
