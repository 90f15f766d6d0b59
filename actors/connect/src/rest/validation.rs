//! Validating a submitted configuration: by the plugins' descriptions, and by their code if this worker has it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_connect_data::{ConfigError, ConfigKey, Properties};
use odeon_kernel::task::catch_panic;
use odeon_kernel::{Isolated, clock, locks};
use tokio::sync::oneshot;

use super::Response;
use super::plugins::Known;
use crate::access::secrets::Secrets;
use crate::api::{Report, TaskContext};
use crate::config::ConnectorConfig;
use crate::config::connector::{Direction, parts};
use crate::config::validation::{Review, find, review};
use crate::plugin::{PluginInfo, PluginKind};
use crate::rights::Rights;
use crate::shared::Shared;
use crate::task::check_plugins;

/// How long plugins may take to validate a configuration.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The same if the connector also checks its server.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// A class with this many blocked validations is not called again.
const MAX_STUCK_THREADS: usize = 3;
/// How long other nodes get to register after the control topic is created.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The most errors that are reported of one configuration.
const MAX_ERRORS: usize = 1_000;

/// A configuration that may be stored.
pub(super) struct Validated {
    pub(super) plugin: PluginInfo,
    pub(super) classes: Vec<String>,
    pub(super) parsed: ConnectorConfig,
    pub(super) warnings: Vec<String>,
    pub(super) secrets: Secrets,
}

pub(super) fn invalid(errors: &[ConfigError]) -> Response {
    let lines: Vec<_> = errors.iter().map(ToString::to_string).collect();
    let (count, lines) = (errors.len(), lines.join("\n"));
    Response::error(
        400,
        format!(
            "Connector configuration is invalid and contains the following {count} error(s):\n{lines}"
        ),
    )
}

pub(super) async fn for_storing(
    worker: &Arc<Shared>,
    rights: &Rights,
    config: &Properties,
) -> Result<Validated, Response> {
    let (plugin, review, secrets) = validate(worker, rights, config).await?;
    if review.errors.is_empty() {
        for topic in source_topics(worker, &plugin.class, &review.classes, config) {
            rights.check_write(&topic)?;
        }
    }
    match review.config {
        Some(parsed) if review.errors.is_empty() => Ok(Validated {
            plugin,
            classes: review.classes,
            parsed,
            warnings: review.warnings,
            secrets,
        }),
        _ => Err(invalid(&review.errors)),
    }
}

/// The topics that a source is known to write to: none if a transform may route its records elsewhere, or if this
/// worker lacks one of its `classes`. The task checks the topics that are not known here.
fn source_topics(
    worker: &Shared,
    class: &str,
    classes: &[String],
    config: &Properties,
) -> Vec<String> {
    let keeps_topics = |class: &String| {
        let is_plain =
            class.starts_with("org.apache.kafka.connect.transforms.") && !class.ends_with("Router");
        let info = worker.catalog.infos().find(|info| info.class == *class);
        info.is_some_and(|info| info.kind != PluginKind::Transformation || is_plain)
    };
    let connector = worker.catalog.connector(class).filter(|_| classes.iter().all(keeps_topics));
    let topics = connector.into_iter().flat_map(|one| (one.topics)(config));
    topics.filter(|topic| !topic.is_empty() && !topic.contains("${")).collect()
}

