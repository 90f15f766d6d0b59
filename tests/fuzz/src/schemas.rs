//! Schemas and their records. The input is a schema, another schema and a record, separated by tabs.

use odeon_formats::json::list;
use odeon_formats::ordered::Json;
use odeon_formats::{Format, Import, Schema};

pub(crate) fn check(format: Format, data: &[u8]) {
    let mut parts = data.splitn(3, |&byte| byte == b'\t');
    let [first, second, record] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let [first, second] = [first, second].map(String::from_utf8_lossy);
    let Ok(schema) = Schema::parse(format, &first, &[], true) else {
        // Stored schemas are read with fewer checks.
        let stored = Schema::parse(format, &first, &[Import { name: "a", text: &second }], false);
        return drop(stored.map(|stored| (stored.identity(), stored.decode(record))));
    };
    let stored = Schema::parse(format, &schema.text(), &[], false).expect("the stored text parses");
    let avro = Json::parse(&schema.text()).ok();
    let avro = avro.filter(|_| format == Format::Avro);
    // As in Java, the type alias `.A` is printed as `A`, and so moves into the namespace of its type.
    let may_move = first.contains("\".") || first.to_lowercase().contains("\\u002e");
    if !(may_move && avro.as_ref().is_some_and(|json| any(json, has_type_alias))) {
        assert_eq!((stored.text(), stored.identity()), (schema.text(), schema.identity()));
    }
    if !avro.is_some_and(|json| any(&json, has_ambiguous_field)) {
        let problems = incompatibilities(&schema, &stored);
        assert!(problems.is_empty(), "a schema reads its own records: {problems:?}");
    }
    if let Ok(other) = Schema::parse(format, &second, &[], false) {
        // The other schema had fewer checks, so an unresolved reference is a possible error too.
        drop((schema.incompatibilities(&other), other.incompatibilities(&schema)));
    }
    let json =
        schema.decode(record).unwrap_or_else(|_| String::from_utf8_lossy(record).into_owned());
    drop(schema.encode(&json));
}

/// Compares two valid schemas. Only the limits on steps and depth may stop that, and the list is then empty.
fn incompatibilities(reader: &Schema, writer: &Schema) -> Vec<String> {
    reader.incompatibilities(writer).unwrap_or_else(|error| {
        let limits = ["too complex to compare", "levels are nested"];
        assert!(limits.iter().any(|limit| error.to_string().contains(limit)), "{error}");
        Vec::new()
    })
}

/// Whether `test` holds for the value or for one inside it.
fn any(json: &Json, test: fn(&Json) -> bool) -> bool {
    let members = json.as_object().into_iter().flat_map(|one| one.values());
    let mut inner = members.chain(json.as_array().unwrap_or_default());
    test(json) || inner.any(|one| any(one, test))
}

fn has_type_alias(json: &Json) -> bool {
    let keyword = json.get("type").and_then(Json::as_str);
    matches!(keyword, Some("record" | "error" | "enum" | "fixed")) && json.get("aliases").is_some()
}

/// Whether a field's alias is the name of another field. As in Java, such a record cannot read itself.
fn has_ambiguous_field(record: &Json) -> bool {
    let fields = list(record, "fields");
    fields.iter().any(|field| {
        let others = fields.iter().filter(|other| *other != field);
        let mut names = others.filter_map(|other| other.get("name"));
        names.any(|name| list(field, "aliases").contains(name))
    })
}

#[test]
fn the_schemas_that_are_compared_with_java_pass() {
    for line in include_str!("../../../client/formats/fixtures/avro.jsonl").lines() {
        for case in Json::parse(line).unwrap().as_array().unwrap() {
            let input = case.get("input").and_then(Json::as_str);
            check(Format::Avro, input.unwrap_or_default().as_bytes());
        }
    }
}
