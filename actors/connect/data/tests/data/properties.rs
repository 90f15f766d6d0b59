//! Seeded property tests: arbitrary input never panics, and what is read can be written and read again.

use std::cell::RefCell;

use odeon_connect_data::{Bytes, Data, Decimal, Record, Value, converters};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};

use crate::{apply, converter, decode, json, properties, try_transform};

fn check<S: Strategy>(cases: u32, strategy: S, test: impl Fn(S::Value)) {
    let config = Config {
        cases,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    };
    let test = |value| {
        test(value);
        Ok(())
    };
    TestRunner::new(config).run(&strategy, test).unwrap();
}

/// Text made of the given pieces, which gets further into a parser than arbitrary characters do.
fn pieces(pieces: &'static str, most: usize) -> impl Strategy<Value = String> {
    let piece = prop_oneof![9 => select(pieces.split(' ').collect::<Vec<_>>()).prop_map(String::from), 1 => "."];
    prop::collection::vec(piece, 0..most).prop_map(|pieces| pieces.concat())
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    let tokens =
        r#"{ } [ ] , : " "a" null true 0 1 9 - . e E 2024-02-29 T 23:59:59.999Z \ \u d83d é"#;
    prop_oneof![
        prop::collection::vec(any::<u8>(), 0..12),
        pieces(tokens, 8).prop_map(String::into_bytes)
    ]
}

#[test]
fn whatever_a_converter_reads_it_writes_and_reads_again() {
    let configs = [&[][..], &[("schemas.enable", "false"), ("converter.encoding", "UTF-16LE")]]
        .map(properties);
    let all = converters()
        .into_iter()
        .flat_map(|factory| configs.each_ref().map(|config| factory.create(config).unwrap()));
    let all = RefCell::new(all.collect::<Vec<_>>());
    check(2000, bytes(), |bytes| {
        for converter in all.borrow_mut().iter_mut() {
            if let Ok(data) = decode(&mut **converter, &bytes) {
                let written = converter.encode("t", &data).unwrap();
                assert_eq!(
                    format!("{:?}", converter.decode("t", written).unwrap()),
                    format!("{data:?}")
                );
            }
        }
    });
}

#[test]
fn any_header_keeps_its_bytes() {
    let headers = RefCell::new(converter("SimpleHeaderConverter", &[]));
    check(5000, bytes(), |bytes| {
        let mut headers = headers.borrow_mut();
        let data = decode(&mut **headers, &bytes).unwrap();
        assert_eq!(headers.encode("t", &data).unwrap(), Some(Bytes::from(bytes)));
    });
}

#[test]
fn a_changed_envelope_is_rejected_or_gives_a_value_of_its_schema() {
    const ENVELOPE: &str = r#"{"schema":{"type":"struct","fields":[{"field":"a","type":"array","items":{"type":"int8"}},
        {"field":"m","type":"map","keys":{"type":"int32"},"values":{"type":"float","optional":true}},
        {"field":"d","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"},
        "default":"AQ=="}]},"payload":{"a":[1,-2],"m":[[1,2.5],[3,null]],"d":12.5}}"#;
    let converter = RefCell::new(converter("Json", &[]));
    assert!(decode(&mut **converter.borrow_mut(), ENVELOPE).is_ok());
    check(2000, (0..ENVELOPE.len() - 3, 0..3usize, bytes()), |(at, removed, inserted)| {
        let mut bytes = ENVELOPE.as_bytes().to_vec();
        bytes.splice(at..at + removed, inserted.into_iter().take(2));
        if let Ok(Data { schema: Some(schema), value }) =
            decode(&mut **converter.borrow_mut(), bytes)
        {
            assert_eq!(schema.validate(&value), Ok(()));
        }
    });
}

