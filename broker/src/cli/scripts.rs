//! Acts as one of Kafka's scripts when the binary is called by its name, with or without `.sh`.
//!
//! Standard output and the exit code are those of Kafka 4.3, which `cargo xtask scripts` checks. Standard error is
//! Odeon's own. `docs/kafka-scripts.md` lists the differences.

use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ErrorKind};
use clap::{CommandFactory, FromArgMatches, Parser};

use super::{Failure, interruptible};

mod acls;
mod brokers;
mod configs;
mod connection;
mod consumer;
mod cub;
mod error;
mod get_offsets;
mod groups;
pub(super) mod install;
mod java;
pub(super) mod local_broker;
mod names;
mod netcat;
mod print;
mod producer;
mod properties;
mod topics;

use names::KAFKA_SCRIPTS;

/// What replaces a flag that is left out, where the script's own `odeon` command does not say enough.
const REPLACEMENTS: [(&str, &str); 3] = [
    ("--bootstrap-controller", "--bootstrap-server with a broker's address"),
    ("--delete-config", "`odeon topic alter --unset`"),
    ("--export", "`odeon group reset-offsets --json`"),
];

#[derive(Debug, Parser)]
#[command(multicall = true, max_term_width = 100)]
pub(super) enum Script {
    /// Create, list, describe, alter and delete topics.
    KafkaTopics(topics::TopicsArgs),
    /// Send each line of standard input to a topic.
    KafkaConsoleProducer(producer::ProducerArgs),
    /// Print the records of topics.
    KafkaConsoleConsumer(consumer::ConsumerArgs),
    /// List, describe and delete consumer groups, and reset their offsets.
    KafkaConsumerGroups(groups::GroupsArgs),
    /// Describe and alter configs, quotas and SCRAM credentials.
    KafkaConfigs(configs::ConfigsArgs),
    /// Add, remove and list ACLs.
    KafkaAcls(acls::AclsArgs),
    /// Print an offset of each partition.
    KafkaGetOffsets(get_offsets::GetOffsetsArgs),
    /// Print the API versions of each broker.
    KafkaBrokerApiVersions(connection::ConnectionArgs),
    /// Print the id of the cluster, which some health checks do.
    #[command(subcommand)]
    KafkaCluster(brokers::KafkaCluster),
    /// The readiness checks of Confluent's images.
    #[command(subcommand)]
    Cub(cub::Cub),
    /// Connect to a TCP port, and copy standard input and output.
    Nc(netcat::NetcatArgs),
}

/// Parses a command line, or returns `None` if its program is not a script.
pub(super) fn parse(mut words: Vec<OsString>) -> Option<Result<Script, Failure>> {
    let program = Path::new(words.first()?).file_name()?.to_str()?;
    let name = program.strip_suffix(".sh").unwrap_or(program).to_owned();
    if name == "kafka-run-class" {
        let class = words.get(1).map(|word| word.to_string_lossy()).unwrap_or_default();
        return match names::script_of_class(&class) {
            Ok(script) => parse([&[OsString::from(script)], &words[2..]].concat()),
            Err(failure) => Some(Err(failure)),
        };
    }
    if !<Script as clap::Subcommand>::has_subcommand(&name) {
        return names::missing(&name).map(Err);
    }
    let definition =
        Script::command().mut_subcommand(&name, |script| script.version(env!("CARGO_PKG_VERSION")));
    let flags = definition.find_subcommand(&name)?.get_arguments();
    let flags: Vec<_> = flags.filter_map(clap::Arg::get_long).collect();
    for word in &mut words {
        // Kafka's parser also takes `-list`.
        let flag = word.to_str().and_then(|word| word.strip_prefix('-')?.split('=').next());
        if flag.is_some_and(|flag| flags.contains(&flag)) {
            *word = format!("-{}", word.display()).into();
        }
    }
    let matches = definition.try_get_matches_from(words);
    let script = matches.and_then(|matches| {
        let mut script = Script::from_arg_matches(&matches)?;
        if let (Script::KafkaConfigs(args), Some((_, matches))) =
            (&mut script, matches.subcommand())
        {
            args.order_names(matches);
        }
        Ok(script)
    });
    Some(script.map_err(|error| rejection(&name, &error)))
}

fn rejection(script: &str, error: &clap::Error) -> Failure {
    let (ErrorKind::UnknownArgument, Some(flag)) =
        (error.kind(), error.get(ContextKind::InvalidArg))
    else {
        // This includes `--help`. A closed output cannot be reported.
        let _ = error.print();
        return Failure::silent(u8::from(error.use_stderr()));
    };
    let flag = flag.to_string();
    let mut hint = format!("`{script} --help` lists the supported flags.");
    if let Some((_, command)) = KAFKA_SCRIPTS.iter().find(|(name, _)| *name == script) {
        hint = format!("{hint} Odeon's own command is `{command}`.");
    }
    if let Some((_, replacement)) = REPLACEMENTS.iter().find(|(name, _)| *name == flag) {
        hint = format!("Use {replacement}.\n{hint}");
    }
    Failure::new(format!("{script} does not support {flag}")).hint(hint)
}

pub(super) async fn run(script: Script) -> Result<(), Failure> {
    let result = match script {
        Script::KafkaTopics(args) => interruptible(topics::run(&args)).await,
        Script::KafkaConsoleProducer(args) => Box::pin(producer::run(&args)).await,
        Script::KafkaConsoleConsumer(args) => Box::pin(consumer::run(&args)).await,
        Script::KafkaConsumerGroups(args) => interruptible(groups::run(&args)).await,
        Script::KafkaConfigs(args) => interruptible(configs::run(&args)).await,
        Script::KafkaAcls(args) => interruptible(acls::run(&args)).await,
        Script::KafkaGetOffsets(args) => interruptible(get_offsets::run(&args)).await,
        Script::KafkaBrokerApiVersions(args) => interruptible(brokers::api_versions(&args)).await,
        Script::KafkaCluster(command) => interruptible(brokers::cluster_id(command)).await,
        Script::Cub(command) => interruptible(cub::run(command)).await,
        Script::Nc(args) => interruptible(netcat::run(&args)).await,
    };
    result.map_err(Failure::without_usage_code)
}

#[cfg(test)]
mod tests;
