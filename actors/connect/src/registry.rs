//! Converters whose records name a schema in a schema registry.
//!
//! [`RegistryConverter`] does what all formats share: subjects, ids, framing and caching. A [`Mapping`] translates
//! between Connect's data and one format, without I/O. A registry's rejection is cached only for the current batch,
//! whose records all existed before it, so a schema that is registered later is never taken for unknown.

pub(crate) mod avro;
mod connection;
mod fields;
mod history;
mod json;
mod protobuf;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use odeon_client::RecordHeader;
use odeon_connect_data::config::{self, enabled};
use odeon_connect_data::{ConfigError, ConfigKey, Data, Factory, Properties, Schema, Value};
use odeon_formats::client::{Definition, Part, RegistryClient, RegistryError, Resolved};
use odeon_formats::client::{SchemaId, SubjectStrategy, prefix, unframe};
use odeon_formats::{Error, Format};
use schemars::JsonSchema;
use serde::Deserialize;

pub(crate) use connection::Environment;
use fields::{Budget, JSON_TEXT, in_field, or_default, scrubbed, time_unit};

/// The memory that one schema may take once it is translated.
const MAX_SCHEMA_BYTES: usize = 32 << 20;
/// The memory of translated schemas above which a converter evicts topics from its cache.
const MAX_CACHE_BYTES: usize = 64 << 20;
/// The schemas of one topic are searched one by one.
const MAX_TOPIC_SCHEMAS: usize = 1000;

/// Appends the bytes that follow the schema id. The value is not null.
pub(crate) type Writer = Box<dyn Fn(&Value, &mut Vec<u8>) -> Result<(), Error> + Send>;
/// Reads the bytes that follow the schema id.
pub(crate) type Reader = Box<dyn FnMut(Bytes) -> Result<Data, Error> + Send>;

/// The translation between Connect's data and one format. `None` stands for data without a schema.
pub(crate) trait Mapping: Send {
    fn format(&self) -> Format;

    /// Keeps the types that Odeon 0.1.1 read, because a sink's destination may already have them.
    fn keep_types_of_0_1_1(&mut self) {}

    /// Whether the text of a new version depends on the subject's earlier versions.
    fn uses_history(&self) -> bool {
        false
    }

    /// The text to register for a Connect schema. `earlier` has versions in this format, the newest first.
    fn describe(
        &self,
        schema: Option<&Arc<Schema>>,
        earlier: &[Arc<Resolved>],
    ) -> Result<String, Error>;

    /// `target` has this format. It is the described schema, or that of `use.latest.version` or `use.schema.id`.
    fn writer(
        &self,
        schema: Option<&Arc<Schema>>,
        target: &Resolved,
        memory: &mut Memory,
    ) -> Result<Writer, Error>;

    /// `source` has this format. `version` is its number in the topic's subject.
    fn reader(
        &self,
        source: &Arc<Resolved>,
        version: Option<i32>,
        memory: &mut Memory,
    ) -> Result<Reader, Error>;
}

/// The estimated size of a translated schema. A named type is expanded at each use, so its text does not bound it.
#[derive(Default)]
pub(crate) struct Memory(usize);

impl Memory {
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Error> {
        self.0 += bytes;
        match self.0 {
            ..=MAX_SCHEMA_BYTES => Ok(()),
            _ => {
                Err(Error::new(format!("the schema expands to more than {MAX_SCHEMA_BYTES} bytes")))
            }
        }
    }
}

/// The built-in formats, each under the class name of its converter.
pub(crate) fn mappings() -> Vec<Factory<dyn Mapping>> {
    vec![avro::factory(), json::factory(), protobuf::factory()]
}

/// All configuration keys of a converter.
pub(crate) fn keys(mapping: &Factory<dyn Mapping>) -> Vec<ConfigKey> {
    [config::definition::<connection::Settings>(), config::definition::<Settings>(), mapping.keys()]
        .concat()
}

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// Whether a source registers its schemas. If not, the subject must already have them.
    #[serde(default = "enabled")]
    auto_register_schemas: bool,
    /// Whether the registry normalizes a schema before it registers it or looks it up.
    #[serde(default)]
    normalize_schemas: bool,
    /// The id of the schema that a source writes with, if `auto.register.schemas` is false.
    use_schema_id: Option<i32>,
    /// Whether the schema of `use.schema.id` must be backward compatible with that of the data.
    #[serde(default = "enabled")]
    id_compatibility_strict: bool,
    /// Whether a source writes with the subject's latest schema, if `auto.register.schemas` is false.
    #[serde(default)]
    use_latest_version: bool,
    /// Whether the latest schema must be backward compatible with that of the data.
    #[serde(default = "enabled")]
    latest_compatibility_strict: bool,
    /// How a key converter names subjects: `TopicNameStrategy` (the default), `RecordNameStrategy` or
    /// `TopicRecordNameStrategy`, with or without the Java package.
    key_subject_name_strategy: Option<String>,
    /// How a value converter names subjects, with the same values.
    value_subject_name_strategy: Option<String>,
}

