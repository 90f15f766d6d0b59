//! Calls: their attempts, their limits, and the one command with the result.

use std::collections::BTreeSet;

use super::*;
use crate::engine::Stores;
use crate::{Attempt, Call, CallError, HOUR, MINUTE, RetryAfter, SECOND};
use odeon_streams_pending::{Query, Selection};

/// The result is added to the note, and emits a record. A failure adds `R` or `U`, and `>x` makes the call `x`.
pub(super) const FETCH: Call<Note, String, String> =
    Call::new("fetch", |_, result: Result<String, _>| match result {
        Ok(text) if text.starts_with('>') => vec![Fetch(text[1..].into())],
        Ok(text) => {
            text.chars().map(|letter| Add(letter, 1)).chain([Emit("out".into(), 0)]).collect()
        }
        Err(CallError::Rejected(_)) => add('R'),
        Err(_) => add('U'),
    })
    .attempts(3)
    .concurrency(4)
    .backoff(Duration::from_millis(100), Duration::from_millis(100));

pub(super) fn complete(driver: &mut Driver, result: Result<&str, CallError>) -> Vec<Attempt> {
    let mut attempts = Vec::new();
    let run = |_, attempt| {
        attempts.push(attempt);
        Ok(result.clone()?.to_owned())
    };
    driver.complete_calls(&FETCH, run).unwrap();
    attempts
}

fn fetching() -> Driver {
    let mut driver = start();
    ask(&mut driver, "a", &[Fetch("f".into())]).unwrap();
    driver
}

fn outage() -> Result<&'static str, CallError> {
    Err(CallError::OutcomeUnknown("down".into()))
}

#[test]
fn attempts_keep_their_key_count_and_backoff_through_crashes_and_end_with_one_command() {
    let (mut driver, mut keys) = (fetching(), BTreeSet::new());
    for number in 1..=3 {
        driver.crash().unwrap();
        let [attempt] = complete(&mut driver, outage()).try_into().unwrap();
        assert_eq!(attempt.number, number);
        keys.insert(attempt.idempotency_key);
        driver.crash().unwrap();
        driver.advance_wall_clock(ms(50)).unwrap();
        assert_eq!(complete(&mut driver, Ok("early")), []);
        driver.advance_wall_clock(ms(50)).unwrap();
    }
    assert_eq!((keys.len(), complete(&mut driver, Ok("late"))), (1, vec![]));
    assert_eq!(ask(&mut driver, "a", &[]).unwrap(), "U");
    assert_eq!(driver.counters().failed_attempts, 3);
}

#[test]
fn a_rejection_the_deadline_and_a_result_that_is_too_large_each_end_the_call() {
    let large = "x".repeat(100_000);
    let rejected = Err(CallError::Rejected("no".into()));
    for (result, wait, expected) in
        [(rejected, 0, "R"), (outage(), 12, "U"), (Ok(&*large), 0, "U"), (Ok("ok"), 0, "ok")]
    {
        let mut driver = fetching();
        complete(&mut driver, result);
        driver.advance_wall_clock(wait * HOUR + ms(100)).unwrap();
        driver.crash().unwrap();
        assert_eq!(complete(&mut driver, Ok("again")), []);
        assert_eq!(ask(&mut driver, "a", &[]).unwrap(), expected);
    }
}

#[test]
fn no_attempt_starts_before_its_commit_and_a_lost_result_is_fetched_again() {
    let mut driver = start();
    driver.pause();
    call(&mut driver, request("1", "a", &[Fetch("f".into())], 0));
    driver.crash().unwrap();
    assert_eq!(complete(&mut driver, Ok("0")), []);
    driver.resume().unwrap();
    driver.pause();
    let first = complete(&mut driver, Ok("1"));
    driver.crash().unwrap();
    driver.resume().unwrap();
    assert_eq!(complete(&mut driver, Ok("2")), first);
    assert_eq!(ask(&mut driver, "a", &[]).unwrap(), "2");
}

#[test]
fn calls_beyond_the_concurrency_wait_and_each_has_its_own_key() {
    let (mut driver, mut keys) = (start(), BTreeSet::new());
    ask(&mut driver, "a", &vec![Fetch("f".into()); 38]).unwrap();
    for expected in [[4; 9].as_slice(), &[2, 0]].concat() {
        let attempts = complete(&mut driver, Ok("x"));
        assert_eq!(attempts.len(), expected);
        keys.extend(attempts.into_iter().map(|attempt| attempt.idempotency_key));
    }
    assert_eq!((keys.len(), ask(&mut driver, "a", &[]).unwrap().len()), (38, 38));
}

