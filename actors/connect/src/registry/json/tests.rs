use serde_json::{Value as Document, json};

use super::*;
use crate::registry::tests::{every_type, read, round_trip, to_envelope};

fn payload(schema: &Document, document: Document) -> Result<Document, String> {
    read(
        "JsonSchemaConverter",
        Format::Json,
        &schema.to_string(),
        document.to_string().as_bytes(),
    )
}

#[test]
fn every_type_survives_with_its_schema() {
    for format in ["BASE64", "NUMERIC"] {
        let config = json!({"decimal.format": format, "ignore.default.for.nullables": true});
        let copy = round_trip("JsonSchemaConverter", &config, &every_type()).unwrap();
        assert_eq!(to_envelope(&copy), to_envelope(&every_type()));
    }
    let schemaless = json!({"a": [1, "b"]}).into();
    assert_eq!(
        round_trip("JsonSchemaConverter", &json!({}), &schemaless).unwrap(),
        schemaless
    );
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
    for (document, field) in [
        (json!({}), "id"),
        (json!({"id": 1.5}), "id"),
        (json!({"id": 1, "extra": 2}), "extra"),
    ] {
        assert!(
            payload(&schema, document)
                .unwrap_err()
                .contains(&format!("field {field:?}"))
        );
    }
}
