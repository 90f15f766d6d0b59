//! `kafka-configs`: its flags, and the entity and changes that they name. Kafka: `ConfigCommand`.

use std::path::PathBuf;

use clap::{ArgGroup, ArgMatches, Args, ValueEnum};
use odeon_model::config::ConfigMap;

use super::connection::{ConnectionArgs, connect};
use super::print::line;
use crate::cli::Failure;
use crate::cli::connection::read_properties;

mod clients;
mod resources;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    Topics,
    Brokers,
    BrokerLoggers,
    Groups,
    Users,
    Clients,
    Ips,
}

impl Kind {
    fn singular(self) -> &'static str {
        match self {
            Self::Topics => "topic",
            Self::Brokers => "broker",
            Self::BrokerLoggers => "broker-logger",
            Self::Groups => "group",
            Self::Users => "user",
            Self::Clients => "client",
            Self::Ips => "ip",
        }
    }
}

/// A type with a name. The empty name is the type's default entity, and `None` stands for all names.
type Entity<'a> = (Kind, Option<&'a str>);

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action").required(true)))]
#[command(group(ArgGroup::new("changes").multiple(true).conflicts_with("describe")))]
#[command(group(ArgGroup::new("short").multiple(true).conflicts_with_all(["entity_type", "entity_name"])))]
pub(in crate::cli) struct ConfigsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print the configs that are set on entities.
    #[arg(long, group = "action")]
    describe: bool,
    /// Change the configs of an entity.
    #[arg(long, group = "action", requires = "changes")]
    alter: bool,
    /// Also print inherited configs and defaults.
    #[arg(long)]
    all: bool,
    /// Configs to set, as in a=1,b=[x,y].
    #[arg(long, group = "changes", value_name = "CONFIGS")]
    add_config: Option<String>,
    /// A properties file of configs to set.
    #[arg(long, group = "changes", value_name = "FILE", conflicts_with = "add_config")]
    add_config_file: Option<PathBuf>,
    /// Configs to remove.
    #[arg(long, group = "changes", value_name = "KEY,...", value_delimiter = ',')]
    delete_config: Vec<String>,
    /// The entity's type. Only users and clients can be combined.
    #[arg(long, value_name = "TYPE")]
    entity_type: Vec<Kind>,
    /// The entity's name, once for each type.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    entity_name: Vec<String>,
    /// The type's default entity, in place of a name.
    #[arg(long, action = clap::ArgAction::Count, conflicts_with = "short")]
    entity_default: u8,
    /// A topic, in place of a type and a name.
    #[arg(long, group = "short")]
    topic: Option<String>,
    /// A broker's id.
    #[arg(long, group = "short")]
    broker: Option<String>,
    /// A broker's id, for its log levels.
    #[arg(long, group = "short")]
    broker_logger: Option<String>,
    /// A group.
    #[arg(long, group = "short")]
    group: Option<String>,
    /// A user.
    #[arg(long, group = "short")]
    user: Option<String>,
    /// A client id.
    #[arg(long, group = "short")]
    client: Option<String>,
    /// An IP address.
    #[arg(long, group = "short")]
    ip: Option<String>,
    /// The defaults of all brokers.
    #[arg(long, group = "short")]
    broker_defaults: bool,
    /// The defaults of all users.
    #[arg(long, group = "short")]
    user_defaults: bool,
    /// The defaults of all client ids.
    #[arg(long, group = "short")]
    client_defaults: bool,
    /// The defaults of all IP addresses.
    #[arg(long, group = "short")]
    ip_defaults: bool,
}

impl ConfigsArgs {
    /// Adds each `--entity-default` to the names. Their order on the command line matches them to the types.
    pub(super) fn order_names(&mut self, matches: &ArgMatches) {
        let is_first = matches.index_of("entity_default") < matches.index_of("entity_name");
        for _ in 0..self.entity_default {
            let at = if is_first { 0 } else { self.entity_name.len() };
            self.entity_name.insert(at, String::new());
        }
    }

