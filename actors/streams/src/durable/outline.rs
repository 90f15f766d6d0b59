//! Lists the fields of a value in the order of its encoding, with what only its `Serialize` shows: which are fields of
//! structs, and which values the encoding turns into null.

use std::any::type_name;
use std::hash::{BuildHasher, Hash};

use serde::Serialize;
use serde::ser::{self, Serializer};
use serde_json::{Error, Result};

use super::marks::json_fields;

/// The hash of a value that is encoded as null.
const NULL: u64 = 0;
/// The scope of a text that is copied into JSON as it is.
const RAW: u64 = 1;

fn hash(value: impl Hash) -> u64 {
    foldhash::quality::FixedState::default().hash_one(value)
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encoding {
    #[default]
    Json,
    MessagePack {
        is_human_readable: bool,
    },
}

/// An entry of an encoded map or object.
#[derive(Default)]
pub(super) struct Field {
    /// Identifies the field's declaration. An entry of a map and a variant have none.
    pub(super) site: Option<u64>,
    /// A hash of its value, unless that may contain a time. A default that reads a coarse clock would look constant.
    pub(super) value: Option<u64>,
}

#[derive(Default)]
pub(super) struct Outline {
    encoding: Encoding,
    pub(super) fields: Vec<Field>,
    /// For each encoded map, a hash of its path, its type and its variant.
    pub(super) places: Vec<u64>,
    /// A hash of the whole value that ignores the order of collections.
    pub(super) content: u64,
    /// The same for the parts that look like `None` in the encoding. It is 0 if there are none.
    pub(super) false_nulls: u64,
    times: usize,
}

impl Outline {
    pub(super) fn of<T: Serialize>(value: &T, encoding: Encoding) -> Result<Self> {
        let mut outline = Self { encoding, ..Self::default() };
        outline.add((0, 0), value)?;
        Ok(outline)
    }

    fn add<T: Serialize + ?Sized>(&mut self, (scope, path): (u64, u64), value: &T) -> Result<u64> {
        value.serialize(Node { outline: self, scope, path, type_name: type_name::<T>() })
    }
}

/// Serializes one value to its hash.
struct Node<'a> {
    outline: &'a mut Outline,
    /// A hash of the name of the nearest field or variant around it.
    scope: u64,
    path: u64,
    type_name: &'static str,
}

impl<'a> Node<'a> {
    fn leaf(&mut self, value: impl Hash) -> u64 {
        let value = hash((self.scope, value));
        self.outline.content = self.outline.content.wrapping_add(value);
        value
    }

    fn false_null(&mut self, value: impl Hash) {
        self.outline.false_nulls = self.outline.false_nulls.wrapping_add(hash(("null", value)));
    }

    fn number(mut self, number: f64, exact: impl Hash) -> u64 {
        // From 2017 to 2096, in seconds to nanoseconds.
        let is_time = [1.0, 1e3, 1e6, 1e9]
            .into_iter()
            .any(|unit: f64| (1.5e9..4e9).contains(&(number / unit)));
        self.outline.times += usize::from(is_time && number != f64::from(i32::MAX));
        if !number.is_finite() && self.outline.encoding == Encoding::Json {
            self.false_null(number.to_string());
        }
        self.leaf(exact)
    }

    /// Both encodings write a variant with content as a map of one entry.
    fn variant(mut self, name: &str) -> Self {
        self.outline.fields.push(Field::default());
        self.outline.places.push(0);
        (self.scope, self.path) = (hash(name), hash((self.path, name)));
        self
    }

    fn map(self, name: &str) -> Parts<'a> {
        let place = Some(self.outline.places.len());
        self.outline.places.push(0);
        Parts { place, ..self.parts(name) }
    }

    fn parts(self, name: &str) -> Parts<'a> {
        Parts {
            shape: hash((self.scope, self.type_name, name)),
            node: self,
            hash: 0,
            place: None,
            sites: Vec::new(),
            key: (0, 0, false),
        }
    }
}

macro_rules! integers {
    ($($method:ident($integer:ty))*) => {$(
        fn $method(self, value: $integer) -> Result<u64> {
            Ok(self.number(value as f64, value))
        }
    )*};
}

impl<'a> Serializer for Node<'a> {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeTupleVariant = Parts<'a>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeStructVariant = Parts<'a>;

