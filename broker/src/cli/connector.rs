//! `odeon connector`: manages connectors through a worker's REST API.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use odeon_kernel::Blocking;
use serde_json::{Value, json};

use super::{Failure, output, text_file};

pub(super) mod api;
pub(super) mod create;
mod discovery;
pub(super) mod show;

use api::{Api, ApiArgs, path};

#[derive(Debug, Subcommand)]
pub(super) enum ConnectorCommand {
    /// Create a connector from a JSON file, a properties file or options, and wait until it runs.
    Create(create::CreateArgs),
    /// Change a connector's configuration. Its tasks restart unless nothing changes.
    Update(create::UpdateArgs),
    /// List connectors and the states of their tasks.
    List(ListArgs),
    /// Show a connector's tasks, lag, last errors and configuration. Passwords are hidden.
    Describe(ShowArgs),
    /// Pause a connector's tasks. They stay assigned to their workers.
    Pause(NameArgs),
    /// Resume a paused or stopped connector.
    Resume(NameArgs),
    /// Stop a connector and release its tasks, so that its offsets can change.
    Stop(NameArgs),
    /// Restart a connector's tasks.
    Restart(RestartArgs),
    /// Read tables of a change data capture connector again, while it keeps streaming (an incremental snapshot).
    Snapshot(SnapshotArgs),
    /// End a source's reports of topics that may lack deletes, or a sink's reports of missed records.
    Acknowledge(AcknowledgeArgs),
    /// Delete a connector. Its offsets stay, and a new connector of the same name resumes from them.
    Delete(NameArgs),
    /// Show a connector's committed offsets.
    Offsets(ShowArgs),
    /// Delete or set a stopped connector's offsets. Shows what would change; --execute does it.
    ResetOffsets(ResetArgs),
    /// List the plugins of all workers, or show the configuration keys of one.
    Plugins(PluginsArgs),
    /// List the workers and their tasks.
    Workers(ListArgs),
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    api: ApiArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct NameArgs {
    /// The connector.
    name: String,
    #[command(flatten)]
    api: ApiArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    /// The connector.
    name: String,
    #[command(flatten)]
    list: ListArgs,
}

#[derive(Debug, Args)]
pub(super) struct RestartArgs {
    #[command(flatten)]
    connector: NameArgs,
    /// Restart only this task.
    #[arg(long, value_name = "NUMBER", conflicts_with = "only_failed")]
    task: Option<u32>,
    /// Restart only the tasks that have failed.
    #[arg(long)]
    only_failed: bool,
}

#[derive(Debug, Args)]
pub(super) struct SnapshotArgs {
    #[command(flatten)]
    connector: NameArgs,
    /// The tables, as SCHEMA.TABLE or DATABASE.TABLE, or as regular expressions for such names.
    #[arg(value_name = "TABLE", required_unless_present = "stop")]
    tables: Vec<String>,
    /// Stop the incremental snapshot of these tables, or of all if none is given.
    #[arg(long)]
    stop: bool,
}

#[derive(Debug, Args)]
pub(super) struct AcknowledgeArgs {
    #[command(flatten)]
    connector: NameArgs,
    /// The tables, as SCHEMA.TABLE or DATABASE.TABLE, or as regular expressions for such names. For a sink, its topics.
    /// Default: all.
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct ResetArgs {
    #[command(flatten)]
    connector: NameArgs,
    /// Set the offsets in this file instead of deleting all. `odeon connector offsets --json` prints its format.
    #[arg(long, short = 'f', value_name = "FILE|-")]
    file: Option<PathBuf>,
    /// Make the change.
    #[arg(long)]
    execute: bool,
}

#[derive(Debug, Args)]
pub(super) struct PluginsArgs {
    /// The plugin whose keys to show.
    plugin: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(super) async fn run(command: ConnectorCommand) -> Result<(), Failure> {
    Blocking::Pool.run(move || execute(command)).await
}

fn execute(command: ConnectorCommand) -> Result<(), Failure> {
    match command {
        ConnectorCommand::Create(args) => create::create(&args),
        ConnectorCommand::Update(args) => create::update(&args),
        ConnectorCommand::List(args) => print(&args, "/connectors?expand=status", show::connectors),
        ConnectorCommand::Describe(args) => {
            print(&args.list, &format!("/odeon{}", path(&args.name)), show::connector)
        }
        ConnectorCommand::Offsets(args) => {
            print(&args.list, &format!("{}/offsets", path(&args.name)), show::offsets)
        }
        ConnectorCommand::Workers(args) => print(&args, "/odeon/workers", show::workers),
        ConnectorCommand::Plugins(args) => plugins(&args),
        ConnectorCommand::Pause(args) => change(&args, "PUT", "/pause", "pausing"),
        ConnectorCommand::Resume(args) => change(&args, "PUT", "/resume", "resuming"),
        ConnectorCommand::Stop(args) => change(&args, "PUT", "/stop", "stopping"),
        ConnectorCommand::Delete(args) => change(&args, "DELETE", "", "deleted"),
        ConnectorCommand::Restart(args) => {
            let all = || format!("/restart?includeTasks=true&onlyFailed={}", args.only_failed);
            let route = args.task.map_or_else(all, |task| format!("/tasks/{task}/restart"));
            change(&args.connector, "POST", &route, "restarting")
        }
        ConnectorCommand::Snapshot(args) => snapshot(&args),
        ConnectorCommand::Acknowledge(AcknowledgeArgs { connector, tables }) => {
            signal(&connector, "acknowledge-problems", &tables, "accepted the acknowledgement")
        }
        ConnectorCommand::ResetOffsets(args) => reset_offsets(&args),
    }
}

fn print(
    args: &ListArgs,
    route: &str,
    as_text: fn(&Value) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let body = Api::new(&args.api)?.get(route)?;
    if args.json { output::json(&body) } else { as_text(&body) }
}

fn change(args: &NameArgs, method: &str, route: &str, verb: &str) -> Result<(), Failure> {
    Api::new(&args.api)?.send(method, &(path(&args.name) + route), None)?;
    let result = json!({"connector": args.name, "result": verb});
    output::result(args.json, &result, &format!("{verb} connector {}", args.name))
}

/// Sends Debezium's signal that starts or stops an incremental snapshot.
fn snapshot(args: &SnapshotArgs) -> Result<(), Failure> {
    let (kind, outcome) = match args.stop {
        true => ("stop-snapshot", "stopped the snapshot"),
        false => (
            "execute-snapshot",
            "started the snapshot; `odeon connector describe` shows its progress",
        ),
    };
    signal(&args.connector, kind, &args.tables, outcome)
}

/// Sends a signal about tables, and prints `outcome` if the connector accepts it.
fn signal(
    connector: &NameArgs,
    kind: &str,
    tables: &[String],
    outcome: &str,
) -> Result<(), Failure> {
    let (api, name) = (Api::new(&connector.api)?, &connector.name);
    let signal = json!({"type": kind, "data": {"type": "incremental", "data-collections": tables}});
    if api.get(&format!("/odeon{}", path(name)))?["signals"].is_null() {
        let failure =
            Failure::new("this worker runs Odeon 0.1.0, which has no incremental snapshots");
        return Err(failure.hint("Upgrade all workers first."));
    }
    let sent = api.send("POST", &format!("{}/signals", path(name)), Some(&signal))?;
    let text = match sent["state"] == "queued" {
        true => {
            "is busy or not running, so the request is queued; `odeon connector describe` shows its outcome"
        }
        false => outcome,
    };
    let result =
        json!({"connector": name, "result": sent["state"], "id": sent["id"], "tables": tables});
    output::result(connector.json, &result, &format!("connector {name} {text}"))
}

fn plugins(args: &PluginsArgs) -> Result<(), Failure> {
    let Some(name) = &args.plugin else {
        return print(&args.list, "/odeon/plugins", show::plugins);
    };
    let all = Api::new(&args.list.api)?.get("/odeon/plugins")?;
    let is_named = |plugin: &&Value| {
        plugin["class"] == **name || show::items(&plugin["aliases"]).any(|alias| alias == name)
    };
    let unknown = || {
        Failure::new(format!("no worker has the plugin {name}"))
            .hint("`odeon connector plugins` lists them.")
    };
    let plugin = show::items(&all).find(is_named).ok_or_else(unknown)?;
    if args.list.json { output::json(plugin) } else { show::plugin(plugin) }
}

fn reset_offsets(args: &ResetArgs) -> Result<(), Failure> {
    let (api, name) = (Api::new(&args.connector.api)?, &args.connector.name);
    let route = format!("{}/offsets", path(name));
    let wanted = args.file.as_ref().map(|file| {
        let invalid =
            |error| Failure::usage(format!("{} is not valid JSON: {error}", file.display()));
        serde_json::from_str::<Value>(&text_file::read(file)?).map_err(invalid)
    });
    let wanted = wanted.transpose()?;
    let verb = if wanted.is_some() { "set" } else { "deleted" };
    let mut result = json!({"connector": name, "result": verb, "executed": args.execute});
    if !args.execute {
        let offsets = wanted.map_or_else(|| api.get(&route), Ok)?;
        result["offsets"] = offsets.get("offsets").cloned().into();
        match args.connector.json {
            true => output::json(&result)?,
            false => show::offsets(&offsets)?,
        }
        output::note(&format!("Nothing was changed. With --execute these offsets are {verb}."));
        return Ok(());
    }
    if api.get(&format!("{}/status", path(name)))?["connector"]["state"] != "STOPPED" {
        let failure = Failure::new(format!("connector {name} is not stopped"));
        return Err(failure.hint("Stop it with `odeon connector stop`, and resume it afterwards."));
    }
    api.send(if wanted.is_some() { "PATCH" } else { "DELETE" }, &route, wanted.as_ref())?;
    let text = format!("{verb} the offsets of connector {name}");
    output::result(args.connector.json, &result, &text)
}
