//! Releases of a program take turns on one partition: unknown fields, versions, held commands and the stored format.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::{Call, OldState, ProblemKind, Stored};

/// A partition's stores and command topic, which outlive its hosts.
#[derive(Default)]
pub(super) struct Partition {
    pub(super) stores: MemoryStores,
    offset: i64,
    pub(super) now: i64,
    pub(super) state_writes: usize,
    pub(super) dead_letters: u64,
    /// The rows of the stores `state` and `timers` that the last host wrote.
    pub(super) rows: Vec<String>,
    pub(super) problems: Vec<(ProblemKind, String)>,
}

impl Partition {
    /// Starts a host, gives it records, and returns the replies.
    pub(super) fn host<A: DurableActor>(
        &mut self,
        actors: Durable<A>,
        mut records: Vec<RawRecord>,
    ) -> Vec<Value> {
        let topology = actors.partitions(1).topology().unwrap();
        let (plan, counts) =
            (topology.description(), topology.partition_counts(&|_| Some(1)).unwrap());
        let mut engine =
            Engine::new(&topology, counts.tasks().next().unwrap(), &counts, [], Default::default());
        let mut replies = Vec::new();
        self.rows.clear();
        loop {
            for RawRecord { key, value, headers, .. } in records.drain(..) {
                self.offset += 1;
                engine.push(
                    0,
                    [Input { offset: self.offset, timestamp: self.now, key, value, headers }],
                );
            }
            engine.process(&self.stores, self.now, 999).unwrap();
            let Sealed::Bundle(bundle) = engine.seal(&self.stores, self.now).unwrap() else {
                let problems = engine.actors().problems(self.now).into_iter();
                self.problems = problems.map(|problem| (problem.kind, problem.key)).collect();
                return replies;
            };
            self.stores.apply(&bundle);
            self.dead_letters += bundle.counters.dead_letters;
            for changes in bundle.changes.iter().filter(|changes| changes.store < 2) {
                self.state_writes += usize::from(changes.store == 0);
                self.rows.extend(changes.rows.iter().map(|row| {
                    let row = [&row.key[..], b"=", row.value.as_deref().unwrap_or(b"-")].concat();
                    row.escape_ascii().to_string().replace(r"\x00", ".")
                }));
            }
            for output in bundle.outputs() {
                match &*plan.topics[output.topic].name {
                    "n-replies" => {
                        replies.push(serde_json::from_slice(output.value.unwrap()).unwrap())
                    }
                    "n-commands" => records.push(RawRecord {
                        headers: output.headers.to_vec(),
                        ..RawRecord::new(output.key, output.value, 0)
                    }),
                    _ => {}
                }
            }
        }
    }

    pub(super) fn run<A: DurableActor>(
        &mut self,
        records: impl Into<Vec<RawRecord>>,
    ) -> Vec<Value> {
        self.host(Durable::<A>::new("n"), records.into())
    }

    /// Makes a release with the state `T` replace it, or with `null` only read it. Returns the state as it was.
    pub(super) fn swap<T: Stored + Default>(&mut self, state: Value) -> Value {
        self.run::<Holder<T>>([asks("a", state)])[0]["ok"].take()
    }
}

pub(super) fn command(
    key: &str,
    command: Value,
    headers: &[(&'static str, &'static str)],
) -> RawRecord {
    RawRecord {
        headers: headers.iter().map(|(name, value)| RecordHeader::new(*name, *value)).collect(),
        ..RawRecord::new(Some(key.as_bytes()), Some(command.to_string().as_bytes()), 0)
    }
}

pub(super) fn asks(key: &str, value: Value) -> RawRecord {
    command(key, value, &[("reply-to", "0:t")])
}