    fn entities(&self) -> Result<Vec<Entity<'_>>, Failure> {
        let mut names = self.entity_name.iter().map(String::as_str);
        let mut entities: Vec<_> =
            self.entity_type.iter().map(|kind| (*kind, names.next())).collect();
        let short = [
            (Kind::Topics, &self.topic, false),
            (Kind::Clients, &self.client, self.client_defaults),
            (Kind::Users, &self.user, self.user_defaults),
            (Kind::Brokers, &self.broker, self.broker_defaults),
            (Kind::BrokerLoggers, &self.broker_logger, false),
            (Kind::Ips, &self.ip, self.ip_defaults),
            (Kind::Groups, &self.group, false),
        ];
        for (kind, name, _) in short {
            match name.as_deref() {
                Some("") => return Err(Failure::new(format!("--{} is empty", kind.singular()))),
                name => entities.extend(name.map(|name| (kind, Some(name)))),
            }
        }
        entities.extend(
            short.iter().filter(|(.., is_default)| *is_default).map(|(kind, ..)| (*kind, Some(""))),
        );
        if names.next().is_some() || self.alter && entities.iter().any(|(_, name)| name.is_none()) {
            return Err(Failure::new(
                "each --entity-type needs one --entity-name or --entity-default",
            ));
        }
        Ok(entities)
    }
}

pub(super) async fn run(args: &ConfigsArgs) -> Result<(), Failure> {
    let entities = args.entities()?;
    let (kind, name) = match entities[..] {
        [first]
        | [first @ (Kind::Users, _), (Kind::Clients, _)]
        | [first @ (Kind::Clients, _), (Kind::Users, _)] => first,
        _ => {
            return Err(Failure::new("give one --entity-type, or both users and clients"));
        }
    };
    let added = match (&args.add_config, &args.add_config_file) {
        (Some(text), _) => parse_configs(text)?,
        (_, Some(file)) => read_properties(file)?,
        _ => ConfigMap::new(),
    };
    let deleted: Vec<_> = args.delete_config.iter().map(|key| key.trim()).collect();
    let client = connect(args.connection.config()?, 1).await?;
    let is_client = matches!(kind, Kind::Users | Kind::Clients | Kind::Ips);
    match (args.describe, is_client) {
        (true, true) => return clients::describe(&client.admin(), &entities).await,
        (true, false) => return resources::describe(&client, kind, name, args.all).await,
        (false, true) => clients::alter(&client.admin(), &entities, &added, &deleted).await?,
        (false, false) => {
            resources::alter(&client.admin(), kind, name.unwrap_or_default(), added, &deleted)
                .await?
        }
    }
    line(&match (kind.singular(), name.unwrap_or_default()) {
        (kind, "") => format!("Completed updating default config for {kind}s in the cluster."),
        (kind, name) => format!("Completed updating config for {kind} {name}."),
    })
}

/// Parses `a=1,b=[x,y]`. The error does not repeat the text, which may have a password.
pub(super) fn parse_configs(mut text: &str) -> Result<ConfigMap, Failure> {
    let invalid =
        || Failure::new("--add-config takes KEY=VALUE or KEY=[VALUE,VALUE], separated by commas");
    let mut configs = ConfigMap::new();
    while !text.is_empty() || configs.is_empty() {
        let (key, rest) =
            text.split_once('=').filter(|(key, _)| !key.contains(',')).ok_or_else(invalid)?;
        let (value, rest) = match rest.trim_start().strip_prefix('[') {
            Some(list) => list.split_once(']').ok_or_else(invalid)?,
            None => rest.split_at(rest.find([',', '=']).unwrap_or(rest.len())),
        };
        configs.insert(key.trim().to_owned(), value.trim().to_owned());
        text = match rest.trim() {
            "" => "",
            rest => rest.strip_prefix(',').ok_or_else(invalid)?,
        };
    }
    Ok(configs)
}
