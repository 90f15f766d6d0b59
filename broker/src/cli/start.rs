//! `odeon start`: configures a node, and runs it until it stops.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use odeon_client::{parse_address, parse_addresses};
use odeon_connect::Plugin;
use odeon_kernel::system::parent_process;
use odeon_kernel::{Clock, Disk, RealDisk, SystemClock};
use odeon_log::LogError;
use odeon_model::config::{BrokerConfig, ConfigMap, Durability, HostPort, TopicConfig};
use odeon_model::parse_properties;
use serde_json::json;

use super::signal::Interrupts;
use super::topic::parse_pair;
use super::{Failure, output};
use crate::internal::connect::Rest;
use crate::internal::{
    ConnectOptions, MEMORY_BYTES, apply_overrides, is_every_interface, registry, tiering,
};
use crate::{
    MeshSource, Node, NodeError, NodeOptions, cluster_properties, default_properties,
    ephemeral_properties,
};

mod companions;
mod environment;
mod health_file;
mod mounts;
mod permissions;
mod ports;
mod settings;
mod topics;
mod volumes;

use environment::Environment;
pub(super) use permissions::user_and_group;
use ports::DefaultPorts;
use settings::settings;
pub(super) use settings::{address_with_default_port, console_address, read as read_properties};

/// The default address of the client listener.
const DEFAULT_LISTEN: &str = "127.0.0.1:9092";
/// The default address of the console.
pub(super) const DEFAULT_CONSOLE: &str = "127.0.0.1:9644";
/// The console's listener name in a bind error.
const CONSOLE: &str = "console";
/// The default data directory.
const DEFAULT_DATA: &str = "odeon-data";
/// Where an ephemeral node listens.
const EPHEMERAL_LISTEN: &str = "127.0.0.1:0";
/// How often an ephemeral node checks that its parent process still runs.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// Read the configuration from a Kafka server.properties file (KRaft mode).
    #[arg(long, short = 'c', value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory (log.dirs). An empty or missing directory is initialised [default: ./odeon-data, or
    /// ./odeon-data-N with --node N].
    #[arg(long, short = 'd', value_name = "DIR")]
    data: Option<String>,
    /// Address to listen on for clients. Port 0 selects a free port [default: 127.0.0.1:9092].
    #[arg(long, short = 'l', value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Run as one node of a cluster whose nodes serve clients at these addresses. Give every node the same list.
    /// Each node also uses the next higher port for its controller. Nodes on different machines need a shared
    /// secret: see `odeon.cluster.secret.file`.
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        requires = "node",
        group = "membership",
        conflicts_with_all = ["config", "listen"]
    )]
    cluster: Option<String>,
    /// Run as an additional broker of the cluster that was started with this --cluster list. The node stores
    /// partitions, and is not a controller. Needs --node and --listen.
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        requires_all = ["node", "listen"],
        group = "membership",
        conflicts_with_all = ["config", "ephemeral", "container"]
    )]
    join: Option<String>,
    /// Position of this node in the --cluster list, starting at 1. With --join, a higher number that no node has.
    /// Each further node on a host adds 1 to the default ports of the console and Connect, and 100 to the registry's.
    #[arg(long, short = 'n', value_name = "NUMBER", requires = "membership")]
    node: Option<u32>,
    /// Address of the HTTP console (health, metrics), or `off` [default: 127.0.0.1:9644, or a free port when
    /// --listen has port 0].
    #[arg(long, value_name = "HOST:PORT|off")]
    console: Option<String>,
    /// The address of Connect's REST API, or `off`. Connectors also run without it, unless you set
    /// odeon.connect.enable=false [default: 127.0.0.1, at the first free port from 8083; off with --ephemeral].
    #[arg(long, value_name = "HOST:PORT|off")]
    connect: Option<String>,
    /// The address of the schema registry, or `off` [default: 127.0.0.1:8081, or a free port if that is in use; off
    /// with --config or --ephemeral, or if another registry owns the topic _schemas].
    #[arg(long, value_name = "HOST:PORT|off")]
    registry: Option<String>,
    /// Enable tiered storage with this directory as the store, and create it if it is missing. All nodes must share
    /// it. A topic uses it with remote.storage.enable=true.
    #[arg(long, value_name = "DIR", value_parser = tiering::parse_root)]
    tiered_storage: Option<String>,
    /// Set a configuration property, overriding `--config` and KAFKA_* environment variables. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Create a SCRAM user when the cluster is created: `SCRAM-SHA-256=[name=NAME,password=PASSWORD]`, or a file of
    /// such lines, which keeps the password out of the process list. Give every node the same users. Can be repeated.
    #[arg(long, value_name = "USER|FILE")]
    add_scram: Vec<String>,
    /// Run a throwaway broker for tests: keep data in memory, use free ports, print one line of JSON when ready,
    /// and exit when the parent process exits.
    #[arg(long, conflicts_with_all = ["config", "data", "cluster"])]
    ephemeral: bool,
    /// Use the defaults of the container image: listen on every interface and advertise 127.0.0.1:9092, unless
    /// KAFKA_* environment variables set the listeners. The variables and data volumes of Kafka's images apply.
    #[arg(long, conflicts_with_all = ["config", "listen", "cluster", "ephemeral"])]
    container: bool,
    /// Start a former primary after a failover: keep its connectors, retention and compaction idle until `odeon mirror
    /// failback` has taken over its topics. They resume without a restart. Give it to every node, for this start only.
    #[arg(long, env = "ODEON_AWAIT_FAILBACK", value_parser = clap::builder::FalseyValueParser::new())]
    await_failback: bool,
    /// Log every request.
    #[arg(long)]
    request_log: bool,
    /// When the node is ready, print one line of JSON instead of text.
    #[arg(long)]
    json: bool,
    /// Whether a command works on the node's data without serving clients.
    #[arg(skip)]
    is_offline: bool,
}