pub(super) fn tells(key: &str, value: Value) -> RawRecord {
    command(key, value, &[("odeon-hold", "")])
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Holder<T>(T);

impl<T: Stored + Default + DeserializeOwned> DurableActor for Holder<T> {
    type Key = String;
    type Command = Option<T>;
    type Reply = T;

    fn handle(&mut self, new: Option<T>, _: &mut Effects<'_, Self>) -> Result<T, BoxError> {
        Ok(match new {
            Some(new) => std::mem::replace(&mut self.0, new),
            None => self.0.clone(),
        })
    }
}

/// What a newer release finds after it stored `stored`, and a release with the type `T` wrote `new`.
fn after_rollback<T: Stored + Default>(stored: Value, new: Value) -> Value {
    let mut partition = Partition::default();
    partition.swap::<Value>(stored);
    assert_ne!(partition.swap::<T>(Value::Null), Value::Null);
    assert_eq!(partition.state_writes, 1, "reading wrote the state");
    // If the command is held, the newer release must not handle it.
    let skip = command("a", Value::Null, &[("odeon-skip", "1")]);
    partition.run::<Holder<T>>([tells("a", new), skip]);
    partition.swap::<Value>(Value::Null)
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Line {
    id: u8,
    n: u8,
}

pub(super) fn line(id: u8, n: u8) -> Value {
    json!({"id": id, "n": n})
}

/// A line of the newer release, whose further field belongs to its id.
pub(super) fn wide(id: u8, n: u8) -> Value {
    json!({"id": id, "n": n, "x": id})
}

#[test]
fn unknown_fields_stay_with_their_values_at_any_depth() {
    assert_eq!(after_rollback::<Line>(wide(1, 1), line(1, 2)), wide(1, 2));
    let (stored, new) = (
        json!({"a": wide(1, 1), "b": wide(2, 1)}),
        json!({"a": line(1, 1), "b": line(2, 1), "c": line(3, 3)}),
    );
    assert_eq!(
        after_rollback::<HashMap<String, Line>>(stored, new),
        json!({"a": wide(1, 1), "b": wide(2, 1), "c": line(3, 3)})
    );

    #[derive(Clone, Default, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Sold {
            #[serde(flatten)]
            line: Line,
        },
        #[default]
        #[serde(other)]
        Other,
    }
    let stored = json!([{"type": "Sold", "id": 1, "n": 1, "x": 1}, {"type": "Gift", "to": "bob"}]);
    let new = json!([{"type": "Other"}, {"type": "Sold", "id": 1, "n": 1}]);
    let expected =
        json!([{"type": "Gift", "to": "bob"}, {"type": "Sold", "id": 1, "n": 1, "x": 1}]);
    assert_eq!(after_rollback::<Vec<Tagged>>(stored, new), expected);
}

#[test]
fn a_list_that_is_reordered_keeps_its_unknown_fields_and_a_doubtful_change_waits() {
    let stored = || json!([wide(1, 1), wide(2, 2)]);
    for (new, expected) in [
        (json!([line(1, 2), line(2, 3)]), stored()),
        (json!([line(2, 2), line(3, 3)]), stored()),
        (json!([line(2, 2), line(3, 1), line(1, 1)]), json!([wide(2, 2), line(3, 1), wide(1, 1)])),
        (json!([line(1, 2), line(2, 1)]), stored()),
        (json!([line(2, 2), line(3, 1)]), stored()),
        (json!([line(1, 5), line(2, 2), line(3, 3)]), stored()),
    ] {
        let mut partition = Partition::default();
        partition.swap::<Value>(stored());
        let reply = partition.run::<Holder<Vec<Line>>>([asks("a", new.clone())])[0].to_string();
        assert_eq!(reply.contains("raise `VERSION`"), expected == stored(), "{new}: {reply}");
        assert_eq!(partition.swap::<Value>(Value::Null), expected);
    }
}

#[test]
fn a_struct_that_is_skipped_as_a_default_does_not_pass_on_its_unknown_fields() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Sparse {
        #[serde(default, skip_serializing_if = "is_default")]
        line: Line,
    }
    fn is_default(line: &Line) -> bool {
        *line == Line::default()
    }
    let (stored, new) = (json!({"line": wide(0, 0)}), json!({"line": line(0, 1)}));
    assert_eq!(after_rollback::<Sparse>(stored, new), json!({"line": wide(0, 0)}));
}

#[test]
fn an_alias_and_a_cleared_option_are_not_unknown_fields() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "old")]
        new: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
    }
    let stored = json!({"old": 0, "note": 1, "x": 1});
    assert_eq!(after_rollback::<Renamed>(stored, json!({"new": 2})), json!({"new": 2, "x": 1}));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn elements_keep_their_own_unknown_fields_or_the_state_stays_as_it_is(
        order in Just(vec![1_u8, 2, 3, 4, 5, 6]).prop_shuffle(),
        (kept, edited, is_set) in (0..=6_usize, 0..12_u8, any::<bool>()),
    ) {
        let lines = |make: fn(u8, u8) -> Value| {
            let old = order[..kept].iter().map(|id| make(*id, (*id == edited).into()));
            Vec::from_iter(old.chain((kept == 6).then(|| line(7, 0))))
        };
        let (stored, new) = (Vec::from_iter((1..=6).map(|id| wide(id, 0))), json!(lines(line)));
        let after = if is_set { after_rollback::<HashSet<Line>> } else { after_rollback::<Vec<Line>> };
        let (mut found, mut expected) = (after(json!(stored), new).as_array().unwrap().clone(), lines(wide));
        let has_waited = found == stored && order[..kept].contains(&edited);
        if is_set {
            [&mut found, &mut expected].into_iter().for_each(|lines| lines.sort_by_key(Value::to_string));
        }
        prop_assert!(has_waited || found == expected, "{found:?}");
    }
}