/// Finds every error of a configuration. It fails if the connector's class is unknown, or `rights` forbid a reference.
pub(super) async fn validate(
    worker: &Arc<Shared>,
    rights: &Rights,
    config: &Properties,
) -> Result<(PluginInfo, Review, Secrets), Response> {
    rights.check_references(worker, config)?;
    discover(worker, config).await?;
    let known = Known::of(worker);
    let plugins = known.plugins();
    let class = config.get("connector.class").map_or("", String::as_str);
    let plugin = find(&plugins, PluginKind::CONNECTORS, "connector.class", class)
        .map_err(|error| invalid(&[error]))?;
    let (properties, resolved, unresolved) = match worker.resolve(config).await {
        Ok(resolved) => (resolved.properties, resolved.secrets, Vec::new()),
        Err(errors) => (config.clone(), Vec::new(), errors),
    };
    let mut review = review(&properties, plugin, &plugins, &worker.config);
    let is_unresolved = |key: &str| unresolved.iter().any(|error| error.key == key);
    review.errors.retain(|error| !is_unresolved(&error.key));
    if let Some(parsed) = review.config.as_ref().filter(|_| !plugin.is_plain_json) {
        review.errors.extend(missing_converters(worker, rights, &plugins, config, parsed));
    }
    // If another worker will run the connector, that worker's providers count, and its task reports what is wrong.
    let is_local = |class: &String| worker.catalog.infos().any(|info| info.class == *class);
    let runs_here = review.classes.iter().all(is_local) && !config.contains_key("odeon.host");
    if runs_here && review.errors.is_empty() && unresolved.is_empty() {
        let connects = !is_stored(worker, config)
            && (review.config.as_ref())
                .is_some_and(|parsed| parsed.common.odeon_validate_connection);
        let report = Arc::new(Mutex::new(Report::default()));
        review.errors =
            run_plugins(worker, rights, &plugin.class, properties.clone(), connects, &report).await;
        review.tables = locks::lock(&report).tables.take();
    } else if runs_here || review.config.is_none() {
        review.errors.extend(unresolved);
    }
    let keys: Vec<ConfigKey> = review.keys.iter().map(|(_, key)| key.clone()).collect();
    let secrets = Secrets::new(&properties, &keys, resolved).beside(config, &keys);
    review.errors.truncate(MAX_ERRORS);
    for error in &mut review.errors {
        error.message = secrets.mask(&error.message);
    }
    Ok((plugin.clone(), review, secrets))
}

/// The error of a new sink whose converter, by a default, cannot read the plain JSON that a source writes to its topic.
fn missing_converters(
    worker: &Shared,
    rights: &Rights,
    plugins: &[&PluginInfo],
    config: &Properties,
    parsed: &ConnectorConfig,
) -> Option<ConfigError> {
    let Direction::Sink(sink) = &parsed.direction else { return None };
    let value = parts(config, &worker.config)
        .into_iter()
        .find(|part| part.class_key == "value.converter")?;
    let schemas = value.properties.get("schemas.enable");
    let needs_envelope = value.class.ends_with("JsonConverter")
        && schemas.is_none_or(|enabled| enabled.trim().eq_ignore_ascii_case("true"))
        && !value.properties.contains_key("schema.content");
    let needs_schema = needs_envelope || worker.catalog.mapping(&value.class).is_some();
    let state = worker.state.borrow();
    let is_default = value.is_default || needs_envelope && schemas.is_none();
    if !is_default || !needs_schema || state.has(&parsed.common.name) {
        return None;
    }
    let sources = state.connectors.iter().filter(|(_, source)| {
        source.sink_group.is_none()
            && !source.config.contains_key("value.converter")
            && plugins.iter().any(|info| info.is_plain_json && source.plugins.contains(&info.class))
    });
    let mut topics = sources.flat_map(|(name, source)| {
        let named =
            source.config.get("topic").filter(|_| !source.config.contains_key("transforms"));
        state.topics.get(name).into_iter().flatten().chain(named)
    });
    let topic = topics.find(|topic| {
        let matches = sink.pattern.as_ref().is_some_and(|pattern| pattern.matches(topic));
        (matches || sink.keys.topics.contains(topic)) && rights.may_read(topic)
    })?;
    let message = format!(
        "A source writes JSON without schemas to {topic}, which this sink's converters cannot read; set \
         key.converter=StringConverter, value.converter=JsonConverter, value.converter.schemas.enable=false"
    );
    Some(ConfigError::new("value.converter", message))
}

