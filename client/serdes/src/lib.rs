//! Rust types as Avro, Protobuf or JSON records, in the wire format of Confluent's serializers.
//!
//! A [`Registry`] and a [`Schema`] give a [`Serde`], which works with producers, consumers, typed consumers and
//! Streams. A registry outage is never reported as a bad record.
//!
//! ```no_run
//! # async fn example() -> Result<(), odeon_serdes::RegistryError> {
//! use odeon_serdes::{Registry, Schema};
//!
//! let registry = Registry::new("http://localhost:8081")?;
//! let prices = registry.writer("prices", Schema::<i64>::avro(r#""long""#)).await?;
//! let record = odeon_client::Record::to("prices").value(prices.write(&250)?);
//! # Ok(())
//! # }
//! ```
//!
//! `default-features = false` leaves out Streams.
//!
//! # Avro types
//!
//! | Avro | Rust |
//! |---|---|
//! | `boolean`, `float`, `double`, `string` | `bool`, `f32`, `f64`, and a type that serializes as text |
//! | `int`, `long` | any integer type of up to 64 bits; a value out of range is an error |
//! | `bytes`, `fixed`, `array`, `map` | `Vec<u8>`, `[u8; N]`, `Vec<T>`, and a map with `String` keys |
//! | `record`, `enum` | a struct or an enum with the same names, in any order |
//! | a union with `null` | `Option<T>` |
//! | a union of several types | an enum with the branches' full names, as in `#[serde(rename = "shop.Card")]` |
//! | a logical type | its underlying type; a decimal is its unscaled big-endian bytes |
//!
//! A record of another version is resolved with defaults, aliases and promotions. It is rejected if a decimal's scale
//! or a time's unit differs, or if a promotion would round an integer.
//!
//! # Limits
//!
//! - Protobuf types come from `prost` 0.14, and a record of another message is rejected.
//! - With JSON Schema, defaults come only from `#[serde(default)]`.
//! - Schema ids are read from the prefix or a header, and written as a prefix. A global table reads only the prefix.
//! - Schema rules, such as field encryption, are not applied. A writer rejects a schema that has them.
//! - An Avro record nests at most 100 levels, and expands to at most a million values more than it has bytes.
//! - A `Registry` and its serdes cache about 64 MiB of parsed schemas.

mod avro;
mod registry;
mod schema;
#[cfg(test)]
#[cfg(feature = "streams")]
mod tests;

pub use odeon_formats::client::{Http, Login, RegistryError, SubjectStrategy, Transport};
pub use registry::{Registry, Serde};
pub use schema::Schema;

#[cfg(all(doctest, feature = "streams"))]
#[doc = include_str!("../../../docs/registry.md")]
struct Manual;
