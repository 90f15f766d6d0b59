use odeon_connect::data::{Decimal, config};
use odeon_connect::{ConfigError, Properties, Schema, TaskContext, Value, json};
use proptest::prelude::*;

use crate::temporal::{TimePrecision, civil_date, epoch_day, iso_time, iso_timestamp};
use crate::*;

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Config {
    #[serde(flatten)]
    common: CommonConfig,
}

pub(crate) fn settings(pairs: &[(&str, &str)]) -> Result<Settings, ConfigError> {
    let base = [("database.hostname", "db"), ("database.user", "u"), ("topic.prefix", "shop")];
    let pairs = base.iter().chain(pairs);
    let properties: Properties = pairs.map(|(k, v)| ((*k).into(), (*v).into())).collect();
    let config = config::parse::<Config>(&properties).map_err(|mut errors| errors.remove(0))?;
    config.common.settings(Flavor::Postgres)
}

fn row(id: i32, name: &str) -> Vec<Value> {
    vec![id.into(), name.into()]
}

/// Each record as `KEY OP BEFORE AFTER HEADERS`.
fn emit(pairs: &[(&str, &str)], change: Change) -> Vec<String> {
    let settings = settings(&[pairs, &[("extended.headers.enabled", "false")]].concat()).unwrap();
    let mut emitter = Emitter::new(settings, &TaskContext::new("c", 0, 1), Vec::new());
    let columns = [("id", Schema::int32()), ("name", Schema::string())];
    let columns = columns.map(|(name, schema)| Column {
        name: name.into(),
        schema,
        has_unknown_default: false,
    });
    let table = emitter.table("public", "users", &columns, &[0]).unwrap();
    let origin =
        Origin { time_us: 0, snapshot: SnapshotMark::False, database: "db".into(), sequence: None };
    let (source, mut events) = (emitter.source(origin, []).unwrap(), Events::default());
    let is_truncate = matches!(change, Change::Truncate);
    emitter.emit(&table, change, source, &mut events).unwrap();
    assert_eq!(
        emitter.losses().total(Loss::TruncateSkipped),
        u64::from(is_truncate && !events.has_records())
    );
    let describe = |record: &odeon_connect::Record| {
        assert_eq!(&*record.topic, "shop.public.users");
        let mut parts = vec![record.key.to_string()];
        if let Some(schema) = &record.value.schema {
            schema.validate(&record.value.value).unwrap();
            let fields = ["op", "before", "after"];
            parts.extend(fields.map(|field| record.value.value.get(field).unwrap().to_string()));
        }
        parts.extend(record.headers.iter().map(|h| format!("{}={}", h.key, h.data)));
        parts.join(" ").replace('"', "")
    };
    events.batch.records().map(describe).collect()
}

#[test]
fn two_captured_tables_cannot_share_a_topic() {
    let shares = |pairs: &[(&str, &str)], own, other| {
        let settings = settings(pairs).unwrap();
        assert!(settings.check_topic(own, [own, other].into_iter(), |name| name == own).is_ok());
        settings.check_topic(own, [own, other].into_iter(), |_| true).is_err()
    };
    assert!(shares(&[], ["s", "订单"], ["s", "客户"]));
    assert!(shares(&[], ["s", "a_b"], ["s", "a b"]));
    assert!(shares(&[], ["s", "a$b"], ["s", "a_b"]));
    assert!(shares(&[], ["a.b", "c"], ["a", "b.c"]));
    assert!(shares(&[("topic.delimiter", "_")], ["a_b", "c"], ["a", "b_c"]));
    assert!(shares(&[("topic.prefix", &"p".repeat(245))], ["s", "t1"], ["s", "t2"]));
    assert!(!shares(&[], ["s", "订单"], ["s", "订单表"]));
    assert!(!shares(&[], ["a_b", "c"], ["a", "b_c"]));
    let unicode =
        [("topic.naming.strategy", "io.debezium.schema.SchemaUnicodeTopicNamingStrategy")];
    assert!(!shares(&unicode, ["s", "订单"], ["s", "客户"]));
    assert_eq!(settings(&unicode).unwrap().topic(&["s", "订_1"]), "shop.s._u8ba2_u005f1");
    assert!(settings(&[("topic.naming.strategy", "com.example.Other")]).is_err());
}

