//! The command line: `odeon` runs a node, and its subcommands are a Kafka client.
//!
//! Results go to standard output and everything else to standard error. Exit codes: 0 for success, 1 for a
//! failure, 2 for an invalid command line or configuration, 130 when interrupted. `cluster health` and `copy` add
//! 3 and 4, and `mirror status` and `apply` 3.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use odeon_connect::Plugin;
use odeon_connect::process::{logging, printable, signal};

mod acl;
mod actor;
mod apply;
mod balancer;
mod bench;
mod cluster;
mod completions;
mod connect;
mod connection;
mod connector;
mod consume;
#[cfg(feature = "sql")]
mod copy;
mod diagnosis;
mod dump_log;
mod embedded;
mod failure;
mod format;
mod group;
mod http_client;
mod input;
mod mirror;
mod new;
mod node;
mod offset_spec;
mod output;
mod partition;
mod produce;
mod profile;
mod quota;
mod reassignment;
mod schema;
mod scripts;
mod secure;
mod selection;
mod spellings;
mod start;
mod suggestion;
mod text_file;
mod text_stream;
mod tips;
mod topic;
mod transaction;
mod units;
mod user;

use connection::ClusterArgs;
#[doc(hidden)]
pub use embedded::run_embedded;
use failure::Failure;

const EXAMPLES: &str = "\
Examples:
  odeon                                           run a node on 127.0.0.1:9092 (data: ./odeon-data)
  odeon --config server.properties                run a node with a Kafka configuration file
  odeon --cluster a:9092,b:9092,c:9092 --node 1   run node 1 of a three-node cluster
  odeon topic create orders --partitions 12
  seq 1000 | odeon produce orders
  odeon consume orders --from beginning --until-end
  odeon group describe billing
  odeon cluster health";

/// A Kafka-compatible broker, and a command-line client for any Kafka cluster.
///
/// Without a subcommand, `odeon` starts a node, like `odeon start`.
#[derive(Debug, Parser)]
#[command(
    name = "odeon",
    version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("ODEON_BUILD"), ")"),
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
    /// Create, list, describe, alter, delete and import topics, delete records, and send dead letters again.
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Reassign partitions and elect their leaders.
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Send each line of standard input or a file to a topic as one record.
    Produce(produce::ProduceArgs),
    /// Read records from topics and print them.
    Consume(consume::ConsumeArgs),
    /// List, describe and delete consumer groups, and reset their offsets.
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions, and find those that hang.
    #[command(subcommand)]
    Transaction(transaction::TransactionCommand),
    /// Show durable actors, retry or cancel their calls, skip a held command, or accept a torn state.
    #[command(subcommand)]
    Actor(actor::ActorCommand),
    /// Add, list and remove users who log in with SCRAM.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Add, list, remove and explain ACLs.
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// List, set and remove client quotas.
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Print the principal as which the cluster knows this client.
    Whoami(acl::WhoamiArgs),
    /// List, register, check and delete schemas in the schema registry.
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Create, inspect and control connectors.
    #[command(subcommand)]
    Connector(connector::ConnectorCommand),
    /// Make topics, users, ACLs, quotas, schemas and connectors match a YAML file. Shows the plan; --execute does it.
    Apply(apply::ApplyArgs),
    /// Print a cluster's topics, users, ACLs, quotas, schemas and connectors as a file for `apply`.
    Export(apply::ExportArgs),
    /// Keep a copy of a PostgreSQL or MySQL database exact, and verify it.
    #[cfg(feature = "sql")]
    #[command(subcommand)]
    Copy(copy::CopyCommand),
    /// Run a Connect worker without a broker.
    Connect(connect::ConnectArgs),
    /// Copy topics and groups from Kafka or Odeon at the same offsets, to migrate or to keep a standby.
    #[command(subcommand)]
    Mirror(mirror::MirrorCommand),
    /// Check the health of the cluster, change its settings and log levels, and rebalance it.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// List, drain and decommission nodes, or kill an actor to test recovery.
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Measure throughput and latency with a short load test.
    Bench(bench::BenchArgs),
    /// Save the addresses and credentials of clusters under names.
    #[command(subcommand)]
    Profile(profile::ProfileCommand),
    /// Create the certificates, secrets and settings of a secured cluster.
    #[command(subcommand)]
    Secure(secure::SecureCommand),
    /// Create a Rust project with a connector or a durable actor.
    New(new::NewArgs),
    /// Print and verify the files of a partition's log.
    DumpLog(dump_log::DumpLogArgs),
    /// Print a shell completion script. In bash, zsh and fish, it also completes topics and groups.
    Completions(completions::CompletionsArgs),
    /// Create links named kafka-topics, kafka-console-consumer and so on, by which this binary acts as Kafka's scripts.
    InstallScripts(scripts::install::InstallArgs),
    /// The binary was called by the name of a script.
    #[command(skip)]
    Script(Box<scripts::Script>),
}

/// Runs the command that this process was started with, and returns its exit code.
pub fn run() -> ExitCode {
    run_with([])
}

/// As [`run`], with more plugins for the Connect worker of a node or of `odeon connect`.
pub fn run_with(plugins: impl IntoIterator<Item = Plugin>) -> ExitCode {
    match scripts::parse(std::env::args_os().collect()) {
        Some(Ok(script)) => run_parsed(Command::Script(Box::new(script)), Vec::new()),
        Some(Err(failure)) => failure.report(),
        None => run_command(plugins.into_iter().collect()),
    }
}