#[test]
fn a_call_must_be_declared_once() {
    let bare = Durable::<Note>::new("n");
    let error = Driver::new(bare.topology().unwrap()).ask(&bare, "a", vec![Fetch("f".into())]);
    assert!(error.unwrap_err().to_string().contains("not declared"));
    let twice = notes().service(&FETCH, async |argument, _| Ok(argument));
    assert!(twice.topology().unwrap_err().to_string().contains("declared twice"));
}

/// An operator's request for the call with this sequence number, which was made at time 0.
fn control(action: &'static str, actor: &str, sequence: u8) -> RawRecord {
    let row = [&b"\x82\0\0\0\x05fetch"[..], &[0; 15], &[sequence]].concat();
    RawRecord {
        headers: vec![RecordHeader::new("odeon-skip", "0"), RecordHeader::new(action, row)],
        ..RawRecord::new(Some(actor.as_bytes()), None, 0)
    }
}

#[test]
fn other_actors_get_the_next_slots_behind_a_backlog_also_after_a_restart() {
    let mut driver = Driver::new(notes().partitions(1).topology().unwrap());
    for (actor, count) in [("big", 99), ("b", 1), ("c", 1)] {
        ask(&mut driver, actor, &vec![Fetch("f".into()); count]).unwrap();
    }
    driver.crash().unwrap();
    let attempts = complete(&mut driver, Ok(""));
    let mut actors = Vec::from_iter(attempts.iter().map(|one| one.key::<String>().unwrap()));
    actors.sort();
    assert_eq!(actors, ["b", "big", "big", "c"]);
}

#[test]
fn a_call_that_crashes_its_host_backs_off_and_concurrent_calls_succeed() {
    let mut driver = Driver::new(notes().partitions(1).topology().unwrap());
    for (actor, argument) in [("a", "poison"), ("a", "f"), ("b", "f"), ("c", "f")] {
        ask(&mut driver, actor, &[Fetch(argument.into())]).unwrap();
    }
    let mut deaths = 0;
    for step in [SECOND; 120].into_iter().chain([MINUTE; 12 * 60]) {
        let mut dies = false;
        driver.pause();
        let run = |argument: String, attempt: Attempt| {
            assert_eq!(attempt.number, 1);
            dies |= argument == "poison";
            Ok(argument)
        };
        driver.complete_calls(&FETCH, run).unwrap();
        if dies {
            deaths += 1;
            driver.crash().unwrap();
        }
        driver.resume().unwrap();
        driver.advance_wall_clock(step).unwrap();
    }
    assert!((10..=17).contains(&deaths), "{deaths}");
    assert!(driver.counters().interrupted_attempts > deaths);
    let notes = ["a", "b", "c"].map(|actor| ask(&mut driver, actor, &[]).unwrap());
    assert_eq!(notes, ["fU", "f", "f"]);
}

#[test]
fn a_cancelled_call_is_rejected_only_if_no_attempt_can_have_started() {
    for (crashes, expected) in [(false, "RUUUUR"), (true, "UUUUUU")] {
        // Every result fills a bundle.
        let mut driver = start().configure(|config| config.bundle_bytes = 20);
        let calls = Vec::from_iter((1..=6).map(|number| Fetch(number.to_string())));
        ask(&mut driver, "a", &calls).unwrap();
        if crashes {
            driver.crash().unwrap();
        }
        ask(&mut driver, "a", &[Abort(None), Reject]).unwrap_err();
        ask(&mut driver, "b", &[Abort(None)]).unwrap();
        ask(&mut driver, "a", &[Abort(Some("6".into()))]).unwrap();
        assert_eq!(ask(&mut driver, "a", &[]).unwrap(), expected[..1]);
        ask(&mut driver, "a", &[Abort(None), Abort(None)]).unwrap();
        assert_eq!(complete(&mut driver, Ok("late")), []);
        assert_eq!(ask(&mut driver, "a", &[]).unwrap(), expected);
    }
    let mut driver = start();
    ask(&mut driver, "a", &[Fetch("1".into()), Abort(None), Fetch("2".into())]).unwrap();
    driver.complete_calls(&FETCH, |argument, _| Ok(argument)).unwrap();
    assert_eq!(ask(&mut driver, "a", &[]).unwrap(), "R2");
}

