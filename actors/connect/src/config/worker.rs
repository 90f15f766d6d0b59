//! A worker's configuration: Kafka's `connect-distributed.properties`, or a node's `odeon.connect.*` keys.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientConfig, HostPort, parse_address, parse_addresses};
use odeon_connect_data::config::enabled;
use odeon_connect_data::{ConfigError, Properties};
use odeon_model::CONTROL_TOPIC_PREFIX;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::clients::why_ignored;
use super::credentials::Credentials;
use super::security::{self, HTTPS_PREFIX, is_client_key};
use super::{ConsumerKeys, ProducerKeys, TOPIC_NAME_RULE, below, is_key_of, is_topic_name, parse};
use crate::access::Access;
use crate::providers::Providers;

/// In a node's configuration, this prefix turns any key into a key of its worker.
pub const NODE_KEY_PREFIX: &str = "odeon.connect.";
const PROGRAMS_PREFIX: &str = "odeon.connect.programs.";
const DEFAULT_GROUP: &str = "connect-cluster";

/// Kafka's keys that have no effect here, by prefix, and why.
const WITHOUT_EFFECT: [(&str, &str); 9] = [
    ("config.storage.", "configurations are in the control topic"),
    ("status.storage.", "statuses are in the control topic"),
    (
        "offset.flush.",
        "sources commit with each transaction, and sinks every odeon.flush.interval.ms",
    ),
    ("plugin.", "plugins are compiled into the binary"),
    ("rest.advertised.", "workers do not call each other"),
    ("exactly.once.source.support", "sources always use transactions"),
    ("offset.storage.file.filename", "positions are in offset.storage.topic"),
    ("scheduled.rebalance.", "a dead worker's tasks move immediately"),
    ("consumer.group.id", "each sink has its own group"),
];

