//! Tasks return to the instance that has their state.

use super::*;

/// The active tasks of each process.
type Placement = BTreeMap<String, Vec<i32>>;

fn placement(threads: &[Thread]) -> Placement {
    let mut placement = Placement::new();
    for thread in threads {
        let tasks = placement.entry(thread.join.process_id.clone().unwrap()).or_default();
        tasks.extend(thread.partitions(Role::Active));
        tasks.sort_unstable();
    }
    placement
}

/// A thread for each letter, which is its process. `run` makes the member ids unique.
fn threads(run: u32, processes: &str) -> Vec<Thread> {
    let letters = processes.char_indices();
    letters.map(|(at, process)| Thread::new(&format!("{run}-{at}"), &process.to_string())).collect()
}

fn report(thread: &mut Thread, tasks: &[i32], offset: i64) {
    let offsets = tasks.iter().map(|index| ("0".to_owned(), *index, offset));
    thread.join.task_offsets.extend(offsets);
}

/// Starts the threads, each after the group has become stable with the earlier ones.
fn start_one_by_one(harness: &mut Harness, threads: &mut [Thread]) {
    (1..=threads.len()).for_each(|count| settle(harness, &mut threads[..count]));
}

#[test]
fn tasks_return_to_their_processes_after_all_have_stopped_although_none_reports_its_state() {
    for (first, later) in [("ABCD", ["CADB", "DCBA"]), ("AABBCC", ["CBACBA", "BBCCAA"])] {
        let mut harness = harness(12);
        configure(&mut harness, "streams.initial.rebalance.delay.ms", "3000");
        let mut running = threads(0, first);
        settle(&mut harness, &mut running);
        let before = placement(&running);
        for (run, order) in (1..).zip(later) {
            running.iter_mut().for_each(|thread| thread.leave(&mut harness));
            running = threads(run, order);
            settle(&mut harness, &mut running);
            assert_eq!(placement(&running), before, "{order}");
        }
    }
}

#[test]
fn tasks_return_although_the_processes_stop_and_start_one_by_one() {
    let mut harness = harness(12);
    let mut running = threads(0, "ABCD");
    settle(&mut harness, &mut running);
    let before = placement(&running);
    let mut restarted = running.remove(1);
    restarted.leave(&mut harness);
    settle(&mut harness, &mut running);
    running.extend(threads(1, "B"));
    settle(&mut harness, &mut running);
    assert_eq!(placement(&running), before);

    running.iter_mut().for_each(|thread| thread.leave(&mut harness));
    running = threads(2, "DBAC");
    start_one_by_one(&mut harness, &mut running);
    assert_eq!(placement(&running), before);
}

#[test]
fn a_coordinator_that_never_saw_the_processes_follows_the_newest_reported_state() {
    let mut harness = harness(6);
    configure(&mut harness, "streams.initial.rebalance.delay.ms", "3000");
    let mut running = threads(0, "ABC");
    let newest = [vec![4, 5], vec![0, 3], vec![1, 2]];
    for (thread, tasks) in running.iter_mut().zip(&newest) {
        report(thread, &[-1, 0, 1, 2, 3, 4, 5, 6], 10);
        report(thread, tasks, 1_000);
    }
    settle(&mut harness, &mut running);
    assert_eq!(Vec::from_iter(placement(&running).into_values()), newest);
}