/// The settings of a node that a command works on without serving clients.
pub(super) fn node_config(
    file: Option<PathBuf>,
    data: Option<String>,
    set: Vec<(String, String)>,
) -> Result<BrokerConfig, Failure> {
    let args = StartArgs {
        config: file,
        data,
        listen: None,
        cluster: None,
        join: None,
        node: None,
        console: None,
        connect: None,
        registry: None,
        tiered_storage: None,
        set,
        add_scram: Vec::new(),
        ephemeral: false,
        container: false,
        await_failback: false,
        request_log: false,
        json: false,
        is_offline: true,
    };
    Ok(settings(&args, &Environment::of_process()?)?.config)
}

/// Runs a node until it is stopped or fails.
pub(super) async fn run(args: StartArgs, plugins: Vec<Plugin>) -> Result<(), Failure> {
    let parent = parent_process();
    let environment = Environment::of_process()?;
    let reports_health = environment.is_image && !args.ephemeral;
    if reports_health {
        health_file::starting();
    }
    // Before the signals are caught, so that Ctrl-C ends a wait for a pipe.
    let settings = settings(&args, &environment)?;
    let mut interrupts = Interrupts::new()?;
    super::warn_if_unoptimized();
    if let Some(dir) = &args.tiered_storage {
        let created = RealDisk.create_dir_all(Path::new(dir));
        created.map_err(|error| Failure::new(format!("cannot create {dir}: {error}")))?;
    }
    let durability = durability(&settings.config);
    let default_rest = |port| match &args.listen {
        _ if args.ephemeral => Rest::IfConfigured,
        // A node that asks the system to choose its ports must not take a well-known one.
        Some(listen) if listen.ends_with(":0") => Rest::AnyPort,
        _ => Rest::Default(port),
    };
    let registry = match args.registry.as_deref() {
        Some("off") => Rest::Off,
        Some(text) => Rest::At(address_with_default_port(text, registry::DEFAULT_PORT)?),
        None if args.config.is_some() => Rest::IfConfigured,
        None => default_rest(settings.ports.registry),
    };
    let rest = super::connect::rest(args.connect.as_deref(), default_rest(settings.ports.connect))?;
    let connect = ConnectOptions { plugins, rest, registry, awaits_failback: args.await_failback };
    let metadata_dir = settings.config.metadata_log_dir.clone();
    let log_dirs = settings.config.log_dirs.clone();
    let options = NodeOptions {
        mesh: settings.mesh,
        console: settings.console.map(|one| (one.host, one.port)),
        request_log: args.request_log,
        memory_bytes: args.ephemeral.then_some(MEMORY_BYTES),
        ..NodeOptions::new(settings.config)
    };
    let explain = |error| {
        let is_image = environment.is_image || args.container;
        permissions::explain(&error, &metadata_dir, &log_dirs, is_image)
            .unwrap_or_else(|| failed_start(error))
    };
    let mut node = tokio::select! {
        node = Box::pin(start(options, connect, args.console.is_some())) => node.map_err(explain)?,
        signal = interrupts.next() => {
            tracing::info!(signal, "node stopped before it was ready");
            return Err(Failure::interrupted());
        }
    };
    let created = tokio::select! {
        created = Box::pin(topics::create(&node, &settings.topics)) => created,
        signal = interrupts.next() => return Box::pin(stop(node, signal, interrupts)).await,
    };
    if let Err(failure) = created {
        Box::pin(node.stop()).await;
        return Err(failure.prefix(topics::VARIABLE));
    }
    if reports_health {
        super::scripts::local_broker::record(&node);
        health_file::started(node.console());
    }
    if args.json || args.ephemeral {
        output::json(&ready_json(&node))?;
    } else {
        output::line(&ready_text(&node, durability))?;
        if environment.is_image {
            output::line(&kafka_ready_text(&node))?;
        }
    }
    let signal = tokio::select! {
        ended = node.ended() => {
            return ended.map_err(|error| Failure::new(format!("the node stopped unexpectedly: {error}")));
        }
        signal = interrupts.next() => signal,
        () = orphaned(parent), if args.ephemeral => "parent process exited",
    };
    Box::pin(stop(node, signal, interrupts)).await
}