/// Prefixes of keys that restrict access, and that a worker does not honour. Each stops the start.
const SECURITY_PREFIXES: [&str; 9] = [
    "admin.listeners",
    "allow.everyone.",
    "authorizer.",
    "listeners.http",
    "odeon.acl.",
    "odeon.audit.",
    "odeon.http.",
    "rest.extension.",
    "super.users",
];

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct WorkerKeys {
    /// The brokers to connect to. A worker inside a node uses that node.
    #[serde(default = "localhost")]
    bootstrap_servers: String,
    /// Workers with the same group share connectors. Their control topic is `odeon-connect-GROUP`.
    #[serde(default = "default_group")]
    group_id: String,
    /// The address of the REST API, such as `http://127.0.0.1:8083`, or `https://...` for `odeon connect`.
    /// Any address but loopback needs TLS and a login.
    /// Default: 127.0.0.1, at the first free port from 8083.
    listeners: Option<String>,
    /// The topic of sources' positions, in Kafka Connect's format. Default: `connect-offsets` for the default group,
    /// otherwise `GROUP-offsets`.
    offset_storage_topic: Option<String>,
    /// The partitions of that topic, if it must be created.
    #[serde(default = "one")]
    pub(crate) offset_storage_partitions: i32,
    /// The replication factor of that topic; -1 is the broker's default. Default: a node's
    /// `offsets.topic.replication.factor`; otherwise 3, or the number of brokers if that is lower.
    pub(crate) offset_storage_replication_factor: Option<i16>,
    /// The replication factor of the control topic, with the same default.
    pub(crate) config_storage_replication_factor: Option<i16>,
    /// Whether connectors may set `producer.override.*` and `consumer.override.*`.
    #[serde(default)]
    connector_client_config_override_policy: Policy,
    /// Whether `topic.creation.*` of sources is honoured.
    #[serde(default = "enabled")]
    pub(crate) topic_creation_enable: bool,
    /// Whether a node runs a worker.
    #[serde(default = "enabled")]
    odeon_connect_enable: bool,
    /// The directories that file connectors may use. Relative paths of connectors start in the first.
    #[serde(default = "default_dirs")]
    odeon_connect_file_dirs: Vec<String>,
    /// Whether a connector without credentials of its own may use those of the worker's environment or cloud instance.
    #[serde(default)]
    odeon_connect_machine_credentials: bool,
    /// The hosts to which the HTTP sink may send, each as `HOST`, `*.DOMAIN` or `*`, with an optional `:PORT`.
    #[serde(default)]
    odeon_connect_http_hosts: Vec<String>,
    /// A file of `user:password` lines. If it is set, the REST API requires HTTP Basic authentication.
    odeon_connect_rest_credentials_file: Option<String>,
    /// The interval between a worker's heartbeats, in milliseconds. Use the same on all workers of a group.
    #[serde(default = "heartbeat_ms")]
    #[schemars(range(min = 10, max = 60_000))]
    odeon_connect_worker_heartbeat_ms: u64,
    /// How many heartbeats a worker may miss before its tasks move.
    #[serde(default = "five")]
    #[schemars(range(min = 2))]
    pub(crate) odeon_connect_worker_missed_heartbeats: u32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
enum Policy {
    #[default]
    All,
    None,
}

fn localhost() -> String {
    "localhost:9092".to_owned()
}

fn default_group() -> String {
    DEFAULT_GROUP.to_owned()
}

fn default_dirs() -> Vec<String> {
    vec!["odeon-files".to_owned()]
}

fn one() -> i32 {
    1
}

fn five() -> u32 {
    5
}

fn heartbeat_ms() -> u64 {
    200
}

/// A worker's validated configuration. `docs/connect/reference.md` lists the keys.
pub struct WorkerConfig {
    /// All keys, for the defaults of converters and clients.
    pub(super) properties: Properties,
    pub(crate) keys: WorkerKeys,
    pub(crate) access: Arc<Access>,
    pub(crate) file_dir: Option<PathBuf>,
    pub(crate) providers: Providers,
    pub(crate) credentials: Option<Credentials>,
    client: ClientConfig,
    listener: Option<HostPort>,
    https: Option<Properties>,
    warnings: Vec<String>,
}

impl WorkerConfig {
    /// Validates a worker's properties. Connectors never reach `data_dirs`.
    ///
    /// # Errors
    /// Every key that is invalid, and every security setting that cannot be honoured.
    pub fn new(properties: &Properties, data_dirs: &[PathBuf]) -> Result<Self, Vec<ConfigError>> {
        let mut properties = normalize(properties);
        let providers = Providers::new(&properties, data_dirs).map_err(|error| vec![error])?;
        properties = providers.resolve(&properties)?.properties;
        let mut errors = Vec::new();
        let keys = parse::<WorkerKeys>(&properties, "", &mut errors);
        parse::<ProducerKeys>(&below(&properties, "producer."), "producer.", &mut errors);
        parse::<ConsumerKeys>(&below(&properties, "consumer."), "consumer.", &mut errors);
        let uses_https =
            (properties.get("listeners")).is_some_and(|text| split_scheme(text).0 == "https");
        let warnings = unused_keys(&properties, uses_https, &mut errors);
        let (Some(keys), true) = (keys, errors.is_empty()) else {
            return Err(errors);
        };
        let one = |error| vec![error];
        let bootstrap = parse_addresses(&keys.bootstrap_servers).map_err(|error| {
            one(ConfigError::invalid("bootstrap.servers", &keys.bootstrap_servers, error))
        })?;
        let absolute = |dir: &String| std::path::absolute(dir).unwrap_or_else(|_| dir.into());
        let dirs = keys.odeon_connect_file_dirs.iter().filter(|dir| !dir.is_empty());
        let file_dirs: Vec<PathBuf> = dirs.map(absolute).collect();
        let programs = below(&properties, PROGRAMS_PREFIX).into_iter();
        let programs = programs.map(|(name, path)| (name, path.trim().into())).collect();
        let credentials = keys.odeon_connect_rest_credentials_file.as_deref();
        let config = Self {
            client: security::client(&properties, bootstrap, uses_https).map_err(one)?,
            https: uses_https.then(|| security::https_settings(&properties)),
            listener: keys.listeners.as_deref().map(listener).transpose().map_err(one)?,
            credentials: credentials.map(Credentials::read).transpose().map_err(one)?,
            file_dir: file_dirs.first().cloned(),
            access: Arc::new(
                Access::new(file_dirs, data_dirs.to_vec(), programs)
                    .with_machine_credentials(keys.odeon_connect_machine_credentials)
                    .with_http_hosts(&keys.odeon_connect_http_hosts)
                    .map_err(one)?,
            ),
            providers,
            properties,
            keys,
            warnings,
        };
        for (key, topic) in
            [("group.id", config.control_topic()), ("offset.storage.topic", config.offsets_topic())]
        {
            if !is_topic_name(&topic) {
                let message =
                    format!("{key} gives the topic name '{topic}', but {TOPIC_NAME_RULE}");
                return Err(one(ConfigError::new(key, message)));
            }
        }
        Ok(config)
    }

    /// Like [`WorkerConfig::new`], but logs the warnings and returns the errors as one line.
    #[doc(hidden)]
    pub fn load(properties: &Properties, data_dirs: &[PathBuf]) -> Result<Self, String> {
        let config = Self::new(properties, data_dirs).map_err(|errors| {
            errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        })?;
        for warning in config.warnings() {
            tracing::warn!("Connect worker setting {warning}");
        }
        Ok(config)
    }

    /// Settings that were accepted and have no effect, each with the reason.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Whether a node runs a worker (`odeon.connect.enable`).
    pub fn is_enabled(&self) -> bool {
        self.keys.odeon_connect_enable
    }

    /// The address in `listeners`. An empty host means every interface.
    pub fn listener(&self) -> Option<&HostPort> {
        self.listener.as_ref()
    }

    /// The keys `listeners.https.ssl.*`, if the scheme in `listeners` is `https`. They can contain passwords.
    pub fn https(&self) -> Option<&Properties> {
        self.https.as_ref()
    }

    /// Whether the REST API requires a password from `odeon.connect.rest.credentials.file`.
    pub fn has_credentials(&self) -> bool {
        self.credentials.is_some()
    }

    /// The client settings from `bootstrap.servers` and the security keys.
    pub fn client_config(&self) -> ClientConfig {
        self.client.clone()
    }

    /// The group of workers (`group.id`).
    pub fn group(&self) -> &str {
        &self.keys.group_id
    }

    /// The topic with the group's configurations, assignments and statuses.
    pub fn control_topic(&self) -> String {
        format!("{CONTROL_TOPIC_PREFIX}{}", self.group())
    }

    /// The directory that relative paths of file connectors start in.
    pub fn file_dir(&self) -> Option<&std::path::Path> {
        self.file_dir.as_deref()
    }

    /// The topic of sources' positions.
    pub fn offsets_topic(&self) -> String {
        match (&self.keys.offset_storage_topic, self.group()) {
            (Some(topic), _) => topic.clone(),
            (None, DEFAULT_GROUP) => "connect-offsets".to_owned(),
            (None, group) => format!("{group}-offsets"),
        }
    }

    /// Whether Connect keeps its own state in `topic`, so that connectors must not write to it.
    pub(crate) fn is_own_topic(&self, topic: &str) -> bool {
        topic == self.control_topic() || topic == self.offsets_topic()
    }

    pub(crate) fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.keys.odeon_connect_worker_heartbeat_ms)
    }

    pub(super) fn allows_overrides(&self) -> bool {
        self.keys.connector_client_config_override_policy == Policy::All
    }
}

