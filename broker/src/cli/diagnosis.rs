//! Finds out whether a client command failed because a name is misspelt, or the cluster has no metadata quorum.
//!
//! Without a quorum, brokers still respond from their last metadata, and anything that needs the controller only
//! times out. The error of such a request does not name the cause.

use std::sync::OnceLock;
use std::time::Duration;

use odeon_client::{Client, ClientConfig, ClientError};
use odeon_kernel::SystemClock;
use odeon_kernel::clock::timeout;
use odeon_model::ErrorCode;

use super::Failure;
use super::suggestion::{self, Kind, LOOKUP_LIMIT};

/// The most that the diagnosis adds to a command's `--timeout`. A broker responds to it without waiting.
const LIMIT: Duration = Duration::from_millis(500);
const MAX_SUGGESTIONS: usize = 10;

const NO_QUORUM: &str = "The cluster's metadata quorum has no leader: a majority of its controllers is down or \
                         unreachable.\nA node's log and its /health page name the missing ones.";
const NO_RESPONSE: &str = "The address accepts connections but does not respond. A node does that while it loads its \
                           logs or waits\nfor the metadata quorum; its log and its /health page give the reason.";

/// How this process reached its cluster. It runs one command, and only the end of that command reads this.
static CONNECTED: OnceLock<ClientConfig> = OnceLock::new();

/// Connects to a cluster, and remembers it for [`explain`].
pub(super) async fn connect(config: ClientConfig) -> Result<Client, Failure> {
    match Client::with_config(config.clone()).await {
        Ok(client) => {
            CONNECTED.get_or_init(|| config);
            Ok(client)
        }
        Err(error) if is_timeout(&error) => Err(Failure::from(error).hint(NO_RESPONSE)),
        Err(error) => Err(error.into()),
    }
}

fn is_timeout(error: &ClientError) -> bool {
    match error {
        ClientError::NoBroker { last, .. } => is_timeout(last),
        error => matches!(error, ClientError::Timeout { .. }),
    }
}

/// One line for each missing name that resembles an existing one.
async fn suggestions(config: &ClientConfig, missing: &[(Kind, String)]) -> Option<String> {
    let (kind, _) = missing.first()?;
    let names = kind.names(&Client::with_config(config.clone()).await.ok()?.admin()).await.ok()?;
    let of_kind = missing.iter().rev().filter(|(other, _)| other == kind).take(MAX_SUGGESTIONS);
    let lines: Vec<_> = of_kind
        .filter_map(|(_, name)| suggestion::question(name, names.iter().map(String::as_str)))
        .collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Adds the likely cause to a command's failure.
pub(super) async fn explain(mut failure: Failure) -> Failure {
    let Some(config) = CONNECTED.get().filter(|_| failure.is_operational()) else {
        return failure;
    };
    let missing = std::mem::take(&mut failure.missing);
    if let Ok(Some(lines)) =
        timeout(&SystemClock::new(), LOOKUP_LIMIT, Box::pin(suggestions(config, &missing))).await
    {
        failure = failure.also_hint(&lines);
    }
    // On a new connection, because the command's own may still wait for a response.
    let describe = async { Client::with_config(config.clone()).await?.admin().quorum().await };
    match timeout(&SystemClock::new(), LIMIT, Box::pin(describe)).await {
        Ok(Err(error)) if error.code() == Some(ErrorCode::NotLeaderOrFollower) => {
            failure.also_hint(NO_QUORUM)
        }
        _ => failure,
    }
}
