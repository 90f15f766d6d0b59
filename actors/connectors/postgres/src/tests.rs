//! Tests of the pure parts. `cargo xtask connectors postgres` tests the connector against a server.

use bytes::Bytes;
use odeon_connect::data::config;
use odeon_connect::{Properties, TaskContext, Value, json};
use odeon_connect_cdc::temporal::TimeFormat;
use odeon_connect_cdc::{DecimalMode, Loss, SnapshotPosition, logical};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::catalog::TypeInfo;
use crate::config::{Config, IntervalMode};
use crate::connection::{quote, server_error};
use crate::defaults::default_value;
use crate::pgoutput::{self, Cell, Logical, RowChange};
use crate::position::{ChangeId, Lsn, Position};
use crate::session::{Frames, MAX_MESSAGE_BYTES};
use crate::types::{Codec, Types};

const UPDATE: &[u8] = b"U\0\0\0\x07K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u";
const SAMPLES: [&[u8]; 13] = [
    UPDATE,
    b"R\0\0\0\x07public\0t\0d\0\x01\x01id\0\0\0\0\x17\xff\xff\xff\xff",
    b"T\0\0\0\x01\0\0\0\0\x07",
    b"w\0\0\0\x09aaaaaaaabbbbbbbbcccc",
    b"294276-12-31 23:59:59.999999+15:59:59 BC",
    b"5874897-12-31",
    b"2562047788:00:54.775807",
    b"-178000000 years -2 mons +2147483647 days -04:05:06.7",
    br#"[0:1]={{"a\"",NULL},{b,c}}"#,
    br#""a"=>"1", "b"=>NULL"#,
    b"-12345678901234567890.0500",
    b"0101000020E6100000",
    b"'it''s'::text",
];

fn decode(codec: &Codec, text: &str) -> (String, Option<Loss>) {
    let mut loss = None;
    (codec.decode(text.into(), &mut loss).unwrap().to_string(), loss)
}

#[test]
fn an_update_has_its_old_key_and_an_unchanged_value() {
    let Ok(Logical::Row { relation: 7, kind, rest }) =
        pgoutput::logical(Bytes::from_static(UPDATE))
    else {
        panic!("not a row of relation 7");
    };
    let text = |text| Cell::Text(Bytes::from_static(text));
    let (old, new) = (Some(vec![text(b"1"), Cell::Null]), vec![text(b"2"), Cell::Unchanged]);
    assert_eq!(pgoutput::row_change(kind, rest), Ok(RowChange::Update { old, new }));
}

#[test]
fn an_oversized_message_is_skipped_without_being_buffered() {
    let (mut frames, length) = (Frames::default(), MAX_MESSAGE_BYTES + 1);
    let mut input = [&b"d"[..], &(length as u32 + 4).to_be_bytes()].concat();
    input.extend(vec![0; length]);
    input.extend(b"Z\0\0\0\x05I");
    let mut messages = Vec::new();
    for chunk in input.chunks(8_000) {
        assert!(frames.spare().capacity() < 1 << 20);
        frames.spare().extend_from_slice(chunk);
        while let Some(message) = frames.next().unwrap() {
            messages.push((message.tag, message.oversized));
        }
    }
    assert_eq!(messages, [(b'd', Some(length)), (b'Z', None)]);
}

