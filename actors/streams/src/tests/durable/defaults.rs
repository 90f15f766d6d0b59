//! A field that has its default stops no older reader, and nothing becomes `None` on its way.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU32, Ordering};

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::releases::{Holder, Line, Partition, asks, line, tells, wide};
use super::*;
use crate::Stored;
use crate::durable::defaults::to_json;
use crate::durable::json_fields::{ArgumentType, decode_whole};

#[derive(Clone, Default, Serialize, Deserialize)]
struct NewLine {
    id: u8,
    n: u8,
    note: Option<String>,
    #[serde(default = "five")]
    x: Option<u8>,
}

fn five() -> Option<u8> {
    Some(5)
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<L> {
    Flat {
        #[serde(flatten)]
        line: L,
    },
}

#[derive(Clone, Serialize, Deserialize)]
enum Shape<L> {
    List(Vec<L>),
    Map(HashMap<String, L>),
    Nested { line: Option<L> },
    Tagged(Tagged<L>),
}

/// Whether `Old` reads what `New` writes, which must be the same for a command and for an argument.
fn reads<New: Serialize + DeserializeOwned, Old: Serialize + DeserializeOwned>(
    value: &Value,
) -> bool {
    let value: New = serde_json::from_value(value.clone()).unwrap();
    let json = String::from_utf8(to_json(&value).unwrap()).unwrap();
    let author = ArgumentType::of::<New>().unread(json.trim_end()).unwrap();
    let reads = decode_whole::<Old>(json.as_bytes()).is_ok();
    assert_eq!(ArgumentType::of::<Old>().check(&json, Some(&author)).is_ok(), reads, "{json}");
    reads
}

/// Whether `Old` can move a value that `New` has stored.
fn moves<New: Stored, Old: Stored>(value: &Value) -> bool {
    let mut partition = Partition::default();
    partition.swap::<BTreeMap<String, New>>(json!({"from": value}));
    !partition.swap::<BTreeMap<String, Old>>(json!({"to": value})).is_null()
}

#[test]
fn only_a_field_that_is_set_stops_an_older_reader_wherever_it_is() {
    for x in [None, Some(5_u8), Some(0)] {
        let new = json!({"type": "Flat", "id": 1, "n": 0, "x": x});
        for value in [
            json!({"List": [line(2, 2), new]}),
            json!({"Map": {"a": line(2, 2), "b": new, "c": line(3, 3)}}),
            json!({"Nested": {"line": new}}),
            json!({"Tagged": new}),
        ] {
            assert_eq!(reads::<Shape<NewLine>, Shape<Line>>(&value), x == five(), "{value}");
            assert_eq!(moves::<Shape<NewLine>, Shape<Line>>(&value), x == five(), "{value}");
        }
    }
}

#[test]
fn a_struct_that_denies_unknown_fields_accepts_only_their_defaults() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Closed {
        id: u8,
        n: u8,
    }
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Buffered<A, B> {
        Pair { closed: Vec<A>, open: B },
    }
    type New = Buffered<NewLine, NewLine>;
    type Old = Buffered<Closed, Line>;
    for (closed, open) in [(5, 5), (6, 5), (5, 6)] {
        let lines = [line(1, 1), wide(closed, 1)];
        let value = json!({"type": "Pair", "closed": lines, "open": wide(open, 2)});
        assert_eq!(reads::<New, Old>(&value), closed == open, "{value}");
        let mut partition = Partition::default();
        partition.swap::<BTreeMap<String, New>>(json!({"from": value}));
        let known =
            json!({"type": "Pair", "closed": [line(1, 1), line(closed, 1)], "open": line(open, 2)});
        let reply = partition.swap::<BTreeMap<String, Old>>(json!({"to": known}));
        assert_eq!(reply["from"] == known, closed == open, "{value}");
    }
    assert!(reads::<Vec<NewLine>, Vec<Closed>>(&json!(vec![line(1, 1); 3000])));

    // A struct that knows the field gets the writer's value, or an error.
    #[derive(Serialize, Deserialize)]
    struct Knows<X> {
        id: u8,
        n: u8,
        x: Option<X>,
    }
    let new = NewLine { x: five(), ..NewLine::default() };
    let json = to_json(&(new.clone(), new)).unwrap();
    assert_eq!(decode_whole::<(Closed, Knows<u8>)>(&json).unwrap().1.x, five());
    assert!(decode_whole::<(Closed, Knows<String>)>(&json).is_err());
}

