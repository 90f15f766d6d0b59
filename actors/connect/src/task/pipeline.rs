//! Converters and transforms: between a connector's records and the bytes in a topic.

use std::sync::Arc;

use odeon_client::{ConsumedRecord, RecordHeader};
use odeon_connect_data::{
    ConfigError, Converter, DataError, Factory, Header, Predicate, Properties, Record, Text,
    Transform,
};

use crate::access::Access;
use crate::config::connector::{Part, parts};
use crate::config::keys::StepKeys;
use crate::config::{WorkerConfig, prefixed};
use crate::plugin::{Catalog, PluginKind};
use crate::shared::Shared;

/// Why a record is bad.
#[derive(Debug, Clone)]
pub(super) struct RecordError {
    /// Kafka's name of the stage that failed.
    pub(super) stage: &'static str,
    /// The plugin that failed.
    pub(super) class: Arc<str>,
    pub(super) message: String,
}

/// A converter or transform, with what an error says about it.
struct Stage<T: ?Sized> {
    name: &'static str,
    class: Arc<str>,
    plugin: Box<T>,
}

impl<T: ?Sized> Stage<T> {
    fn run<R>(
        &mut self,
        work: impl FnOnce(&mut T) -> Result<R, DataError>,
    ) -> Result<R, RecordError> {
        work(&mut self.plugin).map_err(|error| RecordError {
            stage: self.name,
            class: Arc::clone(&self.class),
            message: error.to_string(),
        })
    }
}

struct Step {
    transform: Stage<dyn Transform>,
    /// The index of the predicate, and the result for which the transform is skipped.
    skip_if: Option<(usize, bool)>,
}

pub(crate) struct Pipeline {
    key: Stage<dyn Converter>,
    value: Stage<dyn Converter>,
    header: Stage<dyn Converter>,
    predicates: Vec<Box<dyn Predicate>>,
    steps: Vec<Step>,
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
    Some(Stage {
        name,
        class,
        plugin,
    })
}

impl Pipeline {
    /// Creates the plugins that a connector's configuration names. This runs their code.
    pub(crate) fn new(
        properties: &Properties,
        catalog: &Catalog,
        worker: &WorkerConfig,
    ) -> Result<Self, Vec<ConfigError>> {
        let (parts, mut errors) = (parts(properties, worker), Vec::new());
        let of = |kind| parts.iter().filter(move |part| part.kind == kind);
        let names = ["KEY_CONVERTER", "VALUE_CONVERTER", "HEADER_CONVERTER"];
        let converters = names.into_iter().zip(of(PluginKind::Converter));
        let converters: Vec<_> = converters
            .filter_map(|(name, part)| {
                create(name, catalog.converter(&part.class), part, &mut errors)
            })
            .collect();
        let predicates = of(PluginKind::Predicate)
            .filter_map(|part| {
                create(
                    "TRANSFORMATION",
                    catalog.predicate(&part.class),
                    part,
                    &mut errors,
                )
            })
            .map(|stage| stage.plugin)
            .collect();
        let step = |part: &Part| {
            let transform = create(
                "TRANSFORMATION",
                catalog.transform(&part.class),
                part,
                &mut errors,
            )?;
            // `ConnectorConfig::parse` has reported invalid keys and unknown predicates.
            let keys = odeon_connect_data::config::parse::<StepKeys>(&part.properties).ok()?;
            let index = |name| {
                of(PluginKind::Predicate)
                    .position(|part| part.prefix == format!("predicates.{name}."))
            };
            let skip_if = keys
                .predicate
                .and_then(index)
                .map(|index| (index, keys.negate));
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
            }),
            _ => Err(errors),
        }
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
    ) -> Result<Option<odeon_client::Record>, RecordError> {
        let Some(record) = self.transform(record)? else {
            return Ok(None);
        };
        let topic = &*record.topic;
        let mut headers = Vec::with_capacity(record.headers.len());
        for header in &record.headers {
            headers.push(RecordHeader {
                key: header.key.as_bytes().clone(),
                value: self
                    .header
                    .run(|converter| converter.encode(topic, &header.data))?,
            });
        }
        Ok(Some(odeon_client::Record {
            key: self
                .key
                .run(|converter| converter.encode(topic, &record.key))?,
            value: self
                .value
                .run(|converter| converter.encode(topic, &record.value))?,
            headers,
            partition: record.partition,
            timestamp_ms: record.timestamp_ms,
            topic: record.topic,
        }))
    }

    /// Decodes and transforms a record for a sink; `None` if a transform filtered it out.
    pub(super) fn decode(
        &mut self,
        consumed: &ConsumedRecord,
    ) -> Result<Option<Record>, RecordError> {
        let topic = &consumed.partition.topic;
        let mut record = Record::to(Arc::clone(topic))
            .partition(consumed.partition.partition)
            .offset(consumed.offset);
        record.timestamp_ms = Some(consumed.timestamp_ms).filter(|timestamp| *timestamp >= 0);
        record.key = self
            .key
            .run(|converter| converter.decode(topic, consumed.key.clone()))?;
        record.value = self
            .value
            .run(|converter| converter.decode(topic, consumed.value.clone()))?;
        for header in &consumed.headers {
            let lossy = |_| Text::from(String::from_utf8_lossy(&header.key).into_owned());
            record.headers.push(Header {
                key: Text::try_from(header.key.clone()).unwrap_or_else(lossy),
                data: self
                    .header
                    .run(|converter| converter.decode(topic, header.value.clone()))?,
            });
        }
        self.transform(record)
    }
}

/// Has the connector validate its configuration, and creates its converters and transforms. This runs plugin
/// code, so it belongs on a thread of its own.
pub(crate) fn check_plugins(
    worker: &Shared,
    properties: &Properties,
    access: &Access,
) -> Result<Pipeline, Vec<ConfigError>> {
    let connector = properties
        .get("connector.class")
        .and_then(|class| worker.catalog.connector(class));
    let validated = connector.map_or(Ok(()), |connector| (connector.validate)(properties, access));
    match (
        validated,
        Pipeline::new(properties, &worker.catalog, &worker.config),
    ) {
        (Ok(()), pipeline) => pipeline,
        (Err(errors), pipeline) => Err([errors, pipeline.err().unwrap_or_default()].concat()),
    }
}