/// The id and the writer for one Connect schema in one topic.
struct Target {
    schema: Option<Arc<Schema>>,
    writer: Result<(i32, Writer), RegistryError>,
}

#[derive(Default)]
struct Topic {
    bytes: usize,
    targets: Vec<Target>,
    readers: HashMap<SchemaId, Result<Reader, RegistryError>>,
}

/// Converts the keys or the values of one task. It blocks the task's thread while it waits for the registry.
pub(crate) struct RegistryConverter {
    mapping: Box<dyn Mapping>,
    client: RegistryClient,
    settings: Settings,
    strategy: SubjectStrategy,
    part: Part,
    topics: HashMap<String, Topic>,
    cached_bytes: usize,
    has_errors: bool,
    buffer: Vec<u8>,
}

impl RegistryConverter {
    /// Sends no request.
    pub(crate) fn new(
        mapping: &Factory<dyn Mapping>,
        properties: &Properties,
        part: Part,
        environment: &Environment<'_>,
    ) -> Result<Self, Vec<ConfigError>> {
        let mut settings: Settings = config::parse(properties)?;
        settings.use_schema_id.take_if(|id| *id < 0);
        if settings.auto_register_schemas
            && (settings.use_latest_version || settings.use_schema_id.is_some())
        {
            tracing::warn!(
                connector = environment.task.connector(),
                "use.latest.version and use.schema.id have no effect without auto.register.schemas=false"
            );
        }
        let class = match part {
            Part::Key => &settings.key_subject_name_strategy,
            Part::Value => &settings.value_subject_name_strategy,
        };
        let class = class.as_deref().unwrap_or("TopicNameStrategy");
        let invalid = |error| {
            vec![ConfigError::invalid(&format!("{part}.subject.name.strategy"), class, error)]
        };
        let mut with_defaults = properties.clone();
        if environment.task.predates_0_1_2() {
            with_defaults.entry("time.precision.mode".into()).or_insert_with(|| "connect".into());
        }
        let mut mapping = mapping.create(&with_defaults)?;
        if environment.task.predates_0_1_2() {
            mapping.keep_types_of_0_1_1();
        }
        Ok(Self {
            strategy: class.parse().map_err(invalid)?,
            mapping,
            client: connection::client(properties, environment)?,
            settings,
            part,
            topics: HashMap::new(),
            cached_bytes: 0,
            has_errors: false,
            buffer: Vec::new(),
        })
    }

