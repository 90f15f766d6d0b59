//! Logs whose records are newer than the last checkpoint.

use super::*;

/// Creates `count` logs and a writer for the first.
fn with_empty_logs(count: i32) -> Node {
    let mut node = Node::new(0, 0);
    for index in 0..count {
        node.manager.create(&name(index), TOPIC_ID, LogConfig::default()).unwrap();
    }
    node.writers.push(node.manager.get(&name(0)).unwrap().take_lease(lease(1)).unwrap());
    node
}

/// Returns the states that power losses before each sync of `work` can leave.
fn power_losses(disk: &SimDisk, work: impl FnOnce()) -> Vec<SimDisk> {
    let forks = forks_during(disk, |op, _| matches!(op, DiskOp::SyncData | DiskOp::SyncDir), work);
    let moments = Vec::from_iter(forks.into_iter().flat_map(|one| [one.fork(), one]));
    for (seed, moment) in (0..).zip(&moments) {
        moment.power_cut(seed);
    }
    moments
}

#[test]
fn a_directory_that_is_removed_after_its_first_sync_is_reported_at_every_start() {
    for is_checkpointed_empty in [false, true] {
        let mut node = with_empty_logs(2);
        if is_checkpointed_empty {
            node.manager.checkpoint();
        }
        node.round(10).unwrap();
        let disk = node.disk.clone();
        drop(node);
        disk.remove_dir_all(Path::new("/data/orders-0")).unwrap();
        assert_eq!(restart(&disk).0.losses().len(), 1);
        let (manager, _) = restart(&disk);
        assert!(manager.create(&name(0), TOPIC_ID, LogConfig::default()).unwrap().lost_tail());
    }
}

#[test]
fn a_directory_that_is_emptied_after_its_first_sync_is_reported_also_after_an_interrupted_start() {
    for is_checkpointed_empty in [false, true] {
        let mut node = with_empty_logs(2);
        if is_checkpointed_empty {
            node.manager.checkpoint();
        }
        node.round(10).unwrap();
        let (disk, folder) = (node.disk.clone(), Path::new("/data/orders-0"));
        drop(node);
        for entry in disk.read_dir(folder).unwrap() {
            disk.remove_file(&folder.join(entry.name)).unwrap();
        }
        disk.sync_dir(folder).unwrap();
        let assert_reported = |disk: &SimDisk| {
            let (manager, _) = restart(disk);
            assert_eq!(manager.losses(), [(name(0), TOPIC_ID)]);
            assert!(manager.create(&name(0), TOPIC_ID, LogConfig::default()).unwrap().lost_tail());
        };
        for state in power_losses(&disk, || assert_reported(&disk)) {
            assert_reported(&state);
        }
        assert_reported(&disk);
    }
}

#[test]
fn a_directory_that_is_removed_beside_a_retired_one_of_its_name_is_reported() {
    for (is_deleted, earlier_id) in [(true, Uuid::ONE), (false, Uuid::ONE), (false, TOPIC_ID)] {
        let mut node = Node::new(0, 0);
        node.manager.create(&name(0), earlier_id, LogConfig::default()).unwrap();
        if is_deleted {
            node.manager.delete(&name(0)).unwrap();
        } else {
            node.manager.set_aside(&name(0)).unwrap();
        }
        let log = node.manager.create(&name(0), TOPIC_ID, LogConfig::default()).unwrap();
        node.writers.push(log.take_lease(lease(1)).unwrap());
        node.round(10).unwrap();
        node.disk.kill_process();
        node.disk.remove_dir_all(Path::new("/data/orders-0")).unwrap();
        assert_eq!(restart(&node.disk).0.losses(), [(name(0), TOPIC_ID)]);
    }
}

#[test]
fn creating_a_log_needs_no_sync_and_one_write_names_all_new_logs() {
    let syncs = |count: i32| {
        let disk = with_empty_logs(count).disk;
        disk.count(DiskOp::SyncData) + disk.count(DiskOp::SyncDir)
    };
    assert_eq!(syncs(20), syncs(1));
    // Each creation renames its topic id.
    let renames = |count: i32| Node::new(count, 0).disk.count(DiskOp::Rename);
    assert_eq!(renames(20), renames(1) + 19);
}

#[test]
fn power_losses_before_and_during_a_start_make_no_empty_log_a_loss() {
    let mut node = with_empty_logs(3);
    let disk = node.disk.clone();
    let states = power_losses(&disk, || {
        node.round(10).unwrap();
        node.manager.create(&name(3), TOPIC_ID, LogConfig::default()).unwrap();
        node.manager.checkpoint();
    });
    assert!(!states.is_empty());
    for first in states {
        for second in power_losses(&first, || assert_eq!(restart(&first).0.losses().len(), 0)) {
            assert_eq!(restart(&second).0.losses().len(), 0);
        }
    }
}

#[test]
fn a_power_loss_during_its_move_makes_no_empty_log_a_loss() {
    let start = |disk: &SimDisk| open_dirs(disk, &[DIR, "/other"], 1 << 20, 2).unwrap().0;
    let disk = SimDisk::new(clock());
    let manager = start(&disk);
    manager.create(&name(0), TOPIC_ID, LogConfig::default()).unwrap();
    assert!(manager.begin_move(&name(0), Path::new("/other")).unwrap());
    let finish = || assert_eq!(manager.advance_move(&name(0), 1).unwrap(), crate::MoveStep::Done);
    for state in power_losses(&disk, finish) {
        assert_eq!(start(&state).losses(), []);
    }
}
