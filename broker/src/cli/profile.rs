//! `odeon profile`: named addresses and credentials of clusters.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use odeon_client::parse_addresses;
use odeon_model::config::ConfigMap;
use serde_json::{Value, json};

use super::connection::{ConfigFileArgs, Environment, Service, read_properties};
use super::topic::parse_pair;
use super::{Failure, output, text_file, user};

mod store;

pub(super) use store::Store;

const EXAMPLES: &str = "\
Examples:
  odeon profile set local --bootstrap 127.0.0.1:9092
  odeon profile set prod --from odeon-secure/admin.properties
  odeon profile set cloud -b kafka:9093 --user alice --password-file - --ca-file ca.pem
  odeon profile use prod";

/// The endings of the keys whose values `show` prints. Any other value may be a secret.
const SHOWN: [&str; 13] = [
    "bootstrap.servers",
    "client.id",
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    "odeon.connect.url",
    "odeon.console.url",
    "odeon.registry.url",
    ".algorithm",
    ".location",
    ".ms",
    ".type",
];

#[derive(Debug, Subcommand)]
pub(super) enum ProfileCommand {
    /// Create or change a profile. Only its owner can read the file.
    Set(SetArgs),
    /// List the profiles.
    List(ListArgs),
    /// Make a profile the current one, which commands use when they are given no address.
    Use(UseArgs),
    /// Show the settings that a command would use, and where each comes from. Secrets are hidden.
    Show(ShowArgs),
    /// Remove a profile.
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SetArgs {
    /// Name of the profile: letters, digits, '.', '_' and '-'.
    name: String,
    /// Copy the settings of a Kafka client's properties file, replacing those of the profile.
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Brokers to connect to first (bootstrap.servers).
    #[arg(long, alias = "bootstrap-server", short = 'b', value_name = "HOST:PORT,...")]
    bootstrap: Option<String>,
    /// Log in as this user (sasl.username). Unless --set says otherwise, with SCRAM-SHA-512 over TLS.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Read the user's password from this file, or from standard input for `-`.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use TLS, and trust the certificate authorities in this PEM file.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Set a client property, or odeon.connect.url, odeon.console.url or odeon.registry.url. A secret must be a
    /// reference, such as ${env:NAME}. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Remove a property. Can be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Print the profiles as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct UseArgs {
    /// Name of the profile.
    #[arg(required_unless_present = "none")]
    name: Option<String>,
    /// Use no profile.
    #[arg(long, conflicts_with = "name")]
    none: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    /// Show the settings for `--profile NAME` [default: those for a command without options].
    name: Option<String>,
    /// Print the settings as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    /// Name of the profile.
    name: String,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(command: ProfileCommand) -> Result<(), Failure> {
    let store = || Store::of(&Environment::of_process());
    match command {
        ProfileCommand::Set(args) => set(&store()?, &args),
        ProfileCommand::List(args) => list(&store()?, args.json),
        ProfileCommand::Show(args) => show(args),
        ProfileCommand::Use(args) => {
            let (store, name) = (store()?, args.name.as_deref());
            name.map(|name| store.usable(name)).transpose()?;
            store.set_current(name)?;
            let text = format!("current profile: {}", name.unwrap_or("none"));
            output::result(args.json, &json!({"current": name}), &text)
        }
        ProfileCommand::Remove(RemoveArgs { name, json }) => {
            store()?.remove(&name)?;
            let result = json!({"profile": name, "removed": true});
            output::result(json, &result, &format!("{name}: removed"))
        }
    }
}

fn set(store: &Store, args: &SetArgs) -> Result<(), Failure> {
    let (name, path) = (&args.name, store.path(&args.name)?);
    let mut properties = match &args.from {
        Some(file) => read_properties(file)?,
        None if path.exists() => read_properties(&path)?,
        None => ConfigMap::new(),
    };
    if let Some((key, _)) = args.set.iter().find(|(key, value)| store::holds_secret(key, value)) {
        let message = format!("{key} is a secret, and other users can see a command line");
        return Err(Failure::usage(message).hint("Use --password-file or --from."));
    }
    properties.retain(|key, _| !args.unset.contains(key));
    let password = args.password_file.as_deref().map(text_file::read).transpose()?;
    let options = [
        ("bootstrap.servers", args.bootstrap.clone()),
        ("sasl.username", args.user.clone()),
        ("sasl.password", password.as_deref().map(user::one_line_password).transpose()?),
        ("ssl.truststore.location", args.ca_file.clone()),
        ("ssl.truststore.type", args.ca_file.as_ref().map(|_| "PEM".to_owned())),
    ];
    for (key, value) in options {
        properties.extend(value.map(|value| (key.to_owned(), value)));
    }
    properties.extend(args.set.iter().cloned());
    check(&properties)?;
    // A profile is used from any directory.
    for (key, value) in &mut properties {
        if key.ends_with(".location") && !value.is_empty() && !value.contains("${") {
            *value = std::path::absolute(Path::new(value.trim()))?.display().to_string();
        }
    }
    store.save(name, &properties)?;
    let result = json!({"profile": name, "file": path.display().to_string()});
    output::result(args.json, &result, &format!("{name}: saved in {}", path.display()))?;
    if store.current()?.as_ref() != Some(name) {
        output::note(&format!("Use it with `--profile {name}` or `odeon profile use {name}`."));
    }
    Ok(())
}

/// Rejects the common mistakes. References may be resolvable only later, so the rest is checked on use.
fn check(properties: &ConfigMap) -> Result<(), Failure> {
    let has = |key: &str| properties.contains_key(key);
    match properties.get(Service::Kafka.key()) {
        Some(servers) if !servers.contains("${") => {
            let addresses = servers.split(',').filter_map(|server| server.rsplit("://").next());
            parse_addresses(&Vec::from_iter(addresses).join(","))?;
        }
        None if !has(Service::Connect.key()) && !has(Service::Registry.key()) => {
            return Err(Failure::usage("the profile has no address").hint("Add --bootstrap."));
        }
        _ => {}
    }
    if has("sasl.username") != has("sasl.password") && !has("sasl.jaas.config") {
        let failure = Failure::usage("a login needs both a user and a password");
        return Err(failure.hint("Use --user with --password-file."));
    }
    Ok(())
}

fn list(store: &Store, as_json: bool) -> Result<(), Failure> {
    let current = store.current()?;
    let mut profiles = Vec::new();
    for name in store.names()? {
        let properties = read_properties(&store.path(&name)?).unwrap_or_default();
        profiles.push(json!({
            "profile": name,
            "current": current.as_ref() == Some(&name),
            "bootstrap": properties.get(Service::Kafka.key()),
        }));
    }
    output::objects(as_json, &["profile", "current", "bootstrap"], profiles)
}

fn show(args: ShowArgs) -> Result<(), Failure> {
    let file = ConfigFileArgs { profile: args.name, command_config: None };
    let settings = file.settings(Service::Kafka, None)?;
    let mut properties = settings.properties;
    let bootstrap = properties.entry(Service::Kafka.key().to_owned());
    bootstrap.or_insert_with(|| super::connection::DEFAULT_BOOTSTRAP.to_owned());
    let row = |(key, value): (&String, &String)| {
        let is_shown = SHOWN.iter().any(|end| key.ends_with(end))
            && !(key.ends_with(".url") && value.contains('@'));
        json!({
            // A line of a secret whose line continuation is missing is read as a key.
            "key": if key.contains('.') { key } else { "[hidden]" },
            "value": if is_shown { value } else { "[hidden]" },
            "source": settings.sources.get(key).map_or("default", String::as_str),
        })
    };
    let rows: Vec<Value> = properties.iter().map(row).collect();
    if args.json {
        return output::json(&json!({"profile": settings.profile, "settings": rows}));
    }
    output::line(&format!("profile: {}", settings.profile.as_deref().unwrap_or("none")))?;
    output::objects(false, &["key", "value", "source"], rows)
}