#[test]
fn a_stand_in_default_stays_only_in_keys_and_older_connectors() {
    let defaults = |task: TaskContext| {
        let columns = ["id", "created"].map(|name| Column {
            name: name.into(),
            schema: Schema::int32().default_value(0),
            has_unknown_default: true,
        });
        let emitter = Emitter::new(settings(&[]).unwrap(), &task, Vec::new());
        let table = emitter.table("s", "t", &columns, &[0]).unwrap();
        let fields = table.envelope.fields()[1].schema.fields().iter();
        Vec::from_iter(fields.map(|field| (field.schema.optional, field.schema.default.clone())))
    };
    let zero = (false, Some(Value::Int32(0)));
    assert_eq!(defaults(TaskContext::new("c", 0, 1)), [zero.clone(), (true, None)]);
    let older = TaskContext::new("c", 0, 1).with_created_format(Some(7));
    assert_eq!(defaults(older), [zero.clone(), zero]);
}

#[test]
fn a_key_change_is_a_delete_a_tombstone_and_a_create() {
    let (before, after) = (Some(row(1, "a")), row(2, "a"));
    let expected = [
        "{id:1} d {id:1,name:a} null __debezium.newkey={id:2}",
        "{id:1} __debezium.newkey={id:2}",
        "{id:2} c null {id:2,name:a} __debezium.oldkey={id:1}",
    ];
    assert_eq!(emit(&[], Change::Update { before, after }), expected);
}

#[test]
fn settings_skip_tombstones_operations_and_unchanged_rows() {
    let delete = || Change::Delete(row(1, "a"));
    assert_eq!(emit(&[("tombstones.on.delete", "false")], delete()).len(), 1);
    assert!(emit(&[("skipped.operations", "u, d")], delete()).is_empty());
    assert!(emit(&[], Change::Truncate).is_empty());
    assert_eq!(emit(&[("skipped.operations", "none")], Change::Truncate), ["null t null null"]);
    let (before, after) = (Some(row(1, "a")), row(1, "b"));
    let pairs = [("skip.messages.without.change", "true"), ("column.blacklist", r".*\.NAME")];
    assert!(emit(&pairs, Change::Update { before, after }).is_empty());
}

#[test]
fn column_settings_change_the_key_and_the_value() {
    let create = |pair| emit(&[pair], Change::Create(row(1, "äbc"))).remove(0);
    let name = "public.users.name";
    assert_eq!(create(("column.include.list", name)), "{id:1} c null {name:äbc}");
    assert_eq!(create(("column.mask.with.2.chars", name)), "{id:1} c null {id:1,name:**}");
    assert_eq!(create(("column.truncate.to.2.chars", name)), "{id:1} c null {id:1,name:äb}");
    assert_eq!(
        create(("message.key.columns", "other:x; (.*).users:name,id")),
        "{name:äbc,id:1} c null {id:1,name:äbc}"
    );
}

#[test]
fn older_names_are_accepted_and_lists_match_whole_names() {
    let pairs = [
        ("topic.prefix", ""),
        ("database.server.name", "old"),
        ("table.whitelist", r"a.users, b\.t\d{1\,2}"),
        ("snapshot.mode", "schema_only"),
    ];
    let settings = settings(&pairs).unwrap();
    assert_eq!(settings.topic(&["a b", "ü"]), "old.a_b._");
    assert_eq!(settings.snapshot_mode, SnapshotMode::NoData);
    assert!(settings.captures("A", "Users") && settings.captures("b", "t12"));
    assert!(!settings.captures("a", "users2") && !settings.captures("b", "t123"));
}

