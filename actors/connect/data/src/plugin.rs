//! The traits of converters, transforms and predicates, and the factories that create them.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::{Config, ConfigError, ConfigKey, Data, DataError, Properties, Record, config};

/// Converts keys, values or header values to and from the bytes of a Kafka record.
pub trait Converter: Send {
    /// Returns the bytes to write, or `None` for a null key, value or header value.
    ///
    /// # Errors
    /// The format cannot hold the data.
    fn encode(&mut self, topic: &str, data: &Data) -> Result<Option<Bytes>, DataError>;

    /// Returns the data in bytes that were read.
    ///
    /// # Errors
    /// The bytes are not in the format.
    fn decode(&mut self, topic: &str, bytes: Option<Bytes>) -> Result<Data, DataError>;

    /// Returns how many nulls of optional fields `decode` has replaced by their defaults since the last call.
    #[doc(hidden)]
    fn take_replaced_nulls(&mut self) -> u64 {
        0
    }
}

/// Changes or drops one record at a time. Kafka: `Transformation`.
pub trait Transform: Send {
    /// Returns the changed record, or `None` to drop it.
    ///
    /// # Errors
    /// The record does not have the shape that the transform needs.
    fn apply(&mut self, record: Record) -> Result<Option<Record>, DataError>;
}

/// Selects the records that a transform applies to.
pub trait Predicate: Send {
    /// Returns whether the record matches.
    fn test(&self, record: &Record) -> bool;
}

type Create<T> = dyn Fn(&Properties) -> Result<Box<T>, Vec<ConfigError>> + Send + Sync;

/// Creates the converters, transforms or predicates of one class from their properties.
pub struct Factory<T: ?Sized> {
    class: String,
    aliases: Vec<String>,
    documentation: &'static str,
    keys: fn() -> Vec<ConfigKey>,
    create: Arc<Create<T>>,
}

impl<T: ?Sized> Factory<T> {
    /// Creates a factory whose properties are parsed as `C`.
    ///
    /// The aliases are the simple name of `class`, and that name without the suffix `Converter`, `Transformation`
    /// or `Predicate`. For a class such as `a.b.Cast$Value` the alias is `Cast$Value`.
    ///
    /// ```
    /// use odeon_connect_data::{DataError, Factory, Properties, Record, Transform};
    ///
    /// #[derive(serde::Deserialize, schemars::JsonSchema)]
    /// struct DropLarge {
    ///     /// The size of the largest value that is kept.
    ///     max_bytes: usize,
    /// }
    ///
    /// impl Transform for DropLarge {
    ///     fn apply(&mut self, record: Record) -> Result<Option<Record>, DataError> {
    ///         Ok((record.value.size_bytes() <= self.max_bytes).then_some(record))
    ///     }
    /// }
    ///
    /// let factory = Factory::<dyn Transform>::new("DropLarge", "Drops large records.", |config: DropLarge| {
    ///     Ok(Box::new(config))
    /// });
    /// let mut transform = factory.create(&Properties::from([("max.bytes".into(), "3".into())])).unwrap();
    /// assert_eq!(transform.apply(Record::to("t").value("long")), Ok(None));
    /// ```
    pub fn new<C: Config>(
        class: impl Into<String>,
        documentation: &'static str,
        create: impl Fn(C) -> Result<Box<T>, Vec<ConfigError>> + Send + Sync + 'static,
    ) -> Self {
        let class: String = class.into();
        let aliases = default_aliases(&class);
        Self {
            class,
            aliases,
            documentation,
            keys: config::definition::<C>,
            create: Arc::new(move |properties| create(config::parse(properties)?)),
        }
    }

    /// Accepts a further name for the class.
    #[must_use]
    pub fn alias(mut self, alias: impl Into<String>) -> Self {
        self.aliases.push(alias.into());
        self
    }

    /// Returns the full class name.
    pub fn class(&self) -> &str {
        &self.class
    }

    /// Returns every other accepted name.
    pub fn aliases(&self) -> &[String] {
        &self.aliases
    }

    /// Returns whether `name` is the class name or an alias.
    pub fn is_named(&self, name: &str) -> bool {
        self.class == name || self.aliases.iter().any(|alias| alias == name)
    }

    /// Returns a description of the class, in Markdown.
    pub fn documentation(&self) -> &str {
        self.documentation
    }

    /// Computes the definitions of the configuration keys.
    pub fn keys(&self) -> Vec<ConfigKey> {
        (self.keys)()
    }

    /// Creates an instance from properties without their prefix, such as `transforms.NAME.`.
    ///
    /// # Errors
    /// Every key that is missing or invalid.
    pub fn create(&self, properties: &Properties) -> Result<Box<T>, Vec<ConfigError>> {
        (self.create)(properties)
    }
}

fn default_aliases(class: &str) -> Vec<String> {
    let simple = class.rsplit('.').next().unwrap_or(class);
    let pruned = ["Converter", "Transformation", "Predicate"]
        .iter()
        .find_map(|suffix| simple.strip_suffix(suffix));
    let aliases = [Some(simple), pruned].into_iter().flatten();
    aliases.filter(|alias| !alias.is_empty() && *alias != class).map(String::from).collect()
}

impl<T: ?Sized> Clone for Factory<T> {
    fn clone(&self) -> Self {
        Self {
            class: self.class.clone(),
            aliases: self.aliases.clone(),
            create: Arc::clone(&self.create),
            ..*self
        }
    }
}

impl<T: ?Sized> fmt::Debug for Factory<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Factory").field("class", &self.class).finish_non_exhaustive()
    }
}

/// Returns why a known converter or transform class is not available, or `None` for any other name.
pub fn unsupported(class: &str) -> Option<&'static str> {
    let (package, simple) = class.rsplit_once('.').unwrap_or(("", class));
    let from = |prefix| package.starts_with(prefix);
    let vendor = package.is_empty() || from("io.confluent.") || from("io.apicurio.");
    Some(match simple.strip_suffix("Converter").unwrap_or(simple) {
        "Avro" | "Protobuf" | "JsonSchema" | "ExtJson" if from("io.apicurio.") => {
            "Apicurio's converters are not implemented; use AvroConverter, ProtobufConverter or JsonSchemaConverter"
        }
        _ if from("io.confluent.connect.transforms") => {
            "Confluent's transforms are not implemented"
        }
        "ExtractNewRecordState"
        | "UnwrapFromEnvelope"
        | "EventRouter"
        | "ByLogicalTableRouter"
        | "TimezoneConverter"
        | "MySqlConnector"
        | "MariaDbConnector"
        | "PostgresConnector"
        | "JdbcSinkConnector"
        | "JdbcSourceConnector"
            if vendor || from("io.debezium.") =>
        {
            "this build of Odeon does not have the Cargo feature `sql`"
        }
        "S3SinkConnector" if vendor => "this build of Odeon does not have the Cargo feature `s3`",
        "ElasticsearchSinkConnector" if vendor => {
            "this build of Odeon does not have the Cargo feature `search`"
        }
        "HttpSinkConnector" if vendor || from("io.aiven.") => {
            "this build of Odeon does not have the Cargo feature `http`"
        }
        "MqttSinkConnector" | "MqttSourceConnector" if vendor => {
            "this build of Odeon does not have the Cargo feature `mqtt`"
        }
        _ if from("io.debezium.") && package.contains(".transforms") => {
            "of Debezium's transforms, only ExtractNewRecordState, EventRouter, ByLogicalTableRouter and \
             TimezoneConverter are implemented"
        }
        _ if from("io.debezium.converters") => "Debezium's converters are not implemented",
        _ => return None,
    })
}
