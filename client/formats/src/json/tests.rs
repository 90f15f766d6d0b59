use serde_json::{Value, json};

use super::*;

fn problems(reader: Value, writer: Value) -> Result<Vec<String>, Error> {
    let [reader, writer] =
        [reader, writer].map(|schema| Schema::parse(&schema.to_string(), &[], true).unwrap());
    reader.incompatibilities(&writer)
}

#[test]
fn a_problem_names_the_property_inside_unions() {
    let schema = |kind| {
        json!({"properties": {"a": {"oneOf": [
            {"properties": {"b": {"type": kind}}, "type": "object"}, {"type": "null"},
        ]}}})
    };
    let found = problems(schema("integer"), schema("string")).unwrap();
    assert_eq!(found, ["#/a/b: the writer allows the type string, and the reader does not"]);
}

#[test]
fn references_resolve_by_name_id_pointer_and_anchor_and_never_by_url() {
    let text = r#"{"$id":"http://x/a/p.json","$defs":{"a/b c":{"$anchor":"n"}}}"#;
    let parse = |to| {
        let root = json!({"$id": "http://x/b/root.json", "$ref": to}).to_string();
        Schema::parse(&root, &[Import { name: "part", text }], true)
    };
    for to in ["part", "../a/p.json#/$defs/a~1b%20c", "/a/p.json#n", "root.json", "#"] {
        parse(to).unwrap();
    }
    for to in ["p.json", "file:///dev/zero", "part#/missing"] {
        assert!(parse(to).unwrap_err().0.contains(to));
    }
}

#[test]
fn invalid_keywords_are_rejected_only_in_new_schemas() {
    for text in ["1", r#"{"type":"text"}"#, r#"{"properties":{"a":{"required":true}}}"#] {
        assert!(Schema::parse(text, &[], true).is_err());
        assert_eq!(Schema::parse(text, &[], false).unwrap().text(), text);
    }
}

#[test]
fn shared_definitions_are_compared_once_and_long_chains_are_rejected() {
    let chain = |length: usize| {
        let mut definitions = json!({length.to_string(): {}});
        for at in 0..length {
            let next = json!({"$ref": format!("#/$defs/{}", at + 1)});
            definitions[at.to_string()] = json!({"properties": {"a": next, "b": next}});
        }
        json!({"$ref": "#/$defs/0", "$defs": definitions})
    };
    assert_eq!(problems(chain(90), chain(90)), Ok(vec![]));
    assert!(problems(chain(500), chain(500)).is_err());
}

#[test]
fn keywords_beside_a_union_apply_to_its_branches() {
    let schema = |kind| {
        json!({
            "properties": {"a": {"type": kind}}, "anyOf": [{"required": ["a"]}, {"required": ["b"]}],
        })
    };
    assert_eq!(problems(schema("number"), schema("integer")), Ok(vec![]));
    assert_eq!(problems(schema("integer"), schema("number")).unwrap().len(), 1);
}

#[test]
fn what_unevaluated_keywords_close_may_grow_but_not_shrink() {
    let object = |count| {
        let names = ["a", "b"][..count].iter();
        let properties: Value = names.map(|name| (*name, json!({"type": "string"}))).collect();
        json!({"properties": properties, "required": ["a"]})
    };
    let shapes: [&dyn Fn(usize) -> Value; 4] = [
        &object,
        &|count| json!({"allOf": [object(count)]}),
        &|count| json!({"$ref": "#/$defs/base", "$defs": {"base": object(count)}, "properties": {"c": {}}}),
        &|count| json!({"prefixItems": vec![json!({"type": "string"}); count], "unevaluatedItems": false}),
    ];
    for shape in shapes {
        let closed = |count| {
            let mut schema = shape(count);
            schema["unevaluatedProperties"] = false.into();
            schema
        };
        assert_eq!(problems(closed(2), closed(1)), Ok(vec![]), "{}", closed(2));
        assert_eq!(problems(closed(1), closed(2)).unwrap().len(), 1, "{}", closed(2));
    }
    let union = |count| json!({"oneOf": [object(count)], "unevaluatedProperties": false});
    assert_eq!(problems(union(2), union(2)), Ok(vec![]));
    assert_eq!(problems(union(1), union(2)).unwrap().len(), 1);
}
