//! `odeon connect`: a Connect worker without a broker.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use futures_util::FutureExt;
pub(super) use odeon_connect::program::ready_lines;
use odeon_connect::{Plugin, Worker, WorkerConfig, WorkerError, program};
use odeon_console::PortSecurity;
use odeon_gateway::Listening;
use odeon_gateway::http::WorkerTls;
use odeon_kernel::ChildSpec;

use super::signal::Interrupts;
use super::start::address_with_default_port;
use super::topic::parse_pair;
use super::{Failure, output};
use crate::NodeError;
use crate::internal::connect::{self, Rest};

const EXAMPLES: &str = "\
Every node already runs a worker. A separate one adds your own plugins, isolates connectors from the
brokers, or serves an Apache Kafka cluster.

Examples:
  odeon connect --config connect-distributed.properties
  odeon connect --bootstrap kafka-1:9092 --set group.id=etl";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ConnectArgs {
    /// Read the settings from Kafka Connect's connect-distributed.properties.
    #[arg(long, short = 'c', value_name = "FILE")]
    config: Option<PathBuf>,
    /// The brokers to connect to (bootstrap.servers) [default: localhost:9092].
    #[arg(long, alias = "bootstrap-server", short = 'b', value_name = "HOST:PORT,...")]
    bootstrap: Option<String>,
    /// The address of the REST API (listeners), or `off` [default: 127.0.0.1, at the first free port from 8083].
    #[arg(long, short = 'l', value_name = "HOST:PORT|off")]
    listen: Option<String>,
    /// Set a configuration property, overriding --config. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// When the worker is ready, print one line of JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// The REST listener that an option names, or `default` without the option.
pub(super) fn rest(option: Option<&str>, default: Rest) -> Result<Rest, Failure> {
    let Some(text) = option else {
        return Ok(default);
    };
    if text == "off" {
        return Ok(Rest::Off);
    }
    address_with_default_port(text, connect::DEFAULT_PORT).map(Rest::At)
}

impl From<WorkerError> for Failure {
    fn from(error: WorkerError) -> Self {
        Self::new(error.to_string())
    }
}

fn failed_start(error: NodeError) -> Failure {
    match error {
        NodeError::Unsupported(message) => Failure::usage(message),
        other => Failure::new(other.to_string()).hint("Use --listen to choose another address."),
    }
}

/// Rejects a REST API that would expose its users' passwords, or give the worker's rights to anyone.
fn check_rest(
    config: &WorkerConfig,
    address: SocketAddr,
    requires_certificate: bool,
) -> Result<(), Failure> {
    if config.https().is_none() && !address.ip().to_canonical().is_loopback() {
        let message =
            format!("Connect's REST API at {address} would receive passwords without TLS");
        let hint = "Set listeners=https://HOST:PORT and listeners.https.ssl.keystore.location, or listen on 127.0.0.1.";
        return Err(Failure::usage(message).hint(hint));
    }
    let client = config.client_config();
    let logs_in = client.sasl.is_some() || client.tls.is_some_and(|tls| tls.certificate.is_some());
    if logs_in && !config.has_credentials() && !requires_certificate {
        let message = format!(
            "Connect's REST API at {address} requires no login, so every user of this machine could run connectors \
             with the worker's rights in the cluster"
        );
        let hint =
            "Set odeon.connect.rest.credentials.file, or listeners.https.ssl.client.auth=required.";
        return Err(Failure::usage(message).hint(hint));
    }
    Ok(())
}

/// Runs a worker until a signal stops it.
pub(super) async fn run(args: ConnectArgs, plugins: Vec<Plugin>) -> Result<(), Failure> {
    let interrupts = Interrupts::new()?;
    let properties = program::properties(args.config.as_deref(), args.bootstrap, args.set)
        .map_err(Failure::usage)?;
    let config = connect::worker_config(&properties, &[]).map_err(failed_start)?;
    let client = config.client_config();
    let tls = config.https().map(|keys| WorkerTls::load(keys, &client.clock).map(Arc::new));
    let tls = tls.transpose().map_err(Failure::usage)?;
    let requires_certificate = tls.as_ref().is_some_and(|tls| tls.requires_certificate());
    let listening = rest(args.listen.as_deref(), Rest::Default(connect::DEFAULT_PORT))?
        .bind(&config, requires_certificate)
        .await
        .map_err(failed_start)?;
    let address = listening.as_ref().map(Listening::address);
    if let Some(address) = address {
        check_rest(&config, address, requires_certificate)?;
    }
    let reloader = tls
        .clone()
        .map(|tls| ChildSpec::task("TlsReloader", move || tls.clone().keep_reloading().map(Ok)));
    let listening = listening.zip(Some(PortSecurity::Worker(tls)));
    let plugins = crate::internal::with_bundled(plugins);
    let worker = Worker::standalone(config, plugins, client, address.map(connect::worker_name));
    let starting = worker.start_root(|options| {
        std::iter::once(connect::child_spec(&worker, listening, options)).chain(reloader).collect()
    });
    let running = starting.await?;
    let announce = async {
        worker.joined().await;
        output::line(&program::ready_message(&worker, address, args.json))
    };
    program::until_signal(running, interrupts, announce).await
}
