//! Decides whether a record meets the conditions of a search. The cheap conditions come first, and data is decoded
//! only if its stored bytes do not decide.

use odeon_formats::client::{Part, RegistryError};
use serde_json::Value;

use crate::Fields;
use crate::schema::names_schema;

mod field;
mod text;

use field::{Field, Scalar};
use text::Text;

/// The most header and field conditions of one query.
pub const MAX_CONDITIONS: usize = 32;

/// The conditions of a search, as a user gives them. A record must meet all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// A text in the key, the value or a header, in any case.
    pub text: Option<String>,
    /// The whole key, as it is stored or decoded.
    pub key: Option<Vec<u8>>,
    /// Each is `NAME=VALUE`, or `NAME` for any value.
    pub headers: Vec<String>,
    /// Each is `PATH=VALUE`, where the path has the names of the value's nested fields, joined by dots.
    pub fields: Vec<String>,
    /// The first timestamp that is selected.
    pub since_ms: Option<i64>,
    /// The first timestamp that is no longer selected.
    pub until_ms: Option<i64>,
}

impl Query {
    /// Whether it has no condition.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A query that is prepared for many records.
#[derive(Debug)]
pub struct Filter {
    since_ms: Option<i64>,
    until_ms: Option<i64>,
    headers: Vec<(String, Option<String>)>,
    key: Option<Key>,
    fields: Vec<Field>,
    text: Option<Text>,
}

impl Filter {
    /// Prepares a query.
    ///
    /// # Errors
    /// If a condition is malformed, there are too many, or the time range is empty.
    pub fn new(query: &Query) -> Result<Self, String> {
        if query.headers.len() + query.fields.len() > MAX_CONDITIONS {
            return Err(format!("a search takes at most {MAX_CONDITIONS} headers and fields"));
        }
        if query.since_ms.zip(query.until_ms).is_some_and(|(since, until)| since >= until) {
            return Err("the end time must be after the start time".to_owned());
        }
        let header = |text: &String| match text.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (text.clone(), None),
        };
        Ok(Self {
            since_ms: query.since_ms,
            until_ms: query.until_ms,
            headers: query.headers.iter().map(header).collect(),
            key: query.key.as_deref().map(Key::new),
            fields: query.fields.iter().map(|text| Field::parse(text)).collect::<Result<_, _>>()?,
            text: query.text.as_deref().filter(|text| !text.is_empty()).map(Text::new),
        })
    }

    /// Returns whether the record is selected. `decode` returns the JSON of a part that names a schema, or `None` to
    /// search only its bytes. It is called at most once for each part.
    ///
    /// # Errors
    /// If the record does not match as far as it can be read, and `decode` has failed or a field is sought in a value
    /// that is not JSON.
    pub fn matches(
        &mut self,
        record: Fields<'_>,
        mut decode: impl FnMut(Part) -> Option<Result<String, RegistryError>>,
    ) -> Result<bool, RegistryError> {
        let mut decoded = Decoded { record, decode: &mut decode, parts: [None, None], error: None };
        match self.selects(record, &mut decoded) {
            true => Ok(true),
            false => decoded.error.map_or(Ok(false), Err),
        }
    }

    fn selects(&mut self, record: Fields<'_>, decoded: &mut Decoded<'_>) -> bool {
        let has_header = |(name, value): &(String, Option<String>)| {
            let value = value.as_ref().map(String::as_bytes);
            let mut named = record.headers.iter().filter(|one| one.key == name.as_bytes());
            named.any(|one| value.is_none() || one.value.as_deref() == value)
        };
        self.since_ms.is_none_or(|since| record.timestamp_ms >= since)
            && self.until_ms.is_none_or(|until| record.timestamp_ms < until)
            && self.headers.iter().all(has_header)
            && self.key.as_ref().is_none_or(|key| {
                record.key.is_some_and(|stored| *stored == key.bytes)
                    || decoded.json(Part::Key).is_some_and(|json| key.equals_decoded(json))
            })
            && self.fields.iter_mut().all(|field| match decoded.json(Part::Value) {
                Some(json) => field.is_in(json.as_bytes()),
                None => decoded.stored_json().is_some_and(|json| field.is_in(json)),
            })
            && self.text.as_mut().is_none_or(|text| {
                let headers =
                    record.headers.iter().flat_map(|one| [Some(&one.key), one.value.as_ref()]);
                let mut stored = [record.key, record.value].into_iter().chain(headers).flatten();
                stored.any(|data| text.is_in(data))
                    || [Part::Value, Part::Key].into_iter().any(|part| {
                        decoded.json(part).is_some_and(|json| text.is_in(json.as_bytes()))
                    })
            })
    }
}

/// A key, in each form in which it is compared.
#[derive(Debug)]
struct Key {
    bytes: Vec<u8>,
    scalar: Option<Scalar>,
    object: Option<Value>,
}

impl Key {
    fn new(bytes: &[u8]) -> Self {
        Self {
            bytes: bytes.to_vec(),
            scalar: str::from_utf8(bytes).ok().map(Scalar::new),
            object: serde_json::from_slice(bytes).ok().filter(Value::is_object),
        }
    }

    fn equals_decoded(&self, json: &str) -> bool {
        self.scalar.as_ref().is_some_and(|scalar| scalar.equals(json))
            || self.object.is_some() && serde_json::from_str::<Value>(json).ok() == self.object
    }
}

/// The JSON of one record's key and value, each decoded when it is first needed.
struct Decoded<'a> {
    record: Fields<'a>,
    decode: &'a mut dyn FnMut(Part) -> Option<Result<String, RegistryError>>,
    parts: [Option<Option<String>>; 2],
    /// An outage of the registry, or else the first rejection.
    error: Option<RegistryError>,
}

impl Decoded<'_> {
    /// The stored value, if it starts as JSON with fields does.
    fn stored_json(&mut self) -> Option<&[u8]> {
        let value: &[u8] = self.record.value?;
        let json = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value).trim_ascii_start();
        if matches!(json.first(), None | Some(b'{' | b'[')) {
            return Some(json);
        }
        self.error.get_or_insert_with(|| {
            RegistryError::Rejected("the value is not a JSON object".to_owned())
        });
        None
    }

    fn json(&mut self, part: Part) -> Option<&str> {
        if !names_schema(self.record, part) {
            return None;
        }
        let decode = || match (self.decode)(part)? {
            Ok(json) => Some(json),
            Err(error) => {
                if self.error.is_none() || matches!(error, RegistryError::Unavailable(_)) {
                    self.error = Some(error);
                }
                None
            }
        };
        self.parts[usize::from(part == Part::Value)].get_or_insert_with(decode).as_deref()
    }
}
