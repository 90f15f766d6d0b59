//! Names the features of a run, and finds the pairs that no run has combined.

use std::collections::BTreeMap;

use odeon_tests::damage::Damage;

use super::faults::Fault;
use super::operator::{Action, MODES};
use super::rounds::Round;
use super::setup::{Racks, Setup};
use super::topics::{COMPACTED, EXPIRY, MIN_ISR, PAGE_CACHE, RETENTION, Safety, TIERED, UNCLEAN};

/// Every feature, and whether a run has it. Names with the same text before `=` exclude each other.
pub type Features = BTreeMap<String, bool>;

/// The features of a run with these actions and faults.
pub fn of(setup: &Setup, actions: &[Action], faults: &[Fault]) -> Features {
    let plain = || setup.topics.iter().filter(|topic| topic.is_plain);
    let has = |setting| plain().any(|topic| topic.configs.contains(&setting));
    let has_damage = setup.rounds.contains(&Round::Damage);
    let fixed = [
        ("nodes=1", setup.nodes == 1),
        ("nodes=2", setup.nodes == 2),
        ("nodes=3-4", (3..=4).contains(&setup.nodes)),
        ("nodes=5-7", setup.nodes >= 5),
        ("voters=1", setup.voters == 1),
        ("voters=3-5", setup.voters > 1),
        ("racks=none", setup.racks == Racks::None),
        ("racks=some", setup.racks == Racks::Some),
        ("racks=all", setup.racks == Racks::All),
        ("journal=on", setup.has_journal),
        ("journal=off", !setup.has_journal),
        ("tombstones=short", setup.has_short_retention),
        ("tombstones=long", !setup.has_short_retention),
        ("two-directories", setup.log_dirs.contains(',')),
        ("excluded-node", setup.excluded.is_some()),
        ("overlaps", setup.has_overlaps),
        ("lost-rack", setup.lost_node.is_some()),
        ("limits", setup.has_limits),
        ("slow-links", setup.latency_ms >= 20),
        ("fast-elections", setup.election_ms < 1_000),
        ("transactions", setup.has_transactions),
        ("groups", setup.has_groups),
        ("queue", setup.has_queue),
        ("redundant", setup.topics[0].safety == Safety::Redundant),
        ("min-isr-1", has((MIN_ISR, "1"))),
        ("min-isr-3", has((MIN_ISR, "3"))),
        ("unclean", has(UNCLEAN)),
        ("page-cache", has(PAGE_CACHE)),
        ("compaction", has(COMPACTED)),
        ("retention", has(RETENTION)),
        ("retention-by-time", has(EXPIRY)),
        ("bandwidth", setup.bandwidth.is_some()),
        ("separate-controllers", setup.separate_controllers > 0),
        ("busy", setup.pause_ms < 800 && setup.value_bytes > 20),
        (
            "damage=lost-segment",
            has_damage && setup.aims_at_segment && setup.damage == Damage::DeleteFile,
        ),
        ("damage=rollback", has_damage && setup.damage == Damage::RollBackAll),
        ("stale-majority", has_damage && setup.has_stale_majority),
        ("tiering", has(TIERED)),
    ];
    let mut all = Features::from(fixed.map(|(name, is_on)| (name.to_owned(), is_on)));
    all.extend(
        [1, 2, 3].map(|count| {
            (format!("replicas-{count}"), plain().any(|topic| topic.replicas == count))
        }),
    );
    all.extend(MODES.map(|mode| (format!("balancer={mode}"), mode == setup.balancer_mode)));
    all.extend(Round::ALL.map(|one| (format!("{one:?}"), setup.rounds.contains(&one))));
    all.extend(Action::ALL.map(|one| (format!("{one:?}"), actions.contains(&one))));
    all.extend(Fault::ALL.map(|one| (format!("{one:?}"), faults.contains(&one))));
    all
}

/// Counts the pairs of features that have met in a run, and lists the others.
pub fn report(runs: &[&Features]) -> String {
    let names = Vec::from_iter(runs.iter().take(1).flat_map(|run| run.keys()));
    let (mut met, mut pairs, mut lines) = (0, 0, String::new());
    for (at, one) in names.iter().enumerate() {
        let mut others = Vec::from_iter(names[..at].iter().map(|other| other.as_str()));
        others.retain(|other| other.split('=').next() != one.split('=').next());
        let count = others.len();
        others.retain(|other| !runs.iter().any(|run| run[*one] && run[*other]));
        pairs += count;
        met += count - others.len();
        if !others.is_empty() {
            lines += &format!("\n  {one} never met {}", others.join(", "));
        }
    }
    format!("{met} of {pairs} pairs of features have met{lines}")
}

#[test]
fn the_report_lists_the_pairs_that_could_meet_and_did_not() {
    let run = |on: [bool; 3]| {
        Features::from_iter(["a=1", "a=2", "b"].map(str::to_owned).into_iter().zip(on))
    };
    let text = report(&[&run([true, false, true]), &run([false, true, false])]);
    assert_eq!(text, "1 of 2 pairs of features have met\n  b never met a=2");
}
