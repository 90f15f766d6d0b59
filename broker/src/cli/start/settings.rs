//! From arguments, the environment and a file to a node's settings.

use odeon_client::NewTopic;
use odeon_client::https::is_loopback;
use odeon_model::config::SecurityProtocol;

use super::volumes::{self, Volumes};
use super::*;
use crate::cli::text_file;
use crate::internal::replica_properties;

/// The settings that `--cluster` or `--join`, and `--node`, decide.
const CLUSTER_KEYS: [&str; 7] = [
    "broker.id",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "listeners",
    "node.id",
    "process.roles",
];

/// What a node starts with.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) config: BrokerConfig,
    pub(super) mesh: MeshSource,
    pub(super) console: Option<HostPort>,
    pub(super) ports: DefaultPorts,
    /// The topics of `KAFKA_CREATE_TOPICS`.
    pub(super) topics: Vec<NewTopic>,
}

/// Returns the settings. From the weakest source to the strongest: the file or the defaults, the environment,
/// the options, and `--set`.
pub(super) fn settings(args: &StartArgs, environment: &Environment) -> Result<Settings, Failure> {
    let listen = args.listen.as_deref().map(parse_address).transpose()?;
    let default_listen = match args.ephemeral {
        true => EPHEMERAL_LISTEN,
        false => DEFAULT_LISTEN,
    };
    let address = listen.clone().map_or_else(|| parse_address(default_listen), Ok)?;
    let is_image = (args.container || environment.is_image) && !args.ephemeral;
    let has_defaults = args.config.is_none() && args.node.is_none();
    let mut environment = environment.clone();
    let has_conventions = has_defaults && listen.is_none();
    let (mut topics, mut unsupported) = match is_image {
        true => read_image_variables(&mut environment, has_conventions)?,
        false => (Vec::new(), Vec::new()),
    };
    let names_quorum = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"]
        .iter()
        .any(|key| environment.settings.contains_key(*key));
    let is_standalone = has_defaults && !names_quorum && !args.ephemeral;
    let zookeeper = is_standalone.then(|| environment.take_zookeeper()).flatten();
    let mut overrides = environment.settings.clone();
    let mut properties = base_properties(args, &address, names_quorum, &mut overrides)?;
    apply_options(args, listen.as_ref(), names_quorum, &mut properties, &mut overrides)?;
    let set: ConfigMap = args.set.iter().cloned().collect();
    if set.contains_key("log.dir") {
        overrides.remove("log.dirs");
    }
    overrides.extend(set.clone());
    let volumes = is_image.then(Volumes::of_process).transpose()?;
    if let Some(volumes) = &volumes
        && has_defaults
        && !overrides.contains_key("log.dirs")
        && !overrides.contains_key("log.dir")
    {
        let dir = volumes.choose(args.is_offline)?;
        overrides.insert("log.dirs".to_owned(), dir.display().to_string());
    }
    apply_overrides(&mut properties, overrides);
    read_piped_secret(&mut properties)?;
    add_first_users(&mut properties, &args.add_scram)?;
    environment.report(&properties);
    let resolve = |properties: &ConfigMap| {
        crate::resolve_config(properties).map_err(|error| {
            let failure = Failure::usage(error.to_string());
            match (environment.variable(&error.key), &args.config) {
                _ if set.contains_key(&error.key) => failure,
                (Some(variable), _) => failure.prefix(variable),
                (None, Some(file)) => failure.prefix(&file.display().to_string()),
                (None, None) => failure,
            }
        })
    };
    let (mut config, _) = resolve(&properties)?;
    if is_image && !args.is_offline {
        check_companion(&environment, has_conventions, &config)?;
    }
    environment.check_sasl(&config)?;
    if let Some(volumes) = &volumes {
        volumes.check(&config.log_dirs)?;
    }
    if let Some(variable) = &zookeeper {
        unsupported.extend(environment.zookeeper_cluster(variable, &config, &topics));
    }
    let mesh = match args.cluster.is_some() && needs_no_secret(&config) {
        true => MeshSource::Cluster,
        false => MeshSource::of_process(&config),
    };
    // No broker can join such a node, so a topic with more than one replica could never be created.
    if matches!(mesh, MeshSource::Alone) {
        unsupported.splice(..0, super::topics::remove_replicated(&mut topics));
        if has_defaults && names_quorum {
            let mut single = replica_properties(1);
            single.extend(properties);
            (config, _) = resolve(&single)?;
        }
    }
    reject_if_new(&config, &unsupported)?;
    let nodes = args.cluster.as_deref().or(args.join.as_deref());
    let nodes = nodes.map(parse_addresses).transpose()?.unwrap_or_default();
    let ports = DefaultPorts::new(&nodes, args.node.unwrap_or(1), &address);
    let console_port = if address.port == 0 { 0 } else { ports.console };
    Ok(Settings {
        config,
        mesh,
        console: console(args.console.as_deref(), console_port)?,
        ports,
        topics,
    })
}