#[test]
fn an_unimplemented_key_is_rejected_unless_it_has_its_default() {
    assert!(settings(&[("include.schema.comments", " FALSE")]).is_ok());
    for (key, value) in [
        ("include.schema.comments", "true"),
        ("column.mask.hash.SHA-256.with.salt.x", "a.b.c"),
        ("column.mask.with.many.chars", "a.b.c"),
        ("topic.prefix", "a b"),
        ("snapshot.mode", "custom"),
        ("message.key.columns", "a.b"),
        ("table.include.list", "("),
    ] {
        assert_eq!(settings(&[(key, value)]).unwrap_err().key, key);
    }
}

#[test]
fn a_snapshot_marks_the_first_and_last_rows() {
    let mut marker = SnapshotMarker::new(false);
    let starts = [true, false, false, true, true, false, true];
    let mut marks: Vec<_> =
        starts.into_iter().filter_map(|starts| marker.push((), starts)).collect();
    marks.extend(marker.finish());
    use SnapshotMark::{First, FirstInTable, Last, LastInTable, True};
    let expected = [First, True, LastInTable, LastInTable, FirstInTable, LastInTable, Last];
    assert_eq!(marks, expected.map(|mark| ((), mark)));
}

#[test]
fn a_snapshot_position_survives_storage_and_debeziums_are_understood() {
    let position = SnapshotPosition {
        table: "s.m".into(),
        key: vec!["a\"".into(), "7".into()],
        is_table_complete: false,
        rows: 9,
    };
    let mut offset = json!({"lsn": 1});
    position.write(&mut offset);
    assert_eq!(SnapshotPosition::parse(&offset).unwrap().as_ref(), Some(&position));
    assert_eq!(position.remaining("s.a"), None);
    assert_eq!(position.remaining("s.m"), Some(&position.key[..]));
    assert_eq!(position.remaining("s.z"), Some(&[][..]));
    for key in ["snapshot", "snapshot_key", "snapshot_rows", "snapshot_table_complete"] {
        let mut corrupt = offset.clone();
        corrupt[key] = "[".into();
        assert!(SnapshotPosition::parse(&corrupt).unwrap_err().is_fatal());
    }
    let read = |offset| SnapshotPosition::parse(&offset).unwrap();
    assert_eq!(read(json!({"snapshot": true})), Some(SnapshotPosition::default()));
    assert_eq!(read(json!({"snapshot": "INITIAL", "snapshot_completed": true})), None);
    assert_eq!(read(json!({"lsn": 1})), None);
}

#[test]
fn times_are_written_as_java_writes_them() {
    assert_eq!(iso_timestamp(1_709_168_520, 400_000, 0), "2024-02-29T01:02:00.4Z");
    assert_eq!(iso_timestamp(-1, 0, 3), "1969-12-31T23:59:59.000Z");
    assert_eq!(iso_timestamp(epoch_day(-1, 1, 1) * 86_400, 0, 0), "-0001-01-01T00:00:00Z");
    assert_eq!(
        iso_timestamp(epoch_day(10_000, 1, 1) * 86_400, 1, 0),
        "+10000-01-01T00:00:00.000001Z"
    );
    assert_eq!(iso_time(-1_000_000, 0), "23:59:59Z");
    let millis = TimePrecision::Adaptive.timestamp(3);
    assert_eq!(millis.timestamp(-1, 999_000), Some(Value::Int64(-1)));
    assert_eq!(TimePrecision::Nanoseconds.timestamp(6).timestamp(1 << 34, 0), None);
}

proptest! {
    #[test]
    fn the_calendar_agrees_with_jiff(days in -4_000_000i64..2_900_000) {
        let (year, month, day) = civil_date(days);
        let date = jiff::civil::date(1970, 1, 1) + jiff::Span::new().days(days);
        prop_assert_eq!(jiff::civil::date(year as i16, month as i8, day as i8), date);
        prop_assert_eq!(epoch_day(year as i32, month, day), days);
    }

    #[test]
    fn short_decimals_parse_as_long_ones_do(text in r"-?[0-9]{1,12}\.[0-9]{1,12}") {
        let expected: Decimal = text.parse().unwrap();
        let format = DecimalMode::Precise.format(None, Some(expected.scale()));
        prop_assert_eq!(format.value(&text), Some(Value::Decimal(expected)));
    }
}
