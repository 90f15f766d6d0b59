//! `odeon actor`: show a durable actor, and skip a command that it holds.

mod accept;
mod calls;

use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand, ValueEnum};
use odeon_streams::BoxError;
use odeon_streams::inspect::{Action, Actor};
use serde_json::{Value, json};

use super::{ClusterArgs, Failure, output};

#[derive(Debug, Subcommand)]
pub(super) enum ActorCommand {
    /// List the pending calls and held commands of all actors of a type, problems first. No host has to run.
    List(calls::ListArgs),
    /// Show the committed state, timers, held commands and pending calls of an actor. No host has to run.
    Show(ActorArgs),
    /// Make an actor's first held command a dead letter, so that its later commands continue. Without --execute, only
    /// shows the command.
    Skip {
        #[command(flatten)]
        actor: ActorArgs,
        /// Skip the command.
        #[arg(long)]
        execute: bool,
    },
    /// Attempt pending calls now, instead of after their delay. Without --execute, only shows the calls.
    Retry(calls::ChangeArgs),
    /// End pending calls. Each actor gets `OutcomeUnknown` if an attempt may have started, and otherwise `Rejected`.
    /// Without --execute, only shows the calls.
    Cancel {
        /// If the host does not declare a call or cannot read its argument, make that a dead letter. The actor then
        /// gets no result.
        #[arg(long)]
        discard: bool,
        #[command(flatten)]
        calls: calls::ChangeArgs,
    },
    /// Resume durable actors or a Streams application whose state is torn after a failover or a restore. Without
    /// --execute, only shows the stopped tasks and the keys that may be affected.
    Accept(accept::AcceptArgs),
}

#[derive(Debug, Args)]
pub(super) struct ActorArgs {
    /// The name of the actors, as given to `Durable::new`.
    name: String,
    /// The actor's key.
    #[arg(allow_negative_numbers = true)]
    key: String,
    /// The type of the key. `text` is also for `Uuid`, and for `JsonKey` with sorted fields and no spaces.
    #[arg(long, value_enum, default_value = "text", value_name = "TYPE")]
    key_type: KeyType,
    /// The partition, if the key's type hashes only a part of it [default: that of the whole key].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum KeyType {
    Text,
    Hex,
    I16,
    I32,
    I64,
    U16,
    U32,
    U64,
}

impl KeyType {
    pub(super) fn encode(self, key: &str) -> Result<Vec<u8>, Failure> {
        let encode = || -> Result<Vec<u8>, BoxError> {
            Ok(match self {
                Self::Text => key.into(),
                Self::Hex => {
                    let digits = key.strip_prefix("0x").unwrap_or(key);
                    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
                    let bytes = (0..digits.len()).step_by(2).map(byte);
                    bytes.collect::<Option<_>>().ok_or("expected pairs of hexadecimal digits")?
                }
                Self::I16 => key.parse::<i16>()?.to_be_bytes().into(),
                Self::I32 => key.parse::<i32>()?.to_be_bytes().into(),
                Self::I64 => key.parse::<i64>()?.to_be_bytes().into(),
                Self::U16 => key.parse::<u16>()?.to_be_bytes().into(),
                Self::U32 => key.parse::<u32>()?.to_be_bytes().into(),
                Self::U64 => key.parse::<u64>()?.to_be_bytes().into(),
            })
        };
        encode().map_err(|error| {
            Failure::usage(format!("the key does not have its --key-type: {error}"))
        })
    }
}

pub(super) async fn run(command: ActorCommand) -> Result<(), Failure> {
    match command {
        ActorCommand::List(args) => Box::pin(calls::list(args)).await,
        ActorCommand::Accept(args) => Box::pin(accept::run(args)).await,
        ActorCommand::Show(args) => Box::pin(show_or_skip(args, None)).await,
        ActorCommand::Skip { actor, execute } => Box::pin(show_or_skip(actor, Some(execute))).await,
        ActorCommand::Retry(args) => Box::pin(calls::change(args, Action::Retry)).await,
        ActorCommand::Cancel { discard, calls } => {
            let action = if discard { Action::Discard } else { Action::Cancel };
            Box::pin(calls::change(calls, action)).await
        }
    }
}

/// `skip` has the value of `--execute`, if a command is to be skipped.
async fn show_or_skip(args: ActorArgs, skip: Option<bool>) -> Result<(), Failure> {
    let key = args.key_type.encode(&args.key)?;
    let client = args.cluster.connect().await?;
    let failed =
        |error: BoxError| Failure::new(format!("failed to read the actors {}: {error}", args.name));
    let spinner = output::spinner();
    spinner.set_message("reading the changelogs");
    let actor =
        Actor::find(&client, &args.name, key.into(), args.partition).await.map_err(failed)?;
    let found = Box::pin(actor.read()).await.map_err(failed)?;
    spinner.finish_and_clear();

    let Some(execute) = skip else {
        return if args.json { output::json(&found) } else { show(&found) };
    };
    let first = &found["held"][0];
    let number =
        first["number"].as_u64().ok_or_else(|| Failure::new("the actor holds no command"))?;
    let command = first["command"].as_str().unwrap_or_default();
    let mut text = format!("would skip {command}; add --execute");
    if execute {
        actor
            .skip(number)
            .await
            .map_err(|error| Failure::new(format!("failed to skip the command: {error}")))?;
        text = format!("the actor's host will make {command} a dead letter");
    }
    output::result(args.json, &json!({"held": first, "executed": execute}), &text)
}

fn show(actor: &Value) -> Result<(), Failure> {
    match actor["version"].as_u64() {
        Some(version) => {
            output::line(&format!("state of version {version}: {:#}", actor["state"]))?
        }
        None => output::line(
            "no stored state: the actor was never changed or was deleted, or --key-type is wrong",
        )?,
    }
    for (list, title, fields) in [
        ("timers", "timers", &["name", "due", "command"][..]),
        ("held", "held commands", &["command", "reason"]),
        (
            "calls",
            "pending calls",
            &[
                "name",
                "argument",
                "idempotency_key",
                "state",
                "due",
                "failures",
                "interruptions",
                "reason",
            ],
        ),
    ] {
        let rows = with_dates(actor[list].as_array().cloned().unwrap_or_default());
        output::line(&format!("\n{title}: {}", rows.len()))?;
        if !rows.is_empty() {
            output::objects(false, fields, rows)?;
        }
    }
    Ok(())
}

/// Turns the field `due` of each row into a date.
fn with_dates(mut rows: Vec<Value>) -> Vec<Value> {
    for due in rows.iter_mut().filter_map(|row| row.get_mut("due")) {
        // The formatter handles no year after 9999.
        if let Some(ms) = due.as_u64().filter(|ms| *ms < 253_402_300_800_000) {
            *due = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms))
                .to_string()
                .into();
        }
    }
    rows
}