#[test]
fn debeziums_offsets_are_understood() {
    let read = |offset| Position::read(&offset).unwrap();
    let inside = read(json!({
        "lsn": 90, "lsn_proc": 90, "lsn_commit": 50, "txId": 7, "messageType": "INSERT", "lsn_events_processed": 2
    }));
    let change = |xid, lsn, ordinal| ChangeId { xid, lsn: Lsn(lsn), ordinal };
    assert_eq!((inside.commit, inside.change), (Lsn(50), Some(change(7, 90, 2))));
    assert_eq!(read(inside.offset()), inside);
    let covers = |other| inside.change.unwrap().covers(other);
    assert!(covers(change(7, 40, 9)) && covers(change(7, 90, 2)));
    assert!(!covers(change(7, 90, 3)) && !covers(change(8, 40, 1)));

    let after_commit = read(
        json!({"lsn": 95, "lsn_proc": 95, "lsn_commit": 95, "txId": 7, "messageType": "COMMIT"}),
    );
    assert_eq!((after_commit.commit, after_commit.change), (Lsn(95), None));
    let snapshot = |done| {
        read(json!({"lsn": 9, "txId": 3, "snapshot": "INITIAL", "snapshot_completed": done}))
    };
    assert_eq!(snapshot(true), Position { commit: Lsn(9), ..Position::default() });
    assert_eq!(snapshot(false).snapshot, Some(SnapshotPosition::default()));
    assert!(Position::read(&json!({"lsn": "0/9"})).unwrap_err().is_fatal());
}

#[test]
fn a_position_of_0_1_1_has_no_timeline_and_a_new_one_keeps_it() {
    let mut offset = json!({
        "lsn": 90, "lsn_proc": 90, "lsn_commit": 90, "messageType": "COMMIT", "owner": "a", "tables_stored": true
    });
    let released = Position::read(&offset).unwrap();
    assert_eq!(released.timeline, None);
    assert_eq!(released.offset(), offset);
    offset["timeline"] = 2.into();
    assert!(Position::read(&offset).unwrap_err().is_fatal());
    offset["system_id"] = "7588969127013254321".into();
    offset["timeline_start"] = 40.into();
    offset["lsn_seen"] = 120.into();
    let current = Position::read(&offset).unwrap();
    assert_eq!(current.reach(), Lsn(120));
    assert_eq!(current.offset(), offset);
}

#[test]
fn a_position_of_format_14_keeps_its_witness_and_gap_until_its_lsn_is_changed() {
    let mut offset = json!({
        "lsn": 90, "lsn_proc": 90, "lsn_commit": 90, "messageType": "COMMIT", "checked_lsn": 90, "gap": "restored",
        "witness": r#"{"publication":"p","since":50,"transaction":[7,1798297207939000]}"#,
    });
    assert_eq!(Position::read(&offset).unwrap().offset(), offset);
    offset["lsn_commit"] = 20.into();
    let altered = Position::read(&offset).unwrap();
    assert_eq!((altered.witness, altered.gap), (None, None));
}

#[test]
fn values_that_a_type_cannot_hold_are_reported() {
    let null = |loss| ("null".to_owned(), Some(loss));
    let latest = "294276-12-31 23:59:59.999999";
    assert_eq!(decode(&Codec::Timestamp(TimeFormat::Micros), latest), null(Loss::TimeDropped));
    assert_eq!(decode(&Codec::TimestampTz(6), latest).0, "+294276-12-31T23:59:59.999999Z");
    assert_eq!(
        decode(&Codec::Interval(IntervalMode::Numeric), "-infinity"),
        null(Loss::TimeDropped)
    );
    let numeric = Codec::Numeric { format: DecimalMode::Precise.format(None, None), scale: None };
    assert_eq!(decode(&numeric, &"9".repeat(3_000)), null(Loss::DecimalDropped));
    let nested = decode(&Codec::Array(Codec::Int32.into()), "{{1,2},{3,NULL}}");
    assert_eq!(nested, ("[1,2,3,null]".to_owned(), Some(Loss::ArrayFlattened)));
}

#[test]
fn a_lost_bit_length_and_a_flattened_interval_are_reported() {
    let loss = |codec, text| decode(&codec, text).1;
    assert_eq!(loss(Codec::Bits(4), "0010"), None);
    assert_eq!(loss(Codec::Bits(8), "0010"), Some(Loss::BitLengthDropped));
    assert_eq!(loss(Codec::Bit, "0"), None);
    assert_eq!(loss(Codec::Bit, ""), Some(Loss::BitLengthDropped));
    let numeric = || Codec::Interval(IntervalMode::Numeric);
    let mixed = "1 mon 2 days 03:00:00";
    assert_eq!(loss(numeric(), "781:30:00"), None);
    assert_eq!(loss(numeric(), mixed), Some(Loss::IntervalFlattened));
    assert_eq!(loss(Codec::Interval(IntervalMode::String), mixed), None);
}