#[test]
fn rebuilding_hash_collections_writes_nothing_but_reordering_a_list_does() {
    type State = (HashMap<u8, u8>, HashSet<u8>, Vec<u8>);
    let state =
        |list| json!([BTreeMap::from_iter((0..50).zip(0..50)), Vec::from_iter(0..50), list]);
    let mut partition = Partition::default();
    for (list, writes) in [([1, 2], 1), ([1, 2], 1), ([2, 1], 2)] {
        partition.swap::<State>(state(list));
        assert_eq!(partition.state_writes, writes);
    }
}

#[test]
fn a_default_that_differs_each_time_is_stored_by_the_first_read() {
    fn next() -> u32 {
        static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
    }
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct WithId {
        #[serde(default = "next")]
        serial: u32,
    }
    let mut partition = Partition::default();
    partition.swap::<Line>(line(1, 1));
    assert_eq!(partition.swap::<WithId>(Value::Null), partition.swap::<WithId>(Value::Null));
}

/// Release 0 counts in tens. Release 1 has a further command, and release 2 migrates to units.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Meter<const RELEASE: u32>(u32);

#[derive(Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[derive(Clone)]
struct Word<const RELEASE: u32>(String);

impl<const RELEASE: u32> TryFrom<String> for Word<RELEASE> {
    type Error = &'static str;

    fn try_from(word: String) -> Result<Self, Self::Error> {
        (RELEASE > 0 || word != "double").then_some(Self(word)).ok_or("unknown word")
    }
}

impl<const RELEASE: u32> From<Word<RELEASE>> for String {
    fn from(word: Word<RELEASE>) -> Self {
        word.0
    }
}

impl<const RELEASE: u32> Meter<RELEASE> {
    const CALL: Call<Self, u8, ()> = Call::new("c", |_, _| Word("add".into()));
}

impl<const RELEASE: u32> DurableActor for Meter<RELEASE> {
    type Key = String;
    type Command = Word<RELEASE>;
    type Reply = u32;

    const VERSION: u32 = RELEASE / 2;

    fn migrate(old: OldState<'_>) -> Result<Self, BoxError> {
        Ok(Self(old.decode::<u32>()? * 10))
    }

    fn handle(
        &mut self,
        word: Self::Command,
        effects: &mut Effects<'_, Self>,
    ) -> Result<u32, BoxError> {
        match &*word.0 {
            "add" => self.0 += 1,
            "double" => {
                self.0 *= 2;
                effects.cancel_timer("t");
            }
            "later" => ["t", "u"]
                .into_iter()
                .for_each(|name| effects.set_timer(name, ms(5), Word("add".into()))),
            "call" => effects.call(&Self::CALL, 7),
            _ => {}
        }
        Ok(self.0)
    }
}

#[test]
fn a_migration_is_stored_with_the_next_change_and_an_older_host_leaves_the_result_alone() {
    let (mut partition, read) = (Partition::default(), || asks("a", json!("read")));
    partition.run::<Meter<0>>([tells("a", json!("add"))]);
    assert_eq!(partition.run::<Meter<2>>([read()]), [json!({"ok": 10})]);
    let topology = Durable::<Meter<2>>::new("n").topology().unwrap();
    let query = topology.key_value_store::<String, Meter<2>>("state").unwrap();
    assert_eq!(query.get(&partition.stores, &"a".into()).unwrap().unwrap().0, 10);
    assert_eq!(partition.run::<Meter<0>>([read()]), [json!({"ok": 1})]);

    partition.run::<Meter<2>>([tells("a", json!("add"))]);
    let replies = partition.run::<Meter<0>>([
        read(),
        command("a", json!("add"), &[]),
        asks("b", json!("add")),
    ]);
    assert!(
        replies[0]["failed"].as_str().unwrap().contains("actor a: it has version 1"),
        "{replies:?}"
    );
    assert_eq!(replies[1], json!({"ok": 1}));
    assert_eq!(partition.problems, [(ProblemKind::Waiting, "a".into())]);
    assert_eq!(partition.run::<Meter<2>>([read()]), [json!({"ok": 12})]);
    assert_eq!((partition.problems, partition.dead_letters), (vec![], 0));
}