#[test]
fn an_older_host_writes_unknown_defaults_back_with_their_marks() {
    type State<L> = (Vec<L>, HashMap<String, Shape<L>>, u8);
    let state = |first: Value, n: u8| {
        let shapes = json!({"a": {"List": [line(3, n)]}, "b": {"Nested": {"line": line(4, n)}}});
        json!([[first, line(2, 0)], shapes, 0])
    };
    let mut partition = Partition::default();
    partition.swap::<State<NewLine>>(state(line(1, 0), 0));
    for n in [1, 2] {
        assert_ne!(partition.swap::<State<Line>>(state(line(1, n), n)), Value::Null);
    }
    let expected: State<NewLine> = serde_json::from_value(state(line(1, 2), 2)).unwrap();
    assert_eq!(partition.swap::<Value>(Value::Null), json!(expected));

    // A field that is set passes to the place of a default, and stays set.
    let mut partition = Partition::default();
    partition.swap::<Vec<NewLine>>(json!([line(1, 1), wide(2, 2)]));
    partition.swap::<Vec<Line>>(json!([line(2, 2)]));
    assert_eq!(partition.swap::<Vec<Line>>(json!([line(2, 3)])), Value::Null);
    assert_eq!(
        partition.swap::<Value>(Value::Null),
        json!([{"id": 2, "n": 2, "note": null, "x": 2}])
    );
}

#[test]
fn a_default_under_an_alias_is_not_written_twice() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Renamed {
        id: u8,
        n: u8,
        #[serde(alias = "x")]
        y: u8,
    }
    let mut partition = Partition::default();
    partition.swap::<NewLine>(line(1, 1));
    assert_eq!(partition.swap::<Renamed>(wide(1, 1))["y"], 5);
    assert_eq!(partition.swap::<Renamed>(Value::Null)["y"], 1);
}

#[test]
fn a_command_that_leaves_some_none_in_the_state_fails_and_changes_nothing() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Nested(u8, Option<Option<u8>>);
    impl DurableActor for Nested {
        type Key = String;
        type Command = (u8, bool);
        type Reply = u8;

        fn handle(
            &mut self,
            (amount, nests): (u8, bool),
            _: &mut Effects<'_, Self>,
        ) -> Result<u8, BoxError> {
            *self = Self(self.0 + amount, nests.then_some(None));
            Ok(self.0)
        }
    }
    // The third command leaves the encoding as it was.
    let commands = [(1, false), (1, true), (0, true), (0, false)];
    let replies = Partition::default().run::<Nested>(commands.map(|it| asks("a", json!(it))));
    assert_eq!([&replies[0], &replies[3]], [&json!({"ok": 1}); 2]);
    for reply in &replies[1..3] {
        assert!(reply.to_string().contains("which would become `None`"), "{reply}");
    }
}

#[test]
fn each_variant_has_its_own_default() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum New {
        Sale {
            x: Option<u8>,
        },
        Refund {
            #[serde(default = "five")]
            x: Option<u8>,
        },
    }
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Old {
        Sale {},
        Refund {},
    }
    assert!(reads::<Vec<New>, Vec<Old>>(&json!([{"type": "Sale"}, {"type": "Refund"}])));
    assert!(!reads::<Vec<New>, Vec<Old>>(&json!([{"type": "Refund", "x": null}])));
    let mut partition = Partition::default();
    partition.swap::<Vec<New>>(json!([{"type": "Sale"}]));
    partition.swap::<Vec<Old>>(json!([{"type": "Refund"}]));
    assert_eq!(partition.swap::<Vec<New>>(Value::Null), json!([{"type": "Refund", "x": 5}]));
}