    integers! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
    }

    fn is_human_readable(&self) -> bool {
        !matches!(self.outline.encoding, Encoding::MessagePack { is_human_readable: false })
    }

    fn serialize_f32(self, value: f32) -> Result<u64> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<u64> {
        Ok(self.number(value, ("float", value.to_bits())))
    }

    fn serialize_bool(mut self, value: bool) -> Result<u64> {
        Ok(self.leaf(("bool", value)))
    }

    fn serialize_char(mut self, value: char) -> Result<u64> {
        Ok(self.leaf(("char", value)))
    }

    fn serialize_bytes(mut self, value: &[u8]) -> Result<u64> {
        Ok(self.leaf(value))
    }

    fn serialize_str(mut self, value: &str) -> Result<u64> {
        if self.scope == RAW {
            self.outline.fields.extend(json_fields(value.as_bytes()).map(|_| Field::default()));
        }
        let is_date = matches!(value.as_bytes(), [b'2', b'0', _, _, b'-', _, _, b'-', ..]);
        self.outline.times += usize::from(is_date);
        Ok(self.leaf(value))
    }

    fn serialize_unit(self) -> Result<u64> {
        Ok(NULL)
    }

    fn serialize_none(self) -> Result<u64> {
        Ok(NULL)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<u64> {
        Ok(NULL)
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<u64> {
        let value = self.outline.add((self.scope, self.path), value)?;
        if value == NULL {
            self.false_null("some");
        }
        Ok(hash((self.leaf("some"), value)))
    }

    fn serialize_unit_variant(
        mut self,
        _: &'static str,
        _: u32,
        name: &'static str,
    ) -> Result<u64> {
        Ok(self.leaf(name))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<u64> {
        self.outline.add((self.scope, self.path), value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Result<u64> {
        let mut parts = self.variant(name).parts("");
        parts.item(value)?;
        Ok(parts.finish())
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'a>> {
        Ok(self.parts(""))
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<'a>> {
        Ok(self.parts(""))
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Parts<'a>> {
        Ok(self.parts(name))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Parts<'a>> {
        Ok(self.variant(name).parts(""))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<'a>> {
        Ok(self.map("map"))
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Parts<'a>> {
        Ok(self.map(name))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Parts<'a>> {
        Ok(self.variant(name).map(""))
    }
}

/// A list, a map or a struct in progress.
struct Parts<'a> {
    node: Node<'a>,
    hash: u64,
    /// Its index in [`Outline::places`].
    place: Option<usize>,
    /// A hash of its type, its tags and the names of its fields, which distinguishes the variants of any enum.
    shape: u64,
    /// The index of each field, and a hash of its name and type.
    sites: Vec<(usize, u64)>,
    /// The index and the hash of the last key, and whether it names a field.
    key: (usize, u64, bool),
}

/// Serde passes tags and the names of flattened fields as `str`. An owned text has another type.
fn is_literal<T: ?Sized>() -> bool {
    type_name::<T>() == type_name::<str>()
}

impl Parts<'_> {
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let Node { outline, scope, path, .. } = &mut self.node;
        *path = hash(*path);
        self.hash = hash((self.hash, outline.add((*scope, *path), value)?));
        Ok(())
    }

    fn finish(mut self) -> u64 {
        for (index, site) in self.sites {
            self.node.outline.fields[index].site = Some(hash((self.shape, site)));
        }
        if let Some(index) = self.place {
            self.node.outline.places[index] = hash((self.node.path, self.shape));
        }
        hash((self.node.leaf(self.shape), self.hash))
    }
}

impl ser::SerializeMap for Parts<'_> {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        let outline = &mut *self.node.outline;
        let index = outline.fields.len();
        outline.fields.push(Field::default());
        self.key = (index, outline.add((0, self.node.path), key)?, is_literal::<T>());
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let (index, key, is_field) = self.key;
        let scope = if is_field { key } else { self.node.scope };
        let outline = &mut *self.node.outline;
        let times = outline.times;
        let value = outline.add((scope, hash((self.node.path, key))), value)?;
        self.hash = self.hash.wrapping_add(hash((key, value)));
        if is_field {
            outline.fields[index].value = (outline.times == times).then_some(value);
            self.shape = hash((self.shape, key, is_literal::<T>().then_some(value)));
            self.sites.push((index, hash((key, type_name::<T>()))));
        }
        Ok(())
    }

    fn end(self) -> Result<u64> {
        Ok(self.finish())
    }
}

macro_rules! lists {
    ($($list:ident($method:ident))*) => {$(
        impl ser::$list for Parts<'_> {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.item(value)
            }

            fn end(self) -> Result<u64> {
                Ok(self.finish())
            }
        }
    )*};
}

lists! {
    SerializeSeq(serialize_element) SerializeTuple(serialize_element)
    SerializeTupleStruct(serialize_field) SerializeTupleVariant(serialize_field)
}

macro_rules! structs {
    ($($kind:ident)*) => {$(
        impl ser::$kind for Parts<'_> {
            type Ok = u64;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
                if name.starts_with("$serde_json::") && self.node.outline.encoding == Encoding::Json {
                    self.node.scope = RAW;
                    return self.item(value);
                }
                ser::SerializeMap::serialize_entry(self, name, value)
            }

            // Otherwise each combination of skipped fields would be another shape.
            fn skip_field(&mut self, name: &'static str) -> Result<()> {
                self.shape = hash((self.shape, self.node.outline.add((0, 0), name)?, None::<u64>));
                Ok(())
            }

            fn end(self) -> Result<u64> {
                Ok(self.finish())
            }
        }
    )*};
}

structs! { SerializeStruct SerializeStructVariant }
