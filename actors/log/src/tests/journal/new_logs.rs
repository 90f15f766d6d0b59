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
fn one_write_names_all_new_logs() {
    let renames = |count: i32| Node::new(count, 0).disk.count(DiskOp::Rename);
    assert_eq!(renames(20), renames(1));
}

#[test]
fn power_losses_before_and_during_a_start_make_no_empty_log_a_loss() {
    let node = with_empty_logs(3);
    let disk = node.disk.clone();
    let states = power_losses(&disk, || node.manager.checkpoint());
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