    /// The header in which other serializers put the schema id of this converter's part.
    pub(crate) fn id_header(&self) -> &'static str {
        self.part.header()
    }

    /// Forgets the errors of the last batch.
    pub(crate) fn start_batch(&mut self) {
        if std::mem::take(&mut self.has_errors) {
            for topic in self.topics.values_mut() {
                topic.targets.retain(|target| target.writer.is_ok());
                topic.readers.retain(|_, reader| reader.is_ok());
            }
        }
    }

    pub(crate) fn encode(
        &mut self,
        topic: &str,
        data: &Data,
    ) -> Result<Option<Bytes>, RegistryError> {
        let schema = match (&data.schema, &data.value) {
            (_, Value::Null) => return Ok(None),
            (None, Value::Struct(value)) => Some(value.schema()),
            (schema, _) => schema.as_ref(),
        };
        loop {
            if let Some(target) = self.topics.get_mut(topic).and_then(|topic| topic.target(schema))
            {
                let (id, write) = target.writer.as_ref().map_err(Clone::clone)?;
                self.buffer.clear();
                self.buffer.shrink_to(1 << 20);
                self.buffer.extend_from_slice(&prefix(*id));
                write(&data.value, &mut self.buffer)?;
                return Ok(Some(Bytes::copy_from_slice(&self.buffer)));
            }
            let mut memory = Memory::default();
            let writer = self.writer(topic, schema, &mut memory);
            let targets = &mut self.cache(topic, &memory, writer.is_err()).targets;
            targets.truncate(MAX_TOPIC_SCHEMAS - 1);
            targets.insert(0, Target { schema: schema.cloned(), writer });
        }
    }

    pub(crate) fn decode(
        &mut self,
        topic: &str,
        bytes: Option<Bytes>,
        headers: &[RecordHeader],
    ) -> Result<Data, RegistryError> {
        let Some(bytes) = bytes else {
            return Ok(Data::NULL);
        };
        let (id, payload) = unframe(bytes, self.part, headers)?;
        loop {
            if let Some(reader) =
                self.topics.get_mut(topic).and_then(|topic| topic.readers.get_mut(&id))
            {
                return Ok(reader.as_mut().map_err(|error| error.clone())?(payload)?);
            }
            let mut memory = Memory::default();
            let reader = self.reader(topic, id, &mut memory);
            self.cache(topic, &memory, reader.is_err()).readers.insert(id, reader);
        }
    }

    /// Makes room for a new entry, and returns its topic's cache.
    fn cache(&mut self, topic: &str, memory: &Memory, is_error: bool) -> &mut Topic {
        const ENTRY_BYTES: usize = 1024;
        // Arbitrary topics are evicted, so that a task that cycles through too many still finds most of them.
        self.topics.retain(|_, topic| {
            let is_kept = self.cached_bytes < MAX_CACHE_BYTES;
            self.cached_bytes -= if is_kept { 0 } else { topic.bytes };
            is_kept
        });
        self.has_errors |= is_error;
        let topic = self.topics.entry(topic.to_owned()).or_default();
        topic.bytes += ENTRY_BYTES + memory.0;
        self.cached_bytes += ENTRY_BYTES + memory.0;
        topic
    }

    fn describe(
        &self,
        schema: Option<&Arc<Schema>>,
        earlier: &[Arc<Resolved>],
    ) -> Result<Resolved, RegistryError> {
        let text = self.mapping.describe(schema, earlier)?;
        self.client.resolve(Definition::new(self.mapping.format(), text), "")
    }

    fn writer(
        &self,
        topic: &str,
        schema: Option<&Arc<Schema>>,
        memory: &mut Memory,
    ) -> Result<(i32, Writer), RegistryError> {
        let Self { client, settings, mapping, .. } = self;
        let mut own = self.describe(schema, &[])?;
        memory.add(own.definition.text.len())?;
        let subject = self.strategy.subject(topic, self.part, own.schema.name().as_deref())?;
        // If the selected schema is missing, the configuration is at fault and not the record.
        let missing = |error: RegistryError| RegistryError::Unavailable(error.to_string());
        let (id, is_strict) = match (settings.auto_register_schemas, settings.use_schema_id) {
            (false, Some(id)) => (id, settings.id_compatibility_strict),
            (false, None) if settings.use_latest_version => {
                (client.latest(&subject).map_err(missing)?.id, settings.latest_compatibility_strict)
            }
            (registers, _) => {
                let normalize = settings.normalize_schemas;
                if mapping.uses_history() {
                    let earlier = history::before(client, &subject, &own.definition, normalize)?;
                    if !earlier.is_empty() {
                        own = self.describe(schema, &earlier)?;
                    }
                }
                let writer = mapping.writer(schema, &own, memory)?;
                let id = if registers {
                    client.register(&subject, &own.definition, normalize)?
                } else {
                    client.lookup(&subject, &own.definition, normalize)?.id
                };
                // A subject can add its rules to the schemas that it accepts.
                client.schema_for_writing(id, &subject).map_err(missing)?;
                return Ok((id, writer));
            }
        };
        let target = client.schema_for_writing(id, &subject).map_err(missing)?;
        self.check_format(SchemaId::Id(id), &target).map_err(missing)?;
        if is_strict && mapping.format() == Format::Protobuf {
            // Fields are written by name, but compared by number.
            own = self.describe(schema, std::slice::from_ref(&target))?;
        }
        if is_strict && let Some(problem) = target.schema.incompatibilities(&own.schema)?.first() {
            return Err(RegistryError::Rejected(format!(
                "schema {id} is not backward compatible with the data's schema, as latest.compatibility.strict or \
                 id.compatibility.strict requires: {problem}"
            )));
        }
        Ok((id, mapping.writer(schema, &target, memory)?))
    }

    fn reader(
        &self,
        topic: &str,
        id: SchemaId,
        memory: &mut Memory,
    ) -> Result<Reader, RegistryError> {
        if self.settings.use_latest_version || self.settings.use_schema_id.is_some() {
            tracing::warn!(
                topic,
                "use.latest.version and use.schema.id have no effect on reading: each record's own schema is used"
            );
        }
        let subject = |name| self.strategy.subject(topic, self.part, name).ok();
        let source = self.client.schema(id, &subject(None).unwrap_or_default())?;
        self.check_format(id, &source)?;
        memory.add(source.definition.text.len())?;
        let name = source.schema.name();
        let version = match subject(name.as_deref()) {
            Some(subject) => self.client.version_of(&subject, &source.definition)?,
            None => None,
        };
        Ok(self.mapping.reader(&source, version, memory)?)
    }

    fn check_format(&self, id: SchemaId, schema: &Resolved) -> Result<(), RegistryError> {
        let (found, expected) = (schema.definition.format, self.mapping.format());
        if found != expected {
            return Err(RegistryError::Rejected(format!(
                "schema {id} has the format {found:?}, not {expected:?}"
            )));
        }
        Ok(())
    }
}

impl Topic {
    /// Finds a schema by its address, or else by its contents.
    fn target(&mut self, schema: Option<&Arc<Schema>>) -> Option<&Target> {
        let is_same =
            |target: &Target| target.schema.as_ref().map(Arc::as_ptr) == schema.map(Arc::as_ptr);
        if let Some(at) = self.targets.iter().position(is_same) {
            return self.targets.get(at);
        }
        let equal = self.targets.iter_mut().find(|target| target.schema.as_ref() == schema)?;
        equal.schema = schema.cloned();
        Some(equal)
    }
}