/// Shuts the node down cleanly, unless a second signal arrives.
async fn stop(node: Node, signal: &str, mut interrupts: Interrupts) -> Result<(), Failure> {
    tracing::info!(signal, "stopping the node; a second signal aborts the shutdown");
    tokio::select! {
        _ = node.stop() => {
            tracing::info!("shutdown complete");
            Ok(())
        }
        _ = interrupts.next() => Err(Failure::new("aborted by a second signal")),
    }
}

/// Completes once the process that started this one, `parent`, is gone.
async fn orphaned(parent: Option<i32>) {
    let clock = SystemClock::new();
    while parent_process() == parent {
        clock.sleep(PARENT_CHECK_INTERVAL).await;
    }
}

/// Starts the node. If the console's default port is in use, usually by another node on this machine, the console takes
/// any free port.
async fn start(
    mut options: NodeOptions,
    connect: ConnectOptions,
    console_was_chosen: bool,
) -> Result<Node, NodeError> {
    match Node::start_with(options.clone(), connect.clone()).await {
        Err(NodeError::Listen { listener, source, .. })
            if listener == CONSOLE && is_taken(&source) && !console_was_chosen =>
        {
            if let Some((host, port)) = &mut options.console {
                tracing::warn!(
                    "console port {port} is in use; using a free port on {host} instead"
                );
                *port = 0;
            }
            Node::start_with(options, connect).await
        }
        result => result,
    }
}

fn is_taken(error: &std::io::Error) -> bool {
    error.kind() == std::io::ErrorKind::AddrInUse
}

/// What `acks=all` means on this node, unless a topic overrides it.
fn durability(config: &BrokerConfig) -> Durability {
    TopicConfig::resolve(&ConfigMap::new(), config.layers()).durability
}

