//! `odeon node kill-actor`: kills an actor through its node's console.

use std::time::Duration;

use clap::Args;
use odeon_kernel::Blocking;
use serde_json::{Value, json};

use super::super::connection::{ConfigFileArgs, Service};
use super::super::http_client::HttpClient;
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
    /// Address of the node's console, after https:// if it uses TLS [default: ODEON_CONSOLE_URL, the profile's
    /// odeon.console.url, or 127.0.0.1:9644].
    #[arg(long, value_name = "HOST:PORT")]
    console: Option<String>,
    #[command(flatten)]
    file: ConfigFileArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// The timeout of the request.
const LIMIT: Duration = Duration::from_secs(10);

pub(super) async fn run(args: KillActorArgs) -> Result<(), Failure> {
    let settings = args.file.settings(Service::Console, args.console.as_deref())?;
    let given = settings.address().unwrap_or(DEFAULT_CONSOLE).trim_end_matches('/').to_owned();
    let url = match given.strip_prefix("https://") {
        Some(address) => format!("https://{}", console_address(address)?),
        None => format!("http://{}", console_address(given.trim_start_matches("http://"))?),
    };
    let (console, path) = (url.clone(), args.path);
    let request = move || {
        let client = HttpClient::new(&console, &settings.properties, None, LIMIT)?;
        ask(&client, &console, &path).map(|response| (client, response))
    };
    let (client, (status, answer)) = Blocking::Pool.run(request).await?;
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
            "{given} responded with HTTP status {status}; check that this is the address of an Odeon console"
        ),
    });
    Err(match status {
        401 => failure.hint(client.login_hint("Use --command-config to log in.")),
        404 if error.is_some() => failure.hint(format!("{url}/tree lists the actors.")),
        _ => failure,
    })
}

/// Sends the request, and returns the response's status and body.
fn ask(client: &HttpClient, url: &str, path: &str) -> Result<(u16, Value), Failure> {
    let console = url.trim_start_matches("http://");
    let failed = |error: ureq::Error| {
        Failure::new(format!("cannot reach the console at {console}: {error}")).hint(
            "A node prints its console address when it is ready. Pass that address with --console.",
        )
    };
    let mut request = client.agent.post(format!("{url}/kill"));
    if let Some(authorization) = &client.authorization {
        request = request.header("authorization", authorization);
    }
    let mut answer = request.send_json(json!({"actor": path})).map_err(failed)?;
    let body = answer.body_mut().read_json().unwrap_or_default();
    Ok((answer.status().as_u16(), body))
}
