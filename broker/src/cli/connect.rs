//! `odeon connect`: a Connect worker without a broker.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use futures_util::FutureExt;
use odeon_client::ClientConfig;
use odeon_connect::{Host, Plugin, Properties, Worker, WorkerConfig};
use odeon_console::PortSecurity;
use odeon_gateway::Listening;
use odeon_gateway::http::WorkerTls;
use odeon_kernel::supervisor::{RootExit, Supervisor, SupervisorOptions};
use odeon_kernel::{ChildSpec, Seams};
use odeon_model::parse_properties;
use serde_json::json;

use super::signal::Interrupts;
use super::start::address_with_default_port;
use super::topic::parse_pair;
use super::{Failure, output, text_file};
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

#[derive(Debug)]
struct Process {
    id: String,
    name: String,
    client: ClientConfig,
}

impl Host for Process {
    fn worker_id(&self) -> String {
        self.id.clone()
    }

    fn worker_name(&self) -> String {
        self.name.clone()
    }

    fn client_config(&self) -> ClientConfig {
        self.client.clone()
    }
}

fn properties(args: &ConnectArgs) -> Result<Properties, Failure> {
    let mut properties = match &args.config {
        Some(file) => parse_properties(&text_file::read(file)?)
            .map_err(|error| Failure::usage(format!("{}, {error}", file.display())))?,
        None => Properties::new(),
    };
    properties
        .extend(args.bootstrap.clone().map(|servers| ("bootstrap.servers".to_owned(), servers)));
    properties.extend(args.set.iter().cloned());
    Ok(properties)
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
    let mut interrupts = Interrupts::new()?;
    let config = connect::worker_config(&properties(&args)?, &[]).map_err(failed_start)?;
    let Seams { clock, rng, .. } = Seams::real();
    let tls = config.https().map(|keys| WorkerTls::load(keys, &clock).map(Arc::new));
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
    let scheme = if tls.is_some() { "https" } else { "http" };
    let listening = listening.zip(Some(PortSecurity::Worker(tls)));
    let unnamed = || format!("{}:pid-{}", odeon_kernel::system::host_name(), std::process::id());
    let host = Process {
        id: format!("worker-{:016x}", rng.next_u64()),
        name: address.map_or_else(unnamed, connect::worker_name),
        client: config.client_config(),
    };
    let plugins = crate::internal::with_bundled(plugins);
    let worker = Worker::new(config, plugins, Arc::new(host), clock.clone());
    let options = SupervisorOptions::new("Worker", clock);
    let mut children = vec![connect::child_spec(&worker, listening, &options)];
    children.extend(reloader);
    let root = Supervisor::start_root(options, children).await;
    let mut root =
        root.map_err(|error| Failure::new(format!("failed to start the worker: {error}")))?;
    let announce = async {
        worker.joined().await;
        let (group, files) = (worker.config().group(), worker.config().file_dir());
        if args.json {
            output::json(
                &json!({"group": group, "connect": address, "files": files, "pid": std::process::id()}),
            )?;
        } else {
            let version = env!("CARGO_PKG_VERSION");
            let lines =
                ready_lines(&worker, address.map(|address| format!("{scheme}://{address}/")));
            output::line(&format!(
                "Odeon Connect {version} is ready.\n  group      {group}\n{}",
                lines.trim_end()
            ))?;
        }
        std::future::pending().await
    };
    let signal = tokio::select! {
        failed = announce => return failed,
        signal = interrupts.next() => signal,
        exit = root.ended() => match exit {
            RootExit::Failed(reason) => return Err(Failure::new(format!("the worker failed: {reason}"))),
            RootExit::Stopped => return Ok(()),
        },
    };
    tracing::info!(signal, "stopping the Connect worker; a second signal aborts");
    tokio::select! {
        _ = root.shutdown() => Ok(()),
        _ = interrupts.next() => Err(Failure::new("aborted by a second signal")),
    }
}

/// The lines about Connect in the message of a node or worker that is ready.
pub(super) fn ready_lines(worker: &Worker, url: Option<String>) -> String {
    let rest = url.map(|url| format!("  connect    {url}\n"));
    let files = worker.config().file_dir().map(|dir| format!("  files      {}\n", dir.display()));
    rest.into_iter().chain(files).collect()
}
