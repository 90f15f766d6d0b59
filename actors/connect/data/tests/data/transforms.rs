//! The transforms' limits, and their deliberate differences from Kafka.

use odeon_connect_data::{Data, JavaRegex, Schema, Value};

use crate::{apply, converter, decode, encode, json, try_transform};

type Pairs = &'static [(&'static str, &'static str)];

const KEEP_NULL: (&str, &str) = ("replace.null.with.default", "false");

#[test]
fn without_replacement_a_null_survives_every_transform_and_converter() {
    let input = r#"{"schema":{"type":"struct","fields":[{"field":"id","type":"int32"},
        {"field":"n","type":"int64","optional":true,"default":4242}]},"payload":{"id":1,"n":null}}"#;
    let cases: [(&str, Pairs); 11] = [
        ("Cast$Value", &[("spec", "n:string")]),
        ("ExtractField$Value", &[("field", "n")]),
        ("Flatten$Value", &[]),
        ("HeaderFrom$Value", &[("fields", "id"), ("headers", "h"), ("operation", "move")]),
        ("HoistField$Value", &[("field", "row")]),
        ("InsertField$Value", &[("topic.field", "topic")]),
        ("MaskField$Value", &[("fields", "id")]),
        ("ReplaceField$Value", &[("renames", "n:m")]),
        ("SetSchemaMetadata$Value", &[("schema.name", "Row")]),
        ("TimestampConverter$Value", &[("field", "n"), ("target.type", "unix")]),
        ("ValueToKey", &[("fields", "n")]),
    ];
    for (name, config) in cases {
        let data = decode(&mut *converter("Json", &[KEEP_NULL]), input).unwrap();
        let record = apply(name, &[config, &[KEEP_NULL]].concat(), data).unwrap();
        let data = if name == "ValueToKey" { &record.key } else { &record.value };
        for output in ["Json", "SimpleHeaderConverter", "String"] {
            let bytes = converter(output, &[KEEP_NULL, ("schemas.enable", "false")])
                .encode("t", data)
                .unwrap();
            assert!(!format!("{bytes:?}").contains("4242"), "{name} and {output}: {bytes:?}");
        }
        let replaced = encode(&mut *converter("Json", &[("schemas.enable", "false")]), data);
        assert!(
            replaced.contains("4242") || name.starts_with("Timestamp"),
            "{name} keeps the default in the schema"
        );
    }
}

#[test]
fn an_untranslatable_regular_expression_is_rejected_by_name() {
    for (pattern, name) in [
        ("(?!internal).*", "lookahead"),
        ("(?<=a)b", "lookbehind"),
        (r"(a)\1", "backreference"),
        ("a*+", "possessive"),
        ("(?>a)", "atomic"),
        ("[a-z&&[^b]]", "intersection"),
        ("[[:alpha:]]", "nested"),
        (r"\p{L}+", "Unicode property \"L\""),
        ("(?U)a*", "flag U"),
        (r"\h", r"escape \h"),
        ("((a{1000}){1000}){1000}", "size limit"),
        ("a)|(b", "invalid regular expression"),
    ] {
        let error = JavaRegex::new("topics.regex", pattern).unwrap_err();
        assert!(error.key == "topics.regex" && error.message.contains(name), "{error}");
    }
}

#[test]
fn a_bad_setting_is_rejected_with_its_key_before_any_record() {
    let cases: [(&str, Pairs, &str, &str); 5] = [
        ("RegexRouter", &[("regex", "(.*)"), ("replacement", "$2")], "replacement", "no group 2"),
        (
            "TimestampRouter",
            &[("timestamp.format", "yyyy-MM-ddTHH")],
            "timestamp.format",
            "single quotes",
        ),
        (
            "TimestampConverter$Key",
            &[("target.type", "unix"), ("format", "YYYY-MM-dd")],
            "format",
            "yyyy",
        ),
        (
            "TimestampConverter$Key",
            &[("target.type", "epoch")],
            "target.type",
            "string, unix, Date, Time, Timestamp",
        ),
        ("Cast$Key", &[("spec", "a:long")], "spec", "int64"),
    ];
    for (name, config, key, text) in cases {
        let errors = try_transform(name, config).err().unwrap();
        assert!(errors[0].key == key && errors[0].message.contains(text), "{errors:?}");
    }
}

#[test]
fn replace_field_accepts_the_keys_that_kafka_4_removed() {
    let record =
        apply("ReplaceField$Value", &[("blacklist", "card")], json(r#"{"id":1,"card":"4111"}"#))
            .unwrap();
    assert_eq!(record.value, json(r#"{"id":1}"#));
}

#[test]
fn casting_a_whole_timestamp_drops_the_logical_type() {
    let midnight = Data::new(Schema::timestamp(), Value::Timestamp(0));
    let record = apply("Cast$Value", &[("spec", "string")], midnight).unwrap();
    assert_eq!(record.value, Data::from("1970-01-01T00:00:00.000Z"));
}

#[test]
fn dates_are_proleptic_gregorian_and_two_digit_years_do_not_depend_on_the_clock() {
    for (format, text, days) in
        [("yyyy-MM-dd", "0001-01-01", -719_162), ("yy", "50", -7305), ("yy", "49", 28_855)]
    {
        let record = apply(
            "TimestampConverter$Value",
            &[("target.type", "Date"), ("format", format)],
            text.into(),
        );
        assert_eq!(record.unwrap().value.value, Value::Date(days), "{text}");
    }
}

#[test]
fn spaces_before_a_date_field_do_not_count_towards_its_width() {
    let config = [("target.type", "Date"), ("format", "yyyyMMdd")];
    let record = apply("TimestampConverter$Value", &config, " 19700102".into()).unwrap();
    assert_eq!(record.value.value, Value::Date(1));
}

#[test]
fn a_timestamp_without_a_schema_can_be_written_as_json() {
    let config = [("field", "at"), ("target.type", "Timestamp"), ("format", "yyyy-MM-dd HH:mm z")];
    let record =
        apply("TimestampConverter$Value", &config, json(r#"{"at":"1970-01-01 01:01 CET"}"#))
            .unwrap();
    assert_eq!(
        encode(&mut *converter("Json", &[("schemas.enable", "false")]), &record.value),
        r#"{"at":60000}"#
    );
}

#[test]
fn flatten_limits_the_size_of_the_names() {
    let children: Vec<_> = (0..200).map(|index| format!("\"{index}\":0")).collect();
    let data = json(&format!(r#"{{"{}":{{{}}}}}"#, "x".repeat(100_000), children.join(",")));
    assert!(apply("Flatten$Value", &[], data).unwrap_err().message().contains("limit"));
}

#[test]
fn a_field_transform_on_a_string_says_what_to_do() {
    let error = apply("MaskField$Value", &[("fields", "a")], "secret".into()).unwrap_err();
    assert!(
        error.message().contains("JsonConverter") && !error.message().contains("secret"),
        "{error}"
    );
}
