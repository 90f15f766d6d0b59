//! Appends that stay in memory behind the journal, and the pace of the syncs behind it.

use super::*;

impl Node {
    /// Its logs have 20 records each, all in their files, and defer further ones.
    fn busy(partitions: i32) -> Self {
        let mut node = Self::new(partitions, 16 << 20);
        (1..20).for_each(|_| node.deferred_round(10));
        assert!(!node.dir().write_oldest_tails());
        node
    }

    fn append(&mut self, index: usize, value_bytes: usize, deferral: Deferral) -> Result<Written> {
        self.writers[index].stage(batch_at(&[1_000], value_bytes), Origin::Client)?;
        self.writers[index].write_with(deferral)
    }

    fn deferred_round(&mut self, value_bytes: usize) {
        for index in 0..self.writers.len() {
            self.append(index, value_bytes, Deferral::Allowed).unwrap();
        }
        sync_together(&mut self.writers).unwrap();
    }

    fn first_segment(&self, index: usize) -> Vec<u8> {
        let folder = self.writers[index].log().folder();
        self.disk.read(&folder.join(format!("{:020}.log", 0))).unwrap()
    }

    fn deferred_bytes(&self, index: usize) -> usize {
        self.writers[index].log().reader().size_bytes() as usize - self.first_segment(index).len()
    }

    fn ends_after_kill(&self) -> Vec<i64> {
        let disk = self.disk.fork();
        disk.kill_process();
        ends(&restart(&disk).0)
    }

    fn recovery_points(&self) -> Vec<i64> {
        self.writers.iter().map(|writer| writer.log().view().recovery_point()).collect()
    }
}

#[test]
fn deferred_appends_are_readable_and_durable_before_their_segment_has_them() {
    let mut node = Node::busy(2);
    (0..5).for_each(|_| node.deferred_round(10));
    assert!(node.deferred_bytes(0) > 0);
    let reader = node.writers[0].log().reader();
    let read = |offset| reader.read(offset, 1 << 20, 25, true).unwrap().records;
    let reads: Vec<_> = (0..25).map(read).collect();
    assert_eq!(reader.read_cached(24, 1 << 20, 25, true).unwrap().unwrap().records, reads[24]);
    assert_eq!(node.ends_after_kill(), [25, 25]);
    assert_eq!(ends_after_power_loss(&node.disk.fork()), [25, 25]);
    assert!(!node.dir().write_oldest_tails());
    assert_eq!(node.first_segment(0), reads[0]);
    assert_eq!(Vec::from_iter((0..25).map(read)), reads);
}

#[test]
fn a_write_that_is_not_deferred_survives_a_kill_with_all_before_it() {
    let mut node = Node::busy(2);
    node.append(0, 10, Deferral::Allowed).unwrap();
    assert_eq!(node.ends_after_kill(), [20, 20]);
    // As for a duplicate, nothing is staged.
    node.writers[0].write().unwrap();
    assert_eq!(node.ends_after_kill(), [21, 20]);
    for index in 0..2 {
        node.append(index, 10, Deferral::Allowed).unwrap();
    }
    assert!(node.writers[1].roll().unwrap());
    for index in 0..2 {
        node.append(index, 10, Deferral::Forbidden).unwrap();
    }
    assert_eq!(node.ends_after_kill(), [23, 22]);
}

#[test]
fn tails_are_limited_in_size_and_number() {
    // A quarter of the ten open files may have one.
    let mut node = Node::busy(3);
    for _ in 0..20 {
        node.deferred_round(10_000);
        assert!((1..=64 << 10).contains(&node.deferred_bytes(0)));
        assert_eq!(node.deferred_bytes(2), 0);
    }
}

/// The simulated disk does not keep preallocated blocks, like a copy-on-write file system.
#[test]
fn a_journal_file_is_not_retired_while_its_tails_lack_disk_space() {
    let mut node = Node::busy(2);
    node.deferred_round(10_000);
    node.disk.fail(DiskFault {
        path_contains: ".log".to_owned(),
        times: 100,
        error: std::io::ErrorKind::StorageFull,
        ..DiskFault::next(DiskOp::Write)
    });
    assert!(node.dir().write_oldest_tails());
    node.retire();
    assert!(node.append(0, 10, Deferral::Forbidden).unwrap_err().is_out_of_room());
    assert_eq!(node.writers[0].log().reader().read(0, 1 << 20, 21, true).unwrap().next_offset, 21);
    node.disk.clear_faults();
    assert_eq!(ends_after_power_loss(&node.disk.fork()), [21, 21]);
    node.retire();
    assert_eq!(node.recovery_points(), [21, 21]);
    assert_eq!(ends_after_power_loss(&node.disk), [21, 21]);
}

#[test]
fn a_round_syncs_one_log_unless_the_journal_fills_up() {
    let mut node = Node::new(4, 4 << 20);
    let round = |node: &Node| (node.manager.sync_journaled(&node.dir()), node.recovery_points());
    node.deferred_round(100_000);
    assert_eq!(round(&node), (false, vec![1; 4]));
    node.deferred_round(100_000);
    assert_eq!(round(&node), (true, vec![3, 1, 1, 1]));
    node.manager.rotate_journal(&node.dir());
    assert_eq!(round(&node), (true, vec![3, 1, 1, 3]));
    (0..2).for_each(|_| node.deferred_round(100_000));
    assert_eq!(round(&node), (true, vec![3, 5, 5, 3]));
}

#[test]
fn one_round_syncs_all_logs_that_have_a_large_backlog() {
    let mut node = Node::new(3, 16 << 20);
    (0..6).for_each(|_| node.deferred_round(100_000));
    assert!(node.manager.sync_journaled(&node.dir()));
    assert_eq!(node.recovery_points(), [7; 3]);
}

#[test]
fn a_log_waits_for_one_early_sync_however_often_its_entries_were_retired() {
    let mut node = Node::new(4, 4 << 20);
    for _ in 0..3 {
        node.retire();
        (0..2).for_each(|_| node.deferred_round(100_000));
    }
    assert_eq!(std::iter::from_fn(|| node.dir().journal.next_early_sync()).count(), 4);
}
