//! The user's own type as the position of a source function.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect_data::ConfigKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::finite::Finite;
use crate::api::{ConnectError, Position, Result, TaskContext};

/// What an offset has under [`Position::CONTENT_KEY`]. An offset that an operator has set has none.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Content {
    settings: Settings,
    /// The paths of the fields that the writer's type restores if they are dropped.
    unused: Vec<String>,
}

/// The settings on which a position depends. It has checksums of their values, which may contain secrets.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Settings(BTreeMap<String, u32>);

impl Settings {
    pub(super) fn of(task: &TaskContext, keys: &[ConfigKey]) -> Result<Self> {
        let checksums = task.position_keys.iter().map(|name| {
            let key = keys.iter().find(|key| key.is_named(name)).ok_or_else(|| {
                ConnectError::fatal(format!("position_depends_on names the unknown key {name}"))
            })?;
            let mut given = task.properties().clone();
            given.retain(|given, _| key.covers(given));
            if given.is_empty() {
                given.extend(key.default.clone().map(|value| (key.name.clone(), value)));
            }
            let entries = Vec::from_iter(given.iter().map(|(key, value)| [key, value.trim()]));
            Ok((name.clone(), crc32fast::hash(&serde_json::to_vec(&entries)?)))
        });
        checksums.collect::<Result<_>>().map(Self)
    }

    fn check(&self, stored: &Self) -> Result<()> {
        let mut settings = self.0.iter();
        match settings.find(|(key, now)| stored.0.get(*key).is_some_and(|old| old != *now)) {
            None => Ok(()),
            Some((key, _)) => Err(ConnectError::fatal(format!(
                "the stored position belongs to another value of {key}. Restore that value, or stop the connector, \
                 run `odeon connector reset-offsets NAME --execute` and resume it. That starts over; to keep the \
                 position, add `--file` with the output of `odeon connector offsets NAME --json`"
            ))),
        }
    }
}

fn content(offset: &Json) -> Result<Content> {
    Ok(Option::<Content>::deserialize(&offset[Position::CONTENT_KEY])?.unwrap_or_default())
}

/// The only source partition of a source function.
pub(super) fn partition() -> Json {
    json!({"source": "function"})
}

/// Reads the committed position. Only a connector without any position starts at the default.
pub(super) fn read_position<P: Serialize + DeserializeOwned + Default>(
    stored: &[Position],
    settings: &Settings,
) -> Result<P> {
    let Some(first) = stored.first() else { return Ok(P::default()) };
    let problem = match stored.iter().find(|position| position.partition == partition()) {
        Some(own) => match decode_position::<P>(&own.offset) {
            Ok(position) => {
                return settings.check(&content(&own.offset)?.settings).map(|()| position);
            }
            Err(error) => format!("does not fit the source's type: {error}"),
        },
        None => format!(
            "belongs to the partition {}, but a source function reads {}",
            first.partition,
            partition()
        ),
    };
    Err(ConnectError::fatal(format!(
        "the stored position {problem}; deploy the code that wrote it, or stop the connector and change its \
         position with `odeon connector reset-offsets`"
    )))
}

/// Decodes an offset, unless writing it back would drop a field that is in use.
fn decode_position<P: Serialize + DeserializeOwned>(offset: &Json) -> Result<P> {
    let stored = offset
        .get("position")
        .ok_or_else(|| ConnectError::fatal("it was not written by a source function"))?;
    let position = P::deserialize(stored)?;
    let mut kept = set_fields(&serde_json::to_value(&position)?, "");
    kept.extend(content(offset)?.unused);
    match set_fields(stored, "").into_iter().find(|field| !kept.contains(field)) {
        Some(field) => Err(ConnectError::fatal(format!("its field {field:?} would be lost"))),
        None => Ok(position),
    }
}

/// The paths of the fields that are not null. They have no indexes, because a set can change its order.
fn set_fields(value: &Json, path: &str) -> BTreeSet<String> {
    match value {
        Json::Array(items) => items.iter().flat_map(|item| set_fields(item, path)).collect(),
        Json::Object(fields) => fields
            .iter()
            .filter(|(_, value)| !value.is_null())
            .flat_map(|(name, value)| {
                let path = format!("{path}/{name}");
                set_fields(value, &path).into_iter().chain([path])
            })
            .collect(),
        _ => BTreeSet::new(),
    }
}

