//! The data model of Odeon Connect: values, schemas, converters and transforms.
//!
//! A [`Record`] has a key, a value and headers, each of which is [`Data`]: a [`Value`] with an
//! optional [`Schema`]. A [`Converter`] turns data into the bytes of a Kafka record and back, a
//! [`Transform`] changes or drops a record, and a [`Predicate`] selects the records that a transform
//! applies to. Each is created by a [`Factory`] from string properties, which [`config`] parses.
//!
//! The crate does no I/O.

mod cache;
pub mod config;
mod converter;
mod decimal;
mod error;
mod java;
mod json;
mod plugin;
mod predicate;
mod record;
mod schema;
mod transform;
mod value;

pub use bytes::Bytes;
pub use cache::{SchemaCache, TopicCache};
pub use config::{Config, ConfigError, ConfigKey, KeyType, Password, Properties};
pub use converter::converters;
pub use decimal::Decimal;
pub use error::{DataError, Misfit};
pub use java::{JavaRegex, Replacement, civil_date, epoch_day};
pub use json::MAX_DEPTH;
pub use plugin::{Converter, Factory, Predicate, Transform, unsupported};
pub use predicate::predicates;
pub use record::{Data, Header, IntoTopic, Record};
pub use schema::{Field, Logical, Schema, Type};
pub use transform::transforms;
pub use value::{Struct, Text, Value};
