//! A source of random records for trying things out, with the keys of Confluent's Datagen connector.
//!
//! A record depends only on the seed, the task and its own number, so the position is just the next number.

mod avro;
mod generator;
mod quickstarts;
#[cfg(test)]
mod tests;

use std::io::Read;
use std::time::Duration;

use odeon_connect_data::{ConfigError, Data, Record};
use odeon_kernel::Rng;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::access::Access;
use crate::api::{ConnectError, Result, Source, SourceBatch, TaskContext};

use self::generator::Generator;

const ITERATION: &str = "current.iteration";
const MAX_SCHEMA_BYTES: usize = 4 << 20;
/// A task that was stalled for longer does not catch up with its schedule.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// Generates random records. Set one of `quickstart`, `schema.string` and `schema.filename`.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct DatagenConfig {
    /// The topic.
    #[schemars(length(min = 1))]
    kafka_topic: String,
    /// A built-in kind of record, such as `users`, `pageviews` or `orders`.
    #[serde(default)]
    quickstart: String,
    /// An Avro record schema, in which `arg.properties` describe the values.
    #[serde(default)]
    schema_string: String,
    /// A file with such a schema, in an allowed directory of every worker.
    #[serde(default)]
    schema_filename: String,
    /// The field that is also the record's key. A quickstart has its own default; other records have no key.
    #[serde(default)]
    schema_keyfield: String,
    /// The longest random interval between two records of a task, in milliseconds. 0 is as fast as possible.
    #[serde(default = "max_interval")]
    max_interval: i32,
    /// The number of records that each task generates. Less than 1 is unlimited.
    #[serde(default)]
    iterations: i64,
    /// With a seed, every run generates the same records.
    random_seed: Option<i64>,
}

fn max_interval() -> i32 {
    500
}

impl DatagenConfig {
    /// Returns the generator and the name of the key field, which may be empty.
    fn generator(&self, access: &Access) -> Result<(Generator, String), ConfigError> {
        let parse = |text: &str| match serde_json::from_str::<Json>(text) {
            Ok(schema) => Ok((schema, "")),
            Err(error) => Err(format!("the schema is not JSON: {error}")),
        };
        let (key, schema) = match (&*self.quickstart, &*self.schema_string, &*self.schema_filename)
        {
            (name, "", "") => ("quickstart", quickstarts::schema(name)),
            ("", text, "") => ("schema.string", parse(text)),
            ("", "", path) => ("schema.filename", read(access, path).and_then(|text| parse(&text))),
            _ => (
                "quickstart",
                Err("set only one of quickstart, schema.string and schema.filename".to_owned()),
            ),
        };
        let invalid = |reason: String| ConfigError::new(key, reason);
        let (schema, default_field) = schema.map_err(invalid)?;
        let generator = avro::parse(&schema).map_err(invalid)?;
        generator.record(0, 0).map_err(invalid)?;
        let field = match &*self.schema_keyfield {
            "" => default_field,
            field => field,
        };
        if !field.is_empty() && generator.schema.field(field).is_none() {
            return Err(ConfigError::invalid(
                "schema.keyfield",
                field,
                "the schema has no such field",
            ));
        }
        Ok((generator, field.to_owned()))
    }
}

fn read(access: &Access, path: &str) -> Result<String, String> {
    let (file, mut text) = (access.open(path), String::new());
    match file.and_then(|file| file.take(MAX_SCHEMA_BYTES as u64 + 1).read_to_string(&mut text)) {
        Ok(..=MAX_SCHEMA_BYTES) => Ok(text),
        Ok(_) => Err(format!("a schema may have at most {MAX_SCHEMA_BYTES} bytes")),
        Err(error) => Err(error.to_string()),
    }
}

pub(crate) struct DatagenSource {
    config: DatagenConfig,
    task: TaskContext,
    generator: Generator,
    key_field: String,
    seed: u64,
    intervals: Rng,
    /// The number of the next record.
    next: u64,
    /// The monotonic time of the next record.
    due: Duration,
}

fn partition(task: &TaskContext) -> Json {
    json!({"task.id": task.index()})
}

impl Source for DatagenSource {
    const NAME: &'static str = "io.confluent.kafka.connect.datagen.DatagenConnector";
    const ALIASES: &'static [&'static str] = &["DatagenSource"];
    const MAX_TASKS: u32 = u32::MAX;
    type Config = DatagenConfig;

    fn topics(config: &Self::Config) -> Vec<&str> {
        vec![&config.kafka_topic]
    }

    fn validate(config: &DatagenConfig, access: &Access) -> Result<(), ConfigError> {
        config.generator(access).map(drop)
    }

    async fn open(config: DatagenConfig, task: &TaskContext) -> Result<Self> {
        let (generator, key_field) =
            config.generator(task.access()).map_err(ConnectError::fatal)?;
        let next =
            task.position(&partition(task)).map_or(Some(0), |offset| offset[ITERATION].as_i64());
        let next = next.and_then(|next| u64::try_from(next).ok()).ok_or_else(|| {
            ConnectError::fatal(format!(
                "the stored position has no valid {ITERATION}; reset the connector's offsets"
            ))
        })?;
        let intervals = Rng::from_seed(
            config.random_seed.unwrap_or_else(|| task.clock().now_ms()) as u64
                ^ (u64::from(task.index()) << 48),
        );
        Ok(Self {
            config,
            task: task.clone(),
            generator,
            key_field,
            seed: intervals.next_u64(),
            intervals,
            next,
            due: task.clock().monotonic(),
        })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        let (mut batch, mut bytes, now) = (SourceBatch::new(), 0, self.task.clock().monotonic());
        self.due = self.due.max(now.saturating_sub(MAX_DELAY));
        while self.due <= now && bytes < SourceBatch::TARGET_BYTES {
            if self.config.iterations > 0 && self.next >= self.config.iterations as u64 {
                self.task.set_progress(format!("finished after {} records", self.next));
                break;
            }
            let value = self.generator.record(self.seed, self.next).map_err(ConnectError::fatal)?;
            let key = self.generator.schema.field(&self.key_field).zip(value.get(&self.key_field));
            let record = Record::to(&*self.config.kafka_topic)
                .key(key.map(|(field, key)| Data::new(field.schema.clone(), key.clone())))
                .value(Data::new(self.generator.schema.clone(), value));
            bytes += record.size_bytes();
            batch.push(record);
            self.next += 1;
            self.due += Duration::from_micros(
                self.intervals.below(self.config.max_interval.max(0) as u64 * 1000),
            );
        }
        if !batch.is_empty() {
            batch.set_position(partition(&self.task), json!({ITERATION: self.next}));
        }
        Ok(batch)
    }
}