impl std::fmt::Debug for WorkerConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The properties may contain passwords.
        f.debug_struct("WorkerConfig").field("group", &self.group()).finish_non_exhaustive()
    }
}

/// Removes [`NODE_KEY_PREFIX`] from the keys that are Kafka's. A key with the prefix overrides one without.
fn normalize(properties: &Properties) -> Properties {
    let is_own = is_key_of::<WorkerKeys>();
    let mut normalized = properties.clone();
    for (short, value) in below(properties, NODE_KEY_PREFIX) {
        let key = format!("{NODE_KEY_PREFIX}{short}");
        if !is_own(&key) && !key.starts_with(PROGRAMS_PREFIX) {
            normalized.remove(&key);
            normalized.insert(short, value);
        }
    }
    normalized
}

/// Returns a warning for each key that nothing reads. For a security setting it adds an error instead.
fn unused_keys(
    properties: &Properties,
    uses_https: bool,
    errors: &mut Vec<ConfigError>,
) -> Vec<String> {
    let is_worker = is_key_of::<WorkerKeys>();
    let (is_producer, is_consumer) = (is_key_of::<ProducerKeys>(), is_key_of::<ConsumerKeys>());
    let read = [
        "key.converter",
        "value.converter",
        "header.converter",
        "config.providers",
        PROGRAMS_PREFIX,
    ];
    let mut warnings = Vec::new();
    for (key, value) in properties {
        let (client, rest) = match key.split_once('.') {
            Some((client @ ("producer" | "consumer" | "admin"), rest))
                if key != "admin.listeners" =>
            {
                (client, rest)
            }
            _ => ("", key.as_str()),
        };
        // Kafka's files repeat the connection settings for each kind of client.
        let is_repeated = (is_client_key(rest) || rest == "bootstrap.servers")
            && properties.get(rest) == Some(value);
        let is_read = is_repeated
            || is_worker(key)
            || uses_https && key.starts_with(HTTPS_PREFIX)
            || read.iter().any(|prefix| key.starts_with(prefix))
            || client == "producer"
                && is_producer(rest)
                && why_ignored(client, rest, value).is_none()
            || client == "consumer" && is_consumer(rest) && rest != "group.id"
            || key == "exactly.once.source.support" && value.trim() == "enabled";
        if is_read {
        } else if is_client_key(rest) || rest == "bootstrap.servers" {
            let message = format!(
                "{key} must equal {rest}: all of a worker's clients connect in the same way"
            );
            errors.push(ConfigError::new(key, message));
        } else if SECURITY_PREFIXES.iter().any(|prefix| rest.starts_with(prefix)) {
            errors.push(ConfigError::new(
                key,
                match key.starts_with(HTTPS_PREFIX) {
                    true => format!(
                        "{key} is a security setting that needs listeners=https://HOST:PORT"
                    ),
                    false => format!(
                        "{key} is a security setting that a Connect worker does not implement"
                    ),
                },
            ));
        } else if let Some((_, reason)) =
            WITHOUT_EFFECT.iter().find(|(prefix, _)| key.starts_with(prefix))
        {
            warnings.push(format!("{key} has no effect: {reason}"));
        } else {
            warnings.push(format!("{key} is unknown or not implemented, and has no effect"));
        }
    }
    warnings
}

/// Returns the scheme in lower case, which is `http` if there is none, and the rest.
fn split_scheme(text: &str) -> (String, &str) {
    let (scheme, address) = text.split_once("://").unwrap_or(("http", text));
    (scheme.trim().to_ascii_lowercase(), address)
}

/// Parses `http://HOST:PORT` or the same with `https`, where the scheme and the host are optional.
fn listener(text: &str) -> Result<HostPort, ConfigError> {
    let invalid = |reason: &str| ConfigError::invalid("listeners", text, reason);
    let (scheme, address) = split_scheme(text);
    if scheme != "http" && scheme != "https" {
        return Err(invalid("the scheme must be http or https"));
    }
    let expected = || invalid("expected one address, such as http://127.0.0.1:8083");
    let address = address.trim_end_matches('/');
    let (host, port) =
        address.rsplit_once(':').filter(|_| !text.contains(',')).ok_or_else(expected)?;
    match host {
        "" => Ok(HostPort { host: String::new(), port: port.parse().map_err(|_| expected())? }),
        _ => parse_address(address).map_err(|_| expected()),
    }
}
