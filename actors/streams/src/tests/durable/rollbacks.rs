//! An old host drops no field of a value that moves: in the state, in a command or in a call's argument.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::releases::{Holder, Line, Partition, asks, command, line, tells, wide};
use super::*;
use crate::durable::json_fields::{ArgumentType, decode_whole};
use crate::{Call, JsonKey, ProblemKind, Stored};

#[derive(Clone, Serialize, Deserialize)]
enum Stage {
    Open(Line),
    Paid(Line),
    Sent {
        id: u8,
    },
    #[serde(other)]
    Other,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Cart {
    total: u8,
    a: Option<Line>,
    b: Option<Line>,
    items: Vec<Line>,
    saved: Vec<Line>,
    map: BTreeMap<String, Line>,
    set: BTreeSet<Line>,
    stage: Option<Stage>,
    history: Vec<Stage>,
}

/// Whether a release with the state `T` waits instead of writing `new`.
fn waits<T: Stored + Default>(stored: &Value, new: &Value) -> bool {
    let mut partition = Partition::default();
    partition.swap::<Value>(stored.clone());
    assert_ne!(partition.swap::<T>(Value::Null), Value::Null, "reading waits");
    partition.run::<Holder<T>>([tells("a", new.clone())]);
    let waits = partition.problems == [(ProblemKind::Waiting, "a".into())];
    assert_eq!((partition.state_writes, partition.dead_letters), (if waits { 1 } else { 2 }, 0));
    waits
}

#[test]
fn a_command_that_may_move_or_copy_a_value_with_unknown_fields_waits() {
    let (one, two, twin) = (wide(1, 1), wide(2, 2), json!({"id": 1, "n": 1, "x": 9}));
    for case in [
        json!([{"stage": {"Open": one}}, {"stage": {"Paid": line(1, 1)}}]),
        json!([{"stage": {"Open": one}}, {"stage": {"Sent": {"id": 1}}}]),
        json!([{"stage": "Lost"}, {"history": ["Other"]}]),
        json!([{"items": [one, two]}, {"items": [line(2, 2)], "saved": [line(1, 5)]}]),
        json!([{"items": [one], "a": two}, {"a": line(1, 1)}]),
        json!([{"map": {"k": one}}, {"map": {"l": line(1, 1)}}]),
        json!([{"a": one, "b": two}, {"a": line(2, 2), "b": line(1, 1)}]),
        json!([{"a": one, "b": two}, {"a": line(2, 3), "b": line(1, 3)}]),
        json!([{"a": one}, {"a": line(3, 3), "b": line(1, 2)}]),
        json!([{"a": one}, {"a": line(1, 1), "items": [line(1, 1)]}]),
        json!([{"a": one}, {"a": line(3, 3)}]),
        json!([{"items": [one, two]}, {"items": [line(1, 1), line(3, 3)]}]),
        json!([{"items": [one, two]}, {"items": [line(2, 2)], "total": 1}]),
        json!([{"map": {"k": one}}, {"stage": "Other"}]),
        json!([{"items": [one, twin]}, {"items": [line(1, 1)]}]),
        json!([{"set": [one, twin]}, {"set": [line(1, 1)], "total": 1}]),
    ] {
        assert!(waits::<Cart>(&case[0], &case[1]), "{case}");
    }
}

#[test]
fn a_struct_that_may_be_a_replacement_does_not_inherit_unknown_fields() {
    let (one, other) = (wide(1, 1), line(2, 1));
    for case in [
        json!([{"a": one}, {"a": other}]),
        json!([{"items": [one]}, {"items": [other]}]),
        json!([{"map": {"k": one}}, {"map": {"k": other}}]),
        json!([{"stage": {"Open": one}}, {"stage": {"Open": other}}]),
        json!([{"x": 1, "total": 1, "a": other}, {}]),
        json!([{"x": 1, "total": 1, "items": [line(1, 1)]}, {"total": 2, "items": [other]}]),
    ] {
        assert!(waits::<Cart>(&case[0], &case[1]), "{case}");
    }
    for case in [
        json!([{"x": 1, "items": [line(1, 1)]}, {"items": [other]}]),
        json!([{"total": 1, "a": one}, {"total": 2, "a": line(1, 1)}]),
    ] {
        assert!(
            waits::<BTreeMap<String, Cart>>(&json!({"k": case[0]}), &json!({"k": case[1]})),
            "{case}"
        );
    }
}

#[test]
fn updating_several_fields_of_the_outermost_struct_keeps_its_unknown_fields() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Account {
        cents: u8,
        deposits: u8,
        last: u8,
    }
    impl DurableActor for Account {
        type Key = String;
        type Command = u8;
        type Reply = ();

