//! Runs an administrative command inside another program, so that the simulation uses the real command line.

use std::ffi::OsString;
use std::pin::Pin;

use odeon_client::ClientConfig;

use super::{Command, Failure, cluster, node, parse, partition, topic};

tokio::task_local! {
    static CLIENT: ClientConfig;
}

/// Runs a subcommand of `cluster`, `node`, `partition` or `topic`, such as `node drain 3`, with a client of these
/// settings. The command prints nothing and handles no signal; dropping the future interrupts it.
///
/// # Errors
/// The message of the command's failure.
///
/// # Panics
/// `line` is not such a command.
pub fn run_embedded(
    line: &str,
    client: ClientConfig,
) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
    let words = ["odeon"].into_iter().chain(line.split_whitespace());
    let work: Pin<Box<dyn Future<Output = Result<(), Failure>>>> =
        match parse(words.map(OsString::from).collect()).map(|cli| cli.command) {
            Ok(Some(Command::Cluster(command))) => Box::pin(cluster::run(command)),
            Ok(Some(Command::Node(command))) => Box::pin(node::run(command)),
            Ok(Some(Command::Partition(command))) => Box::pin(partition::run(command)),
            Ok(Some(Command::Topic(command))) => Box::pin(topic::run(command)),
            Ok(_) => panic!("`{line}` cannot be embedded"),
            Err(error) => panic!("`{line}` is invalid: {error}"),
        };
    Box::pin(CLIENT.scope(client, async { work.await.map_err(|failure| failure.to_string()) }))
}

/// The client settings of the current command, if it is embedded.
pub(super) fn client() -> Option<ClientConfig> {
    CLIENT.try_with(Clone::clone).ok()
}

/// Whether the current command is embedded.
pub(super) fn is_active() -> bool {
    CLIENT.try_with(|_| ()).is_ok()
}
