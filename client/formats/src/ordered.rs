//! A JSON value that keeps the order of its keys and the digits of its numbers.
//!
//! Both are part of a schema's identity. The features of `serde_json` that keep them would change the output of every
//! program that depends on this crate.

use std::fmt;
use std::hash::RandomState;

use indexmap::IndexMap;
use serde::de::IgnoredAny;

use crate::{Error, MAX_DEPTH};

/// One level of a schema takes up to four levels of JSON: a record, its fields, a field and a union.
const MAX_JSON_DEPTH: usize = 4 * MAX_DEPTH;

/// The members of an object. Equality ignores their order.
pub type Object = IndexMap<String, Json, RandomState>;

/// A JSON value. `Display` prints it without spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number, as it was written.
    Number(String),
    /// A string.
    String(String),
    /// An array.
    Array(Vec<Json>),
    /// An object. A repeated key has its first position and its last value, as in Jackson.
    Object(Object),
}

impl Json {
    /// Parses one value.
    ///
    /// # Errors
    /// If the text is not JSON or nests too deeply.
    pub fn parse(mut text: &str) -> Result<Self, Error> {
        serde_json::from_str::<IgnoredAny>(text).map_err(invalid)?;
        take_value(&mut text, 0)
    }

    /// An object with these members.
    pub fn object<'a>(members: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        let owned = |(key, value): (&str, Self)| (key.to_owned(), value);
        Self::Object(members.into_iter().map(owned).collect())
    }

    /// The member of an object.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.get(key)
    }

    /// The text of a string.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// A number, if `T` can hold it.
    pub fn as_number<T: std::str::FromStr>(&self) -> Option<T> {
        match self {
            Self::Number(digits) => digits.parse().ok(),
            _ => None,
        }
    }

    /// The nearest `f32` or `f64` of a number, unless that is another number: an infinity, a zero, another integer, or
    /// one that lacks some of more than 17 digits. No program needs more digits to print a float.
    pub fn as_float<T: std::str::FromStr + fmt::LowerExp + Into<f64> + Copy>(&self) -> Option<T> {
        /// No `f64` has more digits.
        const MAX_DIGITS: usize = 767;
        let Self::Number(text) = self else {
            return None;
        };
        let number: T = text.parse().ok()?;
        let (wide, written) = (number.into(), significant_digits(text));
        if !wide.is_finite() || (wide == 0.0) != written.is_empty() || written.len() > MAX_DIGITS {
            return None;
        }
        let is_kept = |printed: String| significant_digits(&printed) == written;
        (written.len() <= 17 && text.contains(['.', 'e', 'E'])
            || is_kept(format!("{number:e}"))
            || is_kept(format!("{wide:.*e}", written.len() - 1)))
        .then_some(number)
    }

    /// The items of an array.
    pub fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    /// The members of an object.
    pub fn as_object(&self) -> Option<&Object> {
        match self {
            Self::Object(members) => Some(members),
            _ => None,
        }
    }

    /// Sorts the keys of every object in the value.
    pub fn sort_keys(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort_keys),
            Self::Object(members) => {
                members.sort_keys();
                members.values_mut().for_each(Self::sort_keys);
            }
            _ => {}
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).replace('.', "")
}

fn invalid(error: serde_json::Error) -> Error {
    Error(format!("invalid JSON: {error}"))
}

/// Skips separators, and then `token` if it is next.
fn take(text: &mut &str, token: &str) -> bool {
    *text = text.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
    text.strip_prefix(token).map(|rest| *text = rest).is_some()
}

fn take_string(text: &mut &str) -> Result<String, Error> {
    let mut stream = serde_json::Deserializer::from_str(text).into_iter();
    let string = stream.next().ok_or_else(|| Error::new("invalid JSON"))?;
    *text = &text[stream.byte_offset()..];
    string.map_err(invalid)
}

/// Takes the next value from text whose syntax was already validated.
fn take_value(text: &mut &str, depth: usize) -> Result<Json, Error> {
    if depth > MAX_JSON_DEPTH {
        return Err(Error(format!("the JSON nests more than {MAX_JSON_DEPTH} levels")));
    }
    Ok(if take(text, "{") {
        let mut members = Object::default();
        while !take(text, "}") {
            members.insert(take_string(text)?, take_value(text, depth + 1)?);
        }
        Json::Object(members)
    } else if text.starts_with('"') {
        Json::String(take_string(text)?)
    } else if take(text, "[") {
        let mut items = Vec::new();
        while !take(text, "]") {
            items.push(take_value(text, depth + 1)?);
        }
        Json::Array(items)
    } else {
        let end = text.find([' ', '\t', '\r', '\n', ',', ']', '}']);
        let (token, rest) = text.split_at(end.unwrap_or(text.len()));
        *text = rest;
        match token {
            "null" => Json::Null,
            "true" | "false" => Json::Bool(token == "true"),
            digits => Json::Number(digits.to_owned()),
        }
    })
}

/// Writes a string with Jackson's escapes, whose hexadecimal digits are upper case.
fn quote(text: &str, out: &mut fmt::Formatter<'_>) -> fmt::Result {
    out.write_str("\"")?;
    let mut start = 0;
    for (at, byte) in text.bytes().enumerate() {
        if byte < b' ' || byte == b'"' || byte == b'\\' {
            out.write_str(&text[start..at])?;
            start = at + 1;
            match b"\"\\\x08\x0c\n\r\t".iter().position(|&short| short == byte) {
                Some(index) => write!(out, "\\{}", &"\"\\bfnrt"[index..=index])?,
                None => write!(out, "\\u{byte:04X}")?,
            }
        }
    }
    write!(out, "{}\"", &text[start..])
}

impl fmt::Display for Json {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => out.write_str("null"),
            Self::Bool(value) => write!(out, "{value}"),
            Self::Number(digits) => out.write_str(digits),
            Self::String(text) => quote(text, out),
            Self::Array(items) => {
                out.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    write!(out, "{}{item}", comma(index))?;
                }
                out.write_str("]")
            }
            Self::Object(members) => {
                out.write_str("{")?;
                for (index, (key, value)) in members.iter().enumerate() {
                    out.write_str(comma(index))?;
                    quote(key, out)?;
                    write!(out, ":{value}")?;
                }
                out.write_str("}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_digits_survive() {
        let json = Json::parse(
            r#" {"b": 0, "a": [1.10, {}, [], null, true, "\u001f\n\"é"], "b": 1e400} "#,
        );
        assert_eq!(
            json.unwrap().to_string(),
            r#"{"b":1e400,"a":[1.10,{},[],null,true,"\u001F\n\"é"]}"#
        );
    }

    #[test]
    fn a_float_is_never_another_number() {
        let float = |text| Json::parse(text).unwrap().as_float::<f64>();
        for text in [
            "0",
            "-0.0",
            "0.1",
            "9007199254740992",
            "123456789012345680000",
            "0.10000000000000000555",
        ] {
            assert_eq!(float(text), text.parse().ok(), "{text}");
        }
        for text in ["9007199254740993", "12345678901234567.89", "1e400", "1e-400"] {
            assert_eq!(float(text), None, "{text}");
        }
    }

    #[test]
    fn malformed_and_deep_text_is_rejected() {
        let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
        assert!(Json::parse(&nested(MAX_JSON_DEPTH)).is_ok());
        for text in ["", "[1,]", "{} {}", r#""\ud800""#, &nested(100_000)] {
            assert!(Json::parse(text).is_err());
        }
    }
}
