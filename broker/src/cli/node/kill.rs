//! `odeon node kill-actor`: asks a node's console to end an actor.

use std::time::Duration;

use clap::Args;
use odeon_kernel::Blocking;
use serde_json::{Value, json};

use super::super::printable::printable;
use super::super::start::{DEFAULT_CONSOLE, console_address};
use super::super::{Failure, output};

const AFTER_HELP: &str = "\
The console lists all actors at /tree. Examples:
  odeon node kill-actor Roles/Broker/Replicas/orders-0
  odeon node kill-actor Roles/ClusterController --console 127.0.0.1:9644";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(in crate::cli) struct KillActorArgs {
    /// Path of the actor in the supervision tree, without the root: names separated by `/`.
    #[arg(value_name = "PATH")]
    path: String,
    /// Address of the node's console.
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_CONSOLE)]
    console: String,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// How long the node may take.
const LIMIT: Duration = Duration::from_secs(10);

pub(super) async fn run(args: KillActorArgs) -> Result<(), Failure> {
    let (console, path) = (console_address(&args.console)?.to_string(), args.path);
    let (status, answer) = Blocking::Pool.run(move || ask(&console, &path)).await?;
    if status == 200 {
        let killed = answer["killed"].as_str().unwrap_or_default();
        return match args.json {
            true => output::json(&answer),
            false => output::line(&format!("killed {}", printable(killed))),
        };
    }
    let error = answer["error"].as_str();
    let failure = Failure::new(match error {
        Some(error) => error.to_owned(),
        None => format!(
            "{} responded with HTTP status {status}; check that this is the address of an Odeon console",
            args.console
        ),
    });
    Err(match status {
        403 => failure.hint("Start the node with --set odeon.developer.kill.actors=true."),
        404 if error.is_some() => {
            failure.hint(format!("http://{}/tree lists the actors.", args.console))
        }
        _ => failure,
    })
}

/// Sends the request; the answer's status and body.
fn ask(console: &str, path: &str) -> Result<(u16, Value), Failure> {
    let config = ureq::Agent::config_builder()
        .timeout_global(Some(LIMIT))
        .http_status_as_error(false)
        .build();
    let failed = |error: ureq::Error| {
        Failure::new(format!("cannot reach the console at {console}: {error}")).hint(
            "A node prints its console address when it is ready. Pass that address with --console.",
        )
    };
    let mut answer = ureq::Agent::new_with_config(config)
        .post(format!("http://{console}/kill"))
        .send_json(json!({"actor": path}))
        .map_err(failed)?;
    let body = answer.body_mut().read_json().unwrap_or_default();
    Ok((answer.status().as_u16(), body))
}
