//! `odeon connector create` and `update`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use odeon_kernel::{Clock, SystemClock};
use odeon_model::parse_properties;
use serde_json::{Map, Value, json};

use super::api::{Api, ApiArgs, path};
use super::show::{items, printable, text};
use crate::cli::topic::parse_pair;
use crate::cli::{Failure, output, text_file};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A task must stay `RUNNING` for this many polls, so that a failure on its first records is reported.
const STABLE_POLLS: u32 = 3;

const EXAMPLES: &str = "\
Examples:
  odeon connector create reader --class FileStreamSource --set file=in.txt --set topic=lines
  odeon connector create --file connector.json
  odeon connector create --file connect-file-sink.properties";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::cli) struct CreateArgs {
    /// The connector's name [default: the one in --file].
    name: Option<String>,
    /// The connector's class (connector.class). `odeon connector plugins` lists them.
    #[arg(long, value_name = "CLASS")]
    class: Option<String>,
    /// The state to create the connector in [default: the one in --file, or running].
    #[arg(long, value_name = "STATE", value_parser = ["running", "paused", "stopped"])]
    state: Option<String>,
    #[command(flatten)]
    config: ConfigArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct UpdateArgs {
    /// The connector.
    name: String,
    /// Remove a configuration property. Can be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    #[command(flatten)]
    config: ConfigArgs,
}

