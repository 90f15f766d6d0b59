//! Tests of the messages' format.

use odeon_connect::data::{Decimal, Struct};

use super::*;

fn message(key: Vec<usize>, change: RowChange) -> Message {
    let schema = Schema::structure([("k", Schema::int32().optional())]).optional();
    let shape = Shape { schema: Arc::new(schema), key };
    let body = Body::Changes { shape, changes: vec![change] };
    Message { table: TableId::new("s", "t"), origin: "o".into(), body }
}

fn with_value(value: Value) -> Message {
    message(vec![0], RowChange::Write { row: vec![value], unavailable: vec![] })
}

fn every_type() -> Message {
    let items = Schema::bytes().named("n").parameter("scale", "2").optional();
    let schema = Schema::structure([("x", Schema::array(items).optional())]).optional();
    with_value(Value::Array(vec![
        Value::Map(vec![(Value::Bool(true), Value::Int8(-1)), (Value::Int16(2), Value::Null)]),
        Value::Int64(i64::MIN),
        Value::Float32(0.1),
        Value::Float64(f64::NEG_INFINITY),
        Value::String("é\0".into()),
        Value::Bytes(vec![0_u8, 255].into()),
        Value::Struct(Struct::new(Arc::new(schema), vec![Value::Null]).unwrap()),
        Value::Decimal(Decimal::new(-1230, 3)),
        Value::Date(1),
        Value::Time(2),
        Value::Timestamp(3),
    ]))
}

#[test]
fn values_of_every_type_arrive_unchanged() {
    assert_eq!(Message::decode(&every_type().encode().unwrap()).unwrap(), every_type());
}

#[test]
fn a_record_of_format_17_is_read() {
    let stored =
        b"\x01\x93\x92\xa1s\xa1t\xa1o\x81\xa7Changes\x92\x92\x94\xa6struct\xc0\x90\x91\x92\xa1k\
        \x94\xa5int32\xc0\x90\x90\x91\x00\x91\x81\xa5Write\x92\x91\x81\xa14\x07\x90";
    assert_eq!(Message::decode(stored).unwrap(), with_value(Value::Int32(7)));
}

#[test]
fn keyless_misshapen_and_deep_messages_are_rejected() {
    let delete = || RowChange::Delete { key: vec![] };
    let deep = (0..MAX_DEPTH).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
    for bad in [
        message(vec![], delete()),
        message(vec![0], delete()),
        message(vec![1], RowChange::Truncate),
        with_value(deep),
    ] {
        assert!(Message::decode(&bad.encode().unwrap()).is_err(), "{bad:?}");
    }
}

#[test]
fn a_corrupt_record_is_rejected_or_is_another_valid_message() {
    let bytes = every_type().encode().unwrap();
    for index in 0..bytes.len() {
        assert!(Message::decode(&bytes[..index]).is_err());
        for byte in (0..=u8::MAX).step_by(13) {
            let mut corrupt = bytes.clone();
            corrupt[index] = byte;
            if let Ok(other) = Message::decode(&corrupt) {
                assert!(Message::decode(&other.encode().unwrap()).is_ok());
            }
        }
    }
}
