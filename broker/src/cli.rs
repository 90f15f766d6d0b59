//! The command line: `odeon` runs a node, and its subcommands are a Kafka client.
//!
//! Results go to standard output and everything else to standard error. Exit codes: 0 for success, 1 for a
//! failure, 2 for an invalid command line or configuration, 130 when interrupted.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use odeon_client::{Client, parse_addresses};
use odeon_connect::Plugin;

mod acl;
mod cluster;
mod command_config;
mod completions;
mod connect;
mod connector;
mod consume;
mod diagnosis;
mod dump_log;
mod failure;
mod format;
mod group;
mod http_client;
mod input;
mod logging;
mod node;
mod offset_spec;
mod output;
mod printable;
mod produce;
mod secure;
mod signal;
mod start;
mod text_file;
mod text_stream;
mod topic;
mod user;

use failure::Failure;

const EXAMPLES: &str = "\
Examples:
  odeon                                           run a node on 127.0.0.1:9092 (data: ./odeon-data)
  odeon --config server.properties                run a node with a Kafka configuration file
  odeon --cluster a:9092,b:9092,c:9092 --node 1   run node 1 of a three-node cluster
  odeon topic create orders --partitions 12
  seq 1000 | odeon produce orders
  odeon consume orders --from beginning --until-end
  odeon group describe billing";

/// A Kafka-compatible broker, and a command-line client for any Kafka cluster.
///
/// Without a subcommand, `odeon` starts a node, like `odeon start`.
#[derive(Debug, Parser)]
#[command(
    name = "odeon",
    version,
    after_help = EXAMPLES,
    args_conflicts_with_subcommands = true,
    max_term_width = 100
)]
struct Cli {
    #[command(flatten)]
    start: start::StartArgs,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a node (the default).
    Start(start::StartArgs),
    /// Create, list, describe, alter, delete and import topics.
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Send each line of standard input or a file to a topic as one record.
    Produce(produce::ProduceArgs),
    /// Read records from topics and print them.
    Consume(consume::ConsumeArgs),
    /// List, describe and delete consumer groups, and reset their offsets.
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Add, list and remove users who log in with SCRAM.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Add, list, remove and explain ACLs.
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Print the principal as which the cluster knows this client.
    Whoami(acl::WhoamiArgs),
    /// Create, inspect and control connectors.
    #[command(subcommand)]
    Connector(connector::ConnectorCommand),
    /// Run a Connect worker without a broker.
    Connect(connect::ConnectArgs),
    /// Show the status of the cluster.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// List, drain and decommission nodes, or kill an actor to test recovery.
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Create the certificates, secrets and settings of a secured cluster.
    #[command(subcommand)]
    Secure(secure::SecureCommand),
    /// Print and verify the files of a partition's log.
    DumpLog(dump_log::DumpLogArgs),
    /// Print a shell completion script.
    Completions(completions::CompletionsArgs),
}

/// Connection options for all client commands.
#[derive(Debug, Clone, Args)]
struct ClusterArgs {
    /// Brokers to connect to first (bootstrap.servers). The client discovers the others from them [default:
    /// those of --command-config, or 127.0.0.1:9092].
    #[arg(long, short = 'b', value_name = "HOST:PORT,...")]
    bootstrap: Option<String>,
    /// A Kafka client's properties file, for TLS and SASL. Values may refer to ${env:NAME}, ${file:PATH:KEY} and
    /// ${directory:PATH:FILE} [default: the file that ODEON_COMMAND_CONFIG names].
    #[arg(long, value_name = "FILE")]
    command_config: Option<std::path::PathBuf>,
    /// How long to retry a request before failing, in seconds (1 to 86400).
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 30,
        value_parser = clap::value_parser!(u64).range(1..=86_400)
    )]
    timeout: u64,
}

impl ClusterArgs {
    async fn connect(&self) -> Result<Client, Failure> {
        let mut config = command_config::read(self.command_config.as_deref())?;
        if self.bootstrap.is_some() || config.bootstrap.is_empty() {
            config.bootstrap =
                parse_addresses(self.bootstrap.as_deref().unwrap_or("127.0.0.1:9092"))?;
        }
        let timeout = Duration::from_secs(self.timeout);
        config.api_timeout = timeout;
        config.request_timeout = timeout;
        config.connect_timeout = config.connect_timeout.min(timeout);
        diagnosis::connect(config).await
    }
}

/// Runs the command line of this process to its end.
pub fn run() -> ExitCode {
    run_with([])
}

/// As [`run`], with more plugins for the Connect worker of a node or of `odeon connect`.
pub fn run_with(plugins: impl IntoIterator<Item = Plugin>) -> ExitCode {
    run_command(plugins.into_iter().collect())
}

fn run_command(plugins: Vec<Plugin>) -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // The one place it could go to is closed.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    let command = cli.command.unwrap_or(Command::Start(cli.start));
    let is_node = matches!(command, Command::Start(_) | Command::Connect(_));
    if let Err(failure) = logging::start(is_node) {
        return failure.report();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            return Failure::new(format!("failed to start the async runtime: {error}")).report();
        }
    };
    let result = runtime.block_on(execute(command, plugins));
    let result = result.map_err(|failure| runtime.block_on(diagnosis::explain(failure)));
    // A read of standard input cannot be taken back: do not wait for it.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

async fn execute(command: Command, plugins: Vec<Plugin>) -> Result<(), Failure> {
    match command {
        Command::Start(args) => Box::pin(start::run(args, plugins)).await,
        Command::Connect(args) => Box::pin(connect::run(args, plugins)).await,
        Command::Connector(command) => interruptible(connector::run(command)).await,
        Command::Topic(command) => topic::run(command).await,
        Command::Produce(args) => Box::pin(produce::run(args)).await,
        Command::Consume(args) => Box::pin(consume::run(args)).await,
        Command::Group(command) => interruptible(group::run(command)).await,
        Command::User(command) => interruptible(user::run(command)).await,
        Command::Acl(command) => interruptible(acl::run(command)).await,
        Command::Whoami(args) => interruptible(acl::whoami(args)).await,
        Command::Cluster(command) => interruptible(cluster::run(command)).await,
        Command::Node(command) => interruptible(node::run(command)).await,
        Command::Secure(command) => secure::run(command),
        Command::DumpLog(args) => dump_log::run(&args),
        Command::Completions(args) => completions::run(&args),
    }
}

/// A command that may simply stop in the middle.
async fn interruptible(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let mut interrupts = signal::Interrupts::new()?;
    tokio::select! {
        result = work => result,
        _ = interrupts.next() => Err(Failure::interrupted()),
    }
}

/// The definition of the command line, from which the manual's reference is generated.
#[cfg(test)]
pub(crate) fn definition() -> clap::Command {
    <Cli as clap::CommandFactory>::command()
}

#[cfg(test)]
mod tests;
