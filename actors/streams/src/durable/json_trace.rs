//! Decodes JSON and records what its type does with it: which fields it skips, and which errors it hides.
//!
//! A tagged or untagged enum and a flattened field first copy their input into a buffer. What they drop from it shows
//! only to the probes of [`json_fields`](super::json_fields).

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::{self, Display};

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{
    self, DeserializeOwned, Deserializer, Expected, IntoDeserializer, MapAccess, Visitor,
};
use serde_json::value::RawValue;

thread_local! {
    /// How many [`Error`]s this thread has made. Serde makes them without access to the deserializer.
    static ERRORS: Cell<usize> = const { Cell::new(0) };
}

#[derive(Debug, thiserror::Error)]
#[error("the value does not decode")]
struct Error;

impl de::Error for Error {
    fn custom<T: Display>(_: T) -> Self {
        ERRORS.set(ERRORS.get().wrapping_add(1));
        Self
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        de::Error::custom(error)
    }
}

#[derive(Default)]
pub(super) struct Trace {
    /// The paths of the fields that the type has ignored.
    pub(super) skipped: BTreeSet<String>,
    /// Whether it may have ignored others.
    pub(super) is_incomplete: bool,
    /// An untagged enum hides one for each variant that does not fit.
    pub(super) hidden_errors: usize,
    /// The addresses of the values that it may ignore.
    defaults: BTreeSet<usize>,
}

/// `serde_json` must have decoded `json` as a `T`, which limits the depth of the recursion.
pub(super) fn trace<T: DeserializeOwned>(json: &str) -> Trace {
    let trace = Trace { defaults: super::marks::in_json(json.as_bytes()), ..Trace::default() };
    let (trace, errors) = (RefCell::new(trace), ERRORS.get());
    let root = Node { json: json.trim(), path: String::new(), trace: &trace };
    let has_failed = T::deserialize(root).is_err();
    let mut trace = trace.into_inner();
    trace.hidden_errors = ERRORS.get().wrapping_sub(errors);
    trace.is_incomplete |= has_failed || trace.hidden_errors > 0;
    trace
}

/// The path of a field. Each field has a copy of its parent's, so a long name is truncated.
pub(super) fn field_path(parent: &str, name: &str) -> String {
    format!("{parent}/{}", &name[..name.floor_char_boundary(64)])
}

/// Reads the names and values of an object, in their order.
struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(&'de RawValue, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

fn parser(json: &str) -> serde_json::Deserializer<serde_json::de::StrRead<'_>> {
    serde_json::Deserializer::from_str(json)
}

/// A value, or the name of a field.
struct Node<'de> {
    json: &'de str,
    path: String,
    trace: &'de RefCell<Trace>,
}

impl<'de> Node<'de> {
    fn child(&self, json: &'de RawValue, path: String) -> Self {
        Self { json: json.get(), path, trace: self.trace }
    }

    fn fields(self) -> Result<impl MapAccess<'de, Error = Error>, Error> {
        let entries = parser(self.json).deserialize_map(Entries)?.into_iter();
        Ok(MapDeserializer::new(entries.map(move |(name, value)| {
            let path = field_path(&self.path, name.get().trim_matches('"'));
            (self.child(name, String::new()), self.child(value, path))
        })))
    }

    fn items(self) -> Result<impl de::SeqAccess<'de, Error = Error>, Error> {
        let items = serde_json::from_str::<Vec<&RawValue>>(self.json)?.into_iter();
        Ok(SeqDeserializer::new(items.map(move |item| self.child(item, self.path.clone()))))
    }

    fn visit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.json.as_bytes().first() {
            Some(b'{') => visitor.visit_map(self.fields()?),
            Some(b'[') => visitor.visit_seq(self.items()?),
            _ => Ok(parser(self.json).deserialize_any(visitor)?),
        }
    }
}

impl<'de> IntoDeserializer<'de, Error> for Node<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! visit {
    ($($method:ident($($unused:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Result<V::Value, Error> {
            self.visit(visitor)
        }
    )*};
}

/// For the types that have quotes only as the key of a map.
macro_rules! parse {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            Ok(parser(self.json.trim_matches('"')).$method(visitor)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Node<'de> {
    type Error = Error;

    visit! {
        deserialize_char() deserialize_str() deserialize_string() deserialize_identifier() deserialize_bytes()
        deserialize_byte_buf() deserialize_unit() deserialize_unit_struct(&str) deserialize_seq() deserialize_map()
        deserialize_tuple(usize) deserialize_tuple_struct(&str, usize) deserialize_struct(&str, &[&str])
    }

    parse! {
        deserialize_bool deserialize_f32 deserialize_f64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // A `serde_json::Value` keeps everything. Any other type may be a buffer.
        if (&visitor as &dyn Expected).to_string() == "any valid JSON value" {
            return Ok(parser(self.json).deserialize_any(visitor)?);
        }
        self.trace.borrow_mut().is_incomplete = true;
        self.visit(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.trace.borrow().defaults.contains(&self.json.as_ptr().addr()) {
            self.trace.borrow_mut().skipped.insert(self.path);
        }
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.json {
            "null" => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name.starts_with("$serde_json::") {
            return Ok(parser(self.json).deserialize_newtype_struct(name, visitor)?);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.json.starts_with('{') {
            return visitor.visit_enum(MapAccessDeserializer::new(self.fields()?));
        }
        Ok(parser(self.json).deserialize_enum(name, variants, visitor)?)
    }
}