        fn handle(&mut self, cents: u8, _: &mut Effects<'_, Self>) -> Result<(), BoxError> {
            self.cents += cents;
            self.deposits += 1;
            self.last = cents;
            Ok(())
        }
    }
    let mut partition = Partition::default();
    partition.swap::<Value>(json!({"cents": 5, "deposits": 1, "last": 5, "x": 1}));
    partition.run::<Account>([asks("a", json!(7))]);
    assert_eq!(
        partition.swap::<Value>(Value::Null),
        json!({"cents": 12, "deposits": 2, "last": 7, "x": 1})
    );
}

#[test]
fn edits_additions_removals_and_moves_of_known_values_do_not_wait() {
    let (one, two) = (wide(1, 1), wide(2, 2));
    for case in [
        json!([{"x": 1, "total": 1, "a": line(1, 1)}, {"total": 2, "a": line(1, 1), "b": line(2, 2)}]),
        json!([{"items": [one, two]}, {"items": [line(2, 2)]}]),
        json!([{"a": one}, {"a": line(1, 1), "total": 2}]),
        json!([{"items": [one]}, {"items": [line(1, 1), line(2, 1)]}]),
        json!([{"map": {"k": one}}, {}]),
        json!([{"x": 1, "stage": {"Open": line(1, 1)}}, {"stage": {"Paid": line(1, 1)}}]),
    ] {
        assert!(!waits::<Cart>(&case[0], &case[1]), "{case}");
    }
    let stored = json!({"k": {"old": 1, "note": null, "cache": "c"}});
    assert!(!waits::<BTreeMap<String, Renamed>>(&stored, &json!({"l": {"new": 1}})));
}

#[derive(Clone, Serialize, Deserialize)]
struct Renamed {
    #[serde(alias = "old")]
    new: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    #[serde(skip_deserializing)]
    cache: String,
}

/// Passes its value on in the way that the command names.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sender<T>(Option<T>);

impl<T: Stored + Default> Sender<T> {
    const CALL: Call<Self, Option<T>, ()> = Call::new("c", |value, _| ("set".into(), value));

    fn run(partition: &mut Partition, records: Vec<RawRecord>) -> Vec<Value> {
        partition.host(Durable::new("n").service(&Self::CALL, |_, _| async { Ok(()) }), records)
    }
}

impl<T: Stored + Default> DurableActor for Sender<T> {
    type Key = String;
    type Command = (String, Option<T>);
    type Reply = Option<T>;

    fn handle(
        &mut self,
        (way, new): Self::Command,
        effects: &mut Effects<'_, Self>,
    ) -> Result<Option<T>, BoxError> {
        match &*way {
            "set" => self.0 = new,
            "send" => effects.send("b", ("set".into(), self.0.clone())),
            "timer" => effects.set_timer("t", ms(1), ("set".into(), self.0.take())),
            "call" => effects.call(&Self::CALL, self.0.clone()),
            "take" => return Ok(self.0.take()),
            "delete" => effects.delete(),
            _ => {}
        }
        Ok(self.0.clone())
    }
}

fn way(name: &str) -> Vec<RawRecord> {
    vec![asks("a", json!([name, null]))]
}

