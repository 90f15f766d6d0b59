//! `odeon mirror failback`: its progress, its result, and the commands that follow it.

use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use indicatif::HumanBytes;
use odeon_kernel::{Clock, SystemClock, locks};
use odeon_mirror::MirrorError;
use odeon_mirror::failback::{Failback, Options, Step, failback, is_reversed, reversed};
use serde_json::{Value, json};

use super::settings::{Settings, source_address};
use super::status::{SHOWN, first, section};
use super::{FailbackArgs, MirrorArgs, RunArgs};
use crate::cli::printable::printable;
use crate::cli::secure::quoted;
use crate::cli::{ClusterArgs, Failure, interruptible_with, output};

const INTERRUPTED: &str =
    "Topics may be left read-only in both clusters. Run the command again to continue.";
/// The shortest time between two lines on the progress of saving or copying.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn run(args: FailbackArgs) -> Result<(), Failure> {
    // The properties are the ordinary mirror's, whose source is the primary, unless their source is what --from names.
    let mut ordinary = args.mirror.clone();
    let from = ordinary.from.take();
    let source = source_address(&ordinary)?;
    let is_reverse_file = from.is_some() && source == from;
    if !is_reverse_file {
        ordinary.from = std::mem::replace(&mut ordinary.target.bootstrap, from);
    }
    if source.is_none() && ordinary.from.is_none() {
        let hint = "Give --from STANDBY and -b PRIMARY, or the file of the mirror.";
        return Err(Failure::usage("the primary is missing").hint(hint));
    }
    let hint = if args.execute { INTERRUPTED } else { "" };
    interruptible_with(hint, fail_back(&args, &mut ordinary, is_reverse_file)).await?;
    if !args.follow {
        return Ok(());
    }
    let copier = RunArgs { mirror: ordinary, take_over: false, metrics: None, json: args.json };
    Box::pin(super::run::run(copier)).await
}

/// Adds the properties that the copier needs to `ordinary`.
async fn fail_back(
    args: &FailbackArgs,
    ordinary: &mut MirrorArgs,
    mut is_reverse_file: bool,
) -> Result<(), Failure> {
    let mut settings = Settings::read(ordinary)?;
    settings.config.accepted.extend(args.accepted.accept.iter().cloned());
    let roles = "The source is the primary (-b, source.*), and the target is the standby (--from, target.*).";
    let mut mirror =
        Box::pin(settings.mirror()).await.map_err(|failure| match is_reverse_file {
            true => failure,
            false => failure.also_hint(roles),
        })?;
    if args.mirror.from.is_none() && args.mirror.target.bootstrap.is_none() {
        is_reverse_file = Box::pin(is_reversed(&mirror)).await?;
    }
    if is_reverse_file {
        if args.follow {
            return Err(Failure::usage("--follow needs the file whose source is the primary"));
        }
        if !settings.config.topic_configs.is_empty() || settings.config.replication_factor.is_some()
        {
            output::note(
                "topic.config.* and replication.factor are ignored: the primary keeps its own",
            );
        }
        mirror = Box::pin(reversed(&mirror)).await?;
    }
    let options =
        Options { execute: args.execute, wait: args.wait, keep_primary: args.keep_primary };
    let report = reporter(args);
    let result =
        Box::pin(failback(&mirror, &options, &report)).await.map_err(|error| match error {
            MirrorError::Client(_) if args.execute => Failure::from(error).also_hint(INTERRUPTED),
            _ => Failure::from(error),
        })?;
    ordinary.set.extend(result.properties.iter().cloned());
    let needs_copier = result.is_done && !result.has_copier && !args.follow;
    let copier = (needs_copier && !is_reverse_file).then(|| command_line("run", ordinary));
    let command = (!result.is_done).then(|| execution(args, &result));
    if args.json {
        let mut value = to_json(&result);
        value["executed"] = json!(args.execute && result.is_done);
        value["command"] = json!(command);
        value["copier_command"] = json!(copier);
        output::json(&value)?;
    } else {
        print(&result)?;
        let heading = match result.obstacles.is_empty() {
            true => "Nothing prevents it. To fail back, run",
            false => "Solve those that this command does not accept, and run",
        };
        section(heading, command)?;
        if needs_copier {
            let unknown =
                || "odeon mirror run, with the file whose source is the primary".to_owned();
            section("No copier is running. Start it", [copier.unwrap_or_else(unknown)])?;
        }
    }
    if args.execute && !result.is_done {
        return Err(Failure::new("the failback is not finished"));
    }
    Ok(())
}

