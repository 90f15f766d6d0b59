mod conflicts;
mod fit;

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_connect::data::Struct;
use odeon_connect::data::config::parse;
use odeon_connect::{Record, Schema, SinkRecord, Value, json};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::Value as Json;

use super::change::Change;
use super::config::{ConfluentConfig, DebeziumConfig, Settings, SinkConfig};
use super::ddl::{Ddl, create_table, evolve};
use super::encode::Encoder;
use super::plan;
use super::row::{Operation, Row};
use super::statements::Writer;
use super::tables::table_name;
use crate::database::ServerTypes;
use crate::dialect::{Dialect, Param};
use crate::limit::Limit;
use crate::table::{Batching, Class, Column, Table, TableName};
use crate::time;

fn settings<C: SinkConfig>(scheme: &str, mut properties: Json) -> Result<Settings, String> {
    properties["connection.url"] = format!("jdbc:{scheme}://h/db?user=u").into();
    let config: C = parse(&serde_json::from_value(properties).unwrap()).unwrap();
    config.settings().map_err(|error| error.key)
}

/// A column of the type that the catalog names `type_name` and prints as `sql_type`.
fn column(dialect: Dialect, name: &str, type_name: &str, sql_type: &str) -> Column {
    Column {
        name: name.into(),
        class: Class::of(type_name),
        sql_type: sql_type.into(),
        limit: Limit::of(dialect, type_name, sql_type),
        is_domain: false,
        collation: String::new(),
        comment: String::new(),
        is_nullable: true,
        has_default: false,
        is_generated: false,
        is_insert_only: false,
        is_auto_increment: false,
        has_simple_equality: true,
        is_padded_key: false,
    }
}

fn types() -> ServerTypes {
    ServerTypes { text_key: "text".into(), postgis_schema: None }
}

fn added(ddl: Option<Ddl>) -> String {
    match ddl {
        Some(Ddl::Add { sql, .. }) => sql,
        _ => String::new(),
    }
}

/// A table of integer columns, of which the first is the key.
fn table(dialect: Dialect, names: &[&str]) -> Arc<Table> {
    let column = |name: &&str| column(dialect, name, "int", "int");
    let name = TableName::parse("t", dialect).unwrap();
    let mut table = Table::new(dialect, name, names.iter().map(column).collect());
    table.unique_keys = vec![vec![names[0].into()]];
    table.into()
}

fn change(
    table: &Arc<Table>,
    operation: Operation,
    columns: &[usize],
    key: i64,
    value: i64,
) -> Change {
    let mut params = vec![Param::Int(value); columns.len()];
    params[0] = Param::Int(key);
    let (table, columns) = (Arc::clone(table), columns.to_vec());
    Change {
        table,
        operation,
        columns,
        key_length: 1,
        params,
        rounded: Vec::new(),
        replaced_nulls: 0,
    }
}

#[test]
fn statements_quote_every_name_and_have_no_value() {
    let names = ["i\"d`", "a; DROP TABLE t --"];
    let upsert = |dialect| change(&table(dialect, &names), Operation::Upsert, &[0, 1], 1, 2);
    assert_eq!(
        Writer::new(&[&upsert(Dialect::Postgres); 2]).upsert().0,
        r#"INSERT INTO "t" ("i""d`", "a; DROP TABLE t --") OVERRIDING SYSTEM VALUE VALUES ($1,$2),($3,$4) "#.to_owned()
            + r#"ON CONFLICT ("i""d`") DO UPDATE SET "a; DROP TABLE t --" = EXCLUDED."a; DROP TABLE t --""#
    );
    assert_eq!(
        Writer::new(&[&upsert(Dialect::MySql)]).update().0,
        "UPDATE `t` SET `a; DROP TABLE t --` = ? WHERE `i\"d``` = ?"
    );
}