/// Returns the offset that stores `position`. One that a restart could not read, such as NaN, is an error.
pub(super) fn write_position<P: Serialize + DeserializeOwned + Default>(
    position: &P,
    settings: &Settings,
) -> Result<Json> {
    let invalid = |error: serde_json::Error| {
        ConnectError::fatal(format!("the source's position cannot be stored as JSON: {error}"))
    };
    position.serialize(Finite).map_err(invalid)?;
    let position = serde_json::to_value(position).map_err(invalid)?;
    P::deserialize(&position).map_err(invalid)?;
    let default = serde_json::to_value(P::default()).map_err(invalid)?;
    let unused = unused_fields::<P>(&position, &default, "");
    let content = Content { settings: settings.clone(), unused };
    let mut offset = json!({"position": position});
    if content != Content::default() {
        offset[Position::CONTENT_KEY] = json!(content);
    }
    Ok(offset)
}

/// The fields below `path` that are as in the default position, and that `P` restores when they are missing.
fn unused_fields<P: Serialize + DeserializeOwned>(
    position: &Json,
    default: &Json,
    path: &str,
) -> Vec<String> {
    let mut unused = Vec::new();
    for (name, default) in default.as_object().into_iter().flatten() {
        let field = format!("{path}/{name}");
        let restored = || {
            let mut rest = position.clone();
            rest.pointer_mut(path)?.as_object_mut()?.remove(name)?;
            serde_json::to_value(P::deserialize(rest).ok()?).ok()?.pointer(&field).cloned()
        };
        let is_default = !default.is_null() && position.pointer(&field) == Some(default);
        if is_default && restored().as_ref() == Some(default) {
            unused.extend(set_fields(default, &field).into_iter().chain([field]));
        } else {
            unused.extend(unused_fields::<P>(position, default, &field));
        }
    }
    unused
}

#[cfg(test)]
mod tests {
    use odeon_connect_data::Record;

    use super::*;
    use crate::plugin::ToRecord;

    #[test]
    fn a_position_of_format_17_is_read_and_one_of_another_type_is_fatal() {
        let fixture = r#"[{"partition":{"source":"function"},"offset":{"position":7}}]"#;
        let mut stored: Vec<Position> = serde_json::from_str(fixture).unwrap();
        assert_eq!(write_position(&7_u64, &Settings::default()).unwrap(), stored[0].offset);
        assert_eq!(read_position::<u64>(&stored, &Settings::default()), Ok(7));
        assert_eq!(read_position::<u64>(&[], &Settings::default()), Ok(0));
        assert!(read_position::<String>(&stored, &Settings::default()).unwrap_err().is_fatal());
        stored[0].partition = json!({"file": "a"});
        let error = read_position::<u64>(&stored, &Settings::default()).unwrap_err();
        assert!(error.is_fatal() && error.to_string().contains(r#"partition {"file":"a"}"#));
        assert!(write_position(&f64::NAN, &Settings::default()).unwrap_err().is_fatal());
    }

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Cursor {
        at: Option<f32>,
    }

    #[test]
    fn a_position_with_an_unknown_field_is_read_only_if_that_is_null() {
        let read = |page: Json| {
            decode_position::<Vec<Cursor>>(&json!({"position": [{"at": 1, "page": page}]}))
        };
        assert_eq!(read(Json::Null), Ok(vec![Cursor { at: Some(1.0) }]));
        assert!(read(json!(2)).unwrap_err().to_string().contains("/page"));
    }

    #[test]
    fn an_optional_number_in_a_record_or_a_position_must_be_finite() {
        for at in [None, Some(1.5), Some(f32::NAN), Some(f32::INFINITY)] {
            let (value, is_valid) = (vec![Cursor { at }], at.is_none_or(f32::is_finite));
            assert_eq!(value.to_record(Record::to("t")).is_ok(), is_valid);
            assert_eq!(write_position(&value, &Settings::default()).is_ok(), is_valid);
        }
    }

    #[test]
    fn a_rollback_drops_a_field_only_if_the_newer_type_would_restore_it() {
        #[derive(Default, Serialize, Deserialize)]
        struct Newer<T: Default> {
            #[serde(default)]
            added: T,
        }
        #[derive(Default, Serialize, Deserialize)]
        struct OnUnlessStored {
            #[serde(default = "odeon_connect_data::config::enabled")]
            added: bool,
        }
        fn rolls_back(newer: impl Serialize + DeserializeOwned + Default) -> bool {
            let offset = write_position(&newer, &Settings::default()).unwrap();
            decode_position::<Cursor>(&offset).is_ok()
        }
        assert!(rolls_back(Newer { added: false }) && rolls_back(Newer { added: 0 }));
        assert!(rolls_back(Newer { added: Newer { added: Vec::<u8>::new() } }));
        assert!(!rolls_back(Newer { added: true }) && !rolls_back(Newer { added: Some(0) }));
        assert!(!rolls_back(OnUnlessStored { added: false }));
    }
}
