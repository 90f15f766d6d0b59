//! Converters and transforms: between a connector's records and the bytes in a topic.

use std::sync::Arc;

use bytes::Bytes;
use odeon_client::{ConsumedRecord, RecordHeader};
use odeon_connect_data::{
    ConfigError, Converter, Data, DataError, Factory, Header, Predicate, Record, Text, Transform,
};
use odeon_formats::client::{self, RegistryError, Transport};

use crate::api::TaskContext;
use crate::config::connector::{Part, parts};
use crate::config::keys::StepKeys;
use crate::config::prefixed;
use crate::failure::{Cause, Failure};
use crate::plugin::PluginKind;
use crate::registry::{Environment, RegistryConverter};
use crate::shared::Shared;

/// The stage of each converter, and what it converts unless that is headers.
const CONVERTERS: [(&str, Option<client::Part>); 3] = [
    ("KEY_CONVERTER", Some(client::Part::Key)),
    ("VALUE_CONVERTER", Some(client::Part::Value)),
    ("HEADER_CONVERTER", None),
];

/// Why a record is bad.
#[derive(Debug, Clone)]
pub(super) struct RecordError {
    /// Kafka's name of the stage that failed.
    pub(super) stage: &'static str,
    /// The plugin that failed.
    pub(super) class: Arc<str>,
    pub(super) message: String,
}

/// Why a record did not pass the pipeline.
pub(super) enum PipelineError {
    Record(RecordError),
    /// The schema registry is unavailable. The task restarts, whatever `errors.tolerance` says.
    Task(Failure),
}

impl From<RecordError> for PipelineError {
    fn from(error: RecordError) -> Self {
        Self::Record(error)
    }
}

/// A converter or transform, with what an error says about it.
struct Stage<T: ?Sized> {
    name: &'static str,
    class: Arc<str>,
    plugin: Box<T>,
    /// What precedes a key of the plugin in advice.
    key_prefix: String,
}

/// A converter's keys have no effect unless the connector also names its class.
fn key_prefix(part: &Part) -> String {
    let Part { class_key, class, prefix, .. } = part;
    match (part.is_default, part.properties.is_empty()) {
        (false, _) => prefix.clone(),
        (true, true) => format!("{class_key}={class} and {prefix}"),
        (true, false) => {
            format!("{class_key}={class}, the worker's other keys for it, and {prefix}")
        }
    }
}

impl<T: ?Sized> Stage<T> {
    fn run<R>(
        &mut self,
        work: impl FnOnce(&mut T) -> Result<R, DataError>,
    ) -> Result<R, RecordError> {
        work(&mut self.plugin).map_err(|error| self.error(error.to_string()))
    }

    /// A plugin advises `; set KEY=VALUE` without knowing where its keys are in the connector's configuration.
    fn error(&self, mut message: String) -> RecordError {
        if let Some((problem, advice)) = message.rsplit_once("; set ")
            && advice
                .split_once('=')
                .is_some_and(|(key, _)| !key.contains(' ') && !key.contains("converter"))
        {
            message = format!("{problem}; set {}{advice}", self.key_prefix);
        }
        RecordError { stage: self.name, class: Arc::clone(&self.class), message }
    }

    fn registry_error(&self, error: RegistryError) -> PipelineError {
        match error {
            RegistryError::Rejected(message) => self.error(message).into(),
            RegistryError::Unavailable(message) => {
                PipelineError::Task(Failure::new(Cause::Infrastructure, message))
            }
        }
    }
}

enum ConverterStage {
    Plain(Stage<dyn Converter>),
    Registry(Stage<RegistryConverter>),
}