#[test]
fn a_value_with_unknown_fields_does_not_leave_its_actor_without_them() {
    let partition = &mut Partition::default();
    partition.swap::<Value>(wide(1, 1));
    for name in ["send", "timer", "call", "take", "delete"] {
        let reply = Sender::<Line>::run(partition, way(name)).remove(0);
        assert!(reply["failed"].as_str().unwrap().contains(r#"does not know "x""#), "{name}");
    }
    assert_eq!(partition.swap::<Value>(Value::Null), wide(1, 1));
}

/// Computes values from its first line.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Builder<T>(Vec<T>);

impl<T: Stored + Default> Builder<T> {
    const CALL: Call<Self, usize, ()> = Call::new("c", |_, _| "read".into());
}

impl<T: Stored + Default> DurableActor for Builder<T> {
    type Key = String;
    type Command = String;
    type Reply = ();

    fn handle(&mut self, way: String, effects: &mut Effects<'_, Self>) -> Result<(), BoxError> {
        let mut copy = json!(self.0[0]);
        copy["id"] = 9.into();
        match &*way {
            "copy" => self.0.push(serde_json::from_value(copy)?),
            "call" => effects.call(&Self::CALL, copy.to_string().len()),
            "emit" => effects.emit(
                &Topic::<String, String>::new("out", crate::Text),
                "k",
                format!("line {copy}"),
            ),
            _ => {}
        }
        Ok(())
    }
}

/// Whether each way of using a stored value succeeds with the type `T`.
fn builds<T: Stored + Default>(stored: Value) -> Vec<bool> {
    let mut partition = Partition::default();
    partition.swap::<Value>(json!([stored]));
    let actors = Durable::<Builder<T>>::new("n")
        .output(&Topic::<String, String>::new("out", crate::Text))
        .service(&Builder::CALL, |_, _| async { Ok(()) });
    let mut commands =
        vec![command("a", json!("read"), &[("reply-to", "0:t"), ("odeon-hold", "")])];
    commands.extend(["call", "emit", "copy"].map(|way| asks("a", json!(way))));
    let replies = partition.host(actors, commands);
    replies.iter().map(|reply| reply.get("ok").is_some()).collect()
}

#[test]
fn nothing_is_computed_from_a_value_with_unknown_fields_unless_its_type_collects_them() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Open {
        id: u8,
        #[serde(flatten)]
        rest: serde_json::Map<String, Value>,
    }
    assert_eq!(builds::<Line>(wide(1, 1)), [false; 4]);
    assert_eq!(builds::<Open>(wide(1, 1)), [true; 4]);
}

#[test]
fn a_new_default_and_a_large_cache_are_not_unknown_fields() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Cached {
        added: Option<u8>,
        #[serde(skip_deserializing)]
        cache: BTreeMap<String, u32>,
    }
    let cache = BTreeMap::from_iter((0..2_000).zip(0..));
    assert_eq!(builds::<Cached>(json!({"cache": cache})), [true; 4]);
}

#[test]
fn a_timer_and_a_call_with_an_unknown_field_wait_for_the_newer_release() {
    for (name, kind) in [("timer", ProblemKind::Waiting), ("call", ProblemKind::Call)] {
        let partition = &mut Partition::default();
        partition.swap::<Value>(wide(1, 1));
        Sender::<Value>::run(partition, way(name));
        partition.now = 10;
        Sender::<Line>::run(partition, way("read"));
        assert_eq!(partition.problems, [(kind, "a".into())]);
        assert_eq!(Sender::<Value>::run(partition, way("read")), [json!({"ok": wide(1, 1)})]);
    }
}

