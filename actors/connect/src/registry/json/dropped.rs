//! Keeps the properties of dropped fields in a new version. A closed object without them would reject earlier records.

use odeon_formats::json::{list, members};
use odeon_formats::ordered::Json;

use super::DROPPED;

/// Adds the properties that a converter wrote in `old`, and that `new` lacks.
pub(super) fn keep(new: &mut Json, old: &Json) {
    let (Json::Object(keywords), old) = (new, without_null(old)) else {
        return;
    };
    for (keyword, value) in keywords {
        match (&**keyword, value, old.get(keyword)) {
            ("oneOf", Json::Array(branches), _) => {
                branches.iter_mut().for_each(|branch| keep(branch, old))
            }
            ("items" | "additionalProperties", child, Some(old)) => keep(child, old),
            ("properties", Json::Object(properties), _) => {
                for (name, old) in members(old, "properties") {
                    if let Some(property) = properties.get_mut(name) {
                        keep(property, old);
                    } else if old.get("connect.index").or(old.get(DROPPED)).is_some() {
                        properties.insert(name.clone(), dropped(old));
                    }
                }
            }
            _ => {}
        }
    }
}

fn null() -> Json {
    Json::object([("type", "null".into())])
}

fn without_null(schema: &Json) -> &Json {
    match list(schema, "oneOf") {
        [first, other] if *first == null() => other,
        _ => schema,
    }
}

/// A nullable property without a default, so that a reader that ignores the mark finds a null.
fn dropped(old: &Json) -> Json {
    let mut kept = without_null(old).clone();
    if let Json::Object(keywords) = &mut kept {
        keywords.retain(|keyword, _| !["connect.index", "default"].contains(&&**keyword));
    }
    Json::object([("oneOf", Json::Array(vec![null(), kept])), (DROPPED, Json::Bool(true))])
}
