//! Idempotency keys: a replay gives each call its old key, and different calls have different keys.

use std::collections::{BTreeMap, BTreeSet};

use super::calls::FETCH;
use super::*;

fn fetch(argument: &str) -> Step {
    Fetch(argument.into())
}

fn tell(key: &str, steps: &[Step], time: i64) -> RawRecord {
    RawRecord { headers: Vec::new(), ..request("", key, steps, time) }
}

/// Handles stored commands, and returns the key for each argument. Each round has its delay, whether the host crashes,
/// and whether first attempts fail.
fn keys(commands: &[RawRecord], rounds: &[(u64, bool, bool)]) -> BTreeMap<String, String> {
    let (mut driver, mut keys) = (start(), BTreeMap::new());
    driver.pause();
    for command in commands {
        driver.send_raw("n-commands", command.clone()).unwrap();
    }
    for &(delay, crashes, fails) in rounds.iter().chain(&[(60_000, false, false); 12]) {
        driver.advance_wall_clock(ms(delay)).unwrap();
        driver.resume().unwrap();
        if crashes {
            driver.crash().unwrap();
        }
        let run = |argument: String, attempt: crate::Attempt| {
            let key = keys.entry(argument.clone()).or_insert(attempt.idempotency_key.clone());
            assert_eq!(*key, attempt.idempotency_key);
            match argument.strip_prefix('>') {
                _ if fails && attempt.number == 1 => Err("down".into()),
                Some(_) => Ok(argument),
                None => Ok(String::new()),
            }
        };
        driver.complete_calls(&FETCH, run).unwrap();
    }
    keys
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_replay_with_other_failures_gives_the_same_keys_also_after_results_timers_sends_and_forwarding(
        rounds in prop::collection::vec((0..200_u64, any::<bool>(), any::<bool>()), 1..8),
    ) {
        let commands = Vec::from_iter(["a", "b"].into_iter().flat_map(|actor| {
            let call = |name| fetch(&format!("{name} of {actor}"));
            let send = |name| Send("c".into(), vec![call(name)]);
            let timer = Timer('t', 5, vec![call("timer"), Timer('t', 5, vec![send("late")])]);
            let steps = [call("first"), call(">>chain"), timer, send("one"), send("two")];
            let placed = |partition, name| RawRecord { partition: Some(partition), ..tell(actor, &[call(name)], 0) };
            [tell(actor, &steps, 0), placed(0, "left"), placed(1, "right")]
        }));
        let first = keys(&commands, &[]);
        prop_assert_eq!(BTreeSet::from_iter(first.values()).len(), 20);
        prop_assert_eq!(keys(&commands, &rounds), first);
    }
}

#[test]
fn a_request_id_identifies_a_command_at_any_position_but_an_offset_or_a_content_does_not() {
    let key = |commands: &[RawRecord]| keys(commands, &[])["f"].clone();
    let (steps, longer, other) = ([fetch("f")], [fetch("f"), Delete], || tell("a", &[], 0));
    let with_id = key(&[request("1", "a", &steps, 0)]);
    assert_eq!(with_id, "dfb1a9d9-21f6-4f6e-aa40-ce8d3a2003fd");
    assert_eq!(with_id, key(&[other(), request("1", "a", &longer, 9)]));
    let different = BTreeSet::from([
        with_id,
        key(&[request("2", "a", &steps, 0)]),
        key(&[request("1", "b", &steps, 0)]),
        key(&[tell("a", &steps, 0)]),
        key(&[tell("a", &steps, 1)]),
        key(&[tell("a", &longer, 0)]),
        key(&[other(), tell("a", &steps, 0)]),
    ]);
    assert_eq!(different.len(), 7);
}

#[test]
fn a_command_that_was_held_gives_the_key_that_it_would_have_given_immediately() {
    let marked = |name: &'static str, value: &'static str| RawRecord {
        headers: vec![RecordHeader::new(name, value)],
        value: Some("unknown".into()),
        ..tell("a", &[], 0)
    };
    let command = || tell("a", &[fetch("f")], 0);
    let held = keys(&[marked("odeon-hold", ""), command(), marked("odeon-skip", "1")], &[]);
    assert_eq!(held["f"], keys(&[tell("a", &[], 0), command()], &[])["f"]);
}
