use jiff::tz::TimeZone;
use odeon_connect::data::config::parse;
use odeon_connect::{Value, json};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::config::{Config, Granularity, NumericMapping, Settings};
use super::cursor::{Cursor, Order};
use super::decode::Decoder;
use crate::database::{Now, ResultColumn, ResultType};
use crate::dialect::Dialect;
use crate::time;

fn order(timestamps: &[&str], incrementing: Option<&str>, zone: &str) -> Order {
    Order {
        timestamps: timestamps.iter().map(ToString::to_string).collect(),
        incrementing: incrementing.map(String::from),
        kind: ResultType::LocalTimestamp,
        session_zone: None,
        zone: time::zone("zone", zone).unwrap(),
    }
}

fn decode(kind: ResultType, mapping: NumericMapping, text: &[u8]) -> Result<Value, String> {
    let column = ResultColumn { name: "c".into(), kind };
    let mappings = (mapping, Granularity::ConnectLogical);
    let decoder = Decoder::new(None, &[(&column, true)], mappings, &TimeZone::UTC);
    let row = decoder.decode(|_| Some(text))?;
    decoder.schema.validate(&row.clone().into()).unwrap();
    Ok(row.into_values().remove(0))
}

#[test]
fn a_position_has_confluents_keys_and_records_its_zones() {
    let mut order = order(&["at"], Some("id"), "+02:00");
    let cursor =
        Cursor { timestamp: time::parse("1970-01-01 02:00:01.234567"), incrementing: Some(7) };
    let mut offset = json!({"timestamp": 1234, "timestamp_nanos": 234_567_000, "incrementing": 7});
    assert_eq!(order.cursor(&offset, &order.zone), Ok(cursor));
    offset["timestamp_zone"] = "+02:00".into();
    assert_eq!(order.offset(cursor), offset);
    assert_eq!(order.cursor(&offset, &TimeZone::UTC), Ok(cursor));
    order.session_zone = Some("SYSTEM".into());
    offset["session_zone"] = "SYSTEM".into();
    assert_eq!(order.offset(cursor), offset);
    for invalid in [
        json!({"incrementing": "7"}),
        json!({"timestamp": 1, "timestamp_nanos": -1}),
        json!({"timestamp": 1, "timestamp_zone": 2}),
    ] {
        assert!(order.cursor(&invalid, &order.zone).is_err(), "{invalid}");
    }
}

#[test]
fn a_poll_ends_at_the_current_time_of_its_column() {
    let at = |time| time::parse(&format!("2024-10-27 {time}"));
    let now = Now { utc: at("00:30:01.5").unwrap(), session: at("05:30:01.5") };
    for (zone, kind, expected) in [
        ("UTC", ResultType::LocalTimestamp, "05:30"),
        ("Africa/Nairobi", ResultType::LocalTimestamp, "03:30"),
        ("Africa/Nairobi", ResultType::SessionTimestamp, "05:30"),
        ("Europe/Berlin", ResultType::LocalTimestamp, "02:00"),
    ] {
        let order = Order { kind, ..order(&["at"], None, zone) };
        assert_eq!(order.end(now, 1_000), at(expected), "{zone} {kind:?}");
    }
}

#[test]
fn the_query_continues_among_rows_with_the_cursors_timestamp() {
    let (last, end) = (time::parse("2024-01-01 10:00:00.5"), time::parse("2024-01-02").unwrap());
    let cursor = Cursor { timestamp: last, incrementing: Some(7) };
    assert_eq!(
        order(&["a`t"], Some("id"), "+02:00").clauses(Dialect::MySql, cursor, end),
        " WHERE `id` IS NOT NULL AND `a``t` < '2024-01-02 00:00:00' AND `a``t` >= '2024-01-01 10:00:00.5' \
         AND (`a``t` > '2024-01-01 10:00:00.5' OR `id` > 7) ORDER BY `a``t`, `id`"
    );
    assert_eq!(order(&[], None, "UTC").clauses(Dialect::Postgres, cursor, end), "");
}

#[test]
fn numeric_mapping_selects_the_type_by_precision_and_scale() {
    use NumericMapping::*;
    for (mapping, size, expected) in [
        (None, (4, 0), "decimal"),
        (PrecisionOnly, (2, 0), "int8"),
        (PrecisionOnly, (9, 0), "int32"),
        (PrecisionOnly, (9, 2), "decimal"),
        (BestFit, (18, 0), "int64"),
        (BestFit, (9, 2), "float64"),
        (BestFit, (30, 2), "decimal"),
        (BestFitEagerDouble, (30, 2), "float64"),
    ] {
        let value = decode(ResultType::Decimal(Some(size), true), mapping, b"12");
        assert_eq!(value.unwrap().type_name(), expected, "{mapping:?} {size:?}");
    }
}

#[test]
fn a_value_without_a_connect_form_is_rejected_and_a_zero_date_is_null() {
    let decode = |kind, text| decode(kind, NumericMapping::None, text);
    assert!(decode(ResultType::Decimal(None, true), b"NaN").is_err());
    assert!(decode(ResultType::Instant, b"infinity").is_err());
    assert!(decode(ResultType::Date, b"0044-03-15 BC").is_err());
    assert!(decode(ResultType::Time, b"838:59:59").is_err());
    assert!(decode(ResultType::Integer(64), b"18446744073709551615").is_err());
    assert_eq!(decode(ResultType::Date, b"0000-00-00"), Ok(Value::Null));
    assert_eq!(decode(ResultType::Date, b"1969-12-31"), Ok(Value::Date(-1)));
}

#[test]
fn keys_that_contradict_each_other_are_rejected() {
    for (mut properties, key) in [
        (json!({"mode": "timestamp"}), "timestamp.column.name"),
        (json!({"mode": "bulk", "query": "SELECT 1"}), "topic.prefix"),
        (json!({"mode": "bulk", "query": "SELECT 1", "table.whitelist": "t"}), "query"),
    ] {
        properties["connection.url"] = "jdbc:mysql://h/d?user=u".into();
        let config: Config = parse(&serde_json::from_value(properties).unwrap()).unwrap();
        assert_eq!(Settings::new(config).err().unwrap().key, key);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_text_is_decoded_to_its_schema_or_rejected(text in r"(\\x|2024-02-29 )?[-0-9:.+eé]{0,12}") {
        use ResultType::*;
        for kind in [Integer(8), Float32, Decimal(None, true), HexBytes, Date, Year, Time, Instant] {
            drop(decode(kind, NumericMapping::None, text.as_bytes()));
        }
    }
}