#[test]
fn an_unknown_field_fails_a_typed_ask_and_is_ignored_for_another_producer() {
    let mut partition = Partition::default();
    let typed = command("a", wide(1, 1), &[("reply-to", "0:t"), ("odeon-strict", "")]);
    let replies = partition.run::<Holder<Line>>([typed, asks("a", wide(1, 1))]);
    assert!(replies[0]["failed"].as_str().unwrap().contains(r#"field "/x""#));
    assert_eq!(replies[1], json!({"ok": line(0, 0)}));
}

#[test]
fn a_key_with_an_unknown_field_does_not_reach_another_actor() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Keyed(u8);
    impl DurableActor for Keyed {
        type Key = JsonKey<Line>;
        type Command = ();
        type Reply = ();

        fn handle(&mut self, (): (), _: &mut Effects<'_, Self>) -> Result<(), BoxError> {
            self.0 += 1;
            Ok(())
        }
    }
    let mut partition = Partition::default();
    partition.run::<Keyed>([tells(&wide(1, 1).to_string(), Value::Null)]);
    assert_eq!((partition.state_writes, partition.dead_letters), (0, 1));
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Flat {
        #[serde(flatten)]
        line: Line,
    },
    Free {
        any: Value,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Either<A, B> {
    First(A),
    Second(B),
}

/// Whether a `T` keeps all of a value, which must be the same for a command and for an argument.
fn keeps<T: Serialize + DeserializeOwned>(value: Value) -> bool {
    let json = value.to_string();
    let author = ArgumentType::of::<Value>().unread(&json).unwrap();
    let keeps = ArgumentType::of::<T>().check(&json, Some(&author)).is_ok();
    assert_eq!(decode_whole::<T>(json.as_bytes()).is_ok(), keeps, "{json}");
    keeps
}

#[test]
fn unknown_fields_are_found_in_tagged_flattened_and_large_values() {
    for (last, is_kept) in [(line(1, 1), true), (wide(1, 1), false)] {
        let mut tagged = last.clone();
        tagged["type"] = "Flat".into();
        assert_eq!(keeps::<Tagged>(tagged), is_kept);
        assert_eq!(keeps::<Either<u8, Line>>(last.clone()), is_kept);
        assert_eq!(keeps::<(String, Stage)>(json!(["key", {"Paid": last}])), is_kept);
        let lines = [vec![line(0, 0); 2_000], vec![last]].concat();
        assert_eq!(keeps::<Vec<Line>>(json!(lines)), is_kept);
        assert_eq!(
            keeps::<BTreeMap<u32, Line>>(json!(BTreeMap::from_iter((1_000..).zip(lines)))),
            is_kept
        );
    }
    assert!(keeps::<Tagged>(json!({"type": "Free", "any": {"x": [{"y": null}]}})));
    assert!(keeps::<Renamed>(json!({"old": 1, "note": null})));
}

#[test]
fn a_field_that_only_another_variant_has_is_found_at_the_end_of_a_long_list() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Entry {
        Sale { id: u8, n: u8, x: u8 },
        Refund(Line),
    }
    let entry = |tag| json!({"type": tag, "id": 1, "n": 1, "x": 1});
    let mut entries = vec![entry("Sale"); 500];
    assert!(keeps::<Vec<Entry>>(json!(entries)));
    entries.push(entry("Refund"));
    assert!(!keeps::<Vec<Entry>>(json!(entries)));
}

#[test]
fn large_free_form_json_needs_no_probes() {
    let objects = Value::from_iter((0..20_000).map(|name| json!({name.to_string(): 1})));
    assert!(keeps::<(Line, Value)>(json!([line(1, 1), objects])));
}

#[test]
fn an_argument_that_tolerates_any_value_runs_on_its_own_release_and_waits_on_an_older_one() {
    #[derive(Serialize, Deserialize)]
    struct Wide<X> {
        id: u8,
        n: u8,
        x: X,
    }
    let json = wide(1, 1).to_string();
    for (new, old) in [
        (ArgumentType::of::<Wide<Box<RawValue>>>(), ArgumentType::of::<Line>()),
        (
            ArgumentType::of::<Box<Either<Wide<u8>, Line>>>(),
            ArgumentType::of::<Box<Either<u8, Line>>>(),
        ),
    ] {
        let author = new.unread(&json).unwrap();
        assert!(new.check(&json, Some(&author)).is_ok() && new.check(&json, None).is_ok());
        assert!(old.check(&json, Some(&author)).is_err());
    }
    assert!(ArgumentType::of::<Line>().check(&json, None).is_err());
    let format_14 = json!(ArgumentType::of::<Line>().unread(&json).unwrap());
    assert_eq!(format_14, json!([crc32fast::hash(b"/x")]));
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::from),
        ".{0,3}".prop_map(Value::from)
    ];
    leaf.prop_recursive(3, 40, 20, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map(".{0,3}", inner, 0..20).prop_map(|map| json!(map)),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_value_is_kept_in_a_known_field_and_found_in_an_unknown_one(value in any_json()) {
        let known = json!({"type": "Free", "any": value});
        let unknown = json!({"type": "Free", "any": value, "x": value});
        prop_assert!(keeps::<BTreeMap<String, Value>>(known.clone()));
        let line = json!({"id": 1, "n": 1, "x": value});
        prop_assert!(!keeps::<Line>(line));
        prop_assert!(keeps::<Tagged>(known) && !keeps::<Tagged>(unknown));
    }
}
