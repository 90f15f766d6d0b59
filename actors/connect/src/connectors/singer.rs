//! `SingerSource`: runs a Singer tap, so that a source can be written in any language.

mod catalog;
mod messages;
mod process;
mod shape;

use std::path::PathBuf;
use std::time::Duration;

use odeon_connect_data::{ConfigError, Password};
use odeon_kernel::SharedClock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};

use super::output::check_topic;
use crate::access::Access;
use crate::access::secrets::Secrets;
use crate::api::{ConnectError, Result, Source, SourceBatch, TaskContext};

use messages::Messages;
use process::Process;

const MAX_CATALOG_BYTES: usize = 32 << 20;

/// Runs a Singer tap at intervals, and sends each of its streams to a topic. The tap resumes from its last committed
/// `STATE` message, so delivery is at-least-once.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SingerSourceConfig {
    /// The tap to run: a NAME that the worker's configuration allows with `odeon.connect.programs.NAME=PATH`.
    program: String,
    /// The tap's own configuration, as a JSON object. The tap receives it as a file, with `--config`.
    tap_config: Option<Password>,
    /// The topic for all streams. By default each stream has its own: `topic.prefix` and the stream's name.
    topic: Option<String>,
    /// The text before the stream's name in the name of its topic.
    #[serde(default)]
    topic_prefix: String,
    /// The streams to select, by name or `tap_stream_id`. By default all are selected.
    #[serde(default)]
    streams: Vec<String>,
    /// Catalog metadata by stream, as a JSON object in which `*` stands for every stream, such as
    /// `{"orders": {"replication-method": "INCREMENTAL", "replication-key": "id"}}`.
    stream_metadata: Option<String>,
    /// The option by which the tap receives the catalog that `--discover` printed: `catalog`, or `properties` for older
    /// taps. With `none`, there is no discovery.
    #[serde(default)]
    catalog_option: CatalogOption,
    /// Whether records get the schema of their stream. A record that does not fit it is rejected, and follows
    /// `errors.tolerance`.
    #[serde(default = "default_use_schema")]
    use_schema: bool,
    /// The time from the end of one run to the start of the next, in milliseconds. With -1, the tap runs only when the
    /// task starts.
    #[serde(default = "default_run_interval_ms")]
    #[schemars(range(min = -1))]
    run_interval_ms: i64,
    /// The task restarts if the tap writes nothing to its standard output for this many milliseconds.
    #[serde(default = "default_idle_timeout_ms")]
    #[schemars(range(min = 1))]
    idle_timeout_ms: u64,
    /// The longest message from the tap, in bytes. A longer one is rejected, and follows `errors.tolerance`.
    #[serde(default = "default_max_line_bytes")]
    #[schemars(range(min = 1, max = 16_777_216))]
    max_line_bytes: u32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum CatalogOption {
    #[default]
    Catalog,
    Properties,
    None,
}

fn default_use_schema() -> bool {
    true
}

fn default_run_interval_ms() -> i64 {
    300_000
}

fn default_idle_timeout_ms() -> u64 {
    3_600_000
}

fn default_max_line_bytes() -> u32 {
    4 << 20
}

impl SingerSourceConfig {
    fn tap_config(&self) -> &str {
        self.tap_config.as_ref().map_or("{}", Password::expose)
    }

    fn stream_metadata(&self) -> Result<Map<String, Json>, ConfigError> {
        let text = self.stream_metadata.as_deref().unwrap_or("{}");
        let metadata = object("stream.metadata", text)?;
        if !metadata.values().all(Json::is_object) {
            let reason = "expected an object for each stream";
            return Err(ConfigError::invalid("stream.metadata", text, reason));
        }
        Ok(metadata)
    }

    fn needs_catalog(&self) -> bool {
        !self.streams.is_empty() || self.stream_metadata.is_some()
    }
}

/// Parses a JSON object. The error does not quote the text, which may be secret.
fn object(key: &str, text: &str) -> Result<Map<String, Json>, ConfigError> {
    let reason = match serde_json::from_str(text) {
        Ok(Json::Object(object)) => return Ok(object),
        Ok(_) => "expected a JSON object".into(),
        Err(error) => format!("expected a JSON object: {error}"),
    };
    let message = format!("Invalid value for configuration {key}: {reason}");
    Err(ConfigError::new(key, message))
}

#[derive(Debug)]
pub(crate) struct SingerSource {
    config: SingerSourceConfig,
    program: PathBuf,
    clock: SharedClock,
    messages: Messages,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// Until this time of the monotonic clock.
    Waiting(Duration),
    Discovering(Process),
    Syncing(Process),
}

impl Source for SingerSource {
    const NAME: &'static str = "SingerSource";
    const EXACTLY_ONCE: bool = false;
    type Config = SingerSourceConfig;

    fn topics(config: &Self::Config) -> Vec<&str> {
        config.topic.as_deref().into_iter().collect()
    }

    fn validate(config: &Self::Config, access: &Access) -> Result<(), ConfigError> {
        access.program("program", &config.program)?;
        object("tap.config", config.tap_config())?;
        config.stream_metadata()?;
        if config.needs_catalog() && config.catalog_option == CatalogOption::None {
            let reason = "streams and stream.metadata need a catalog";
            return Err(ConfigError::invalid("catalog.option", "none", reason));
        }
        match (&config.topic, &*config.topic_prefix) {
            (None, "") => Ok(()),
            (None, prefix) => check_topic("topic.prefix", prefix),
            (Some(topic), "") => check_topic("topic", topic),
            (Some(_), prefix) => Err(ConfigError::invalid(
                "topic.prefix",
                prefix,
                "set either topic or topic.prefix",
            )),
        }
    }

