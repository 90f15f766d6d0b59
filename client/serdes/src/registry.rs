//! Connects schemas to a registry.
//!
//! A writer gets its id when it is created, so writing does no I/O. Reading fetches each new id's schema: on the
//! blocking pool for async callers, and on the task's own thread in Streams.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use odeon_client::{ConsumedRecord, HandlerError, Reject};
use odeon_formats::Error;
use odeon_formats::client::{Part, RegistryClient, prefix, unframe};
use odeon_kernel::Blocking;

use crate::{Http, Login, RegistryError, Schema, Transport};

/// A schema registry: a node's, or any other with Confluent's REST API. Clones share a cache.
#[derive(Debug, Clone)]
pub struct Registry(Arc<RegistryClient>);

impl Registry {
    /// Takes comma-separated URLs, which may contain `USER:PASSWORD@` (`schema.registry.url`). It sends no request.
    ///
    /// # Errors
    /// A URL is invalid.
    pub fn new(urls: &str) -> Result<Self, RegistryError> {
        Ok(Self::with_transport(Arc::new(Http::new(urls, Login::Url, None)?)))
    }

    /// Uses an embedded node's registry, one in memory, or [`Http`] with other credentials or TLS settings.
    pub fn with_transport(transport: Arc<dyn Transport>) -> Self {
        Self(Arc::new(RegistryClient::new(transport)))
    }

    /// Returns a serde that only reads a topic's records. It registers nothing.
    ///
    /// # Errors
    /// The schema is invalid, or its references cannot be fetched.
    pub async fn reader<T: 'static>(
        &self,
        topic: &str,
        schema: Schema<T>,
    ) -> Result<Serde<T>, RegistryError> {
        let (registry, topic) = (self.clone(), topic.to_owned());
        Blocking::Pool.run(move || registry.open(&topic, schema, false)).await
    }

    /// Registers the schema, and returns a serde that writes and reads a topic's records.
    ///
    /// # Errors
    /// The registry is unavailable, or the schema is invalid, incompatible, or has rules such as field encryption.
    pub async fn writer<T: 'static>(
        &self,
        topic: &str,
        schema: Schema<T>,
    ) -> Result<Serde<T>, RegistryError> {
        let (registry, topic) = (self.clone(), topic.to_owned());
        Blocking::Pool.run(move || registry.open(&topic, schema, true)).await
    }

    fn open<T>(
        self,
        topic: &str,
        schema: Schema<T>,
        is_writer: bool,
    ) -> Result<Serde<T>, RegistryError> {
        let client = self.0;
        let own = client.resolve(schema.definition.clone(), "")?.schema;
        let (indexes, name) =
            (schema.indexes(&own)?, schema.message.clone().or_else(|| own.name()));
        let subject = schema.strategy.subject(topic, schema.part, name.as_deref())?;
        let mut framing = None;
        if is_writer {
            let id = match schema.auto_register {
                true => client.register(&subject, &schema.definition, false)?,
                false => client.lookup(&subject, &schema.definition, false)?.id,
            };
            client.schema_for_writing(id, &subject)?;
            framing = Some([&prefix(id)[..], &indexes].concat());
        }
        Ok(Serde(Arc::new(Shared {
            client,
            schema,
            own,
            subject,
            framing,
            fetching: Arc::default(),
        })))
    }
}

/// Converts the keys or the values of one topic to and from `T`. It is cheap to clone, and is a `Format` of Streams.
#[derive(Debug)]
pub struct Serde<T>(Arc<Shared<T>>);

impl<T> Clone for Serde<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

#[derive(Debug)]
struct Shared<T> {
    client: Arc<RegistryClient>,
    schema: Schema<T>,
    own: odeon_formats::Schema,
    subject: String,
    /// The bytes before each value. A reader has none.
    framing: Option<Vec<u8>>,
    /// Keeps concurrent reads from filling the blocking pool during an outage.
    fetching: Arc<tokio::sync::Mutex<()>>,
}

impl<T> Shared<T> {
    fn write(&self, value: &T, out: &mut Vec<u8>) -> Result<(), Error> {
        let framing = self.framing.as_ref();
        out.extend(framing.ok_or_else(|| {
            Error::new("this serde only reads; create it with `Registry::writer`")
        })?);
        (self.schema.encode)(&self.own, value, out)
    }
}

impl<T: 'static> Serde<T> {
    /// Encodes a key or a value with its schema id. It does no I/O.
    ///
    /// # Errors
    /// The value does not fit the schema, or this serde is a reader.
    pub fn write(&self, value: &T) -> Result<Bytes, RegistryError> {
        let mut bytes = Vec::new();
        self.0.write(value, &mut bytes)?;
        Ok(bytes.into())
    }

    /// Decodes a record's value, or its key for [`Schema::for_keys`]. Cancel safe.
    ///
    /// # Errors
    /// A [`Reject`] if the data is null or invalid, or its schema is unknown. Any other error means that the registry
    /// is unavailable: try the same record again.
    pub async fn read(&self, record: &ConsumedRecord) -> Result<T, HandlerError> {
        let (shared, part) = (&self.0, self.0.schema.part);
        let bytes = if part == Part::Key { &record.key } else { &record.value };
        let bytes = bytes
            .as_ref()
            .ok_or_else(|| Reject::because(format!("the record's {part} is null")))?;
        let (id, payload) =
            unframe(bytes.clone(), part, &record.headers).map_err(Reject::because)?;
        let writer = match shared.client.cached(id, &shared.subject) {
            Some(writer) => writer,
            None => {
                let (permit, shared) =
                    (Arc::clone(&shared.fetching).lock_owned().await, Arc::clone(shared));
                let fetch = move || {
                    let _permit = permit;
                    shared.client.schema(id, &shared.subject)
                };
                match Blocking::Pool.run(fetch).await {
                    Err(RegistryError::Rejected(reason)) => return Err(Reject::because(reason)),
                    fetched => fetched?,
                }
            }
        };
        shared.schema.read(&shared.own, &writer.schema, &payload).map_err(Reject::because)
    }

    /// [`Serde::read`] as a function for [`odeon_client::TypedConsumer::start_with_decoder`].
    pub fn decoder(
        &self,
    ) -> impl Fn(ConsumedRecord) -> BoxFuture<'static, Result<T, HandlerError>> + use<T> {
        let serde = self.clone();
        move |record| {
            let serde = serde.clone();
            Box::pin(async move { serde.read(&record).await })
        }
    }
}

#[cfg(feature = "streams")]
impl<T: 'static> odeon_streams::Format<T> for Serde<T> {
    fn encode(&self, value: &T, buffer: &mut Vec<u8>) -> Result<(), HandlerError> {
        Ok(self.0.write(value, buffer)?)
    }

    fn decode(&self, bytes: &Bytes) -> Result<T, HandlerError> {
        self.decode_with_headers(bytes, &[])
    }

    fn decode_with_headers(
        &self,
        bytes: &Bytes,
        headers: &[odeon_client::RecordHeader],
    ) -> Result<T, HandlerError> {
        let (id, payload) = unframe(bytes.clone(), self.0.schema.part, headers)?;
        match self.0.client.schema(id, &self.0.subject) {
            Err(RegistryError::Unavailable(reason)) => {
                Err(odeon_streams::Error::Unavailable(reason).into())
            }
            writer => Ok(self.0.schema.read(&self.0.own, &writer?.schema, &payload)?),
        }
    }
}