/// Tools submit the stored configuration again and again, which must also succeed while the connector's server is down.
fn is_stored(worker: &Shared, config: &Properties) -> bool {
    let stored = config.get("name").and_then(|name| super::connector(worker, name).ok());
    stored.is_some_and(|stored| stored.config == *config)
}

/// Before the first connector, nodes have not published their plugins. If this one lacks a plugin that the
/// configuration names, it creates the control topic and waits for the other nodes to register.
async fn discover(worker: &Shared, config: &Properties) -> Result<(), Response> {
    let is_missing = |kinds, class: &str| {
        !class.is_empty()
            && odeon_connect_data::unsupported(class).is_none()
            && !worker.catalog.infos().any(|info| info.matches(kinds, class))
    };
    let parts = parts(config, &worker.config);
    let lacks_plugin = config
        .get("connector.class")
        .is_some_and(|class| is_missing(PluginKind::CONNECTORS, class))
        || parts.iter().any(|part| is_missing(PluginKind::ALL, &part.class));
    if !lacks_plugin || worker.has_control_topic().await? {
        return Ok(());
    }
    let brokers = worker.admin().await?.cluster().brokers.len();
    if brokers > 1 {
        worker.sync().await?;
        let mut state = worker.state.subscribe();
        let registered =
            async { drop(state.wait_for(|state| state.workers.len() >= brokers).await) };
        let _ = clock::timeout(&*worker.clock, DISCOVERY_TIMEOUT, registered).await;
    }
    Ok(())
}

/// Runs the plugins' own validation, on a thread that may block or panic without harm. If it passes and
/// `connects` is set, the connector also checks its server.
async fn run_plugins(
    worker: &Arc<Shared>,
    rights: &Rights,
    class: &str,
    properties: Properties,
    connects: bool,
    report: &Arc<Mutex<Report>>,
) -> Vec<ConfigError> {
    let failed =
        |reason: String| vec![ConfigError::new("connector.class", format!("{class} {reason}"))];
    {
        let mut stuck = worker.rest.stuck.lock().await;
        let threads = stuck.entry(class.to_owned()).or_default();
        threads.retain(|thread| !thread.is_finished());
        if threads.len() >= MAX_STUCK_THREADS {
            return failed(format!("is still blocked in {MAX_STUCK_THREADS} earlier validations"));
        }
    }
    let ((reply, result), shared) = (oneshot::channel(), Arc::clone(worker));
    let task = TaskContext::new(properties.get("name").map_or("", |name| name.trim()), 0, 1);
    let task = task.with_properties(properties).with_access(rights.access(worker));
    let task = task.with_report(Arc::clone(report));
    let registry = rights.registry(worker);
    let check = worker.catalog.connector(class).map(|one| one.check);
    let validating = async move {
        if let Err(errors) = check_plugins(&shared, &task, registry) {
            return errors;
        }
        let Some(check) = check.filter(|_| connects) else {
            return Vec::new();
        };
        let format = shared.created_format(task.connector());
        check(task.with_created_format(format)).await
    };
    let work = async move { drop(reply.send(catch_panic(validating).await)) };
    let limit = if connects { CHECK_TIMEOUT } else { PLUGIN_TIMEOUT };
    let mut thread = match Isolated::spawn("odeon-validate", worker.blocking, work) {
        Ok(thread) => thread,
        Err(error) => return failed(format!("could not be validated: {error}")),
    };
    match clock::timeout(&*worker.clock, limit, result).await {
        Ok(Ok(Ok(checked))) => checked,
        Ok(Ok(Err(panic))) => {
            failed(format!("panicked while it validated the configuration: {panic}"))
        }
        Ok(Err(_)) | Err(_) => {
            thread.abandon();
            worker.rest.stuck.lock().await.entry(class.to_owned()).or_default().push(thread);
            failed(format!("did not validate the configuration within {} s", limit.as_secs()))
        }
    }
}
