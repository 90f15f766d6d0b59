//! The built-in schemas. They have the field names and types of Confluent's quickstarts, and values of our own.
//!
//! Each paragraph of `quickstarts.txt` starts with a line `QUICKSTART KEY_FIELD SCHEMA_NAME`. Its fields follow as
//! `NAME TYPE RULE`, separated by semicolons or lines. A rule is a pattern for a string, and otherwise `MIN..MAX` or
//! `START+STEP`. A name `a.b` is a field of the record `a`, and `a[].b` one of the records in the array `a`.

use serde_json::{Value as Json, json};

use super::avro::ARGUMENTS;

/// The three words of each quickstart's first line, and its fields.
pub(super) fn all() -> impl Iterator<Item = ([&'static str; 3], &'static str)> {
    let paragraphs = include_str!("quickstarts.txt").split("\n\n");
    paragraphs.filter_map(|text| text.split_once('\n')).map(|(head, fields)| (words(head), fields))
}

fn words(line: &str) -> [&str; 3] {
    let mut words = line.trim().splitn(3, ' ');
    std::array::from_fn(|_| words.next().unwrap_or_default())
}

/// Returns the Avro schema and the key field.
pub(super) fn schema(quickstart: &str) -> Result<(Json, &'static str), String> {
    let Some(([_, key, name], fields)) =
        all().find(|([name, ..], _)| name.eq_ignore_ascii_case(quickstart))
    else {
        let names: Vec<_> = all().map(|([name, ..], _)| name).collect();
        return Err(format!(
            "set schema.string, schema.filename, or quickstart to one of {}",
            names.join(", ")
        ));
    };
    let fields: Vec<_> = fields.trim().split([';', '\n']).map(words).collect();
    Ok((record(name, &fields), key))
}

fn record(name: &str, fields: &[[&str; 3]]) -> Json {
    let groups = fields.chunk_by(|a, b| a[0].split('.').next() == b[0].split('.').next());
    let fields = groups.map(|group| {
        let [name, kind, rule] = group[0];
        let Some((outer, _)) = name.split_once('.') else {
            return json!({"name": name, "type": primitive(kind, rule)});
        };
        let inner: Vec<_> = group.iter().map(|&[name, kind, rule]| [&name[outer.len() + 1..], kind, rule]).collect();
        let Some(name) = outer.strip_suffix("[]") else {
            return json!({"name": outer, "type": record(outer, &inner)});
        };
        let arguments = json!({"length": {"min": 1, "max": 5}});
        json!({"name": name, "type": {"type": "array", "items": record(name, &inner), ARGUMENTS: arguments}})
    });
    json!({"type": "record", "name": name, "fields": fields.collect::<Json>()})
}

fn primitive(kind: &str, rule: &str) -> Json {
    let number = |text: &str| text.parse::<i64>().ok();
    let arguments = match (rule.split_once(".."), rule.split_once('+')) {
        (Some((min, max)), _) => json!({"range": {"min": number(min), "max": number(max)}}),
        (_, Some((start, step))) => {
            json!({"iteration": {"start": number(start), "step": number(step)}})
        }
        _ => json!({"regex": rule}),
    };
    let (kind, logical) = match kind {
        "date" => ("int", kind),
        "decimal" => ("bytes", kind),
        "timestamp" => ("long", "timestamp-millis"),
        _ => (kind, ""),
    };
    json!({"type": kind, "logicalType": logical, "scale": 2, ARGUMENTS: arguments})
}
