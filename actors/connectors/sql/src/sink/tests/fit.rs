use odeon_connect::data::{Decimal, Struct};
use odeon_connect::{Record, Schema, SinkRecord, Value, json};
use serde_json::Value as Json;

use super::super::alter::{mysql_clause, postgres_clause};
use super::super::change::{Change, missing_key};
use super::super::config::{ConfluentConfig, Settings};
use super::super::ddl::{Ddl, Modification, evolve};
use super::super::row::Row;
use super::{added, column, settings, table, types};
use crate::dialect::Dialect::{self, MySql, Postgres};
use crate::limit::Unit;
use crate::table::{Column, Table, TableName};

fn config(dialect: Dialect, keys: Json) -> Settings {
    let scheme = if dialect == Postgres { "postgresql" } else { "mysql" };
    settings::<ConfluentConfig>(scheme, keys).unwrap()
}

/// What becomes of a record's field `v`: "kept", "rounded", "error", or the column's new type or constraint.
fn outcome(column: Column, value: Value, settings: &Settings) -> String {
    let dialect = settings.endpoint.dialect;
    let table = Table::new(dialect, TableName::parse("t", dialect).unwrap(), vec![column]).into();
    let record = SinkRecord::new(Record::to("t").value(value));
    let row = Row::read(&record, settings).unwrap().unwrap();
    match Change::bind(&row, &table, settings) {
        Ok(change) if change.rounded.is_empty() => "kept".into(),
        Ok(_) => "rounded".into(),
        Err(reason) => match evolve(&row, &table, &types(), settings).ok().flatten() {
            Some(Ddl::Modify(changes)) if settings.evolves => {
                changes[0].wider.clone().unwrap_or("NULL".into())
            }
            _ => {
                assert!(reason.contains("\"v\""), "{reason}");
                "error".into()
            }
        },
    }
}

fn untyped(value: impl Into<Value>) -> Value {
    Value::Map(vec![("v".into(), value.into())])
}

fn typed(schema: Schema, value: impl Into<Value>) -> Value {
    Struct::new(Schema::structure([("v", schema)]).into(), vec![value.into()]).unwrap().into()
}

fn debezium(name: &str, count: i64) -> Value {
    typed(Schema::int64().named(format!("io.debezium.time.{name}")), count)
}

fn decimal(text: &str) -> Value {
    let number: Decimal = text.parse().unwrap();
    typed(Schema::decimal(number.scale()), number)
}

/// Each case has the catalog's name for a type, the type, a value, and the outcome with and without `allow.rounding`.
fn check(dialect: Dialect, cases: Vec<(&str, &str, Value, &str, &str)>) {
    for (name, sql_type, value, evolved, allowed) in cases {
        let outcome = |keys| {
            outcome(column(dialect, "v", name, sql_type), value.clone(), &config(dialect, keys))
        };
        let strict = if evolved == "kept" { "kept" } else { "error" };
        let found = [
            outcome(json!({})),
            outcome(json!({"auto.evolve": "true"})),
            outcome(json!({"auto.evolve": "true", "allow.rounding": "true"})),
        ];
        assert_eq!(found, [strict, evolved, allowed], "{value} in {sql_type}");
    }
}

