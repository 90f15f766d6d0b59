//! Invariants that hold for any sequence of requests.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::harness::{Harness, ID};
use crate::producer_ids::Producer;
use crate::transaction::message::TransactionState::*;
use crate::transaction::message::TransactionVersion;

/// An event. A producer is identified by the number of producers that were initialized after it.
#[derive(Debug, Clone)]
enum Step {
    TakeOver,
    Renew(usize),
    Add(usize, i32),
    End(usize, bool),
    Markers,
    Pass(i64),
    FailOver,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let who = 0..3usize;
    let step = prop_oneof![
        1 => Just(Step::TakeOver),
        1 => who.clone().prop_map(Step::Renew),
        4 => (who.clone(), 0..3).prop_map(|(who, partition)| Step::Add(who, partition)),
        4 => (who, any::<bool>()).prop_map(|(who, commit)| Step::End(who, commit)),
        3 => Just(Step::Markers),
        1 => (0..100_000i64).prop_map(Step::Pass),
        1 => Just(Step::FailOver),
    ];
    proptest::collection::vec(step, 1..80)
}

/// Runs the steps and checks the invariants.
fn run(version: TransactionVersion, steps: Vec<Step>) {
    let mut harness = Harness::new(version);
    // All producers that have had the id, oldest first.
    let mut given = vec![harness.take_over()];
    // How each transaction was decided, by the producer of its markers.
    let mut decided: BTreeMap<Producer, bool> = BTreeMap::new();
    for step in steps {
        let who = |back: usize| given[given.len().saturating_sub(1 + back)];
        let newest = *given.last().unwrap();
        match step {
            Step::TakeOver => given.extend(harness.init(None)),
            Step::Renew(back) => given.extend(harness.init(Some(who(back)))),
            Step::Add(back, partition) => {
                if harness.add(who(back), &[partition]).is_ok() {
                    assert_eq!(who(back), newest, "a fenced producer added a partition");
                }
            }
            Step::End(back, commit) => {
                let before = harness.endings.len();
                let ended = harness.end(who(back), commit);
                if harness.endings.len() > before {
                    assert_eq!(who(back), newest, "a fenced producer ended a transaction");
                }
                if let (Ok(next), TransactionVersion::EpochBump) = (ended, version) {
                    given.push(next);
                }
            }
            Step::Markers => harness.mark_all(),
            Step::Pass(ms) => harness.pass(ms),
            Step::FailOver => {
                let before = harness.described();
                harness.fail_over();
                assert_eq!(harness.described(), before, "the log knows less than its coordinator");
            }
        }
        // Without an epoch bump, the next transaction's markers have the same producer and epoch.
        decided.retain(|producer, _| harness.endings.iter().any(|one| one.producer == *producer));
        for ending in &harness.endings {
            let known = decided.entry(ending.producer).or_insert(ending.commit);
            assert_eq!(*known, ending.commit, "a transaction was decided twice");
        }
        let described = harness.described();
        let is_ending = matches!(described.state, PrepareCommit | PrepareAbort);
        assert_eq!(is_ending, !harness.endings.is_empty(), "{described:?}");
        assert!(described.producer.epoch >= 0);
        let open = matches!(described.state, Ongoing) || is_ending;
        assert!(open || described.partitions.is_empty(), "{described:?}");
    }
    // No history blocks the next producer permanently.
    let last = harness.take_over();
    harness.add(last, &[0]).unwrap();
    assert_eq!(harness.transactions.describe(ID).unwrap().state, Ongoing);
}

proptest! {
    #[test]
    fn only_the_newest_producer_writes_and_no_outcome_changes(steps in steps()) {
        run(TransactionVersion::EpochBump, steps.clone());
        run(TransactionVersion::Classic, steps);
    }
}
