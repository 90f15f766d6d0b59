//! `odeon cluster config` and `odeon cluster log-level`: the settings of running nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use odeon_actors::limits::Limits;
use odeon_client::{Admin, ConfigChange, ConfigDetails, ConfigResource, ConfigSource};
use odeon_model::NodeId;
use odeon_model::config::{find_broker_or_listener, review_setting};
use serde_json::{Value, json};

use crate::cli::connection::read_properties;
use crate::cli::units::parse_setting;
use crate::cli::{ClusterArgs, Failure, output};

const LOG_LEVEL_HELP: &str = "\
A logger is a prefix of Rust module paths, or `root`; the longest one that matches decides.

Examples:
  odeon cluster log-level
  odeon cluster log-level debug --logger odeon_actors::group --node 2
  odeon cluster log-level --reset";

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum ConfigCommand {
    /// Show the settings of the live nodes, and where each value comes from. Secrets are hidden.
    List(ListArgs),
    /// Change settings without a restart. The cluster stores them, and they override the nodes' files.
    Set(SetArgs),
    /// Remove settings that were changed at run time.
    Unset(UnsetArgs),
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// Only this node [default: all nodes].
    #[arg(long, short = 'n', value_name = "NODE")]
    node: Option<NodeId>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ListArgs {
    /// The settings to show [default: those that are set, and the limits in force].
    #[arg(value_name = "KEY")]
    keys: Vec<String>,
    /// Also show the settings that have their defaults.
    #[arg(long, conflicts_with = "keys")]
    all: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct SetArgs {
    /// The settings, such as log.retention.ms=86400000.
    #[arg(value_name = "KEY=VALUE", value_parser = parse_setting, required_unless_present = "file")]
    settings: Vec<(String, String)>,
    /// Read settings from a properties file, which keeps passwords off the command line.
    #[arg(long, short = 'f', value_name = "FILE|-")]
    file: Option<PathBuf>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct UnsetArgs {
    /// The settings to remove.
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
#[command(after_help = LOG_LEVEL_HELP)]
pub(in crate::cli) struct LogLevelArgs {
    /// The new level [default: show the levels].
    #[arg(ignore_case = true, value_parser = ["off", "error", "warn", "info", "debug", "trace"])]
    level: Option<String>,
    /// The logger to show or change. Can be repeated [default: `odeon` to set a level, and otherwise all].
    #[arg(long = "logger", short = 'l', value_name = "NAME")]
    loggers: Vec<String>,
    /// Restore the levels that the nodes started with.
    #[arg(long, conflicts_with = "level")]
    reset: bool,
    #[command(flatten)]
    common: CommonArgs,
}

impl CommonArgs {
    /// Connects, and returns the selected nodes, which are live.
    async fn nodes(&self) -> Result<(Admin, Vec<NodeId>), Failure> {
        let admin = self.cluster.connect().await?.admin();
        let mut nodes = Vec::new();
        let mut brokers = admin.brokers().await?;
        brokers.retain(|one| self.node.is_none_or(|node| node == one.broker.id));
        for one in &brokers {
            match one.fenced {
                true => output::note(&format!("warning: node {} is down", one.broker.id)),
                false => nodes.push(one.broker.id),
            }
        }
        match self.node {
            Some(node) if brokers.is_empty() => {
                Err(Failure::new(format!("node {node} does not exist")))
            }
            _ => Ok((admin, nodes)),
        }
    }
}

pub(super) async fn run(command: ConfigCommand) -> Result<(), Failure> {
    match command {
        ConfigCommand::List(args) => list(args).await,
        ConfigCommand::Set(args) => {
            let mut settings =
                args.file.as_deref().map(read_properties).transpose()?.unwrap_or_default();
            settings.extend(args.settings);
            for (key, value) in &settings {
                match find_broker_or_listener(key).map(|def| review_setting(def, value)) {
                    Some(Some(ignored)) => {
                        output::note(&format!("warning: Odeon brokers do not honour {ignored}"))
                    }
                    Some(None) => {}
                    None => output::note(&format!("warning: Odeon brokers have no setting {key}")),
                }
            }
            let keys = settings.keys().cloned().collect();
            let changes = settings.into_iter().map(|(key, value)| ConfigChange::Set(key, value));
            alter(&args.common, "set", keys, changes.collect()).await
        }
        ConfigCommand::Unset(args) => {
            let changes = args.keys.iter().cloned().map(ConfigChange::Unset).collect();
            alter(&args.common, "unset", args.keys, changes).await
        }
    }
}

/// Prints only the keys, because the values may be secrets.
async fn alter(
    args: &CommonArgs,
    verb: &str,
    keys: Vec<String>,
    changes: Vec<ConfigChange>,
) -> Result<(), Failure> {
    if changes.is_empty() {
        return Err(Failure::usage("nothing to change: the file has no settings"));
    }
    let (admin, _) = args.nodes().await?;
    let resource = args.node.map_or(ConfigResource::BrokerDefaults, ConfigResource::Broker);
    admin.alter_configs(&resource, &changes).await?;
    let scope = args.node.map_or("all nodes".to_owned(), |node| format!("node {node}"));
    let text = format!("{scope}: {verb} {}", keys.join(", "));
    output::result(args.json, &json!({"node": args.node, verb: keys}), &text)
}

/// The nodes that have each combination of key, value, source, and whether it is read-only and sensitive.
type Merged = BTreeMap<(String, Option<String>, &'static str, bool, bool), Vec<NodeId>>;

/// Describes a resource of each node. A node that fails does not hide the others.
async fn describe(
    admin: &Admin,
    nodes: &[NodeId],
    resource: fn(NodeId) -> ConfigResource,
    is_shown: impl Fn(&ConfigDetails) -> bool,
) -> (Merged, Option<Failure>) {
    let (mut merged, mut failure) = (Merged::new(), None);
    if nodes.is_empty() {
        failure = Some(Failure::new("no selected node is up"));
    }
    for node in nodes {
        match admin.describe_configs(&resource(*node)).await {
            Ok(configs) => {
                for one in configs.into_iter().filter(&is_shown) {
                    let key = (
                        one.name,
                        one.value,
                        one.source.name(),
                        one.is_read_only,
                        one.is_sensitive,
                    );
                    merged.entry(key).or_default().push(*node);
                }
            }
            Err(error) => Failure::from(error).supersede(&mut failure),
        }
    }
    (merged, failure)
}

fn check_found(kind: &str, names: &[String], merged: &Merged) -> Result<(), Failure> {
    let found: BTreeSet<&String> = merged.keys().map(|key| &key.0).collect();
    match names.iter().find(|name| !found.contains(name)) {
        Some(name) => Err(Failure::new(format!("no node has the {kind} {name}"))),
        None => Ok(()),
    }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let (admin, nodes) = args.common.nodes().await?;
    let limits = Limits::default().all().map(|(kind, _)| kind.setting);
    let is_shown = |one: &ConfigDetails| match args.keys.is_empty() {
        true => {
            args.all || one.source != ConfigSource::Default || limits.contains(&one.name.as_str())
        }
        false => args.keys.contains(&one.name),
    };
    let (merged, failure) = describe(&admin, &nodes, ConfigResource::Broker, is_shown).await;
    let rows = merged.iter().map(|((key, value, source, is_read_only, is_sensitive), nodes)| {
        let is_hidden = *is_sensitive && !args.common.json;
        json!({
            "key": key,
            "value": if is_hidden { Some("[hidden]") } else { value.as_deref() },
            "source": source,
            "read_only": is_read_only,
            "sensitive": is_sensitive,
            "nodes": nodes,
        })
    });
    let columns = ["key", "nodes", "source", "read_only", "value"];
    output::objects(args.common.json, &columns, rows.collect())?;
    failure.map_or_else(|| check_found("setting", &args.keys, &merged), Err)
}

pub(super) async fn log_level(mut args: LogLevelArgs) -> Result<(), Failure> {
    let (admin, mut nodes) = args.common.nodes().await?;
    if args.level.is_some() && args.loggers.is_empty() {
        args.loggers.push("odeon".to_owned());
    }
    let (mut failure, selected) = (None, nodes.clone());
    for node in selected.into_iter().filter(|_| args.level.is_some() || args.reset) {
        if let Err(error) = change_levels(&admin, node, &args).await {
            error.supersede(&mut failure);
            nodes.retain(|other| *other != node);
        }
    }
    if let Some(failure) = failure.take_if(|_| nodes.is_empty()) {
        return Err(failure);
    }
    let is_shown =
        |one: &ConfigDetails| args.loggers.is_empty() || args.loggers.contains(&one.name);
    let (merged, unread) = describe(&admin, &nodes, ConfigResource::BrokerLogger, is_shown).await;
    let rows = merged.iter();
    let rows: Vec<Value> = rows
        .map(|((logger, level, ..), nodes)| json!({"logger": logger, "level": level, "nodes": nodes}))
        .collect();
    output::objects(args.common.json, &["logger", "level", "nodes"], rows)?;
    match failure.or(unread) {
        Some(failure) => Err(failure),
        None if args.reset => Ok(()),
        None => check_found("logger", &args.loggers, &merged),
    }
}

async fn change_levels(admin: &Admin, node: NodeId, args: &LogLevelArgs) -> Result<(), Failure> {
    let resource = ConfigResource::BrokerLogger(node);
    let mut loggers = args.loggers.clone();
    if loggers.is_empty() {
        loggers.extend(admin.describe_configs(&resource).await?.into_iter().map(|one| one.name));
        // Kafka cannot reset its root logger, and would give all others the root's level.
        if !loggers.iter().any(|logger| logger == "odeon") {
            return Err(Failure::usage(format!(
                "node {node} is not Odeon; name the loggers with --logger"
            )));
        }
    }
    let change = |logger| match &args.level {
        Some(level) => ConfigChange::Set(logger, level.to_uppercase()),
        None => ConfigChange::Unset(logger),
    };
    let changes: Vec<_> = loggers.into_iter().map(change).collect();
    Ok(admin.alter_configs(&resource, &changes).await?)
}