impl ConverterStage {
    fn new(
        (name, converts): (&'static str, Option<client::Part>),
        part: &Part,
        worker: &Shared,
        environment: &Environment<'_>,
        errors: &mut Vec<ConfigError>,
    ) -> Option<Self> {
        let Some(mapping) = worker.catalog.mapping(&part.class) else {
            return create(name, worker.catalog.converter(&part.class), part, errors)
                .map(Self::Plain);
        };
        let created = match converts {
            Some(converts) => {
                RegistryConverter::new(mapping, &part.properties, converts, environment)
            }
            None => Err(vec![ConfigError::new("", "this converter cannot convert headers")]),
        };
        let report = |found: Vec<_>| {
            errors.extend(found.into_iter().map(|error| prefixed(&part.prefix, error)))
        };
        let plugin = Box::new(created.map_err(report).ok()?);
        Some(Self::Registry(Stage {
            name,
            class: mapping.class().into(),
            plugin,
            key_prefix: key_prefix(part),
        }))
    }

    fn encode(&mut self, topic: &str, data: &Data) -> Result<Option<Bytes>, PipelineError> {
        match self {
            Self::Plain(stage) => Ok(stage.run(|converter| converter.encode(topic, data))?),
            Self::Registry(stage) => {
                stage.plugin.encode(topic, data).map_err(|error| stage.registry_error(error))
            }
        }
    }

    fn decode(&mut self, of: &ConsumedRecord, bytes: Option<Bytes>) -> Result<Data, PipelineError> {
        let topic = &of.partition.topic;
        match self {
            Self::Plain(stage) => Ok(stage.run(|converter| converter.decode(topic, bytes))?),
            Self::Registry(stage) => {
                let decoded = stage.plugin.decode(topic, bytes, &of.headers);
                decoded.map_err(|error| stage.registry_error(error))
            }
        }
    }
}

struct Step {
    transform: Stage<dyn Transform>,
    /// The index of the predicate, and the result for which the transform is skipped.
    skip_if: Option<(usize, bool)>,
}

pub(crate) struct Pipeline {
    key: ConverterStage,
    value: ConverterStage,
    header: ConverterStage,
    predicates: Vec<Box<dyn Predicate>>,
    steps: Vec<Step>,
    /// Whether the batch's first value is a Debezium change event before transforms.
    pub(super) has_changes: Option<bool>,
    task: TaskContext,
}

fn create<T: ?Sized>(
    name: &'static str,
    factory: Option<&Factory<T>>,
    part: &Part,
    errors: &mut Vec<ConfigError>,
) -> Option<Stage<T>> {
    let Some(factory) = factory else {
        errors.push(ConfigError::invalid(
            &part.class_key,
            &part.class,
            "this worker does not have the plugin",
        ));
        return None;
    };
    let report =
        |found: Vec<_>| errors.extend(found.into_iter().map(|error| prefixed(&part.prefix, error)));
    let plugin = factory.create(&part.properties).map_err(report).ok()?;
    let class = factory.class().into();
    Some(Stage { name, class, plugin, key_prefix: key_prefix(part) })
}

impl Pipeline {
    /// Creates the plugins that a connector's configuration names. This runs their code.
    fn new(
        worker: &Shared,
        task: &TaskContext,
        registry: Option<Arc<dyn Transport>>,
    ) -> Result<Self, Vec<ConfigError>> {
        let catalog = &worker.catalog;
        let (mut parts, mut errors) = (parts(task.properties(), &worker.config), Vec::new());
        let class = task.properties().get("connector.class");
        if class.and_then(|class| catalog.connector(class)).is_some_and(|one| one.is_plain_json) {
            parts.iter_mut().for_each(Part::default_to_plain_json);
        }
        let of = |kind| parts.iter().filter(move |part| part.kind == kind);
        let converters = CONVERTERS.into_iter().zip(of(PluginKind::Converter));
        let converters: Vec<_> = converters
            .filter_map(|(role, part)| {
                let environment = Environment {
                    task,
                    local: registry.clone(),
                    is_worker_default: part.is_default,
                };
                ConverterStage::new(role, part, worker, &environment, &mut errors)
            })
            .collect();
        let predicates = of(PluginKind::Predicate)
            .filter_map(|part| {
                create("TRANSFORMATION", catalog.predicate(&part.class), part, &mut errors)
            })
            .map(|stage| stage.plugin)
            .collect();
        let step = |part: &Part| {
            let transform =
                create("TRANSFORMATION", catalog.transform(&part.class), part, &mut errors)?;
            // `ConnectorConfig::parse` has reported invalid keys and unknown predicates.
            let keys = odeon_connect_data::config::parse::<StepKeys>(&part.properties).ok()?;
            let index = |name| {
                of(PluginKind::Predicate)
                    .position(|part| part.prefix == format!("predicates.{name}."))
            };
            let skip_if = keys.predicate.and_then(index).map(|index| (index, keys.negate));
            Some(Step { transform, skip_if })
        };
        let steps = of(PluginKind::Transformation).filter_map(step).collect();
        match <[_; 3]>::try_from(converters) {
            Ok([key, value, header]) if errors.is_empty() => Ok(Self {
                key,
                value,
                header,
                predicates,
                steps,
                has_changes: None,
                task: task.clone(),
            }),
            _ => Err(errors),
        }
    }

    /// Must precede the records of each batch.
    pub(super) fn start_batch(&mut self) {
        self.has_changes = None;
        for converter in [&mut self.key, &mut self.value] {
            if let ConverterStage::Registry(stage) = converter {
                stage.plugin.start_batch();
            }
        }
    }