fn parse(words: Vec<OsString>) -> Result<Cli, clap::Error> {
    let words = spellings::translate(words);
    Cli::try_parse_from(&words)
        .map_err(|error| tips::add(error, &words))
        .map_err(spellings::without_value_tip)
        .map_err(without_passwords)
}

/// Clap quotes a misplaced argument, which may be a URL with a password.
fn without_passwords(mut error: clap::Error) -> clap::Error {
    use clap::error::{ContextKind, ContextValue};
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(word)) = error.get(kind)
            && let Some((scheme, rest)) = word.split_once("://")
            && rest.contains(['@', '='])
        {
            let hidden = format!("{scheme}://...");
            error.insert(kind, ContextValue::String(hidden));
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

fn run_command(plugins: Vec<Plugin>) -> ExitCode {
    let cli = match parse(std::env::args_os().collect()) {
        Ok(cli) => cli,
        Err(error) => {
            // If the stream is closed, there is nowhere else to report the error.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    run_parsed(cli.command.unwrap_or(Command::Start(cli.start)), plugins)
}

fn run_parsed(command: Command, plugins: Vec<Plugin>) -> ExitCode {
    let is_node = matches!(
        command,
        Command::Start(_) | Command::Connect(_) | Command::Mirror(mirror::MirrorCommand::Run(_))
    );
    if is_node {
        odeon_kernel::system::grow_descriptor_table();
    }
    // A node logs its activity; a client command logs only warnings and errors.
    let levels = if is_node { "warn,odeon=info,openraft=error" } else { "warn" };
    if let Err(message) = logging::start(levels) {
        return Failure::usage(message).report();
    }
    let runtime = match odeon_connect::program::runtime() {
        Ok(runtime) => runtime,
        Err(message) => return Failure::new(message).report(),
    };
    let result = runtime.block_on(execute(command, plugins));
    let result = result.map_err(|failure| runtime.block_on(diagnosis::explain(failure)));
    // A read of standard input cannot be cancelled, so the shutdown must not wait for it.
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
        #[cfg(feature = "sql")]
        Command::Copy(command) => {
            let hint = "A running copy continues. Repeat an unfinished `create` or `delete`.";
            interruptible_with(hint, copy::run(command)).await
        }
        Command::Apply(args) => interruptible_with(apply::RUN_AGAIN, apply::run(args)).await,
        Command::Export(args) => interruptible(apply::export(args)).await,
        Command::Schema(command) => interruptible(schema::run(command)).await,
        Command::Topic(command) => topic::run(command).await,
        Command::Produce(args) => Box::pin(produce::run(args)).await,
        Command::Consume(args) => Box::pin(consume::run(args)).await,
        Command::Group(command) => interruptible(group::run(command)).await,
        Command::Actor(command) => interruptible(actor::run(command)).await,
        Command::User(command) => interruptible(user::run(command)).await,
        Command::Acl(command) => interruptible(acl::run(command)).await,
        Command::Whoami(args) => interruptible(acl::whoami(args)).await,
        Command::Mirror(command) => mirror::run(command).await,
        Command::Cluster(command) => cluster::run(command).await,
        Command::Node(command) => node::run(command).await,
        Command::Partition(command) => partition::run(command).await,
        Command::Transaction(command) => interruptible(transaction::run(command)).await,
        Command::Quota(command) => interruptible(quota::run(command)).await,
        Command::Bench(args) => Box::pin(bench::run(args)).await,
        Command::Profile(command) => profile::run(command),
        Command::Secure(command) => secure::run(command),
        Command::New(args) => new::run(&args),
        Command::DumpLog(args) => dump_log::run(&args),
        Command::Completions(args) => Box::pin(completions::run(&args)).await,
        Command::InstallScripts(args) => scripts::install::run(&args),
        Command::Script(script) => Box::pin(scripts::run(*script)).await,
    }
}

/// Warns on standard error if this binary is unoptimized. A release build has the level `s` or `3`.
fn warn_if_unoptimized() {
    if env!("ODEON_OPT_LEVEL") == "0" {
        output::note(
            "note: this build is unoptimized and slow; use `cargo run --release` for production and for measuring",
        );
    }
}

/// Runs a command that a signal may cancel at any point.
fn interruptible(
    work: impl Future<Output = Result<(), Failure>>,
) -> impl Future<Output = Result<(), Failure>> {
    interruptible_with("", work)
}

/// The same, with a hint on what an interrupt leaves behind.
fn interruptible_with(
    hint: &'static str,
    work: impl Future<Output = Result<(), Failure>>,
) -> impl Future<Output = Result<(), Failure>> {
    let work = Box::pin(work);
    async move {
        if embedded::is_active() {
            return work.await;
        }
        let mut interrupts = signal::Interrupts::new()?;
        tokio::select! {
            biased;
            _ = interrupts.next() => Err(Failure::interrupted().hint(hint)),
            result = work => result,
        }
    }
}

/// The definition of the command line, from which the manual's reference is generated.
#[cfg(test)]
pub(crate) fn definition() -> clap::Command {
    <Cli as clap::CommandFactory>::command()
}

#[cfg(test)]
mod tests;