#[test]
fn a_default_that_changes_or_looks_like_a_time_counts_as_set() {
    static CURRENT: AtomicU32 = AtomicU32::new(0);
    fn current() -> u32 {
        CURRENT.load(Ordering::Relaxed)
    }
    #[derive(Serialize, Deserialize)]
    struct New {
        id: u8,
        n: u8,
        #[serde(default = "current")]
        x: u32,
        note: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct WithoutNote {
        id: u8,
        n: u8,
        x: u32,
    }
    assert!(reads::<New, Line>(&wide(0, 0)));
    CURRENT.store(1_800_000_000, Ordering::Relaxed);
    assert!(reads::<New, WithoutNote>(&wide(0, 0)));
    assert!(!reads::<New, Line>(&wide(0, 0)));
    assert!(!reads::<Vec<New>, Vec<Line>>(&json!([line(0, 0)])));
}

#[test]
fn a_write_decodes_its_value_once_when_the_defaults_are_known() {
    static DECODED: AtomicU32 = AtomicU32::new(0);
    fn count() -> u32 {
        DECODED.fetch_add(1, Ordering::Relaxed)
    }
    #[derive(Serialize, Deserialize)]
    struct Counted {
        #[serde(skip, default = "count")]
        _count: u32,
        lines: HashMap<u32, NewLine>,
    }
    let write = |keys: std::ops::Range<u32>| {
        let lines = keys.map(|key| (key, NewLine::default())).collect();
        to_json(&Counted { _count: 0, lines }).unwrap();
        DECODED.swap(0, Ordering::Relaxed)
    };
    write(0..1);
    assert_eq!(write(1..500), 1);
}

#[test]
fn a_strict_state_neither_changes_nor_replies_nor_rejects_beside_a_field_that_is_set() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Strict {
        id: u8,
        n: u8,
    }
    impl DurableActor for Strict {
        type Key = String;
        type Command = u8;
        type Reply = u8;

        const STRICT_STATE: bool = true;

        fn handle(&mut self, more: u8, _: &mut Effects<'_, Self>) -> Result<u8, BoxError> {
            self.n = self.n.checked_add(more).ok_or("full")?;
            Ok(self.n)
        }
    }
    for x in [5, 6] {
        let mut partition = Partition::default();
        partition.swap::<NewLine>(wide(x, 1));
        let replies = partition.run::<Strict>([1, 0, 255].map(|more| asks("a", json!(more))));
        if x == 5 {
            assert_eq!(json!(replies), json!([{"ok": 2}, {"ok": 2}, {"rejected": "full"}]));
        } else {
            assert_eq!(json!(replies).to_string().matches("STRICT_STATE").count(), 3);
        }
        assert_eq!(partition.swap::<NewLine>(Value::Null)["x"], json!(x));
    }
}

/// Checks that `Old` holds a command of `New` only while it would reset a field, and that `New` then handles it.
fn check_reset<New: Stored + Default, Old: Stored + Default>(set: Value, unset: Value) {
    let unset: New = serde_json::from_value(unset).unwrap();
    for (stored, waiting) in [(set, 1), (json!(unset), 0)] {
        let mut partition = Partition::default();
        partition.swap::<New>(stored);
        let value = Some(to_json(&unset).unwrap().into());
        partition.run::<Holder<Old>>([RawRecord { value, ..tells("a", Value::Null) }]);
        assert_eq!(partition.problems.len(), waiting, "{}", json!(unset));
        assert_eq!(partition.swap::<New>(Value::Null), json!(unset));
    }
}

#[test]
fn a_command_that_may_reset_an_unknown_field_waits_for_a_newer_host() {
    let shapes: [fn(Value) -> Value; 4] = [
        |line| json!([{"List": [line]}]),
        |line| json!([{"Map": {"a": line}}]),
        |line| json!([{"Nested": {"line": line}}]),
        |line| json!([{"Tagged": line}]),
    ];
    let unset = json!({"type": "Flat", "id": 1, "n": 1});
    for (name, value) in [("x", json!(6)), ("x", Value::Null), ("note", json!("gift"))] {
        let mut set = unset.clone();
        set[name] = value;
        for shape in shapes {
            check_reset::<Vec<Shape<NewLine>>, Vec<Shape<Line>>>(
                shape(set.clone()),
                shape(unset.clone()),
            );
        }
        check_reset::<NewLine, Line>(set, line(1, 2));
    }
}

#[test]
fn a_default_that_the_host_knows_does_not_make_a_command_wait() {
    let mut partition = Partition::default();
    partition.swap::<Value>(json!({"id": 1, "n": 1, "y": 1}));
    let value = Some(to_json(&NewLine { id: 1, n: 2, note: None, x: five() }).unwrap().into());
    partition.run::<Holder<NewLine>>([RawRecord { value, ..tells("a", Value::Null) }]);
    assert_eq!((partition.problems.len(), partition.state_writes), (0, 2));
}

#[test]
fn a_value_that_would_arrive_as_none_is_not_sent() {
    let actors = Durable::<Holder<Option<f64>>>::new("n");
    let mut driver = Driver::new(actors.topology().unwrap());
    for value in [Some(f64::NAN), Some(f64::NEG_INFINITY), None] {
        assert!(matches!(driver.ask(&actors, "a", Some(value)), Err(AskError::NotSent(_))));
    }
    assert_eq!(driver.ask(&actors, "a", Some(Some(1.5))), Ok(None));
}

#[test]
fn marks_of_format_17_keep_their_layout() {
    let mut partition = Partition::default();
    partition.swap::<NewLine>(line(1, 1));
    assert_eq!(partition.rows, [r"a=........\x84\xa2id\x01\xa1n\x01\xa4note\xc0\xa1x\x05\x0c\xc1"]);
    let json = String::from_utf8(to_json(&NewLine::default()).unwrap()).unwrap();
    assert_eq!(
        json.replace(' ', "0").replace('\t', "1"),
        r#"{"id":0,"n":0,"note":null,"x":null}10100110001011110101011001000101001"#
    );
}
