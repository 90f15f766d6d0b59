//! Project commands: `cargo xtask <command>`.
// A developer's tool: it works on real files, and needs no simulated ones.
#![allow(clippy::disallowed_methods)]

use std::process::ExitCode;

use clap::{Parser, Subcommand};

mod acls;
mod adopt;
mod codegen;
mod compat;
mod connect;
mod connect_data;
mod connectors;
mod console;
mod counts;
mod crash;
mod failover;
mod fuzz;
mod groups;
mod kerberos;
mod monitoring;
mod nodes;
mod package;
mod portable;
mod records;
mod release;
mod released;
mod sh;
mod sim;
mod streams;
mod tidy;
mod upgrade;
mod versus;
mod wire;

#[derive(Debug, Parser)]
#[command(name = "cargo xtask", about = "Project commands")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Generate the protocol's and the records' structs from Kafka's message schemas
    Codegen(codegen::Arguments),
    /// Let Kafka's own classes read and write what the generated structs write
    Wire,
    /// Let Kafka's own classes read our record batches, and judge good and bad ones as brokers do
    Records {
        /// Write what Kafka's classes write to client/records/fixtures instead
        #[arg(long)]
        fixtures: bool,
    },
    /// Run other people's clients and suites against a node, or against Apache Kafka
    Compat(compat::Arguments),
    /// Compare Connect's converters, transforms and predicates with Kafka's own classes on generated records
    ConnectData(connect_data::Arguments),
    /// Compare ACL verdicts and filters with Kafka's StandardAuthorizer on generated cases
    Acls(acls::Arguments),
    /// Test and measure Connect with real processes, Apache Kafka and a Singer tap
    Connect(connect::Arguments),
    /// Test the connectors against real servers, which it installs
    Connectors(connectors::Arguments),
    /// Test the web console in headless Chromium, which it installs
    Console(console::Arguments),
    /// Test and measure Streams with real processes
    #[command(subcommand)]
    Streams(streams::Suite),
    /// Run the topologies that are compared with Kafka Streams, from standard input to standard output
    StreamsTwin {
        /// Crash and restore all tasks after every input
        #[arg(long)]
        crash: bool,
    },
    /// Check the metrics, alert rules and dashboard against a real Prometheus, which it installs
    Monitoring(monitoring::Arguments),
    /// Log in with Kerberos: the Java client and librdkafka, against a KDC on the loopback interface
    Kerberos(kerberos::Arguments),
    /// Take over directories that Apache Kafka wrote, cleanly stopped and killed
    Adopt,
    /// Kill a node with SIGKILL under load, again and again; librdkafka judges what is left
    Crash {
        /// How often
        #[arg(long, default_value_t = 300)]
        kills: u32,
        /// Chooses the moments
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Kill, pause, stop, cut off and fill up the nodes of a cluster under load, one or all; librdkafka judges
    Chaos {
        /// How often
        #[arg(long, default_value_t = 100)]
        rounds: u32,
        /// Chooses whom, how and when
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Use TLS, SCRAM and ACLs, and replace the nodes' certificates in every round
        #[arg(long)]
        secure: bool,
    },
    /// Move money in transactions while coordinators and leaders are killed, stopped and cut off
    Bank {
        /// How often
        #[arg(long, default_value_t = 100)]
        rounds: u32,
    },
    /// Copy a topic in transactions while nodes are killed, stopped, paused and lead nothing any more
    Copy {
        /// How often
        #[arg(long, default_value_t = 100)]
        rounds: u32,
        /// Chooses whom and when
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Put a cluster under full load: nobody may be elected or fenced
    Steady {
        /// How long
        #[arg(long, default_value_t = 30)]
        minutes: u64,
        /// Have a disk block each write for two seconds, each node's in turn, again and again; takes root
        #[arg(long)]
        blocked_disk: bool,
    },
    /// Kill the leader of many partitions, again and again: how long do writes wait?
    Failover(failover::Arguments),
    /// Cut the power under log, checkpoints, Raft store and a whole node, on simulated disks
    Powercut {
        /// How many runs of each
        #[arg(long, default_value_t = 2000)]
        seeds: u64,
    },
    /// Simulate clusters of three to five nodes under faults, each from a seed
    Sim(sim::Arguments),
    /// Let libFuzzer look for bytes that break a decoder, a log's recovery or a connection
    Fuzz(fuzz::Arguments),
    /// Build the binary for production, guided by where loaded nodes spend their time
    Dist,
    /// Load Apache Kafka and Odeon in turn with the same client, and compare
    Versus(versus::Arguments),
    /// Let the topic of a running consumer group grow, on Apache Kafka and on Odeon, and compare
    Groups(groups::Arguments),
    /// Draw where the processor time of a row of `versus` goes; needs perf
    Profile(versus::profile::Arguments),
    /// Count the instructions of a produce and of a fetch, and compare with what is kept
    Counts(counts::Arguments),
    /// Check the invariants of ARCHITECTURE.md
    Tidy,
    /// Judge dependencies by licences and advisories, and the version by what has changed in the libraries' API
    Release(release::Arguments),
    /// Check that the examples of the released commit compile unchanged against the current libraries
    ReleasedExamples,
    /// Upgrade a cluster from the released commit to the current build, node by node under load
    Upgrade(upgrade::Arguments),
    /// Build a tarball and a Debian package in target/packages
    Package(package::Arguments),
    /// Type-check for macOS, and run the tests with the fallbacks that macOS uses
    Portable(portable::Arguments),
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Codegen(arguments) => codegen::run(&arguments),
        Command::Wire => wire::run(),
        Command::Fuzz(arguments) => fuzz::run(&arguments),
        Command::Records { fixtures } => records::run(fixtures),
        Command::Compat(arguments) => compat::run(&arguments),
        Command::ConnectData(arguments) => connect_data::run(&arguments),
        Command::Acls(arguments) => acls::run(&arguments),
        Command::Connect(arguments) => connect::run(&arguments),
        Command::Connectors(arguments) => connectors::run(&arguments),
        Command::Console(arguments) => console::run(&arguments),
        Command::Streams(suite) => streams::run(&suite),
        Command::StreamsTwin { crash } => streams::twin(crash),
        Command::Monitoring(arguments) => monitoring::run(&arguments),
        Command::Kerberos(arguments) => kerberos::run(&arguments),
        Command::Adopt => adopt::run(),
        Command::Crash { kills, seed } => crash::kills(kills, seed),
        Command::Chaos {
            rounds,
            seed,
            secure,
        } => crash::chaos(rounds, seed, secure),
        Command::Bank { rounds } => crash::bank(rounds),
        Command::Copy { rounds, seed } => crash::copy(rounds, seed),
        Command::Steady {
            minutes,
            blocked_disk,
        } => crash::steady(minutes, blocked_disk),
        Command::Failover(arguments) => failover::run(&arguments),
        Command::Powercut { seeds } => crash::power(seeds),
        Command::Sim(arguments) => sim::run(&arguments),
        Command::Dist => versus::dist::run(),
        Command::Versus(arguments) => versus::run(&arguments),
        Command::Groups(arguments) => groups::run(&arguments),
        Command::Profile(arguments) => versus::profile::run(&arguments),
        Command::Counts(arguments) => counts::run(&arguments),
        Command::Tidy => tidy::run().map_err(Into::into),
        Command::Release(arguments) => release::run(&arguments),
        Command::ReleasedExamples => released::check_examples(),
        Command::Upgrade(arguments) => upgrade::run(&arguments),
        Command::Package(arguments) => package::run(&arguments),
        Command::Portable(arguments) => portable::run(&arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