pub(super) fn failed_start(error: NodeError) -> Failure {
    let text = error.to_string();
    let failure = Failure::new(format!("the node cannot start: {text}"));
    match error {
        NodeError::Listen { listener, .. } if listener == crate::internal::connect::LISTENER => {
            failure.hint("Use --connect to choose another address, or `--connect off`.")
        }
        NodeError::Listen { listener, .. } if listener == registry::LISTENER => {
            failure.hint("Use --registry to choose another address, or `--registry off`.")
        }
        NodeError::Listen { source, .. } if is_taken(&source) => failure.hint(
            "Another program uses this port. Choose another with --listen or --console; with \
                 --cluster, change the address in the list on every node.",
        ),
        NodeError::Log(LogError::Locked { .. }) => failure.hint(
            "Another node is using this directory. Stop that node, or choose \
                another directory with --data.",
        ),
        NodeError::Log(LogError::WrongOwner { .. }) => failure.hint(
            "The directory belongs to another node or cluster. Choose another with --data, or \
                 set the matching node.id and cluster id.",
        ),
        NodeError::ExistingCluster(_) => failure.hint("No file was changed."),
        NodeError::NotReady(_) => failure.hint(
            "The last error in the log gives the cause. initial.broker.registration.timeout.ms sets this limit.",
        ),
        NodeError::Unsupported(_) => Failure::usage(text),
        _ => failure,
    }
}

fn ready_json(node: &Node) -> serde_json::Value {
    let listeners = node.listeners().into_iter();
    let listeners: BTreeMap<_, _> =
        listeners.map(|(name, address)| (name, address.to_string())).collect();
    let data = node.data_dirs();
    let data: Vec<_> = data.iter().map(|dir| dir.to_string_lossy()).collect();
    json!({
        "bootstrap": node.bootstrap(),
        "listeners": listeners,
        "console": node.console().map(|address| address.to_string()),
        "connect": node.connect_rest(),
        "registry": node.registry_rest(),
        "data": data,
        "pid": std::process::id(),
    })
}

fn ready_text(node: &Node, durability: Durability) -> String {
    let mut text = format!("Odeon {} is ready.\n", env!("CARGO_PKG_VERSION"));
    let listeners = node.listeners();
    for (name, address) in &listeners {
        text.push_str(&format!("  listening  {address} ({name})\n"));
    }
    if let Some(console) = node.console() {
        text.push_str(&format!("  console    {}\n", node.http_url(console)));
    }
    if let Some(worker) = node.connect() {
        let url = node.connect_rest().map(|address| node.http_url(address));
        text.push_str(&super::connect::ready_lines(worker, url));
    }
    if let Some(registry) = node.registry_rest() {
        text.push_str(&format!("  registry   {}\n", node.http_url(registry)));
    }
    for dir in node.data_dirs() {
        text.push_str(&format!("  data       {}\n", absolute(&dir).display()));
    }
    let durability = match durability {
        Durability::Fsync => "fsync: acks=all waits until records are on disk",
        Durability::PageCache => "page cache: acks=all waits until records are written, not synced",
    };
    text.push_str(&format!("  durability {durability}\n"));
    let bootstrap = node.bootstrap();
    if !bootstrap.is_empty() {
        let mut bootstrap = match bootstrap == DEFAULT_LISTEN {
            true => String::new(),
            false => format!(" -b {bootstrap}"),
        };
        let network = &node.handle().config.network;
        let mut listeners = network.listeners.iter();
        let first = listeners.find(|one| !network.controller_listener_names.contains(&one.name));
        if first.is_some_and(|first| first.protocol.uses_tls() || first.protocol.uses_sasl()) {
            bootstrap.push_str(" --command-config FILE");
        }
        text.push_str(&format!(
            "Try:  echo hello | odeon produce greetings{bootstrap} && odeon consume greetings \
             --from beginning --until-end{bootstrap}"
        ));
    }
    text
}

/// The phrases for which Testcontainers waits. They are printed, so that no log level hides them.
fn kafka_ready_text(node: &Node) -> String {
    format!(
        "For tools that wait for Kafka's log: Transitioning from RECOVERY to RUNNING; Kafka Server started; \
         [KafkaServer id={}] started",
        node.handle().config.node_id
    )
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
