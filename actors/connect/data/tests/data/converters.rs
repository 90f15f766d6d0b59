//! The converters' limits, and their deliberate differences from Kafka.

use odeon_connect_data::{Bytes, Data, Decimal, MAX_DEPTH, Schema, Value};

use crate::{converter, decode, encode, json};

const PLAIN: &[(&str, &str)] = &[("schemas.enable", "false")];

fn envelope(schema: &str, payload: &str) -> String {
    format!(r#"{{"schema":{schema},"payload":{payload}}}"#)
}

#[test]
fn strings_pass_through_without_a_copy() {
    let bytes = Bytes::from(br#"{"a":"text"}"#.to_vec());
    let mut string = converter("StringConverter", &[]);
    let data = string.decode("t", Some(bytes.clone())).unwrap();
    assert_eq!(string.encode("t", &data).unwrap().unwrap().as_ptr(), bytes.as_ptr());
    let data = converter("Json", PLAIN).decode("t", Some(bytes.clone())).unwrap();
    assert_eq!(data.value.get("a").unwrap().as_str().unwrap().as_ptr(), bytes[6..].as_ptr());
}

#[test]
fn invalid_utf8_is_read_as_bytes_and_written_unchanged() {
    for name in ["StringConverter", "SimpleHeaderConverter"] {
        let mut converter = converter(name, &[]);
        let data = decode(&mut *converter, b"caf\xe9").unwrap();
        assert_eq!(data.value, Value::from(&b"caf\xe9"[..]));
        assert_eq!(converter.encode("t", &data).unwrap().unwrap(), &b"caf\xe9"[..]);
    }
}

#[test]
fn a_character_outside_the_encoding_is_an_error() {
    let error = converter("String", &[("converter.encoding", "latin1")])
        .encode("t", &"5 €".into())
        .unwrap_err();
    assert!(error.message().contains("converter.encoding"));
}

#[test]
fn a_header_gets_a_type_only_if_its_text_survives() {
    let mut headers = converter("SimpleHeaderConverter", &[]);
    for text in ["007", "+1", "1e3", " 5", "null", "2023-14-35", "[1, 2]", "{\"a\":1}", "12,5"] {
        assert_eq!(decode(&mut *headers, text).unwrap(), Data::from(text));
    }
    for (text, value) in [
        ("1.0", Value::Float32(1.0)),
        ("0.123456789012", Value::Float64(0.123456789012)),
        ("1.50", Decimal::new(150, 2).into()),
        ("1969-12-31", Value::Date(-1)),
        ("2024-01-01T00:00:00.000Z", Value::Timestamp(1_704_067_200_000)),
    ] {
        assert_eq!(decode(&mut *headers, text).unwrap().value, value);
    }
}

#[test]
fn json_of_the_wrong_type_is_an_error_that_names_the_field_and_not_the_value() {
    let mut converter = converter("JsonConverter", &[]);
    for (kind, value) in [
        ("int32", "\"secret\""),
        ("int8", "300"),
        ("int64", "1.5"),
        ("double", "\"secret\""),
        ("boolean", "\"secret\""),
        ("string", "300"),
        ("bytes", "\"secret!\""),
    ] {
        let schema = format!(
            r#"{{"type":"struct","fields":[{{"field":"n","type":"{kind}","optional":true}}]}}"#
        );
        let error =
            decode(&mut *converter, envelope(&schema, &format!(r#"{{"n":{value}}}"#))).unwrap_err();
        let message = error.message();
        assert!(
            message.contains("field \"n\"")
                && !message.contains("secret")
                && !message.contains("300"),
            "{error}"
        );
    }
}

#[test]
fn plain_json_with_schemas_enabled_names_the_setting() {
    for text in [r#"{"id":1}"#, "[1]", "\"text\"", r#"{"schema":null,"payload":1,"more":2}"#] {
        let mut converter = converter("JsonConverter", &[]);
        decode(&mut *converter, envelope("null", "1")).unwrap();
        assert!(
            decode(&mut *converter, text).unwrap_err().message().contains("schemas.enable=false"),
            "{text}"
        );
    }
}

#[test]
fn a_byte_order_mark_is_skipped_and_trailing_text_is_an_error() {
    let mut converter = converter("Json", PLAIN);
    assert_eq!(decode(&mut *converter, "\u{feff}{\"a\":1}\r\n").unwrap(), json(r#"{"a":1}"#));
    assert_eq!(decode(&mut *converter, "").unwrap(), Data::NULL);
    assert!(decode(&mut *converter, "12 Main Street").unwrap_err().message().contains("trailing"));
}

#[test]
fn json_keeps_the_order_of_fields_and_large_unsigned_integers() {
    let text = r#"{"z":18446744073709551615,"a":[1.5,null],"m":{}}"#;
    let mut converter = converter("Json", PLAIN);
    let data = decode(&mut *converter, text).unwrap();
    assert_eq!(
        (encode(&mut *converter, &data), data.to_string()),
        (text.to_owned(), text.to_owned())
    );
    assert_eq!(json(r#"{"a":1,"b":2,"a":3}"#).to_string(), r#"{"a":3,"b":2}"#);
}

#[test]
fn infinity_and_nan_survive_json_with_a_schema() {
    let mut converter = converter("Json", &[]);
    for (number, name) in [(f64::NEG_INFINITY, "-Infinity"), (f64::NAN, "NaN")] {
        let text = encode(&mut *converter, &number.into());
        assert_eq!(text, envelope(r#"{"type":"double","optional":false}"#, &format!("\"{name}\"")));
        assert_eq!(
            decode(&mut *converter, text).unwrap().value.as_f64().unwrap().to_string(),
            number.to_string()
        );
    }
}

#[test]
fn a_decimal_is_rescaled_only_if_no_digit_is_lost() {
    let mut converter = converter("Json", PLAIN);
    let price = |unscaled, scale| Data::new(Schema::decimal(2), Decimal::new(unscaled, scale));
    assert_eq!(encode(&mut *converter, &price(15, 1)), encode(&mut *converter, &price(150, 2)));
    assert!(converter.encode("t", &price(1505, 3)).unwrap_err().message().contains("scale"));
}

#[test]
fn nesting_is_accepted_up_to_the_limit() {
    let arrays = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    let schema = |depth| {
        format!(
            r#"{}{{"type":"int8"}}{}"#,
            r#"{"type":"array","items":"#.repeat(depth),
            "}".repeat(depth)
        )
    };
    assert!(decode(&mut *converter("Json", PLAIN), arrays(MAX_DEPTH)).is_ok());
    assert!(
        decode(&mut *converter("Json", &[]), envelope(&schema(MAX_DEPTH), &arrays(MAX_DEPTH)))
            .is_ok()
    );
    for (config, text) in [
        (PLAIN, arrays(MAX_DEPTH + 1)),
        (&[][..], envelope("null", &arrays(100_000))),
        (&[][..], envelope(&schema(MAX_DEPTH + 1), "[]")),
    ] {
        let error = decode(&mut *converter("Json", config), text).unwrap_err();
        assert!(error.message().contains("limit of 100 levels"), "{error}");
    }
}

#[test]
fn a_small_record_cannot_expand_without_limit() {
    let field = format!(r#"{{"field":"f","type":"string","default":"{}"}}"#, "x".repeat(100_000));
    let schema = format!(r#"{{"type":"array","items":{{"type":"struct","fields":[{field}]}}}}"#);
    let error = decode(
        &mut *converter("Json", &[]),
        envelope(&schema, &format!("[{}{{}}]", "{},".repeat(1000))),
    );
    assert!(error.unwrap_err().message().contains("exceed the limit"));
    assert!("9".repeat(3000).parse::<Decimal>().unwrap_err().message().contains("limit"));
    assert_eq!(Decimal::new(1, 0).with_scale(i32::MAX), None);
}

#[test]
fn values_convert_to_and_from_serde_types() {
    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Order {
        id: u64,
        email: Option<String>,
    }
    let order = Order { id: 7, email: None };
    let value = Value::from_serde(&order).unwrap();
    assert_eq!(value.to_string(), r#"{"id":7,"email":null}"#);
    assert_eq!(value.to_serde(), Ok(order));
    let error = json(r#"{"id":"secret"}"#).value.to_serde::<Order>().unwrap_err();
    assert!(
        error.message().ends_with("expected u64") && !error.message().contains("secret"),
        "{error}"
    );
}

#[test]
fn json_that_only_kafkas_parser_accepts_is_read() {
    let mut plain = converter("Json", PLAIN);
    for (written, expected) in [
        (r#"{"\udc00":"cut \ud83d"}"#, r#"{"\ufffd":"cut \ufffd"}"#),
        (r#""\ud83d\ud83d\ude00\\ud83d""#, r#""\ufffd😀\\ud83d""#),
        (r#"[007,-00.05,100,0,"\"007"]"#, r#"[7,-0.05,100,0,"\"007"]"#),
        ("{}\n\0", "{}"),
    ] {
        assert_eq!(decode(&mut *plain, written), Ok(json(expected)));
    }
    for invalid in ["\0\0", "1\0", "{} {}", r#""\ud83""#] {
        assert!(decode(&mut *plain, invalid).is_err(), "{invalid}");
    }
    let typed = envelope(r#"{"type":"string"}"#, r#""\ud83d""#);
    let read = decode(&mut *converter("Json", &[]), typed).unwrap();
    assert_eq!(read.value, json(r#""\ud83d""#).value);
    assert_eq!(serde_json::to_string(&read).unwrap(), "\"\u{fffd}\"");
}

#[test]
fn a_number_that_no_float_holds_keeps_its_digits_or_is_an_error() {
    let mut plain = converter("Json", PLAIN);
    for padding in 0..20 {
        for number in ["12345678901234567.89", "-9223372036854775809", "100000000000000000000"] {
            let text = format!(r#"{{"a":"{}","b":[0.5,{number},7]}}"#, "x".repeat(padding));
            let data = decode(&mut *plain, text.as_bytes()).unwrap();
            let expected = vec![0.5.into(), Value::Decimal(number.parse().unwrap()), 7_i64.into()];
            assert_eq!(data.value.get("b"), Some(&Value::Array(expected)));
            assert_eq!(plain.encode("t", &data).unwrap().unwrap(), text);
        }
    }
    let huge = envelope(r#"{"type":"float"}"#, "1e39");
    let error = decode(&mut *converter("Json", &[]), huge.as_bytes()).unwrap_err();
    assert!(error.message().contains("outside its range"));
}