#[test]
#[rustfmt::skip]
fn a_postgres_column_keeps_its_value_or_is_widened() {
    check(Postgres, vec![
        ("date", "date", debezium("Timestamp", 86_400_000), "kept", "kept"),
        ("date", "date", debezium("MicroTimestamp", 1), "timestamp", "rounded"),
        ("date", "date", untyped("1/2/2024 6:00 PM"), "timestamp", "rounded"),
        ("date", "date", untyped("2024-01-02T00:00:00Z"), "kept", "kept"),
        ("time", "time", untyped("2024-01-02 10:00"), "error", "rounded"),
        ("time", "time(0)", debezium("MicroTime", 1), "time", "rounded"),
        ("time", "time", debezium("NanoTime", 1), "error", "rounded"),
        ("time", "time", debezium("MicroTime", -1), "interval", "interval"),
        ("timestamp", "timestamp(3)", debezium("MicroTimestamp", 1_000), "kept", "kept"),
        ("timestamp", "timestamp", debezium("NanoTimestamp", 1), "error", "rounded"),
        ("timestamp", "timestamp", debezium("MicroTime", 1), "error", "error"),
        ("timestamptz", "timestamp(0) with time zone", untyped("2024-01-02T03:04:05.6Z"), "timestamptz", "rounded"),
        ("interval", "interval day", debezium("MicroDuration", 3_600_000_000), "interval", "rounded"),
        ("numeric", "numeric(8,2)", decimal("1.2300"), "kept", "kept"),
        ("numeric", "numeric(8,2)", untyped(1.235), "numeric", "rounded"),
        ("numeric", "numeric(8,2)", untyped(1_000_000), "numeric", "numeric"),
        ("numeric", "numeric(2,-3)", untyped(0), "kept", "kept"),
        ("numeric", "numeric(2,-3)", untyped(1_500), "numeric", "rounded"),
        ("money", "money(19,2)", untyped("0.001"), "numeric", "rounded"),
        ("float4", "real", untyped(19.99), "kept", "kept"),
        ("float4", "real", untyped(52.520_008_123), "double precision", "rounded"),
        ("float4", "real", untyped(16_777_217), "numeric", "rounded"),
        ("float8", "double precision", untyped(1i64 << 60), "kept", "kept"),
        ("float8", "double precision", untyped((1i64 << 53) + 1), "numeric", "rounded"),
        ("int2", "smallint", untyped(40_000), "integer", "integer"),
        ("int4", "integer", untyped(1.5), "double precision", "double precision"),
        ("int8", "bigint", untyped(u64::MAX), "numeric", "numeric"),
        ("int4", "integer", untyped("abc"), "error", "error"),
        ("jsonb", "jsonb", untyped(r#""\\u0000 \ud83d\ude00 \u00é \é""#), "kept", "kept"),
        ("jsonb", "jsonb", untyped(r#""\\\u0000""#), "json", "json"),
        ("jsonb", "jsonb", untyped(r#""\ud83d \ude00""#), "json", "json"),
        ("bool", "boolean", untyped(1), "kept", "kept"),
        ("bool", "boolean", untyped(2), "integer", "rounded"),
        ("varchar", "character varying(2)", untyped("éé"), "kept", "kept"),
        ("varchar", "character varying(2)", untyped("ab "), "text", "rounded"),
        ("bpchar", "character(2)", untyped("ab "), "kept", "kept"),
        ("char", "\"char\"", untyped("ab"), "text", "rounded"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_mysql_column_keeps_its_value_or_is_widened() {
    check(MySql, vec![
        ("date", "date", untyped("20240102030405"), "DATETIME(6)", "rounded"),
        ("datetime", "datetime", debezium("Timestamp", 1), "DATETIME(6)", "rounded"),
        ("decimal", "decimal(65,2)", decimal("1.2340"), "DECIMAL(65, 4)", "rounded"),
        ("decimal", "decimal(4,2)", untyped(100), "DECIMAL(65, 2)", "DECIMAL(65, 2)"),
        ("decimal", "decimal(65,30)", decimal("1e-31"), "error", "rounded"),
        ("float", "float(7,2)", untyped(1.234), "DOUBLE", "rounded"),
        ("double", "double", decimal("0.12345678901234567891"), "error", "rounded"),
        ("int", "int unsigned", untyped(-1), "BIGINT", "BIGINT"),
        ("bigint", "bigint unsigned", untyped(u64::MAX), "kept", "kept"),
        ("bigint", "bigint", untyped(1.5), "DECIMAL(65, 30)", "DECIMAL(65, 30)"),
        ("year", "year", untyped(24), "INT", "rounded"),
        ("varchar", "varchar(2)", untyped("abc"), "VARCHAR(4)", "VARCHAR(4)"),
        ("tinytext", "tinytext", untyped("é".repeat(128)), "LONGTEXT", "LONGTEXT"),
        ("binary", "binary(4)", untyped("a"), "VARBINARY(4)", "rounded"),
        ("enum", "enum('a','2')", untyped(1), "error", "rounded"),
        ("enum", "enum('a','2')", untyped(2), "kept", "kept"),
        ("json", "json", untyped(r#"["\"0.12345678901234567891", 1e-3, true]"#), "kept", "kept"),
        ("json", "json", untyped("[0.12345678901234567891]"), "error", "rounded"),
    ]);
}

#[test]
fn only_a_connector_of_an_earlier_release_rounds_by_default() {
    let outcome = |keys| {
        let mut settings = config(Postgres, keys);
        settings.predates_0_1_2 = true;
        outcome(column(Postgres, "v", "numeric", "numeric(8,2)"), untyped(1.235), &settings)
    };
    assert_eq!(outcome(json!({"auto.evolve": "true"})), "rounded");
    assert_eq!(outcome(json!({"allow.rounding": "false"})), "error");
}

#[test]
fn only_the_sinks_own_column_follows_its_schema() {
    let settings = config(Postgres, json!({"auto.evolve": "true"}));
    let outcome = |name, created: &str, value| {
        let comment = if created.is_empty() {
            String::new()
        } else {
            format!("Created by Odeon as {created}")
        };
        outcome(Column { comment, ..column(Postgres, "v", name, name) }, value, &settings)
    };
    let string = |text: &str| typed(Schema::string(), text);
    assert_eq!(outcome("int4", "integer", string("007")), "text");
    assert_eq!(outcome("int4", "integer", string("7")), "kept");
    assert_eq!(outcome("int4", "integer", untyped("abc")), "error");
    assert_eq!(outcome("int8", "bigint", debezium("Timestamp", 1)), "error");
    assert_eq!(outcome("int4", "", string("007")), "kept");
    assert_eq!(outcome("bytea", "bytea", string("a")), "text");
    assert_eq!(outcome("bytea", "", string("a")), "kept");
    assert_eq!(outcome("text", "bytea", typed(Schema::bytes(), vec![0xff_u8])), "kept");
    assert_eq!(outcome("date", "date", debezium("Timestamp", 0)), "timestamp");
    assert_eq!(outcome("date", "text", string("2024-01-02")), "kept");
}

#[test]
fn only_the_sinks_own_not_null_is_dropped() {
    let outcome = |comment: &str, sql_type, predates_0_1_2| {
        let mut settings = config(Postgres, json!({"auto.create": "true", "auto.evolve": "true"}));
        settings.predates_0_1_2 = predates_0_1_2;
        let column = column(Postgres, "v", "numeric", sql_type);
        let column = Column { comment: comment.into(), is_nullable: false, ..column };
        outcome(column, typed(Schema::int32().optional(), Value::Null), &settings)
    };
    assert_eq!(outcome("Created by Odeon as numeric NOT NULL", "numeric", false), "NULL");
    assert_eq!(outcome("Created by Odeon as numeric", "numeric", false), "kept");
    assert_eq!(outcome("Created by Odeon as numeric", "numeric", true), "kept");
    assert_eq!(outcome("", "numeric", false), "kept");
    assert_eq!(outcome("", "numeric", true), "NULL");
    assert_eq!(outcome("", "numeric(8,2)", true), "kept");
}

#[test]
fn only_the_sinks_own_default_is_dropped_with_its_field() {
    let settings = config(Postgres, json!({"auto.evolve": "true"}));
    let record = SinkRecord::new(Record::to("t").value(typed(Schema::int32(), 1)));
    let row = Row::read(&record, &settings).unwrap().unwrap();
    let change = |name, comment: &str| {
        let defaulted = Column {
            comment: comment.into(),
            has_default: true,
            ..column(Postgres, name, "text", "text")
        };
        let mut columns = vec![defaulted];
        columns.extend((name != "v").then(|| column(Postgres, "v", "text", "text")));
        let table = Table::new(Postgres, TableName::parse("t", Postgres).unwrap(), columns);
        match evolve(&row, &table, &types(), &settings).unwrap() {
            Some(Ddl::Modify(mut changes)) => changes.pop(),
            _ => None,
        }
    };
    let own = "Created by Odeon as text with a default";
    assert_eq!(change("v", own), None);
    assert_eq!(change("gone", "Created by Odeon as text"), None);
    let dropped = change("gone", own).unwrap();
    assert_eq!(postgres_clause(&dropped), r#"ALTER "gone" DROP DEFAULT"#);
    let create = format!(
        "CREATE TABLE `t` (\n  `gone` text COLLATE x DEFAULT (_utf8mb4'd') COMMENT '{own}',\n"
    );
    assert_eq!(
        mysql_clause(&dropped, &create).unwrap(),
        "MODIFY `gone` text COLLATE x COMMENT 'Created by Odeon as text'"
    );
}

#[test]
fn no_unique_index_is_advised_on_a_column_that_older_rows_may_lack() {
    let error = missing_key(&table(Postgres, &["id", "tenant"]), &["id", "tenant"]);
    assert!(error.contains("older rows") && !error.contains("ALTER"), "{error}");
}

#[test]
fn a_column_gets_no_second_unit_even_if_rounding_is_allowed() {
    let settings = config(MySql, json!({"auto.evolve": "true", "allow.rounding": "true"}));
    let (duration, plain) = (debezium("MicroDuration", 1), typed(Schema::int64(), 1i64));
    for (name, created, value, expected) in [
        ("bigint", Some("BIGINT SIGNED"), &duration, "error"),
        ("bigint", Some("BIGINT /* microseconds */"), &duration, "kept"),
        ("bigint", Some("BIGINT /* microseconds */"), &plain, "error"),
        ("bigint", Some("BIGINT"), &duration, "kept"),
        ("bigint", Some("BIGINT"), &plain, "kept"),
        ("double", Some("DOUBLE"), &debezium("Timestamp", 1), "error"),
        ("interval", Some("interval"), &plain, "error"),
        ("int", None, &duration, "error"),
        ("bigint", None, &duration, "kept"),
    ] {
        let comment =
            created.map(|created| format!("Created by Odeon as {created}")).unwrap_or_default();
        let column = Column { comment, ..column(MySql, "v", name, name) };
        assert_eq!(outcome(column, value.clone(), &settings), expected, "{name} {created:?}");
    }
}

#[test]
fn an_added_column_has_no_default() {
    let settings = config(MySql, json!({}));
    let table = Table::new(MySql, TableName::parse("t", MySql).unwrap(), Vec::new());
    let record = SinkRecord::new(Record::to("t").value(typed(Schema::int32().default_value(0), 1)));
    let row = Row::read(&record, &settings).unwrap().unwrap();
    assert_eq!(
        added(evolve(&row, &table, &types(), &settings).unwrap()),
        "ALTER TABLE `t` ADD COLUMN `v` INT COMMENT 'Created by Odeon as INT'"
    );
}

#[test]
fn a_modified_mysql_column_keeps_the_rest_of_its_definition() {
    let create = "CREATE TABLE `t` (\n  `a` varchar(9) COLLATE latin1_bin NOT NULL DEFAULT 'it''s' COMMENT 'x',\n  \
        `b` datetime(3) DEFAULT CURRENT_TIMESTAMP(3)\n) ENGINE=InnoDB";
    let clause = |name, sql_type, wider: &str| {
        let column = column(MySql, name, "", sql_type);
        mysql_clause(&Modification { column, wider: Some(wider.into()) }, create)
    };
    assert_eq!(
        clause("a", "varchar(9)", "LONGTEXT").unwrap(),
        "MODIFY `a` LONGTEXT COLLATE latin1_bin NOT NULL DEFAULT ('it''s') COMMENT 'x'"
    );
    assert_eq!(
        clause("b", "datetime(3)", "DATETIME(6)").unwrap(),
        "MODIFY `b` DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)"
    );
    assert_eq!(clause("a", "varchar(8)", "LONGTEXT"), None);
}

#[test]
fn the_smallest_unit_of_an_interval_ignores_zeros() {
    for (text, unit) in [
        ("P1Y2M0DT0H0M0S", Unit::Month),
        ("P0Y0M0DT0H2M0S", Unit::Minute),
        ("1 year 3 days", Unit::Day),
        ("3 days 02:00:00", Unit::Hour),
        ("1.5 days", Unit::Second),
    ] {
        assert_eq!(Unit::smallest(text), unit, "{text}");
    }
}
