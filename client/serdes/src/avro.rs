//! Converts serde types to and from Avro. Fields, symbols and branches are matched by name, never by position.
//!
//! Values pass through MessagePack, which has all of Avro's kinds of value and a complete serde implementation.
//! `apache-avro` 0.23 is not used because its schema resolution ignores the aliases of fields, so that a renamed field
//! gets its default, and chooses a union's branch by the shape of the value.

mod read;
mod write;

use odeon_formats::Error;
use odeon_formats::avro::Schema;
use odeon_formats::avro::binary::{Reader, write_bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn in_field(name: &str) -> impl Fn(Error) -> Error {
    move |error| Error::new(format!("field {name:.100}: {error}"))
}

pub(crate) fn encode<T: Serialize>(
    schema: &Schema,
    value: &T,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let (mut packed, start) = (Vec::new(), out.len());
    let serializer = rmp_serde::Serializer::new(&mut packed).with_struct_map();
    value.serialize(&mut serializer.with_human_readable()).map_err(Error::new)?;
    let value = rmpv::decode::read_value(&mut &packed[..]).map_err(Error::new)?;
    write::value(schema, schema.root(), &value, 0, out)?;
    if schema.is_raw() {
        let with_length = out.split_off(start);
        out.extend(Reader::new(&with_length).bytes()?);
    }
    Ok(())
}

pub(crate) fn decode<T: DeserializeOwned>(
    reader: &Schema,
    writer: &Schema,
    payload: &[u8],
) -> Result<T, Error> {
    let (mut with_length, mut packed) = (Vec::new(), Vec::new());
    if writer.is_raw() {
        write_bytes(&mut with_length, payload);
    }
    let mut input = Reader::new(if writer.is_raw() { &with_length } else { payload });
    let value =
        read::Resolver { reader, writer }.value(reader.root(), writer.root(), &mut input, 0)?;
    rmpv::encode::write_value(&mut packed, &value).map_err(Error::new)?;
    T::deserialize(&mut rmp_serde::Deserializer::from_read_ref(&packed).with_human_readable())
        .map_err(Error::new)
}
