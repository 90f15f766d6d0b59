//! Durable actors on the driver: atomic commands, request ids, timers, invalid input and the stored format.

mod call_keys;
mod calls;
mod defaults;
mod receipts;
mod releases;
mod replies;
mod rollbacks;

use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use self::Step::*;
use super::*;
use crate::engine::{Engine, Input, MemoryStores, Sealed};
use crate::{
    AskError, BoxError, DAY, Durable, DurableActor, Effects, Error, RawRecord, RecordHeader,
};

/// An actor whose command is a list of steps. It replies with its text.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Note(String);

#[derive(Clone, Serialize, Deserialize)]
enum Step {
    Add(char, usize),
    Emit(String, usize),
    Send(String, Vec<Step>),
    Timer(char, u64, Vec<Step>),
    Cancel(char),
    Delete,
    Reject,
    Panic,
    /// Adds the value of a header of the command.
    Read(String),
    Set(String, String),
    Fetch(String),
    /// Cancels the calls with an argument, or all.
    Abort(Option<String>),
    SendNan,
    Number(f64),
}

impl DurableActor for Note {
    type Key = String;
    type Command = Vec<Step>;
    type Reply = String;

    fn handle(
        &mut self,
        steps: Vec<Step>,
        effects: &mut Effects<'_, Self>,
    ) -> Result<String, BoxError> {
        for step in steps {
            match step {
                Add(letter, count) => self.0 += &letter.to_string().repeat(count),
                Emit(topic, bytes) => {
                    effects.emit(&text(&topic), effects.key().clone(), "e".repeat(bytes))
                }
                Send(to, steps) => effects.send(to, steps),
                Timer(name, delay, steps) => effects.set_timer(&name.to_string(), ms(delay), steps),
                Cancel(name) => effects.cancel_timer(&name.to_string()),
                SendNan => effects.send("b", vec![Number(f64::NAN)]),
                Number(number) => self.0 += &number.to_string(),
                Delete => effects.delete(),
                Reject => return Err("no".into()),
                Panic => panic!("boom"),
                Read(name) => self.0 += effects.header(&name).unwrap_or("-"),
                Set(name, value) => effects.set_header(&name, value),
                Abort(None) => effects.cancel_calls(&calls::FETCH),
                Abort(Some(argument)) => effects.cancel_call(&calls::FETCH, argument),
                Fetch(argument) => effects.call(&calls::FETCH, argument),
            }
        }
        Ok(self.0.clone())
    }
}

fn notes() -> Durable<Note> {
    Durable::new("n")
        .partitions(2)
        .output(&text("out"))
        .service(&calls::FETCH, async |_, _| unreachable!())
}

fn start() -> Driver {
    Driver::new(notes().topology().unwrap())
}

fn ask(driver: &mut Driver, key: &str, steps: &[Step]) -> Result<String, AskError> {
    driver.ask(&notes(), key, steps.to_vec())
}

fn add(letter: char) -> Vec<Step> {
    vec![Add(letter, 1)]
}

fn request(id: &str, key: &str, steps: &[Step], time: i64) -> RawRecord {
    RawRecord {
        headers: vec![
            RecordHeader::new("reply-to", "0:t"),
            RecordHeader::new("request-id", id.to_owned()),
        ],
        ..RawRecord::new(Some(key.as_bytes()), Some(&serde_json::to_vec(steps).unwrap()), time)
    }
}

fn call(driver: &mut Driver, record: RawRecord) -> String {
    driver.send_raw("n-commands", record).unwrap();
    driver.values(&text("n-replies")).unwrap().concat()
}

fn all_effects() -> Vec<Step> {
    vec![Add('x', 1), Emit("out".into(), 1), Send("b".into(), add('s')), Timer('t', 5, add('t'))]
}