/// Applies the variables that only the image reads. Returns the topics to create, and the unsupported requests.
fn read_image_variables(
    environment: &mut Environment,
    has_conventions: bool,
) -> Result<(Vec<NewTopic>, Vec<String>), Failure> {
    for warning in environment.leftovers() {
        tracing::warn!("{warning}");
    }
    let (mut topics, mut unsupported) = (Vec::new(), Vec::new());
    if has_conventions {
        unsupported = environment.apply_conventions()?;
        unsupported.extend(volumes::unsupported_files());
    }
    match environment.take_topics() {
        Ok(listed) => topics = listed,
        Err(problem) => unsupported.push(problem),
    }
    Ok((topics, unsupported))
}

/// Stops a container that has another service's variables, unless its command, its other variables or its data show
/// that it is a broker. Services may share a file of variables, and Testcontainers for Go sets a REST proxy's.
fn check_companion(
    environment: &Environment,
    has_conventions: bool,
    config: &BrokerConfig,
) -> Result<(), Failure> {
    let Some(companion) = environment.companion else { return Ok(()) };
    if has_conventions
        && !environment.describes_broker()
        && !volumes::has_odeon_data(&config.log_dirs)
    {
        return Err(companion.rejection());
    }
    tracing::warn!("{}", companion.warning());
    Ok(())
}

/// Returns the file's properties or the defaults. Drops the overrides of keys that `--cluster` or `--join` decide.
fn base_properties(
    args: &StartArgs,
    address: &HostPort,
    names_quorum: bool,
    overrides: &mut ConfigMap,
) -> Result<ConfigMap, Failure> {
    let data = args.data.as_deref().unwrap_or(DEFAULT_DATA);
    Ok(match &args.config {
        Some(file) => read(file)?,
        None if let (Some(nodes), Some(node)) = (&args.cluster, args.node) => {
            overrides.retain(|key, _| !CLUSTER_KEYS.contains(&key.as_str()));
            cluster_node(nodes, node, args.data.as_deref())?
        }
        None if let (Some(nodes), Some(node)) = (&args.join, args.node) => {
            overrides.retain(|key, _| !CLUSTER_KEYS.contains(&key.as_str()));
            additional_broker(nodes, node, address, args.data.as_deref())?
        }
        // The variables are a whole configuration. A standalone node's single replicas would not suit a cluster.
        None if names_quorum => ConfigMap::from([("log.dirs".to_owned(), data.to_owned())]),
        None if args.ephemeral => ephemeral_properties(address),
        None => default_properties(address, data),
    })
}