fn reporter(args: &FailbackArgs) -> impl Fn(Step, &str) + Sync {
    let clock = SystemClock::new();
    let last = Mutex::new((Step::Check, Duration::ZERO, String::new()));
    move |step: Step, detail: &str| {
        let (now, mut last) = (clock.monotonic(), locks::lock(&last));
        let is_frequent = matches!(step, Step::Save | Step::Copy) && step == last.0;
        if !args.execute || is_frequent && (now < last.1 + LINE_INTERVAL || detail == last.2) {
            return;
        }
        *last = (step, now, detail.to_owned());
        if args.json {
            // A closed output is no reason to stop half way.
            drop(output::json(&json!({"step": step.name(), "detail": detail})));
        } else {
            output::note(&format!("{}: {}", step.name(), printable(detail)));
        }
    }
}

fn to_json(result: &Failback) -> Value {
    let topics = result.topics.iter().map(|one| {
        json!({
            "topic": one.name,
            "action": one.action,
            "copy_records": one.copy_records,
            "copy_bytes": one.copy_bytes,
            "save_records": one.save_records,
            "save_bytes": one.save_bytes,
            "saved_in": one.saved_in,
        })
    });
    json!({
        "done": result.is_done,
        "topics": Vec::from_iter(topics),
        "groups": result.groups,
        "removed_acls": result.denials,
        "obstacles": result.obstacles,
        "accept": result.accept,
        "notes": result.notes,
        "sealed_ms": result.sealed.map(|time| time.as_millis() as u64),
    })
}

fn print(result: &Failback) -> Result<(), Failure> {
    let rows = Vec::from_iter(result.topics.iter().map(|one| {
        let size = one
            .copy_bytes
            .map_or_else(|| "unknown".to_owned(), |bytes| HumanBytes(bytes).to_string());
        let saved = one.saved_in.as_ref().map(|topic| {
            format!(
                "{} ({}) in {topic}",
                output::count(one.save_records, "record"),
                HumanBytes(one.save_bytes)
            )
        });
        vec![
            one.name.clone(),
            one.action.to_owned(),
            one.copy_records.to_string(),
            size,
            saved.unwrap_or_default(),
        ]
    }));
    if !rows.is_empty() {
        output::table(&["TOPIC", "ACTION", "RECORDS", "SIZE", "SAVES"], &rows)?;
    }
    section("Groups that return", first(SHOWN, result.groups.clone()))?;
    section("Deny rules that the primary loses", result.denials.clone())?;
    section("Notes", result.notes.clone())?;
    section("What prevents it", result.obstacles.clone())?;
    match (result.is_done, rows.is_empty()) {
        (false, _) => Ok(()),
        (true, true) => output::line("No topic needs a failback: the standby follows the primary."),
        (true, false) => output::line(
            "The standby follows the primary again. Remove --await-failback before the primary's next start.",
        ),
    }
}

/// The command that executes the plan.
fn execution(args: &FailbackArgs, result: &Failback) -> String {
    let mut line = command_line("failback", &args.mirror) + " --execute";
    for name in args.accepted.accept.iter().chain(&result.accept) {
        line += &format!(" --accept {}", word(name));
    }
    let wait = args.wait.map(|wait| humantime::format_duration(wait).to_string());
    line.extend(wait.map(|wait| format!(" --wait {}", wait.replace(' ', ""))));
    line.extend(args.keep_primary.then_some(" --keep-primary"));
    line + if args.follow { " --follow" } else { "" }
}

/// Secrets that were given with `--set` are left out.
fn command_line(command: &str, args: &MirrorArgs) -> String {
    let path = |path: &Path| path.display().to_string();
    let timeout = args.target.timeout();
    let mut options = vec![
        ("", args.file.as_deref().map(path)),
        (" --from", args.from.clone()),
        (" -b", args.target.bootstrap.clone()),
        (" --profile", args.target.file.profile.clone()),
        (" --command-config", args.target.file.command_config.as_deref().map(path)),
        (
            " --timeout",
            (timeout != ClusterArgs::DEFAULT_TIMEOUT).then(|| timeout.as_secs().to_string()),
        ),
    ];
    for (key, value) in &args.set {
        let endings = ["password", "secret", "token", ".key", "jaas.config"];
        let is_secret = endings.iter().any(|end| key.ends_with(end)) && !value.starts_with("${");
        options.push((
            " --set",
            Some(format!("{key}={}", if is_secret { "[hidden]" } else { value })),
        ));
    }
    let mut line = format!("odeon mirror {command}");
    line.extend(
        options.into_iter().filter_map(|(name, value)| Some(format!("{name} {}", word(&value?)))),
    );
    line
}

fn word(text: &str) -> String {
    let is_plain = text.chars().all(|one| one.is_ascii_alphanumeric() || "/._-:,=".contains(one));
    if is_plain { text.to_owned() } else { quoted(text) }
}
