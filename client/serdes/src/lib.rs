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
#[doc = include_str!("../../../docs/serdes.md")]
struct Manual;