/// Adds the directories and listeners of the options to `overrides`, and removes the settings that contradict them.
fn apply_options(
    args: &StartArgs,
    listen: Option<&HostPort>,
    names_quorum: bool,
    properties: &mut ConfigMap,
    overrides: &mut ConfigMap,
) -> Result<(), Failure> {
    if args.config.is_some() && properties.contains_key("log.dirs") {
        // As in Kafka, log.dirs takes precedence, so the variable must not move the file's data.
        overrides.remove("log.dir");
    }
    if let Some(data) = &args.data {
        properties.remove("log.dir");
        overrides.remove("log.dir");
        overrides.insert("log.dirs".to_owned(), data.clone());
    }
    if let Some(listen) = listen {
        if args.config.is_some() || names_quorum || overrides.contains_key("listeners") {
            let mut moved = properties.clone();
            moved.extend(overrides.clone());
            listen_at(&mut moved, listen)?;
            overrides.extend(moved.remove_entry("listeners"));
            properties.remove("advertised.listeners");
        }
    } else if args.cluster.is_none()
        && (args.config.is_none() || !properties.contains_key("listeners"))
    {
        derive_listeners(overrides, args.container);
    }
    if let Some(dir) = &args.tiered_storage {
        overrides.insert(tiering::ENABLE.to_owned(), "true".to_owned());
        overrides.insert(tiering::ROOT.to_owned(), dir.clone());
    }
    Ok(())
}

/// Whether other nodes may connect without a cluster secret: nothing is secured, and all listeners are on loopback.
fn needs_no_secret(config: &BrokerConfig) -> bool {
    let mut listeners = config.network.listeners.iter();
    listeners.all(|one| one.protocol == SecurityProtocol::Plaintext && is_loopback(&one.host))
        && !config.properties.contains_key("authorizer.class.name")
}

/// Stops a new node whose container asks for something unsupported. Earlier releases ignored these requests, so a
/// node that has data only warns.
fn reject_if_new(config: &BrokerConfig, unsupported: &[String]) -> Result<(), Failure> {
    if !unsupported.is_empty() && !volumes::has_odeon_data(&config.log_dirs) {
        return Err(Failure::usage(unsupported.join(". ")));
    }
    for problem in unsupported {
        tracing::warn!("this node starts only because it already has data: {problem}");
    }
    Ok(())
}

/// As in Kafka's image, a broker without `listeners` listens on every interface at the advertised ports.
fn derive_listeners(overrides: &mut ConfigMap, is_container: bool) {
    let is_set =
        |overrides: &ConfigMap, key| overrides.get(key).is_some_and(|text| !text.trim().is_empty());
    let key = "advertised.listeners";
    if is_set(overrides, "listeners") {
        return;
    }
    if is_container && !is_set(overrides, key) {
        overrides.insert(key.to_owned(), format!("PLAINTEXT://{DEFAULT_LISTEN}"));
    }
    let advertised = overrides.get(key).into_iter().flat_map(|text| text.split(','));
    let listeners: Vec<_> = advertised
        .filter_map(|entry| {
            let (name, address) = entry.trim().split_once("://")?;
            Some(format!("{name}://:{}", address.rsplit_once(':')?.1))
        })
        .collect();
    if !listeners.is_empty() {
        overrides.insert("listeners".to_owned(), listeners.join(","));
    }
}

/// The node reads only regular files, so a cluster secret that comes through a pipe is read here.
fn read_piped_secret(properties: &mut ConfigMap) -> Result<(), Failure> {
    let (file_key, key) = ("odeon.cluster.secret.file", "odeon.cluster.secret");
    if let Some(path) = properties.get(file_key).map(Path::new)
        && path.exists()
        && !path.is_file()
        && !properties.contains_key(key)
    {
        let bytes = text_file::read_bytes(path)?;
        let secret = String::from_utf8_lossy(&bytes);
        properties.insert(key.to_owned(), secret.trim_end_matches(['\r', '\n']).to_owned());
        properties.remove(file_key);
    }
    Ok(())
}

/// Appends the entries of `--add-scram` to those of `odeon.sasl.add.scram`.
fn add_first_users(properties: &mut ConfigMap, arguments: &[String]) -> Result<(), Failure> {
    for argument in arguments {
        // A mistyped entry must not appear in an error as the name of a file.
        let text = match argument.contains('=') && !Path::new(argument).exists() {
            true => argument.clone(),
            false => text_file::read(Path::new(argument))?,
        };
        let entries = properties.entry(crate::internal::FIRST_USERS.to_owned()).or_default();
        entries.push('\n');
        entries.push_str(&text);
    }
    Ok(())
}

