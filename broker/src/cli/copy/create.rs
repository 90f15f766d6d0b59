//! `odeon copy create`: has the worker check both databases, and stores the two connectors.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use odeon_connect::copies::MAX_TABLES;
use odeon_connect_copy::settings::{self, Plan};
use odeon_kernel::Rng;
use serde_json::{Value, json};

use super::status::{self, Goal};
use super::{NameArgs, login, parse_duration, wait};
use crate::cli::connector::api::{Api, path};
use crate::cli::connector::show::{items, text};
use crate::cli::{Failure, output};

const EXAMPLES: &str = "\
Examples:
  odeon copy create shop postgres://odeon@db/shop mysql://odeon@reports/shop \\
    --source-password-file db.txt --target-password-file reports.txt";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::cli) struct CreateArgs {
    #[command(flatten)]
    copy: NameArgs,
    /// The database to read: `postgres://USER:PASSWORD@HOST:PORT/DATABASE`, the same with mysql or mariadb, or a JDBC
    /// URL. The password and the port are optional.
    source_url: String,
    /// The database to write, in the same form. It must exist.
    target_url: String,
    /// The tables, as TABLE or SCHEMA.TABLE, where * matches any text [default: all].
    #[arg(long, value_name = "TABLE,...", value_delimiter = ',')]
    tables: Vec<String>,
    /// Read the source's password from this file.
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// Let the worker get the source's password from a config provider, as in '${env:DB_PASSWORD}'.
    #[arg(long, value_name = "REFERENCE", conflicts_with = "source_password_file")]
    source_password_from: Option<String>,
    /// Read the target's password from this file.
    #[arg(long, value_name = "FILE")]
    target_password_file: Option<PathBuf>,
    /// Let the worker get the target's password from a config provider.
    #[arg(long, value_name = "REFERENCE", conflicts_with = "target_password_file")]
    target_password_from: Option<String>,
    /// How often to verify each table, such as 6h; 0 verifies only on request [default: 24h].
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    verify_every: Option<u64>,
    /// Only check both databases.
    #[arg(long)]
    dry_run: bool,
    /// Do not wait for the first load.
    #[arg(long)]
    no_wait: bool,
}

/// Returns milliseconds.
fn parse_interval(text: &str) -> Result<u64, String> {
    let interval = parse_duration(text)?;
    let allowed = Duration::from_secs(1)..=Duration::from_secs(366 * 86_400);
    match interval.is_zero() || allowed.contains(&interval) {
        true => Ok(interval.as_millis() as u64),
        false => Err("expected 0, or 1s to 366d".to_owned()),
    }
}

pub(super) fn run(args: &CreateArgs) -> Result<(), Failure> {
    let (api, name) = (args.copy.api()?, &args.copy.name);
    let [source, sink] = settings::connectors(&plan(&api, args)?);
    let tables = check(&api, &source, &sink)?;
    if args.dry_run {
        return args.copy.report("checked", "both databases are ready; nothing was changed");
    }
    let is_update = super::connector_names(&api)?.contains(&source.0);
    // The sink comes first, so that an interrupted setup leaves no replication slot.
    for (connector, config) in [sink, source] {
        let stored = api.send("PUT", &format!("{}/config", path(&connector)), Some(&json!(config)));
        stored.map_err(|failure| failure.also_hint("Repeat the command to complete the setup."))?;
    }
    let stored = super::connectors(&api, name)?;
    for warning in stored.iter().flat_map(|details| items(&details["warnings"])) {
        output::note(&format!("warning: {}", text(warning)));
    }
    let result = if is_update { "updated" } else { "created" };
    let message = format!("{result} copy {name}; it continues after this command has ended");
    if args.no_wait {
        return args.copy.report(result, &message);
    }
    output::note(&message);
    if is_update {
        wait::for_tables(&api, name, &tables)?;
    }
    wait::for_goal(&api, &args.copy, &[], Goal::Current, |_| {})
}

fn plan(api: &Api, args: &CreateArgs) -> Result<Plan, Failure> {
    let source = login::read(
        &args.source_url,
        args.source_password_file.as_deref(),
        args.source_password_from.as_deref(),
    )
    .map_err(|failure| failure.prefix("source"))?;
    let target = login::read(
        &args.target_url,
        args.target_password_file.as_deref(),
        args.target_password_from.as_deref(),
    )
    .map_err(|failure| failure.prefix("target"))?;
    if args.tables.iter().any(|table| table.trim().is_empty()) {
        return Err(Failure::usage("--tables has an empty name"));
    }
    let name = args.copy.name.clone();
    let mut id = format!("{:016x}", Rng::from_entropy().next_u64());
    // The sink's id wins, because the target's tables carry it.
    for (details, new) in super::connectors(api, &name)?.iter().zip([&source, &target]) {
        let Some(connector) = details["name"].as_str() else {
            continue;
        };
        let config = api.get(&format!("{}/config", path(connector)))?;
        if config["connection.url"].as_str().map(login::location) != Some(login::location(&new.url))
        {
            let hint = format!(
                "Choose another name. If the database has moved, run `odeon connector update {connector} --set \
                 connection.url=JDBC_URL`."
            );
            return Err(
                Failure::usage(format!("the copy {name} exists, with another database")).hint(hint)
            );
        }
        id = text(&config["copy.id"]);
    }
    Ok(Plan {
        name,
        id,
        source,
        target,
        tables: args.tables.clone(),
        verify_interval_ms: args.verify_every,
    })
}

/// A connector's name and configuration.
type Connector = (String, BTreeMap<String, String>);

/// Reports what is wrong with both databases together, or returns the source's tables.
fn check(api: &Api, source: &Connector, sink: &Connector) -> Result<Vec<String>, Failure> {
    let mut errors = Vec::new();
    let mut validate = |side: &str, name: &str, mut config: Value| {
        config["name"] = json!(name);
        let route =
            format!("/connector-plugins/{}/config/validate", text(&config["connector.class"]));
        let response = api.send("PUT", &route, Some(&config))?;
        let found = items(&response["configs"]).flat_map(|key| items(&key["value"]["errors"]));
        errors.extend(found.filter_map(Value::as_str).map(|error| format!("{side}: {error}")));
        status::tables_of(&response)
    };
    let tables = validate("source", &source.0, json!(source.1))?.unwrap_or_default();
    // A list cannot hold a name with a comma. The running sink checks each table again.
    let names =
        tables.listed.iter().map(|one| one.table.as_str()).filter(|name| !name.contains(','));
    let mut config = json!(sink.1);
    config["tables"] = names.collect::<Vec<_>>().join(",").into();
    // The source's URL is invalid, which its own check has reported.
    if config["source.namespace"].is_null() {
        config["source.namespace"] = json!("public");
    }
    validate("target", &sink.0, config)?;
    if tables.omitted > 0 {
        errors.push(format!(
            "source: a copy has at most {MAX_TABLES} tables; divide them with --tables"
        ));
    }
    if errors.is_empty() {
        return Ok(tables.listed.iter().map(|one| one.table.clone()).collect());
    }
    let message =
        format!("the databases are not ready, so nothing was changed\n{}", errors.join("\n"));
    Err(Failure::new(message).multiline())
}
