use serde_json::{Value as Document, json};

use super::*;
use crate::registry::tests::{
    OneSchema, Subject, converter, event, every_type, read, round_trip, to_envelope,
};

fn payload(schema: &Document, document: Document) -> Result<Document, String> {
    read("JsonSchemaConverter", Format::Json, &schema.to_string(), document.to_string().as_bytes())
}

#[test]
fn every_type_survives_with_its_schema() {
    for format in ["BASE64", "NUMERIC"] {
        let config = json!({"decimal.format": format, "ignore.default.for.nullables": true});
        let copy = round_trip("JsonSchemaConverter", &config, &every_type()).unwrap();
        assert_eq!(to_envelope(&copy), to_envelope(&every_type()));
    }
    let schemaless = json!({"a": [1, "b"]}).into();
    assert_eq!(round_trip("JsonSchemaConverter", &json!({}), &schemaless).unwrap(), schemaless);
}

#[test]
fn an_applications_schema_keeps_every_value_or_rejects_the_record() {
    let schema = json!({
        "allOf": [{"properties": {"id": {"type": "integer"}}, "required": ["id"]}],
        "properties": {
            "note": {"type": ["string", "null"], "default": "none"}, "absent": {"type": "string"},
            "free": {"type": "object"}, "next": {"$ref": "#"}, "either": {"type": ["integer", "string"]},
        },
    });
    let found = payload(
        &schema,
        json!({"id": 1.0, "note": null, "free": {"a": 1}, "next": {"id": 2}, "either": "x"}),
    );
    let either = json!({
        "io.confluent.connect.json.OneOf.field.0": null, "io.confluent.connect.json.OneOf.field.1": "x",
    });
    assert_eq!(
        found.unwrap(),
        json!({"id": 1, "note": null, "absent": null, "free": r#"{"a":1}"#, "next": r#"{"id":2}"#, "either": either})
    );
    for (document, field) in
        [(json!({}), "id"), (json!({"id": 1.5}), "id"), (json!({"id": 1, "extra": 2}), "extra")]
    {
        assert!(payload(&schema, document).unwrap_err().contains(&format!("field {field:?}")));
    }
}

/// The value of the property `a`, which has this schema.
fn property(schema: &Document, value: Document) -> Result<Document, String> {
    let schema = json!({"properties": {"a": schema}, "required": ["a"]});
    payload(&schema, json!({"a": value})).map(|mut row| row["a"].take())
}

/// The position of a union's branch that has a value, and that value.
fn branch(schema: &Document, value: Document) -> (usize, Document) {
    let union = property(schema, value).unwrap();
    let mut values = union.as_object().unwrap().values().cloned().enumerate();
    values.find(|(_, value)| !value.is_null()).unwrap()
}

#[test]
fn a_value_takes_its_own_branch_and_only_that_branchs_defaults() {
    let union = |first: Document, second: Document| {
        json!({"oneOf": [
            {"properties": {"tag": first, "n": {"type": "number"}, "currency": {"type": "string", "default": "EUR"}}},
            {"properties": {"tag": second, "n": {"type": "integer"}, "unit": {"type": "string", "default": "p"}}},
        ]})
    };
    for (first, second, tag) in [
        (json!({"const": "money"}), json!({"const": "points"}), json!("points")),
        (json!({"enum": [1, 2]}), json!({"allOf": [{"const": 3}]}), json!(3)),
        (json!({"type": "string", "pattern": "^m"}), json!({"type": "string"}), json!("p")),
        (json!({"type": "integer", "maximum": 2}), json!({"type": "integer"}), json!(3)),
    ] {
        let found = branch(&union(first, second), json!({"tag": tag, "n": 1}));
        assert_eq!(found, (1, json!({"tag": tag, "n": 1, "unit": "p"})));
    }
    let format = |name| json!({"type": "string", "format": name});
    let found = branch(&union(format("date"), format("email")), json!({"tag": "a@b", "n": 1}));
    assert_eq!(found.1, json!({"tag": "a@b", "n": 1.0, "currency": null}));

    let large = json!(9_007_199_254_740_993_i64);
    assert_eq!(branch(&json!({"type": ["number", "integer"]}), large.clone()), (1, large.clone()));
    assert_eq!(
        branch(&json!({"type": ["object", "number", "string"]}), json!("NaN")),
        (2, json!("NaN"))
    );
    assert_eq!(
        property(&json!({"type": "number"}), large),
        Ok(json!({"scale": 0, "value": "IAAAAAAAAQ=="}))
    );
    let tagged = union(json!({"const": 1}), json!({"const": 2}));
    assert!(property(&tagged, json!({"tag": 3})).unwrap_err().contains("no branch"));
}

#[test]
fn an_enum_has_the_type_of_its_values() {
    for (schema, values) in [
        (json!({"enum": ["open", null]}), json!(["open", null])),
        (json!({"enum": [1, 2, null]}), json!([2, null])),
        (json!({"enum": [1, 2.5]}), json!([2.5])),
        (json!({"const": true}), json!([true])),
        (json!({"oneOf": [{"const": "a"}, {"const": "b"}, {"const": null}]}), json!(["b", null])),
        (json!({"allOf": [{"enum": ["a"]}, {"description": "d"}]}), json!(["a"])),
    ] {
        for value in values.as_array().unwrap() {
            assert_eq!(property(&schema, value.clone()).as_ref(), Ok(value), "{schema}");
        }
    }
}

#[test]
fn a_property_that_any_subschema_declares_arrives() {
    let declares =
        |name: &str| json!({"properties": {name: {"type": "string", "default": "none"}}});
    let (card, iban) = (declares("card"), declares("iban"));
    for mut schema in [
        json!({"oneOf": [card, iban]}),
        json!({"allOf": [{"anyOf": [card, {"$ref": "#/$defs/iban"}]}], "$defs": {"iban": iban}}),
        json!({"allOf": [{"if": {"required": ["id"]}, "then": iban, "else": card}]}),
        json!({"dependentSchemas": {"id": iban, "other": card}}),
    ] {
        schema["properties"] = json!({"id": {"type": "integer"}});
        let found = payload(&schema, json!({"id": 1, "iban": "NO93"}));
        assert_eq!(found, Ok(json!({"id": 1, "iban": "NO93", "card": null})), "{schema}");
    }
    let schema = json!({"properties": {"id": {"type": "integer"}}, "patternProperties": {"^x": {"type": "string"}}});
    assert_eq!(payload(&schema, json!({"id": 1})), Ok(json!({"id": 1})));
    assert_eq!(
        payload(&schema, json!({"id": 1, "x1": "y"})),
        Ok(json!({"id": 1, "additionalProperties": r#"{"x1":"y"}"#}))
    );
}

#[test]
fn a_union_that_contains_itself_is_an_error_or_text() {
    let tree = json!({"properties": {"id": {"type": "integer"}}, "oneOf": [{"properties": {"next": {"$ref": "#"}}}]});
    assert_eq!(
        payload(&tree, json!({"id": 1, "next": {"id": 2}})),
        Ok(json!({"id": 1, "next": r#"{"id":2}"#}))
    );
    let cycle = json!({"anyOf": [{"$ref": "#"}, {"type": "string"}]});
    assert!(payload(&cycle, json!("x")).unwrap_err().contains("nests too deeply"));
}

#[test]
fn closed_objects_allow_added_dropped_renamed_and_widened_columns() {
    let subject = Arc::new(Subject::default());
    let config = json!({"object.additional.properties": false});
    let text = |name| (name, Schema::string().default_value("x"), Value::from(name));
    let steps = [
        vec![text("nick"), text("mail"), ("n", Schema::int32(), 1.into())],
        vec![text("mail"), ("n", Schema::int64(), i64::MAX.into())],
        vec![text("email"), text("note")],
    ];
    for _restart in 0..2 {
        for (at, columns) in steps.iter().enumerate().skip(subject.len().saturating_sub(1)) {
            assert_eq!(subject.copy("JsonSchema", &config, &event(columns)), at + 1);
        }
    }
    assert_eq!(subject.copy("JsonSchema", &config, &event(&steps[0])), 1);
}

#[test]
fn a_selected_schema_with_another_scale_is_rejected() {
    let price = |scale| {
        event(&[(
            "price",
            Schema::decimal(scale),
            odeon_connect_data::Decimal::new(1250, scale).into(),
        )])
    };
    let registry = Arc::new(OneSchema::default());
    converter("JsonSchema", &json!({}), &registry).unwrap().encode("t", &price(2)).unwrap();
    let config = json!({"auto.register.schemas": false, "use.latest.version": true});
    let mut converter = converter("JsonSchema", &config, &registry).unwrap();
    assert!(converter.encode("t", &price(2)).is_ok());
    assert!(converter.encode("t", &price(3)).unwrap_err().to_string().contains(r#"field "price""#));
}
