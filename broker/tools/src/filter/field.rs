//! Compares a field of a JSON value with a text, without building the value in memory.

use std::borrow::Cow;
use std::fmt;

use memchr::memmem::Finder;
use memchr::{memchr, memchr_iter};
use odeon_formats::MAX_DEPTH;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// The condition `PATH=VALUE`.
#[derive(Debug)]
pub(super) struct Field {
    path: String,
    value: Scalar,
    /// What a match without escapes contains: the text, or a number's significant digits. Most records lack it, and
    /// need not be parsed.
    needle: Finder<'static>,
    buffer: Vec<u8>,
}

impl Field {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let invalid =
            || format!("invalid field '{text}': expected PATH=VALUE, such as customer.id=7");
        let (path, value) = text.split_once('=').ok_or_else(invalid)?;
        // The operators and roots of other tools' languages would silently match nothing.
        let is_expression = path.ends_with(['!', '<', '>', '~', ' '])
            || path.starts_with('.')
            || path.starts_with("$.")
            || path.contains('[')
            || value.starts_with('=');
        if path.is_empty() || is_expression {
            return Err(invalid());
        }
        let value = Scalar::new(value);
        let needle = value.number.as_ref().map_or(&value.text, |number| &number.digits);
        let needle = Finder::new(needle).into_owned();
        Ok(Self { path: path.to_owned(), value, needle, buffer: Vec::new() })
    }

    pub(super) fn is_in(&mut self, json: &[u8]) -> bool {
        (self.has_needle(json) || memchr(b'\\', json).is_some())
            && str::from_utf8(json).is_ok_and(|json| {
                let search = Search { path: Some(&self.path), value: &self.value, depth: 0 };
                search.finds(json.trim_ascii_start())
            })
    }

    fn has_needle(&mut self, json: &[u8]) -> bool {
        if self.value.number.is_none() {
            return self.needle.find(json).is_some();
        }
        // A decimal point may be anywhere among the digits.
        self.buffer.clear();
        let mut start = 0;
        for end in memchr_iter(b'.', json).chain([json.len()]) {
            self.buffer.extend_from_slice(&json[start..end]);
            start = end + 1;
        }
        self.needle.find(&self.buffer).is_some()
    }
}

/// A text that stands for a string with that content, for the same JSON, or for an equal number.
#[derive(Debug)]
pub(super) struct Scalar {
    text: String,
    number: Option<Decimal>,
}

impl Scalar {
    pub(super) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), number: Decimal::parse(text) }
    }

    pub(super) fn equals(&self, json: &str) -> bool {
        if json == self.text {
            return true;
        }
        match string(json) {
            Some(content) => content == self.text || string(&self.text) == Some(content),
            None => self.number.is_some() && Decimal::parse(json) == self.number,
        }
    }
}

/// A JSON string, which is copied only if it has escapes.
#[derive(Deserialize)]
struct Content<'a>(#[serde(borrow)] Cow<'a, str>);

fn string(json: &str) -> Option<Cow<'_, str>> {
    json.starts_with('"').then(|| Some(serde_json::from_str::<Content<'_>>(json).ok()?.0))?
}

/// A number in one exact form. A float would make neighbouring 64-bit ids equal.
#[derive(Debug, Default, PartialEq, Eq)]
struct Decimal {
    is_negative: bool,
    /// Without zeros at either end.
    digits: String,
    exponent: i64,
}

impl Decimal {
    fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let (all, exponent) = ([whole, fraction].concat(), exponent.parse::<i32>().ok()?);
        if whole.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some(match all.trim_end_matches('0') {
            "" => Self::default(),
            digits => Self {
                is_negative: text.starts_with('-'),
                digits: digits.trim_start_matches('0').to_owned(),
                exponent: i64::from(exponent) + whole.len() as i64 - digits.len() as i64,
            },
        })
    }
}

/// Follows a path through objects, and through every element of an array.
#[derive(Clone, Copy)]
struct Search<'a> {
    /// `None` at the path's end.
    path: Option<&'a str>,
    value: &'a Scalar,
    depth: usize,
}

impl Search<'_> {
    fn finds(self, json: &str) -> bool {
        let inner = Self { depth: self.depth + 1, ..self };
        self.path.is_none() && self.value.equals(json)
            || json.starts_with(['{', '['])
                && self.depth < MAX_DEPTH
                && matches!(
                    serde_json::Deserializer::from_str(json).deserialize_any(inner),
                    Ok(true)
                )
    }

    /// The search within a member, if the path leads there. A name may itself contain dots.
    fn enter(self, name: &str) -> Option<Self> {
        let rest = self.path?.strip_prefix(name)?;
        let path = if rest.is_empty() { None } else { Some(rest.strip_prefix('.')?) };
        Some(Self { path, ..self })
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = bool;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<bool, A::Error> {
        let mut found = false;
        while let Some((name, json)) = members.next_entry::<Content<'de>, &RawValue>()? {
            found = found || self.enter(&name.0).is_some_and(|inner| inner.finds(json.get()));
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<bool, A::Error> {
        let mut found = false;
        while let Some(json) = elements.next_element::<&RawValue>()? {
            found = found || self.finds(json.get());
        }
        Ok(found)
    }
}