#[test]
fn held_commands_keep_their_order_and_can_cancel_a_timer_that_became_due_behind_them() {
    let mut partition = Partition::default();
    partition
        .run::<Meter<0>>(["add", "later", "double", "add"].map(|word| tells("a", json!(word))));
    partition.now = 10;
    for _restart in 0..2 {
        let replies = partition.run::<Meter<0>>([asks("a", json!("add"))]);
        assert!(replies[0]["failed"].as_str().unwrap().contains("unknown word"), "{replies:?}");
    }
    for _restart in 0..2 {
        assert_eq!(partition.run::<Meter<1>>([asks("a", json!("read"))]), [json!({"ok": 4})]);
    }
    assert_eq!((partition.stores.rows(1), partition.dead_letters), (1, 0));
}

#[test]
fn an_undecodable_request_keeps_its_id_and_only_typed_commands_are_held_until_they_are_skipped() {
    let mut partition = Partition::default();
    let request = || command("a", json!("double"), &[("reply-to", "0:t"), ("request-id", "1")]);
    partition.run::<Meter<0>>([
        tells("a", json!("add")),
        request(),
        command("a", json!("double"), &[]),
    ]);
    assert_eq!(partition.dead_letters, 2);
    assert_eq!(
        partition.run::<Meter<1>>([request(), request()]),
        [json!({"ok": 2}), json!({"ok": 2})]
    );

    let skip = || command("a", Value::Null, &[("odeon-skip", "1")]);
    let records = [
        tells("a", json!("double")),
        tells("a", json!("add")),
        skip(),
        skip(),
        asks("a", json!("read")),
    ];
    assert_eq!(partition.run::<Meter<0>>(records), [json!({"ok": 3})]);
    assert_eq!((partition.problems, partition.dead_letters), (vec![], 3));
}

#[test]
fn rows_of_format_11_keep_their_layout_and_a_host_without_the_service_leaves_its_call() {
    let mut partition = Partition::default();
    let actors = Durable::<Meter<2>>::new("n").service(&Meter::CALL, async |_, _| Ok(()));
    let traced = |word| command("a", json!(word), &[("traceparent", "p")]);
    partition.host(actors, ["add", "later", "call"].map(traced).into());
    let mut rows = partition.rows.clone();
    partition.run::<Meter<0>>([tells("a", json!("add"))]);
    rows.extend(partition.rows);
    // The tests of calls have the rows of their progress.
    rows.retain(|row| !row.starts_with(r"\x84"));
    let expected = [
        r"a=........\xc1...\x01\x01",
        concat!(
            r".......\x05\x80...\x01at=\x92\x92\xc4\x0btraceparent\xc4\x01p",
            r"\x92\xc4\x08odeon-id\xc4$966d8b3b-dc6e-44eb-8ccc-873162b84f00"
        ),
        concat!(
            r".......\x05\x80...\x01au=\x92\x92\xc4\x0btraceparent\xc4\x01p",
            r"\x92\xc4\x08odeon-id\xc4$27595acf-03f9-4828-9a8b-785ec5b0ea05"
        ),
        r#"\x80...\x01at=.......\x05\"add\""#,
        r#"\x80...\x01au=.......\x05\"add\""#,
        concat!(
            r"\x82...\x01c...............\x01=\x88\xa5actor\xc4\x01a\xa8argument\xa17",
            r"\xa7headers\x91\x92\xc4\x0btraceparent\xc4\x01p",
            r"\xafidempotency_key\xd9$2d8998a8-1579-435b-9ae9-f9d8191c04a5",
            r"\xacrequested_at.\xa8failures.\xaalast_error\xa0\xa6unread\x90"
        ),
        r"\x83=\x83\xa8sequence\x01\xa4held.\xa5calls\x01",
        concat!(
            r#"\x81...\x01a.......\x02=\x84\xa7command\xc4\x05\"add\""#,
            r"\xa7headers\x92\x92\xc4\nodeon-hold\xc4.",
            r"\x92\xc4\x08odeon-id\xc4$3663e44e-0847-4e59-94fc-1e20c395e6d6",
            r"\xa5timer\xc0\xa6reason\xd9Y",
            "this host cannot read the state of actor a: it has version 1, and this host has version 0"
        ),
        r"\x83=\x83\xa8sequence\x02\xa4held\x01\xa5calls\x01",
    ];
    assert_eq!(rows, expected);
    assert_eq!(
        partition.problems,
        [ProblemKind::Waiting, ProblemKind::Call].map(|kind| (kind, "a".into()))
    );
}