#[test]
fn state_records_timers_and_the_reply_are_committed_once_across_a_crash() {
    let mut driver = start();
    driver.pause();
    call(&mut driver, request("1", "a", &all_effects(), 0));
    driver.crash().unwrap();
    assert_eq!(read(&mut driver, &text("n-replies")), NOTHING);
    driver.resume().unwrap();
    assert_eq!(read(&mut driver, &text("n-replies")), [r#"0:t={"ok":"x"}"#]);
    for (wait, expected) in [(4, "x"), (1, "xt"), (9, "xt")] {
        driver.crash().unwrap();
        driver.advance_wall_clock(ms(wait)).unwrap();
        assert_eq!(ask(&mut driver, "a", &[]).unwrap(), expected);
    }
    assert_eq!(ask(&mut driver, "b", &[]).unwrap(), "s");
    assert_eq!(read(&mut driver, &text("out")), ["a=e"]);
}

#[test]
fn a_command_that_fails_has_no_effect_and_reports_why() {
    for (ending, reason, dead_letters) in [
        (vec![Delete, Reject], "rejected the command: no", 0),
        (vec![Panic], "panicked: boom", 1),
        (vec![Add('x', 1 << 20)], "the actor's state is too large", 1),
        (vec![Add('\0', 200_000)], "the reply is too large", 1),
        (
            vec![Timer('t', 1, vec![Read("r".repeat(1 << 20))])],
            r#"the command of timer "t" is too large"#,
            1,
        ),
        (vec![Send("b".into(), vec![Read("r".repeat(1 << 20))])], "the command is too large", 1),
        (vec![Emit("out".into(), 1 << 20)], "topic out takes", 1),
        (vec![Emit("out".into(), 1 << 19); 33], "effects take more", 1),
        (vec![Emit("n-state-changelog".into(), 1)], "not declared", 1),
        (vec![Send("k".repeat(4097), vec![])], "4097 bytes", 1),
        (vec![SendNan], "cannot be read back", 1),
        (vec![Fetch("f".repeat(1 << 20))], "call fetch is too large", 1),
        (vec![Set("request-id".into(), "1".into())], "cannot set", 1),
    ] {
        let mut driver = start();
        ask(&mut driver, "a", &add('a')).unwrap();
        let steps = [all_effects(), vec![Fetch("f".into())], ending].concat();
        let error = ask(&mut driver, "a", &steps).unwrap_err();
        assert_eq!(calls::complete(&mut driver, Ok("")), []);
        assert!(error.to_string().contains(reason), "{error}");
        driver.advance_wall_clock(DAY).unwrap();
        assert_eq!(driver.rows("state").unwrap(), [("a".to_owned(), Note("a".into()))]);
        assert_eq!(read(&mut driver, &text("out")), NOTHING);
        assert_eq!(driver.counters().dead_letters, dead_letters, "{reason}");
    }
}

#[test]
fn a_repeated_id_gets_the_first_outcome_until_both_clocks_pass_its_retention() {
    let (mut driver, day) = (start(), 86_400_000);
    let retry = |driver: &mut Driver, time| call(driver, request("1", "a", &add('x'), time));
    assert_eq!(retry(&mut driver, 0), r#"{"ok":"x"}"#);
    for steps in [vec![Reject], add('y')] {
        assert_eq!(call(&mut driver, request("2", "a", &steps, 0)), r#"{"rejected":"no"}"#);
    }
    for other in ["b", "c", "d"] {
        assert_eq!(call(&mut driver, request("1", other, &add('z'), 0)), r#"{"ok":"z"}"#);
    }
    driver.crash().unwrap();
    assert_eq!(retry(&mut driver, 9 * day), r#"{"ok":"x"}"#);
    driver.advance_wall_clock(9 * DAY).unwrap();
    assert_eq!(retry(&mut driver, day - 1), r#"{"ok":"x"}"#);
    assert_eq!(retry(&mut driver, day), r#"{"ok":"xx"}"#);
}

#[test]
fn a_timer_can_set_itself_again_and_cancel_or_postpone_others_that_are_due() {
    let mut driver = start();
    let first = vec![Add('a', 1), Timer('a', 0, add('A')), Cancel('b'), Timer('c', 2, add('C'))];
    let replaced = Timer('a', 1, add('!'));
    ask(
        &mut driver,
        "k",
        &[replaced, Timer('a', 5, first), Timer('b', 5, add('b')), Timer('c', 5, add('c'))],
    )
    .unwrap();
    for (wait, expected) in [(5, "a"), (1, "aA"), (1, "aAC"), (99, "aAC")] {
        driver.advance_wall_clock(ms(wait)).unwrap();
        assert_eq!(ask(&mut driver, "k", &[]).unwrap(), expected);
    }
}

#[test]
fn timers_that_do_not_fit_into_one_commit_all_fire_in_order() {
    let mut driver = start().configure(|config| config.bundle_bytes = 500);
    ask(
        &mut driver,
        "k",
        &Vec::from_iter(('a'..='z').map(|name| Timer(name, name.into(), add(name)))),
    )
    .unwrap();
    driver.advance_wall_clock(DAY).unwrap();
    assert_eq!(ask(&mut driver, "k", &[]).unwrap(), String::from_iter('a'..='z'));
}

#[test]
fn after_downtime_a_timer_comes_between_the_commands_before_and_after_its_due_time() {
    for bundle_bytes in [1, 1 << 20] {
        let mut driver = start().configure(|config| config.bundle_bytes = bundle_bytes);
        let timers = [Timer('1', 10, add('!')), Timer('2', 10, add('2')), Timer('3', 20, add('3'))];
        ask(&mut driver, "a", &timers).unwrap();
        driver.pause();
        for (wait, steps) in [(9, vec![Add('a', 1), Cancel('1')]), (2, add('b'))] {
            driver.advance_wall_clock(ms(wait)).unwrap();
            driver.send(&notes().commands(), "a".to_owned(), steps).unwrap();
        }
        driver.advance_wall_clock(DAY).unwrap();
        driver.crash().unwrap();
        driver.resume().unwrap();
        assert_eq!(driver.get("state", &"a".to_owned()).unwrap(), Some(Note("a2b3".into())));
        assert_eq!(driver.counters().processed, 3, "ticks are not counted");
    }
}

#[test]
fn a_command_in_another_partition_is_forwarded_to_its_actor() {
    let mut driver = start().topic_partitions("n-commands", 5);
    for partition in 0..5 {
        let record = RawRecord {
            partition: Some(partition),
            ..request(&partition.to_string(), "a", &add('x'), 0)
        };
        assert_eq!(
            call(&mut driver, record),
            format!(r#"{{"ok":"{}"}}"#, "x".repeat(partition as usize + 1))
        );
    }
    assert_eq!(driver.counters().misplaced_keys, 4);
}

#[test]
fn trace_headers_and_set_headers_follow_every_effect_and_others_none() {
    let mut driver = start();
    let emit = || vec![Read("tenant".into()), Emit("out".into(), 0)];
    let steps = [
        emit(),
        vec![
            Set("tenant".into(), "2".into()),
            Send("b".into(), emit()),
            Timer('t', 1, emit()),
            Fetch("f".into()),
        ],
    ];
    let mut record = request("1", "a", &steps.concat(), 0);
    record
        .headers
        .extend([RecordHeader::new("traceparent", "p"), RecordHeader::new("tenant", "1")]);
    driver.send_raw("n-commands", record).unwrap();
    driver.crash().unwrap();
    driver.advance_wall_clock(DAY / 4).unwrap();
    let both = [RecordHeader::new("traceparent", "p"), RecordHeader::new("tenant", "2")];
    assert_eq!(calls::complete(&mut driver, Ok("r"))[0].headers, both);
    assert_eq!(driver.read_raw("n-replies").unwrap()[0].headers, both);
    let emitted = driver.read_raw("out").unwrap().into_iter().map(|record| record.headers);
    assert_eq!(Vec::from_iter(emitted), [&both[..1]; 4]);
    let notes = [("a", "12r"), ("b", "2")].map(|(key, text)| (key.to_owned(), Note(text.into())));
    assert_eq!(driver.rows("state").unwrap(), notes);
}

#[test]
fn a_failed_command_with_huge_headers_does_not_stop_its_partition() {
    let (mut driver, mut record) = (start(), request("1", "a", &[Panic], 0));
    record.headers.push(RecordHeader::new("traceparent", vec![b'x'; 1 << 20]));
    assert!(call(&mut driver, record).contains("boom"));
    assert_eq!(driver.counters().dead_letters, 1);
}

#[test]
fn a_failed_command_without_a_caller_becomes_a_dead_letter() {
    let mut driver = start();
    let steps =
        [Send("b".into(), vec![Reject]), Timer('1', 1, vec![Panic]), Timer('2', 1, add('t'))];
    ask(&mut driver, "a", &steps).unwrap();
    driver.advance_wall_clock(DAY).unwrap();
    assert_eq!(read(&mut driver, &text("n-dead-letters")), [r#"b=["Reject"]"#, r#"a=["Panic"]"#]);
    assert_eq!(ask(&mut driver, "a", &[]).unwrap(), "t");
}

#[test]
fn an_actor_that_was_only_read_or_was_deleted_has_no_row() {
    let mut driver = start();
    for (key, steps) in [("a", vec![]), ("b", add('x')), ("b", vec![Delete])] {
        ask(&mut driver, key, &steps).unwrap();
    }
    driver.crash().unwrap();
    assert_eq!(driver.rows::<String, Note>("state").unwrap(), []);
}

#[test]
fn an_invalid_command_gets_a_reply_with_the_reason() {
    let valid = || request("1", "a", &add('x'), 0);
    for (record, reason) in [
        (RawRecord { value: Some(r#"["New"]"#.into()), ..valid() }, "unknown variant `New`"),
        (RawRecord { value: None, ..valid() }, "command does not decode"),
        (RawRecord { key: None, ..valid() }, "has no key"),
        (RawRecord { key: Some(vec![0xff].into()), ..valid() }, "key does not decode"),
        (request("", "a", &[], 0), "request-id is empty"),
        (request(&"i".repeat(257), "a", &[], 0), "257 bytes"),
    ] {
        let reply = call(&mut start(), record);
        assert!(reply.starts_with(r#"{"failed":"#) && reply.contains(reason), "{reply}");
    }
}

proptest! {
    #[test]
    fn arbitrary_headers_give_either_a_reply_or_a_dead_letter(
        address in prop_oneof![any::<Vec<u8>>(), "-?[0-9]{0,11}:?.?".prop_map(String::into_bytes)],
    ) {
        let (mut driver, mut record) = (start(), request("1", "a", &[], 0));
        record.headers.push(RecordHeader::new("reply-to", address));
        let reply = call(&mut driver, record);
        prop_assert_eq!(driver.counters().dead_letters, u64::from(reply.is_empty()));
    }
}

/// Runs a new task on a command at offset 7. Returns the rows that it writes, and when it next has work.
fn run_task(stores: &mut MemoryStores) -> Result<(Vec<String>, Option<i64>), Error> {
    let topology = notes().partitions(1).id_retention(ms(2)).topology()?;
    let counts = topology.partition_counts(&|_| Some(1))?;
    let mut engine =
        Engine::new(&topology, counts.tasks().next().unwrap(), &counts, [], Default::default());
    let RawRecord { key, value, headers, .. } =
        request("i", "a", &[Add('x', 1), Timer('t', 4, vec![])], 1);
    engine.push(0, [Input { offset: 7, timestamp: 1, key, value, headers }]);
    engine.process(stores, 1, 9)?;
    let Sealed::Bundle(bundle) = engine.seal(stores, 1)? else { panic!("nothing was sealed") };
    stores.apply(&bundle);
    assert_eq!(bundle.outputs().len(), usize::from(!bundle.changes.is_empty()));
    let rows = bundle.changes.iter().flat_map(|store| &store.rows);
    let rows = rows.map(|row| {
        format!("{}={}", row.key.escape_ascii(), row.value.as_ref().unwrap().escape_ascii())
    });
    Ok((rows.map(|row| row.replace(r"\x00", ".")).collect(), engine.next_wakeup()))
}

#[test]
fn rows_keep_their_format_and_a_command_that_is_read_again_is_skipped() {
    let mut stores = MemoryStores::default();
    let expected = [
        r"a=.......\x01\xa1x",
        r".......\x05\x80...\x01at=\x91\x92\xc4\x08odeon-id\xc4$3a46f064-5d34-464a-8934-c1de64592850",
        r"\x80...\x01at=.......\x05[]",
        r".......\x03\x80...\x01ai=",
        r#"\x80...\x01ai=.......\x03{\"ok\":\"x\"}"#,
        r"\xff=.......\x07.......\x01",
    ];
    assert_eq!(run_task(&mut stores).unwrap(), (expected.map(String::from).into(), Some(5)));
    assert_eq!(run_task(&mut stores).unwrap(), (vec![], Some(5)));
}

#[test]
fn a_state_that_does_not_decode_is_left_alone() {
    let mut stores = MemoryStores::default();
    stores.put(0, b"a", Some(&[0; 9]));
    assert_eq!(run_task(&mut stores).unwrap().0, [r"\xff=.......\x07.......\x01"]);
}