#[test]
fn a_varbit_is_text_except_in_older_connectors() {
    let keys = ["database.hostname", "database.user", "database.dbname", "topic.prefix"];
    let properties: Properties = keys.into_iter().map(|key| (key.into(), "p".into())).collect();
    let config = config::parse::<Config>(&properties).unwrap();
    let value = |task: TaskContext| {
        let varbit = TypeInfo {
            oid: 1562,
            name: "varbit".into(),
            is_scalar: true,
            base: None,
            base_modifier: -1,
            element: None,
            labels: None,
        };
        let types = Types {
            options: &config.options_of(&task).unwrap(),
            by_oid: [(1562, varbit)].into(),
            money_digits: 2,
        };
        types.codec(1562, -1).unwrap().decode("0010".into(), &mut None)
    };
    let task = || TaskContext::new("c", 0, 1);
    assert_eq!(value(task()), Some("0010".into()));
    assert_eq!(value(task().with_created_format(Some(7))), Some(vec![2_u8].into()));
}

#[test]
fn money_is_read_in_any_locale() {
    let money = |digits| Codec::Money {
        format: DecimalMode::String.format(None, Some(2)),
        digits,
        scale: 2,
    };
    assert_eq!(decode(&money(2), "-$92,233,720,368,547,758.08").0, "-92233720368547758.08");
    assert_eq!(decode(&money(2), "(1.234,50 €)").0, "-1234.50");
    assert_eq!(decode(&money(0), "￥1,234").0, "1234.00");
}

#[test]
fn extension_types_are_decoded() {
    let geometry = Codec::Geometry(logical::geometry().into());
    let point = geometry.decode("0101000020E6100000".into(), &mut None).unwrap();
    assert_eq!(point.get("srid"), Some(&Value::Int32(4326)));
    assert_eq!(decode(&Codec::Vector { is_half: false }, "[1,-2.5]").0, "[1.0,-2.5]");
}

#[test]
fn only_constants_and_functions_give_a_default() {
    let default = |expression| default_value("int4", &Codec::Int32, expression);
    assert_eq!(default("'-3'::integer"), Some(Value::Int32(-3)));
    assert_eq!(default("nextval('a_seq'::regclass)"), Some(Value::Int32(0)));
    assert_eq!((default("(1 + 2)"), default("NULL::integer")), (None, None));
}

#[test]
fn outages_are_retriable_and_mistakes_are_fatal() {
    let is_fatal = |code| server_error(code, "", None).is_fatal();
    assert!(!["57P01", "53300", "40P01", "55006"].into_iter().any(is_fatal));
    assert!(["28P01", "42501", "3D000", "58P01"].into_iter().all(is_fatal));
    assert_eq!(quote(r#"a"; b"#), r#""a""; b""#);
}

#[test]
fn a_code_that_the_servers_message_quotes_is_not_the_errors_code() {
    let quoted = "(SQLSTATE 42P01)";
    let error = server_error("22P02", quoted, Some(quoted)).in_context("snapshot");
    assert_eq!(error.sql_state(), Some("22P02"));
    assert!(!crate::publication::is_outdated(&error));
    assert!(crate::publication::is_outdated(&server_error("42P01", "", None)));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn mutated_input_is_rejected_or_has_its_schema(
        sample in prop::sample::select(&SAMPLES[..]),
        edits in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0..4u8), 0..4),
    ) {
        let mut input = sample.to_vec();
        for (index, byte, kind) in edits {
            let index = index.index(input.len() + 1);
            match kind {
                0 => input.insert(index, byte),
                1 => input.insert(index, b'9'),
                2 => input.truncate(index),
                _ => input.extend_from_within(index..),
            }
        }
        crate::decode_anything(&input);
    }
}