    async fn open(config: Self::Config, task: &TaskContext) -> Result<Self> {
        let program = task.access().program("program", &config.program);
        let partition = json!({ "program": config.program });
        let state = task.position(&partition).and_then(|it| it.get("state"));
        Ok(Self {
            program: program.map_err(ConnectError::fatal)?.to_owned(),
            clock: task.clock().clone(),
            messages: Messages::new(&config, task.connector(), partition.clone(), state.cloned()),
            phase: Phase::Waiting(Duration::ZERO),
            config,
        })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        let idle_timeout = Duration::from_millis(self.config.idle_timeout_ms);
        match &mut self.phase {
            Phase::Waiting(until) if self.clock.monotonic() < *until => {}
            Phase::Waiting(_) if self.config.catalog_option == CatalogOption::None => {
                self.phase = self.sync(None)?;
            }
            Phase::Waiting(_) => self.phase = Phase::Discovering(self.start(&[], &["--discover"])?),
            Phase::Discovering(process) => {
                process.read(idle_timeout).await?;
                if catalog::is_message(&process.stdout) {
                    if self.config.needs_catalog() {
                        return Err(ConnectError::fatal(
                            "the tap does not support --discover; remove streams and stream.metadata",
                        ));
                    }
                    self.config.catalog_option = CatalogOption::None;
                    self.phase = Phase::Waiting(Duration::ZERO);
                } else if process.stdout.len() > MAX_CATALOG_BYTES {
                    return Err(ConnectError::fatal(format!(
                        "the tap's catalog is larger than the limit of {MAX_CATALOG_BYTES} bytes"
                    )));
                } else if let Some(result) = process.result() {
                    let advice = "if the tap has no --discover, set catalog.option=none";
                    let failed = |reason| format!("discovery failed ({advice}): {reason}");
                    result.map_err(|it| ConnectError::retriable(failed(it)))?;
                    let catalog = catalog::parse(&process.stdout);
                    let mut catalog = catalog.map_err(|it| ConnectError::fatal(failed(it)))?;
                    catalog::select(&mut catalog, &self.config).map_err(ConnectError::fatal)?;
                    self.phase = self.sync(Some(catalog))?;
                }
            }
            Phase::Syncing(process) => {
                // What is left from a full batch comes first, so that the buffer does not grow.
                let mut batch = self.messages.read(&mut process.stdout, false)?;
                if batch.is_empty() {
                    process.read(idle_timeout).await?;
                    let has_succeeded = process.result() == Some(Ok(()));
                    batch = self.messages.read(&mut process.stdout, has_succeeded)?;
                }
                if batch.is_empty()
                    && !self.messages.has_more()
                    && let Some(result) = process.result()
                {
                    result.map_err(ConnectError::retriable)?;
                    let interval = self.config.run_interval_ms.try_into();
                    let interval = interval.map_or(Duration::MAX, Duration::from_millis);
                    self.phase = Phase::Waiting(self.clock.monotonic().saturating_add(interval));
                }
                return Ok(batch);
            }
        }
        Ok(SourceBatch::new())
    }

    async fn close(&mut self) -> Result<()> {
        self.phase = Phase::Waiting(Duration::MAX);
        Ok(())
    }
}

impl SingerSource {
    fn sync(&mut self, catalog: Option<Json>) -> Result<Phase> {
        let option = match self.config.catalog_option {
            CatalogOption::Properties => "properties",
            _ => "catalog",
        };
        let mut files = Vec::new();
        files.extend(catalog.map(|catalog| (option, catalog.to_string())));
        files.extend(self.messages.restart().map(|it| ("state", it.to_string())));
        Ok(Phase::Syncing(self.start(&files, &[])?))
    }

    fn start(&self, files: &[(&str, String)], flags: &[&str]) -> Result<Process> {
        let (name, config) = (&self.config.program, self.config.tap_config());
        let files = files.iter().map(|(option, text)| (*option, &**text));
        let files: Vec<_> = [("config", config)].into_iter().chain(files).collect();
        let mut secrets = Vec::new();
        collect_secrets(&serde_json::from_str(config)?, false, &mut secrets);
        let clock = self.clock.clone();
        Process::start(&self.program, &files, flags, Secrets::of(&secrets), clock).map_err(
            |error| {
                let path = &self.program;
                ConnectError::retriable(format!(
                    "cannot start {path:?} (odeon.connect.programs.{name}): {error}"
                ))
            },
        )
    }
}

/// Collects the strings under keys such as `password`, which a tap may repeat in its error messages.
fn collect_secrets(config: &Json, is_secret: bool, secrets: &mut Vec<String>) {
    const WORDS: [&str; 6] = ["pass", "secret", "token", "_key", "apikey", "credential"];
    match config {
        Json::String(text) if is_secret => secrets.push(text.clone()),
        Json::Array(items) => items.iter().for_each(|it| collect_secrets(it, is_secret, secrets)),
        Json::Object(entries) => entries.iter().for_each(|(key, value)| {
            let key = key.to_lowercase();
            let is_secret = is_secret || WORDS.iter().any(|word| key.contains(word));
            collect_secrets(value, is_secret, secrets);
        }),
        _ => {}
    }
}
