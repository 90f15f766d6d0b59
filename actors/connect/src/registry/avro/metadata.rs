//! The parameters that keep what an Avro type says and a Connect type cannot.

use odeon_formats::avro::{Kind, Node, split_name};
use odeon_formats::ordered::{Json, Object};

use super::{DEFAULT_PRECISION, ENUM, ENUM_DEFAULT, ENUM_DOC, FIELD_DOC, FIXED_SIZE};
use super::{LOGICAL_TYPE, PRECISION, RECORD_DOC, long_time};

pub(super) fn parameters(node: &Node, has_metadata: bool) -> Object {
    let mut all = Object::default();
    let mut set = |name: &str, value: Option<String>| {
        all.extend(value.map(|text| (name.into(), Json::String(text))))
    };
    let metadata = |text: &Option<String>| text.clone().filter(|_| has_metadata);
    if let Some(scale) = node.scale() {
        set("scale", Some(scale.to_string()));
        let precision = node.properties.get("precision").and_then(Json::as_number::<i32>);
        set(
            PRECISION,
            precision
                .filter(|digits| *digits != DEFAULT_PRECISION)
                .map(|digits| digits.to_string()),
        );
    }
    match &node.kind {
        Kind::Long => set(LOGICAL_TYPE, long_time(node).map(|(name, _)| name.to_owned())),
        Kind::Fixed(size) => set(FIXED_SIZE, Some(size.to_string())),
        Kind::Record(fields) => {
            set(RECORD_DOC, metadata(&node.doc));
            fields.iter().for_each(|(name, field)| {
                set(&format!("{FIELD_DOC}.{name}"), metadata(&field.doc))
            });
        }
        Kind::Enum(symbols, default) => {
            let name = split_name(&node.name).1;
            set(&format!("{ENUM_DOC}.{name}"), metadata(&node.doc));
            set(&format!("{ENUM_DEFAULT}.{name}"), metadata(default));
            set(ENUM, Some(node.name.clone()));
            symbols
                .iter()
                .for_each(|symbol| set(&format!("{ENUM}.{symbol}"), Some(symbol.clone())));
        }
        _ => {}
    }
    let stored = node
        .properties
        .get("connect.parameters")
        .and_then(Json::as_object)
        .filter(|_| has_metadata);
    let of_avro = node.properties.iter().filter(|(name, _)| name.starts_with("avro"));
    for (name, value) in
        stored.into_iter().flatten().chain(of_avro).filter(|(_, value)| **value != Json::Null)
    {
        all.entry(name.clone()).or_insert_with(|| value.clone());
    }
    all
}