/// The settings of a node of `--cluster`.
fn cluster_node(nodes: &str, node: u32, data: Option<&str>) -> Result<ConfigMap, Failure> {
    let nodes = parse_addresses(nodes)?;
    super::ports::check(&nodes)?;
    let data = data.map_or_else(|| format!("{DEFAULT_DATA}-{node}"), str::to_owned);
    let at = usize::try_from(node).unwrap_or(usize::MAX);
    cluster_properties(&nodes, at, &data).ok_or_else(|| {
        let count = nodes.len();
        Failure::usage(format!(
            "--node {node} is not one of the {count} nodes of --cluster, or a port is out of range"
        ))
        .hint("Ports must be from 1 to 65534.")
    })
}

/// The settings of a node of `--join`. It has the same defaults for topics as the nodes that it joins.
fn additional_broker(
    nodes: &str,
    node: u32,
    listen: &HostPort,
    data: Option<&str>,
) -> Result<ConfigMap, Failure> {
    let count = parse_addresses(nodes)?.len();
    if node as usize <= count {
        let failure =
            Failure::usage(format!("--node must be higher than {count}, the last node of --join"));
        return Err(failure.hint("The nodes of the list itself start with --cluster."));
    }
    let default_data = format!("{DEFAULT_DATA}-{node}");
    let mut properties = cluster_node(nodes, 1, Some(data.unwrap_or(&default_data)))?;
    crate::internal::make_additional_broker(&mut properties, node, listen);
    Ok(properties)
}

fn console(text: Option<&str>, default_port: u16) -> Result<Option<HostPort>, Failure> {
    match text {
        Some("off") => Ok(None),
        Some(text) => Ok(Some(console_address(text)?)),
        None => Ok(Some(HostPort { port: default_port, ..parse_address(DEFAULT_CONSOLE)? })),
    }
}

/// Parses a console's address, whose port is optional.
pub(in crate::cli) fn console_address(text: &str) -> Result<HostPort, Failure> {
    address_with_default_port(text, parse_address(DEFAULT_CONSOLE)?.port)
}

/// Parses `host[:port]`. A missing port is `default_port`, where `parse_address` would use Kafka's.
pub(in crate::cli) fn address_with_default_port(
    text: &str,
    default_port: u16,
) -> Result<HostPort, Failure> {
    let mut address = parse_address(text)?;
    if !text.ends_with(&format!(":{}", address.port)) {
        address.port = default_port;
    }
    Ok(address)
}

pub(in crate::cli) fn read(file: &Path) -> Result<ConfigMap, Failure> {
    parse_properties(&text_file::read(file)?)
        .map_err(|error| Failure::usage(format!("{}, {error}", file.display())))
}

/// Moves a file's only listener for clients to another address.
fn listen_at(properties: &mut ConfigMap, listen: &HostPort) -> Result<(), Failure> {
    let list = |key: &str| {
        let text = properties.get(key).cloned().unwrap_or_default();
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(str::to_owned).collect::<Vec<_>>()
    };
    let controllers = list("controller.listener.names");
    let mut listeners = list("listeners");
    if listeners.is_empty() {
        listeners.push("PLAINTEXT://:9092".to_owned());
    }
    let is_client = |entry: &&mut String| {
        let name = entry.split("://").next().unwrap_or_default();
        !controllers.iter().any(|controller| controller.eq_ignore_ascii_case(name))
    };
    let mut clients: Vec<_> = listeners.iter_mut().filter(is_client).collect();
    let [only] = clients.as_mut_slice() else {
        return Err(Failure::usage(
            "--listen requires a configuration with exactly one client listener",
        )
        .hint("Use --set listeners=... and --set advertised.listeners=... instead."));
    };
    let name = only.split("://").next().unwrap_or_default().to_owned();
    **only = if is_every_interface(&listen.host) {
        format!("{name}://:{}", listen.port)
    } else {
        format!("{name}://{listen}")
    };
    properties.insert("listeners".to_owned(), listeners.join(","));
    Ok(())
}

#[cfg(test)]
mod tests;