#[test]
fn a_cancelled_call_is_not_rejected_if_a_lost_cluster_may_have_handled_its_command() {
    let steps = || vec![Fetch("f".into()), Abort(None)];
    let mut driver = start();
    driver.pause();
    ask(&mut driver, "in backup", &steps()).unwrap_err();
    driver.crash().unwrap();
    driver.resume().unwrap();
    call(&mut driver, request("1", "with id", &steps(), 0));
    ask(&mut driver, "timer", &[Timer('t', 1, steps()), Send("sent".into(), steps())]).unwrap();
    ask(&mut driver, "new", &steps()).unwrap();
    driver.advance_wall_clock(SECOND).unwrap();
    let results = ["in backup", "with id", "timer", "sent", "new"]
        .map(|actor| ask(&mut driver, actor, &[]).unwrap());
    assert_eq!(results, ["U", "U", "U", "U", "R"]);
}

#[test]
fn unread_commands_delay_an_attempt_for_at_most_half_of_its_deadline() {
    let topology = notes().partitions(1).topology().unwrap();
    let counts = topology.partition_counts(&|_| Some(1)).unwrap();
    let (task, stores) = (counts.tasks().next().unwrap(), stores_of_format_11());
    let half = crate::time::millis(6 * HOUR);
    for last in [(9, 1, 1), (8, half, 1)] {
        let mut engine = Engine::new(&topology, task, &counts, [], Default::default());
        engine.actors().calls.start_at(9);
        for (offset, now, attempts) in [(8, 0, 0), last] {
            engine.set_position(0, offset, true);
            engine.process(&stores, now, 9).unwrap();
            assert_eq!(engine.actors().work.started.len(), attempts);
            assert_eq!(engine.next_wakeup(), (attempts == 0).then_some(half));
        }
    }
}

#[test]
fn an_operator_retries_and_cancels_a_call_and_a_repeated_request_does_nothing() {
    for action in ["odeon-cancel", "odeon-discard"] {
        let mut driver = fetching();
        complete(&mut driver, outage());
        for (action, sequence, attempts) in [(action, 2, 0), ("odeon-retry", 1, 1), (action, 1, 0)]
        {
            for _repeat in 0..2 {
                call(&mut driver, control(action, "a", sequence));
            }
            assert_eq!(complete(&mut driver, outage()).len(), attempts);
        }
        assert_eq!(ask(&mut driver, "a", &[]).unwrap(), "U");
        assert_eq!(driver.counters().dead_letters, 0);
    }
}