#[test]
fn a_decimal_prints_and_parses_to_the_same_digits_and_scale() {
    check(1000, (prop::collection::vec(any::<u8>(), 1..40), -30..60), |(bytes, scale)| {
        let decimal = Decimal::from_unscaled_bytes(bytes, scale).unwrap();
        assert_eq!(decimal.to_string().parse(), Ok(decimal.clone()));
        assert_eq!(decimal.with_scale(scale + 7).unwrap().with_scale(scale), Some(decimal));
    });
}

#[test]
fn any_regular_expression_and_replacement_is_rejected_by_key_or_routes() {
    let regex = pieces(r"( ) (? (?<n> [ ] ^ $ . * + ? {2} | \ \Q \E \p{Alpha} \d a b - : & ~ i", 7);
    check(
        1000,
        (regex, pieces(r"$ 0 1 { } n \ x", 4)),
        |(regex, replacement)| match try_transform(
            "RegexRouter",
            &[("regex", &regex), ("replacement", &replacement)],
        ) {
            Ok(mut router) => assert!(router.apply(Record::to("ab")).unwrap().is_some()),
            Err(errors) => assert!(["regex", "replacement"].contains(&&*errors[0].key)),
        },
    );
}

#[test]
fn any_date_pattern_is_rejected_by_key_or_formats_every_timestamp() {
    let pattern = pieces("G y yy Y M MMM w W D d F E u a H k K h m s S z Z X XXX ' - :", 6);
    let text = pieces("0 12 2147483647 - + : Z GMT Jan pm Monday BC é", 8);
    let timestamp = prop_oneof![any::<i64>(), Just(i64::MIN), Just(i64::MAX)];
    check(1000, (pattern, text, timestamp), |(pattern, text, timestamp)| {
        match try_transform(
            "TimestampConverter$Value",
            &[("target.type", "string"), ("format", &pattern)],
        ) {
            Ok(mut transform) => {
                let formatted = transform.apply(Record::to("t").value(timestamp)).unwrap().unwrap();
                for record in [formatted, Record::to("t").value(text)] {
                    let parsed = transform.apply(record).ok().flatten();
                    assert!(parsed.is_none_or(|record| record.value.value.as_str().is_some()));
                }
            }
            Err(errors) => assert_eq!(errors[0].key, "format"),
        }
    });
}

#[test]
fn a_timestamp_survives_formatting_and_parsing() {
    let format = ("format", "G y-MM-dd HH:mm:ss.SSS");
    check(200, i64::MIN / 2..i64::MAX / 2, |timestamp| {
        let text = apply(
            "TimestampConverter$Value",
            &[("target.type", "string"), format],
            timestamp.into(),
        )
        .unwrap();
        let parsed =
            apply("TimestampConverter$Value", &[("target.type", "unix"), format], text.value)
                .unwrap();
        assert_eq!(parsed.value.value, Value::Int64(timestamp));
    });
}

#[test]
fn any_field_path_is_rejected_by_key_or_finds_nothing_in_an_empty_map() {
    check(300, pieces(r"` . \ a é", 8), |path| {
        match try_transform(
            "ExtractField$Value",
            &[("field", &path), ("field.syntax.version", "V2")],
        ) {
            Ok(mut transform) => assert_eq!(
                transform.apply(Record::to("t").value(json("{}"))),
                Ok(Some(Record::to("t")))
            ),
            Err(errors) => assert_eq!(errors[0].key, "field"),
        }
    });
}

#[test]
fn repairing_one_part_of_a_json_document_changes_no_other() {
    let plain = RefCell::new(converter("Json", &[("schemas.enable", "false")]));
    let texts = pieces(r#"\ \\ \" ud83d \ud83d \ude00 \u 0 00 1 é"#, 8);
    check(500, texts, |text| {
        let repaired = decode(&mut **plain.borrow_mut(), format!(r#"["{text}",01]"#));
        if let Ok(strict) = serde_json::from_str::<serde_json::Value>(&format!(r#"["{text}",1]"#)) {
            assert_eq!(repaired, Ok(strict.into()));
        }
    });
}
