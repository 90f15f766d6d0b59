//! `odeon quota`: list, set and remove client quotas.

use std::collections::BTreeMap;
use std::net::IpAddr;

use clap::{ArgGroup, Args, Subcommand};
use odeon_client::ClientQuotas;
use serde_json::{Value, json};

use super::topic::parse_pair;
use super::units::parse_bytes;
use super::{ClusterArgs, Failure, output};

pub(super) const NAMES: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

const SET_HELP: &str = "\
Quotas, each per node:
  producer_byte_rate        bytes produced per second, such as 10MiB
  consumer_byte_rate        bytes fetched per second
  request_percentage        time spent on requests, in percent of one thread
  controller_mutation_rate  partitions created or deleted per second
  connection_creation_rate  new connections per second; only for an IP address

Examples:
  odeon quota set --user alice producer_byte_rate=10MiB consumer_byte_rate=20MiB
  odeon quota set --default-ip connection_creation_rate=100";

/// A name for each type of entity, or `None` for the default entity.
pub(super) type Entity = BTreeMap<String, Option<String>>;

#[derive(Debug, Subcommand)]
pub(super) enum QuotaCommand {
    /// List quotas. The options select the entities that have these parts.
    List(ListArgs),
    /// Set quotas for a user, a client id, a user with a client id, or an IP address.
    Set(SetArgs),
    /// Remove quotas.
    Unset(UnsetArgs),
}

#[derive(Debug, Args)]
#[group(id = "entity", multiple = true)]
struct EntityArgs {
    /// The user, without `User:`.
    #[arg(long, value_name = "NAME", conflicts_with = "default_user")]
    user: Option<String>,
    /// Each user without a quota of their own.
    #[arg(long)]
    default_user: bool,
    /// The client id (client.id).
    #[arg(long, value_name = "ID", conflicts_with = "default_client_id")]
    client_id: Option<String>,
    /// Each client id without a quota of its own.
    #[arg(long)]
    default_client_id: bool,
    /// The IP address.
    #[arg(long, value_name = "IP", conflicts_with = "default_ip")]
    ip: Option<IpAddr>,
    /// Each IP address without a quota of its own.
    #[arg(long)]
    default_ip: bool,
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    entity: EntityArgs,
    /// Print the quotas as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Args)]
#[command(after_help = SET_HELP)]
pub(super) struct SetArgs {
    /// The quotas to set.
    #[arg(value_name = "QUOTA=VALUE", required = true, requires = "entity", value_parser = parse_quota)]
    quotas: Vec<(String, f64)>,
    #[command(flatten)]
    common: ListArgs,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).requires("entity"))]
pub(super) struct UnsetArgs {
    /// The quotas to remove.
    #[arg(value_name = "QUOTA", value_parser = NAMES, group = "which")]
    quotas: Vec<String>,
    /// Remove all quotas of the entity.
    #[arg(long, group = "which")]
    all: bool,
    #[command(flatten)]
    common: ListArgs,
}

pub(super) fn parse_quota(text: &str) -> Result<(String, f64), String> {
    let (name, value) = parse_pair(text)?;
    if !NAMES.contains(&&*name) {
        return Err(format!("unknown quota; expected one of {}", NAMES.join(", ")));
    }
    let value = match name.ends_with("byte_rate") {
        true => parse_bytes(&value)? as f64,
        false => {
            let number = value.trim().parse::<f64>().ok();
            let number = number.filter(|number| number.is_finite() && *number >= 0.0);
            number.ok_or("expected a positive number")?
        }
    };
    Ok((name, value))
}

impl EntityArgs {
    fn entity(&self) -> Result<Entity, Failure> {
        if self.user.as_ref().is_some_and(|user| user.starts_with("User:")) {
            return Err(Failure::usage("give the user's name without `User:`"));
        }
        let parts = [
            ("user", self.user.clone(), self.default_user),
            ("client-id", self.client_id.clone(), self.default_client_id),
            ("ip", self.ip.map(|ip| ip.to_string()), self.default_ip),
        ];
        let parts = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        Ok(parts.map(|(kind, name, _)| (kind.to_owned(), name)).collect())
    }
}

pub(super) async fn run(command: QuotaCommand) -> Result<(), Failure> {
    let (QuotaCommand::List(args)
    | QuotaCommand::Set(SetArgs { common: args, .. })
    | QuotaCommand::Unset(UnsetArgs { common: args, .. })) = &command;
    let entity = args.entity.entity()?;
    let admin = args.cluster.connect().await?.admin();
    let limits: BTreeMap<String, f64> = match &command {
        QuotaCommand::List(_) => {
            let mut all = admin.client_quotas().await?;
            all.retain(|one| entity.iter().all(|(kind, name)| one.entity.get(kind) == Some(name)));
            all.sort_by(|a, b| a.entity.cmp(&b.entity));
            return print(&all, args.json);
        }
        QuotaCommand::Set(set) => set.quotas.iter().cloned().collect(),
        QuotaCommand::Unset(unset) => {
            let own = admin.client_quotas().await?.into_iter().filter(|one| one.entity == entity);
            let limits = own.flat_map(|one| one.limits);
            limits.filter(|(name, _)| unset.all || unset.quotas.contains(name)).collect()
        }
    };
    if limits.is_empty() {
        return Err(
            Failure::new("there is no such quota").hint("`odeon quota list` shows the quotas.")
        );
    }
    let is_set = matches!(command, QuotaCommand::Set(_));
    let changes = limits.iter().map(|(name, value)| (name.clone(), is_set.then_some(*value)));
    admin.alter_client_quotas(&entity, &changes.collect()).await?;
    output::note(if is_set { "These quotas are set:" } else { "These quotas are removed:" });
    print(&[ClientQuotas { entity, limits }], args.json)
}

fn print(quotas: &[ClientQuotas], as_json: bool) -> Result<(), Failure> {
    if as_json {
        let objects = quotas.iter().map(|one| json!({"entity": one.entity, "quotas": one.limits}));
        return output::json(&objects.collect::<Value>());
    }
    let mut rows = Vec::new();
    for one in quotas {
        let part = |kind: &str| match one.entity.get(kind) {
            Some(name) => name.as_deref().unwrap_or("<default>").to_owned(),
            None => "-".to_owned(),
        };
        for (name, value) in &one.limits {
            rows.push(vec![
                part("user"),
                part("client-id"),
                part("ip"),
                name.clone(),
                value.to_string(),
            ]);
        }
    }
    output::table(&["USER", "CLIENT ID", "IP", "QUOTA", "VALUE"], &rows)
}