#[test]
fn a_rejection_and_a_retry_delay_count_inside_any_wrapper() {
    #[derive(Debug, thiserror::Error)]
    enum Own {
        #[error("the gateway failed")]
        Source(#[source] BoxError),
        #[error(transparent)]
        Transparent(BoxError),
    }
    let wrappers: [fn(BoxError) -> BoxError; 4] = [
        |error| error,
        |error| std::io::Error::other(error).into(),
        |error| Own::Source(error).into(),
        |error| Own::Transparent(error).into(),
    ];
    for wrap in wrappers {
        for (error, expected) in [
            (CallError::Rejected("no".into()).into(), "R"),
            (crate::Reject::because("no"), "R"),
            (RetryAfter::because(MINUTE, "busy"), "due"),
        ] {
            let (mut driver, mut error) = (fetching(), Some(wrap(error)));
            driver.complete_calls(&FETCH, |_, _| Err(error.take().unwrap())).unwrap();
            driver.crash().unwrap();
            for (wait, result) in [(MINUTE - ms(1), "early"), (ms(1), "due")] {
                driver.advance_wall_clock(wait).unwrap();
                complete(&mut driver, Ok(result));
            }
            assert_eq!(ask(&mut driver, "a", &[]).unwrap(), expected);
        }
    }
}

#[test]
fn a_rate_limit_needs_an_attempt_and_a_period_of_at_most_a_day() {
    for (attempts, period) in [(0, SECOND), (1, Duration::ZERO), (1, Duration::MAX)] {
        let call = FETCH.rate_limit(attempts, period);
        let notes = Durable::<Note>::new("n").service(&call, async |text, _| Ok(text));
        assert!(notes.topology().unwrap_err().to_string().contains("rate limit"));
    }
}

/// Starts a host at a time, whose attempts fail. Returns those, and the rows and records that it has written.
fn host(
    notes: Durable<Note>,
    (stores, now): (&mut MemoryStores, i64),
    record: Option<RawRecord>,
) -> (Vec<Attempt>, Vec<String>) {
    let topology = notes.partitions(1).topology().unwrap();
    let counts = topology.partition_counts(&|_| Some(1)).unwrap();
    let task = counts.tasks().next().unwrap();
    let mut engine = Engine::new(&topology, task, &counts, [], Default::default());
    let input = |RawRecord { key, value, headers, .. }| Input {
        offset: now,
        timestamp: now,
        key,
        value,
        headers,
    };
    engine.push(0, record.map(input));
    let (mut attempts, mut written) = (Vec::new(), Vec::new());
    loop {
        engine.process(stores, now, 9).unwrap();
        let Sealed::Bundle(bundle) = engine.seal(stores, now).unwrap() else {
            return (attempts, written);
        };
        stores.apply(&bundle);
        let timers = bundle.changes.iter().filter(|changes| changes.store == 1);
        written.extend(timers.flat_map(|changes| &changes.rows).map(|row| {
            let row = [&row.key[..], b"=", row.value.as_deref().unwrap_or(b"-")].concat();
            row.escape_ascii().to_string().replace(r"\x00", ".")
        }));
        written.extend(bundle.outputs().map(|output| {
            let topic = &topology.description().topics[output.topic].name;
            format!("{topic} {}", String::from_utf8_lossy(output.value.unwrap()))
        }));
        for started in bundle.actors.started.clone() {
            attempts.push(started.attempt.clone());
            let error = RetryAfter::because(ms(100), "down");
            engine.actors().ended.push((started, Err(error)));
        }
    }
}

/// The stores with a call that has failed once on 0.1.2.
fn stores_of_format_11() -> MemoryStores {
    let mut stores = MemoryStores::default();
    let row =
        b"\x87\xa5actor\xc4\x01a\xa8argument\xa3\"f\"\xa7headers\x90\xafidempotency_key\xa3old\
                \xacrequested_at\0\xa8failures\x01\xaalast_error\xa1e";
    stores.put(1, control("", "a", 1).headers[1].value.as_ref().unwrap(), Some(row));
    stores.put(1, b"\x83", Some(b"\x83\xa8sequence\x01\xa4held\0\xa5calls\x01"));
    stores
}

#[test]
fn a_call_of_format_11_keeps_its_key_and_a_failure_writes_only_its_progress_in_format_14() {
    let mut stores = stores_of_format_11();
    stores.put(1, b"\x84orphan", Some(b""));
    let (attempts, written) = host(notes(), (&mut stores, 0), None);
    assert_eq!((&*attempts[0].idempotency_key, attempts[0].number), ("old", 2));
    let progress = |fields| {
        let rest = r"\xadinterruptions.\xa5waits\xc0\xa9cancelled\xc0";
        format!(r"\x84...\x05fetch...............\x01=\x87{fields}{rest}")
    };
    let expected = [
        progress(r"\xa3due.\xaais_running\xc3\xa8failures\x01\xaalast_error\xa1e"),
        r"\x84orphan=-".to_owned(),
        progress(r"\xa3dued\xaais_running\xc2\xa8failures\x02\xaalast_error\xa4down"),
    ];
    assert_eq!(written, expected);
}

fn listed(stores: &MemoryStores, max_bytes: usize) -> Selection {
    let (mut selection, query) = (Selection::default(), Query { max_bytes, ..Query::default() });
    for (key, row) in stores.scan(1, &[], None, 99).unwrap() {
        selection.apply(&query, &key, Some(&row)).unwrap();
    }
    selection
}

#[test]
fn an_undeclared_call_is_listed_with_its_reason_and_ends_on_another_host_or_as_a_dead_letter() {
    let (mut stores, bare) = (stores_of_format_11(), || Durable::<Note>::new("n"));
    host(bare(), (&mut stores, 1), Some(control("odeon-cancel", "a", 1)));
    assert!(listed(&stores, 9).has_overflowed);
    let item = listed(&stores, 9999).items.pop_first().unwrap().1.to_json();
    assert_eq!(item["reason"], "its call fetch waits for a host that declares it");
    assert!(item["state"] == "waiting" && item["cancelled"] == true);
    for (notes, record, expected) in [
        (notes(), None, r#"n-commands [{"Add":["U",1]}]"#),
        (bare(), Some(control("odeon-discard", "a", 1)), r#"n-dead-letters "f""#),
    ] {
        let mut stores = stores.clone();
        let (attempts, written) = host(notes, (&mut stores, 2), record);
        assert_eq!((attempts, stores.rows(1)), (vec![], 1));
        assert_eq!(written.last().unwrap(), expected);
    }
}