#[derive(Debug, Args)]
struct ConfigArgs {
    /// Read the whole configuration from Kafka Connect's JSON, with or without {"name", "config"} around it, or from
    /// a properties file.
    #[arg(long, short = 'f', value_name = "FILE|-")]
    file: Option<PathBuf>,
    /// Set a configuration property, overriding --file. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Do not wait for the tasks to start.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    api: ApiArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// A file's content as the body of `POST /connectors`.
fn parse(file: &Path, text: &str) -> Result<Value, Failure> {
    let invalid = |reason: String| Failure::usage(format!("{}: {reason}", file.display()));
    if text.lines().any(|line| line.trim_start().starts_with("```")) {
        return Err(invalid(
            "it has a Markdown code fence (```); keep only the text inside it".to_owned(),
        ));
    }
    if !text.trim_start().starts_with(['{', '[']) {
        if skip_comments(text).starts_with(['{', '[']) {
            let reason = "invalid JSON: the file starts with a comment, which JSON does not allow; remove it";
            return Err(invalid(reason.to_owned()));
        }
        let properties = parse_properties(text).map_err(|error| invalid(error.to_string()))?;
        return Ok(json!({"config": properties}));
    }
    match serde_json::from_str::<Value>(text)
        .map_err(|error| invalid(format!("invalid JSON: {error}")))?
    {
        body if body["config"].is_object() => Ok(body),
        config if config.is_object() => Ok(json!({"config": config})),
        _ => Err(invalid("expected one JSON object".to_owned())),
    }
}

/// The text after the blank lines and comments at its start.
fn skip_comments(mut text: &str) -> &str {
    let comments = [("//", "\n"), ("#", "\n"), ("--", "\n"), ("/*", "*/")];
    loop {
        text = text.trim_start();
        let rest =
            comments.iter().find_map(|(start, end)| text.strip_prefix(*start)?.split_once(*end));
        match rest {
            Some((_, rest)) => text = rest,
            None => return text,
        }
    }
}

impl ConfigArgs {
    /// An object with the object `config`.
    fn body(&self) -> Result<Value, Failure> {
        let mut body = match &self.file {
            Some(file) => parse(file, &text_file::read(file)?)?,
            None => json!({"config": Map::new()}),
        };
        for (key, value) in &self.set {
            body["config"][key] = json!(value);
        }
        Ok(body)
    }
}

pub(super) fn create(args: &CreateArgs) -> Result<(), Failure> {
    let mut body = args.config.body()?;
    let in_file =
        || Some(body["name"].as_str().or(body["config"]["name"].as_str())?.trim().to_owned());
    let Some(name) = args.name.clone().or_else(in_file) else {
        return Err(Failure::usage("the connector has no name")
            .hint("Give it as the first argument, or as the key name."));
    };
    (body["name"], body["config"]["name"]) = (json!(name), json!(name));
    if let Some(class) = &args.class {
        body["config"]["connector.class"] = json!(class);
    }
    if let Some(state) = &args.state {
        body["initial_state"] = json!(state.to_uppercase());
    }
    let api = Api::new(&args.config.api)?;
    api.send("POST", "/connectors", Some(&body))?;
    report(&api, &args.config, &name, "created")
}

pub(super) fn update(args: &UpdateArgs) -> Result<(), Failure> {
    if args.config.file.is_none() && args.config.set.is_empty() && args.unset.is_empty() {
        return Err(Failure::usage("nothing to change").hint("Use --set, --unset or --file."));
    }
    let mut config = args.config.body()?["config"].take();
    config["name"] = json!(args.name);
    for key in &args.unset {
        config[key] = Value::Null;
    }
    let (api, route) = (Api::new(&args.config.api)?, format!("{}/config", path(&args.name)));
    // A PUT would create a connector whose name is misspelt. An unreadable connector still has a status.
    api.get(&format!("{}/status", path(&args.name)))?;
    api.send(if args.config.file.is_some() { "PUT" } else { "PATCH" }, &route, Some(&config))?;
    report(&api, &args.config, &args.name, "updated")
}

/// Prints the warnings about a stored configuration, and waits until its tasks run or fail.
fn report(api: &Api, args: &ConfigArgs, name: &str, verb: &str) -> Result<(), Failure> {
    if !args.json {
        output::line(&format!("{verb} connector {}", printable(name)))?;
    }
    let details = api.get(&format!("/odeon{}", path(name))).unwrap_or_default();
    let warnings: Vec<_> = items(&details["warnings"]).collect();
    for warning in &warnings {
        output::note(&format!("warning: {}", text(warning)));
    }
    let running = if args.no_wait { Ok(None) } else { wait_for_tasks(api, name) };
    if args.json {
        let count = running.as_ref().ok();
        output::json(
            &json!({"connector": name, "result": verb, "warnings": warnings, "running_tasks": count}),
        )?;
    }
    match running? {
        Some(1) if !args.json => output::line("1 task is running"),
        Some(count) if !args.json => output::line(&format!("{count} tasks are running")),
        _ => Ok(()),
    }
}

/// Returns the number of running tasks, or `None` if the connector is not meant to run.
pub(in crate::cli) fn wait_for_tasks(api: &Api, name: &str) -> Result<Option<usize>, Failure> {
    let hint = "The connector is stored. `odeon connector describe` shows it, and `update` or `delete` changes it.";
    let (clock, mut stable) = (SystemClock::new(), 0);
    while clock.monotonic() < api.timeout {
        let status = api.get(&format!("{}/status", path(name)))?;
        if status["connector"]["state"] != "RUNNING" {
            return Ok(None);
        }
        if let Some(task) = items(&status["tasks"]).find(|task| task["trace"].is_string()) {
            let (id, state, trace) = (&task["id"], text(&task["state"]), text(&task["trace"]));
            return Err(Failure::new(format!("task {id} is {state}: {trace}")).hint(hint));
        }
        let count = items(&status["tasks"]).count();
        let all_run = count > 0 && items(&status["tasks"]).all(|task| task["state"] == "RUNNING");
        stable = if all_run { stable + 1 } else { 0 };
        if stable == STABLE_POLLS {
            // A task that waits for a misspelt topic or file is running too.
            if let Some(task) = items(&status["tasks"]).find(|task| task["progress"].is_string()) {
                output::note(&format!("task {}: {}", task["id"], text(&task["progress"])));
            }
            return Ok(Some(count));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(Failure::new(format!("the tasks did not start within {} s", api.timeout.as_secs()))
        .hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_three_file_formats_give_the_same_configuration() {
        let files = [
            r#"{"name": "a", "config": {"topic": "t", "file": "x y"}}"#,
            r#" {"topic": "t", "file": "x y"}"#,
            "# comment\r\ntopic = t\r\n\r\nfile: x y\r\n",
        ];
        for text in files {
            let body = parse(Path::new("f"), text).unwrap();
            assert_eq!(body["config"], json!({"topic": "t", "file": "x y"}), "{text}");
        }
        let error = parse(Path::new("f"), "{\"a\": 1,}").unwrap_err().to_string();
        assert_eq!(error, "f: invalid JSON: trailing comma at line 1 column 9");
    }

    #[test]
    fn markdown_fence_is_named_as_the_cause() {
        let error = parse(Path::new("f"), "```json\n{}\n```\n").unwrap_err();
        assert!(error.to_string().contains("Markdown code fence"), "{error}");
    }

    #[test]
    fn json_after_a_comment_is_not_read_as_properties() {
        for comment in ["// a\n", "# a\r\n\r\n# b\r\n", "/* a\n b */ "] {
            let error = parse(Path::new("f"), &format!("{comment}{{}}")).unwrap_err();
            assert!(error.to_string().contains("starts with a comment"), "{error}");
        }
    }
}
