//! Finds `Some` of a null value, such as `Some(None)` or `Some(())`, which has the same MessagePack as `None`.
//!
//! Every stored value passes through here, so the serializer neither allocates nor looks at numbers and texts.

use std::fmt::Display;

use rmp_serde::encode::Error;
use serde::ser::{self, Serialize, Serializer};

/// Counts the parts of a value that are `Some` and are encoded as `None`.
#[inline]
pub(crate) fn false_nulls(value: &impl Serialize) -> Result<usize, Error> {
    let mut counter = Counter(0);
    value.serialize(&mut counter)?;
    Ok(counter.0)
}

/// Serializes a value to whether it is encoded as null.
struct Counter(usize);

macro_rules! methods {
    ($this:ident -> $output:ty = $result:expr; $($method:ident($($argument:ty),*))*) => {$(
        #[inline]
        fn $method($this, $(_: $argument),*) -> Result<$output, Error> {
            Ok($result)
        }
    )*};
}

impl Serializer for &mut Counter {
    type Ok = bool;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    methods! { self -> bool = true; serialize_none() serialize_unit() }
    methods! { self -> bool = false;
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_bool(bool) serialize_char(char) serialize_str(&str)
        serialize_bytes(&[u8]) serialize_unit_struct(&str) serialize_unit_variant(&str, u32, &str)
    }
    methods! { self -> Self = self;
        serialize_seq(Option<usize>) serialize_tuple(usize) serialize_tuple_struct(&str, usize)
        serialize_tuple_variant(&str, u32, &str, usize) serialize_map(Option<usize>) serialize_struct(&str, usize)
        serialize_struct_variant(&str, u32, &str, usize)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<bool, Error> {
        Ok(false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool, Error> {
        let is_null = value.serialize(&mut *self)?;
        self.0 += usize::from(is_null);
        Ok(is_null)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &str,
        value: &T,
    ) -> Result<bool, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        value: &T,
    ) -> Result<bool, Error> {
        value.serialize(self).map(|_| false)
    }
}

macro_rules! collections {
    ($($collection:ident { $($method:ident($($name:ty)?))* })*) => {$(
        impl ser::$collection for &mut Counter {
            type Ok = bool;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error> {
                value.serialize(&mut **self).map(drop)
            })*

            fn end(self) -> Result<bool, Error> {
                Ok(false)
            }
        }
    )*};
}

collections! {
    SerializeSeq { serialize_element() } SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() } SerializeTupleVariant { serialize_field() }
    SerializeStruct { serialize_field(&str) } SerializeStructVariant { serialize_field(&str) }
    SerializeMap { serialize_key() serialize_value() }
}