#[test]
fn a_table_is_created_with_its_key_first_and_its_defaults_as_data() {
    let schema = Schema::structure([
        ("Note", Schema::string().default_value(r"it's \")),
        ("id", Schema::string()),
        ("at", Schema::int64().named("io.debezium.time.MicroTimestamp")),
    ]);
    let value = Struct::new(schema.into(), vec![Value::Null, "k".into(), 1i64.into()]).unwrap();
    let record = SinkRecord::new(Record::to("shop.Orders").value(value));
    let ddl = |scheme| {
        let keys = json!({"primary.key.mode": "record_value", "primary.key.fields": "id"});
        let settings = settings::<DebeziumConfig>(scheme, keys).unwrap();
        let row = Row::read(&record, &settings).unwrap().unwrap();
        let name = table_name(&row.table, &settings).unwrap();
        added(create_table(&row, &name, &types(), &settings).ok())
    };
    assert_eq!(
        ddl("postgresql").split("; COMMENT").next().unwrap(),
        r#"CREATE TABLE "shop_orders" ("id" text NOT NULL, "note" text DEFAULT E'it''s \\', "#
            .to_owned()
            + r#""at" timestamp NOT NULL, PRIMARY KEY ("id"))"#
    );
    assert!(
        ddl("mysql")
            .contains("`Note` LONGTEXT CHARSET utf8mb4 DEFAULT ((CONVERT(X'69742773205c' USING")
    );
}

#[test]
fn a_topics_dots_select_a_schema_only_in_confluents_sink() {
    let settings = settings::<ConfluentConfig>("postgresql", json!({})).unwrap();
    let name = |text: &str| table_name(text, &settings).map(|name| name.quoted(Dialect::Postgres));
    assert_eq!(name("s.T").unwrap(), r#""s"."T""#);
    assert_eq!(name("db.s.t").unwrap(), r#""s"."t""#);
    assert!(name("shop.s.t").unwrap_err().contains("RegexRouter"));
    assert!(name(&"é".repeat(32)).unwrap_err().contains("63 bytes"));
}

#[test]
fn settings_that_contradict_each_other_name_their_key() {
    let key = |properties| settings::<ConfluentConfig>("mysql", properties).unwrap_err();
    assert_eq!(key(json!({"insert.mode": "upsert"})), "pk.mode");
    assert_eq!(key(json!({"delete.enabled": "true", "pk.mode": "record_value"})), "delete.enabled");
    assert_eq!(key(json!({"pk.mode": "kafka", "pk.fields": "a"})), "pk.fields");
    assert_eq!(key(json!({"table.name.format": "${partition}"})), "table.name.format");
}

#[test]
fn values_take_the_form_that_their_column_needs() {
    let zone = time::zone("zone", "+02:00").unwrap();
    let encoder = Encoder { dialect: Dialect::Postgres, zone: &zone };
    let encode = |class: Class, name: &str, value: Value| {
        let schema = Schema::int64().named(format!("io.debezium.{name}"));
        match encoder.encode(&class, Some(&schema), &value) {
            Ok(Param::Text(text)) => text.to_string(),
            other => format!("{other:?}"),
        }
    };
    let zoned = || Value::from("2024-02-28T23:30:00.5Z");
    let array = Value::Array(vec![r#"a,"\"#.into(), Value::Null]);
    for (class, name, value, expected) in [
        (
            Class::LocalTimestamp,
            "time.MicroTimestamp",
            (-1i64).into(),
            "1969-12-31 23:59:59.999999",
        ),
        (Class::Instant, "time.Timestamp", 0i64.into(), "1969-12-31 22:00:00"),
        (Class::Instant, "time.ZonedTimestamp", zoned(), "2024-02-28 23:30:00.5"),
        (Class::Date, "time.ZonedTimestamp", zoned(), "2024-02-29"),
        (Class::Integer, "time.Date", 3.into(), "Ok(Int(3))"),
        (Class::Time, "time.MicroTime", (-3_020_399_000_000i64).into(), "-838:59:59.000000"),
        (Class::Instant, "time.Timestamp", 9_223_372_036_825_200_000i64.into(), "infinity"),
        (Class::Date, "", 20_240_101.into(), "Err(\"a number without a time type\")"),
        (Class::Text, "", 0.into(), "0"),
        (Class::Integer, "", "abc".into(), "Err(\"not a 64-bit integer\")"),
        (Class::Integer, "", 7.0.into(), "Ok(Int(7))"),
        (Class::Integer, "", 7.5.into(), "Err(\"not a 64-bit integer\")"),
        (Class::Bits, "data.Bits", vec![3u8].into(), "00000011"),
        (Class::Array(Class::Text.into()), "", array, r#"{"a,\"\\",NULL}"#),
    ] {
        assert_eq!(encode(class, name, value), expected);
    }
}

fn encode_text(class: &Class, text: &str) -> Result<Param, &'static str> {
    let (dialect, zone) = (Dialect::Postgres, &time::zone("zone", "Europe/Berlin").unwrap());
    Encoder { dialect, zone }.encode(class, None, &text.into())
}

#[test]
fn an_avro_instant_is_converted_to_the_columns_zone_and_a_local_timestamp_is_not() {
    let encoder =
        Encoder { dialect: Dialect::Postgres, zone: &time::zone("zone", "Europe/Berlin").unwrap() };
    for (logical_type, expected) in [
        ("timestamp-micros", "2024-06-01 14:30:01.123456"),
        ("local-timestamp-micros", "2024-06-01 12:30:01.123456"),
    ] {
        let schema = Schema::int64()
            .named("io.debezium.time.MicroTimestamp")
            .parameter("logicalType", logical_type);
        let micros = Value::Int64(1_717_245_001_123_456);
        assert_eq!(
            encoder.encode(&Class::LocalTimestamp, Some(&schema), &micros),
            Ok(Param::text(expected))
        );
    }
}

#[test]
fn the_offset_of_a_time_is_applied_or_the_time_is_rejected() {
    let local = |text| encode_text(&Class::LocalTimestamp, text);
    for text in [
        "2024-06-01T06:00:00-04:00",
        "2024-06-01 06:00:00 -0400",
        "2024-06-01T10:00:00.000Z",
        "2024-06-01 10:00 UTC",
        "20240601T110000+01",
        "2024-06-01T19:00+09:00[Asia/Seoul]",
        "2024-06-01 12:00:00",
    ] {
        assert_eq!(local(text), Ok(Param::text("2024-06-01 12:00:00")), "{text}");
    }
    assert!(local("2024-06-01 06:00 EDT").is_err());
    assert!(local("6/1/2024 6:00 PM").is_ok());
    assert_eq!(encode_text(&Class::Time, "23:00-04:00"), Ok(Param::text("03:00:00")));
}

#[test]
fn a_field_in_another_case_uses_the_existing_column() {
    let settings = settings::<ConfluentConfig>("postgresql", json!({})).unwrap();
    let table = table(Dialect::Postgres, &["id", "ab", "AB"]);
    let bind = |names: &[&str]| {
        let value = Value::Map(names.iter().map(|name| ((*name).into(), 1.into())).collect());
        let record = SinkRecord::new(Record::to("t").value(value));
        let row = Row::read(&record, &settings).unwrap().unwrap();
        let ddl = added(evolve(&row, &table, &types(), &settings).unwrap());
        let change = Change::bind(&row, &table, &settings).ok();
        (change.map(|change| change.columns), ddl.matches("ADD").count())
    };
    assert_eq!(bind(&["ID", "AB", "ab"]), (Some(vec![0, 2, 1]), 0));
    assert_eq!(bind(&["Ab"]), (None, 0));
    assert_eq!(bind(&["id", "Id"]), (None, 0));
    assert_eq!(bind(&["new", "NEW"]), (None, 1));
}

#[test]
fn interleaved_changes_of_a_plain_table_need_few_statements() {
    let table = table(Dialect::MySql, &["id", "a"]);
    let round = |n: i64| {
        let (hot, removed) = (change(&table, Operation::Upsert, &[0, 1], 0, n), n + 1);
        let upsert = change(&table, Operation::Upsert, &[0, 1], removed, n);
        [hot, change(&table, Operation::Delete, &[0], removed, 0), upsert]
    };
    let changes: Vec<_> = (0..300).flat_map(round).collect();
    let groups = plan::group(&changes.iter().collect::<Vec<_>>(), Batching::Independent);
    assert_eq!(groups.iter().map(Vec::len).collect::<Vec<_>>(), [1, 300, 599]);
    assert_eq!(plan::statement_rows(&groups[2]), 256);
    assert_eq!(plan::statement_rows(&groups[2][512..]), 64);
}

/// The rows after the changes, each with the values of its columns.
fn apply(changes: &[&Change]) -> BTreeMap<String, BTreeMap<usize, String>> {
    let mut rows: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for change in changes {
        let key = format!("{:?}", change.key());
        let values = change.params.iter().map(|param| format!("{param:?}"));
        match change.operation {
            Operation::Truncate => rows.clear(),
            Operation::Delete => drop(rows.remove(&key)),
            _ => rows.entry(key).or_default().extend(change.columns.iter().copied().zip(values)),
        }
    }
    rows
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_plan_has_the_result_of_its_changes_in_order(
        script in prop::collection::vec((0..12, 0..4i64), 0..40),
        batching in prop::sample::select(&[Batching::SingleRows, Batching::Writes, Batching::Independent][..]),
    ) {
        let table = table(Dialect::Postgres, &["id", "a", "b"]);
        let step = |(&(kind, key), value): (&(i32, i64), i64)| match kind {
            0 => Change {
                columns: vec![],
                params: vec![],
                key_length: 0,
                ..change(&table, Operation::Truncate, &[0], 0, 0)
            },
            1..=3 => change(&table, Operation::Delete, &[0], key, value),
            4 => change(&table, Operation::Patch, &[0, 1], key, value),
            5..=6 => change(&table, Operation::Upsert, &[0, 2], key, value),
            _ => change(&table, Operation::Upsert, &[0, 1, 2], key, value),
        };
        let changes: Vec<_> = script.iter().zip(0..).map(step).collect();
        let changes: Vec<_> = changes.iter().collect();
        let runs = changes.chunk_by(|a, b| a.key_length == b.key_length);
        let groups: Vec<_> = runs.flat_map(|run| plan::group(run, batching)).collect();
        prop_assert_eq!(groups.concat().len(), changes.len());
        prop_assert_eq!(apply(&groups.concat()), apply(&changes));
        for group in groups.iter().filter(|group| group[0].operation == Operation::Upsert) {
            prop_assert_eq!(apply(group).len(), group.len(), "an upsert has a key twice");
        }
        if batching != Batching::Independent {
            prop_assert!(groups.concat().iter().zip(&changes).all(|(a, b)| std::ptr::eq(*a, *b)));
            prop_assert!(groups.iter().all(|group| group.len() == 1 || group[0].operation != Operation::Delete));
        }
    }

    #[test]
    fn no_offset_reaches_a_column_without_a_zone(text in "2024-06-01[T ]06:00[-+:0 ZéAM]{0,7}") {
        if let Ok(Param::Text(written)) = encode_text(&Class::LocalTimestamp, &text) {
            prop_assert!(!written[10..].contains(['+', '-', 'Z']), "{written}");
        }
    }
}