    /// Whether a header has the schema id of a part that a registry converter converts. It would contradict the result.
    fn is_id_header(&self, name: &[u8]) -> bool {
        [&self.key, &self.value].into_iter().any(|converter| match converter {
            ConverterStage::Registry(stage) => stage.plugin.id_header().as_bytes() == name,
            ConverterStage::Plain(_) => false,
        })
    }

    fn transform(&mut self, mut record: Record) -> Result<Option<Record>, RecordError> {
        for step in &mut self.steps {
            let is_skipped =
                |(index, result): (usize, bool)| self.predicates[index].test(&record) == result;
            if !step.skip_if.is_some_and(is_skipped) {
                match step.transform.run(|transform| transform.apply(record))? {
                    Some(transformed) => record = transformed,
                    None => return Ok(None),
                }
            }
        }
        Ok(Some(record))
    }

    /// Transforms and encodes a source's record; `None` if a transform filtered it out.
    pub(super) fn encode(
        &mut self,
        record: Record,
    ) -> Result<Option<odeon_client::Record>, PipelineError> {
        let Some(record) = self.transform(record)? else {
            return Ok(None);
        };
        let topic = &*record.topic;
        let mut headers = Vec::with_capacity(record.headers.len());
        for header in &record.headers {
            if self.is_id_header(header.key.as_bytes()) {
                continue;
            }
            headers.push(RecordHeader {
                key: header.key.as_bytes().clone(),
                value: self.header.encode(topic, &header.data)?,
            });
        }
        Ok(Some(odeon_client::Record {
            key: self.key.encode(topic, &record.key)?,
            value: self.value.encode(topic, &record.value)?,
            headers,
            partition: record.partition,
            timestamp_ms: record.timestamp_ms,
            topic: record.topic,
        }))
    }

    /// A source that keeps its nulls no longer counts them, so the sink must.
    fn count_replaced_nulls(&mut self, topic: &str) {
        let ConverterStage::Plain(stage) = &mut self.value else {
            return;
        };
        let (counter, replaced) = ("nulls_replaced_by_default", stage.plugin.take_replaced_nulls());
        if replaced > 0 && self.task.count_event(counter, replaced) == replaced {
            tracing::warn!(
                connector = self.task.connector(),
                topic,
                counter,
                "the sink's converter reads a null as its field's default; to avoid it, set \
                 value.converter=JsonConverter and value.converter.replace.null.with.default=false, and \
                 replace.null.with.default=false in a SqlSink and in each transform that has that key"
            );
        }
    }

    /// Decodes and transforms a record for a sink; `None` if a transform filtered it out.
    pub(super) fn decode(
        &mut self,
        consumed: &ConsumedRecord,
    ) -> Result<Option<Record>, PipelineError> {
        let topic = &consumed.partition.topic;
        let mut record = Record::to(Arc::clone(topic))
            .partition(consumed.partition.partition)
            .offset(consumed.offset);
        record.timestamp_ms = Some(consumed.timestamp_ms).filter(|timestamp| *timestamp >= 0);
        record.key = self.key.decode(consumed, consumed.key.clone())?;
        record.value = self.value.decode(consumed, consumed.value.clone())?;
        self.count_replaced_nulls(topic);
        let value = &record.value.value;
        if self.has_changes.is_none() && !value.is_null() {
            self.has_changes =
                Some(["op", "source", "after"].iter().all(|field| value.get(field).is_some()));
        }
        for header in &consumed.headers {
            if self.is_id_header(&header.key) {
                continue;
            }
            let lossy = |_| Text::from(String::from_utf8_lossy(&header.key).into_owned());
            record.headers.push(Header {
                key: Text::try_from(header.key.clone()).unwrap_or_else(lossy),
                data: self.header.decode(consumed, header.value.clone())?,
            });
        }
        Ok(self.transform(record)?)
    }
}

/// Has the connector validate its configuration, and creates its converters and transforms. This runs plugin
/// code, so it belongs on a thread of its own.
pub(crate) fn check_plugins(
    worker: &Shared,
    task: &TaskContext,
    registry: Option<Arc<dyn Transport>>,
) -> Result<Pipeline, Vec<ConfigError>> {
    let (properties, access) = (task.properties(), task.access());
    let connector =
        properties.get("connector.class").and_then(|class| worker.catalog.connector(class));
    let validated = connector.map_or(Ok(()), |connector| (connector.validate)(properties, access));
    match (validated, Pipeline::new(worker, task, registry)) {
        (Ok(()), pipeline) => pipeline,
        (Err(errors), pipeline) => Err([errors, pipeline.err().unwrap_or_default()].concat()),
    }
}
