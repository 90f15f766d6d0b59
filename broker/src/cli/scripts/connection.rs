//! How a script reaches its cluster. Unlike `odeon`, it uses no profile, and waits for a broker that is starting.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use odeon_client::raw::Connections;
use odeon_client::{Client, ClientConfig, ClientError, NodeId, parse_addresses};
use odeon_kernel::clock::timeout;
use odeon_protocol::Request;
use odeon_sasl::jaas;

use super::error::message;
use super::local_broker;
use super::print::join;
use super::properties::{Properties, warn_ignored};
use crate::cli::{Failure, output, text_file};

pub(super) const BACKOFF: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(in crate::cli) struct ConnectionArgs {
    /// Brokers to connect to first.
    #[arg(
        long,
        alias = "broker-list",
        value_name = "HOST:PORT,...",
        required_unless_present = "zookeeper"
    )]
    bootstrap_server: Option<String>,
    /// Inside a broker's container, connect to that broker.
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "bootstrap_server")]
    zookeeper: Option<String>,
    /// A Kafka client's properties file, for example for TLS and SASL.
    #[arg(long, aliases = ["producer.config", "consumer.config"], value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Kafka's scripts ignore words that belong to no flag.
    #[arg(hide = true)]
    stray: Vec<String>,
}

impl ConnectionArgs {
    /// Returns the client's properties. `pairs` override those of the file.
    pub(super) fn properties(&self, pairs: &[String]) -> Result<Properties, Failure> {
        if !self.stray.is_empty() {
            // They are not repeated, because they may be part of an unquoted password.
            let count = output::count(self.stray.len(), "argument");
            output::note(&format!("warning: ignoring {count} without a flag"));
        }
        let mut properties = Properties::load(self.command_config.as_deref(), pairs)?;
        properties.set("bootstrap.servers", self.bootstrap_server.as_ref());
        if let Some(zookeeper) = &self.zookeeper {
            // The prefix belongs to the spelling `kafka-acls --authorizer-properties`.
            let zookeeper = zookeeper.trim_start_matches("zookeeper.connect=");
            let local = local_broker::in_place_of(zookeeper, "--bootstrap-server")?;
            properties.set("bootstrap.servers", Some(local));
        }
        Ok(properties)
    }

    pub(super) fn config(&self) -> Result<ClientConfig, Failure> {
        client_config(self.properties(&[])?, "adminclient-1")
    }
}

/// Builds a client's configuration, and warns about the properties that remain.
pub(super) fn client_config(
    mut properties: Properties,
    default_id: &str,
) -> Result<ClientConfig, Failure> {
    let servers = properties.text("bootstrap.servers", "");
    // Java's client drops a prefix such as `PLAINTEXT://`, and takes an empty host for the loopback address.
    let servers = join(
        servers.split(',').filter_map(|server| server.trim().rsplit("://").next()).map(|server| {
            match server.rsplit_once(':') {
                Some(("", port)) => format!("localhost:{port}"),
                _ => server.to_owned(),
            }
        }),
        ",",
    );
    properties.0.entry("client.id".to_owned()).or_insert_with(|| default_id.to_owned());
    let protocol = properties.0.get("security.protocol");
    if protocol.is_some_and(|protocol| protocol.to_uppercase().contains("SASL"))
        && !properties.0.contains_key("sasl.jaas.config")
    {
        properties.set("sasl.jaas.config", login_of_kafka_opts()?);
    }
    let (mut config, ignored) = ClientConfig::from_properties(&properties.0)?;
    config.bootstrap = parse_addresses(&servers)?;
    warn_ignored(ignored);
    Ok(config)
}

/// Returns the section `KafkaClient` of the JAAS file that `KAFKA_OPTS` names, as a value for `sasl.jaas.config`.
fn login_of_kafka_opts() -> Result<Option<String>, Failure> {
    let options = std::env::var("KAFKA_OPTS").unwrap_or_default();
    let mut options = options.split_whitespace().rev();
    let Some(path) =
        options.find_map(|option| option.strip_prefix("-Djava.security.auth.login.config="))
    else {
        return Ok(None);
    };
    let sections = jaas::parse_file(&text_file::read(Path::new(path))?);
    let sections = sections.map_err(|error| Failure::new(format!("{path}: {error}")))?;
    let text = |module: &jaas::LoginModule| {
        let options =
            module.options.iter().map(|(key, value)| format!("{key}={}", jaas::quote(value)));
        format!("{} required {};", module.class, join(options, " "))
    };
    Ok(sections.get("KafkaClient").map(|modules| join(modules.iter().map(text), " ")))
}

/// Connects, and retries within the API timeout until the cluster has this many live brokers. Init containers rely on
/// this wait.
pub(super) async fn connect(config: ClientConfig, brokers: usize) -> Result<Client, Failure> {
    let mut last = None;
    let attempts = async {
        loop {
            let reason = match Client::with_config(config.clone()).await {
                Ok(client) if client.cluster().brokers.len() >= brokers => return Ok(client),
                Ok(client) => {
                    format!("{} of {brokers} brokers are live", client.cluster().brokers.len())
                }
                Err(error) if error.is_retriable() => error.to_string(),
                Err(error) => return Err(Failure::new(message(&error))),
            };
            if last.is_none() {
                output::note(&format!("warning: waiting for the cluster: {reason}"));
            }
            last = Some(reason);
            config.clock.sleep(BACKOFF).await;
        }
    };
    let result = timeout(&*config.clock, config.api_timeout, Box::pin(attempts)).await;
    result.unwrap_or_else(|_| {
        let reason =
            last.unwrap_or_else(|| format!("no response from {}", join(&config.bootstrap, ",")));
        let failure = Failure::new(format!(
            "Timed out after {} ms: {reason}",
            config.api_timeout.as_millis()
        ));
        Err(failure
            .hint("Check the address. A listener with TLS or a login also needs --command-config."))
    })
}

/// Sends a request to a broker, or to any, for the fields that `Admin` does not return.
pub(super) async fn call<R: Request>(
    client: &Client,
    broker: Option<NodeId>,
    max_version: i16,
    request: &R,
) -> Result<R::Response, ClientError> {
    let connections = Connections::new(client);
    let connection = match broker {
        Some(broker) => connections.to(broker).await?,
        None => connections.any().await?,
    };
    connection.call(max_version, request, client.config().request_timeout).await
}
