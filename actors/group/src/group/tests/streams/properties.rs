//! Random histories of threads that apply assignments late, lose responses, leave and crash.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

/// Among the members, no task is active twice, or twice in one process.
fn check(harness: &Harness, threads: &[Thread]) {
    harness.groups.check();
    let members = harness.groups.describe_streams(GROUP).map_or(Vec::new(), |group| group.members);
    let (mut active, mut copies) = (BTreeSet::new(), BTreeSet::new());
    for thread in threads
        .iter()
        .filter(|one| members.iter().any(|member| member.member_id == one.join.member_id))
    {
        for ((role, subtopology), index) in each(&thread.running) {
            assert!(
                role != Role::Active || active.insert((subtopology.clone(), index)),
                "{threads:?}"
            );
            assert!(copies.insert((&thread.join.process_id, subtopology, index)), "{threads:?}");
        }
    }
}

fn run(processes: &[u8], partitions: i32, standbys: usize, steps: &[(usize, u8)]) {
    let (mut harness, mut stateless) = (harness(partitions), 1);
    harness.grow_topic("u", stateless);
    configure(&mut harness, "streams.num.standby.replicas", &standbys.to_string());
    let threads = processes.iter().enumerate().map(|(number, process)| {
        Thread::with(
            &number.to_string(),
            &process.to_string(),
            vec![counting(), reading("1", &["u"])],
        )
    });
    let mut threads: Vec<Thread> = threads.collect();
    for &(number, event) in steps {
        let thread = &mut threads[number % processes.len()];
        match event {
            0 => thread.leave(&mut harness),
            1 => {
                thread.reset();
                thread.join.member_id.push('+');
            }
            2 | 3 => {
                // The response is lost.
                let _ = send(&mut harness, &thread.request());
                thread.reported = None;
            }
            4 => {
                stateless += 1;
                harness.grow_topic("u", stateless);
            }
            5 => compact_and_reload(&mut harness),
            6 => harness.pass_ms(40_000),
            7..=11 => harness.pass_ms(1_000),
            12..=19 => thread.apply(),
            _ => drop(thread.beat(&mut harness)),
        }
        check(&harness, &threads);
    }
    settle(&mut harness, &mut threads);
    check(&harness, &threads);
    let counts = |role: Role| threads.iter().map(move |thread| thread.partitions(role).len());
    assert_eq!(counts(Role::Active).sum::<usize>(), (partitions + stateless) as usize);
    assert!(counts(Role::Active).max().unwrap() - counts(Role::Active).min().unwrap() <= 1);
    let standbys = standbys.min(BTreeSet::from_iter(processes).len() - 1);
    assert_eq!(counts(Role::Standby).sum::<usize>(), standbys * partitions as usize);

    // A new epoch with the same members moves no active task.
    let before = threads.clone();
    configure(&mut harness, "streams.rack.aware.assignment.tags", "unused");
    settle(&mut harness, &mut threads);
    for (old, new) in before.iter().zip(&threads) {
        assert!(old.epoch < new.epoch);
        assert_eq!(old.partitions(Role::Active), new.partitions(Role::Active));
    }
    harness.pass_ms(100_000);
    assert_eq!(harness.groups.timers(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(50))]

    #[test]
    fn tasks_never_conflict_and_end_complete_balanced_and_sticky(
        processes in prop::collection::vec(0..3u8, 1..6),
        partitions in 1..8i32,
        standbys in 0..3usize,
        steps in prop::collection::vec((0..60usize, 0..32u8), 1..100),
    ) {
        run(&processes, partitions, standbys, &steps);
    }
}
