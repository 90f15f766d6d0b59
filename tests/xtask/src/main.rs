//! Project commands: `cargo xtask <command>`.
// A developer's tool: it works on real files, and needs no simulated ones.
#![allow(clippy::disallowed_methods)]

use std::process::ExitCode;

use clap::{Parser, Subcommand};

mod acls;
mod adopt;
mod avro;
mod cargo;
mod checks;
mod codegen;
mod compat;
mod connect;
mod connect_data;
mod connectors;
mod console;
mod containers;
mod counts;
mod crash;
mod failover;
mod fuzz;
mod groups;
mod kerberos;
mod mirror;
mod monitoring;
mod new_projects;
mod nodes;
mod package;
mod portable;
mod power_loss;
mod procedures;
mod queues;
mod records;
mod registry;
mod release;
mod released;
mod remote_reads;
mod scripts;
mod sh;
mod share_sequences;
mod signatures;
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
    /// List and run every check that is too long for CI
    Checks(checks::Arguments),
    /// Run the tests that `cargo test` skips only because they are slow
    SlowTests,
    /// Check that a node with 1 GiB rejects each kind of endless creation, keeps serving and restarts
    Limits,
    /// Run clippy and rustdoc on every crate and feature
    Rustdoc,
    /// Generate the structs of the protocol and of internal records from Kafka's message schemas
    Codegen(codegen::Arguments),
    /// Check the generated codec against Kafka's own classes
    Wire,
    /// Check the encoding and validation of record batches against Kafka's own classes
    Records {
        /// Instead, regenerate client/records/fixtures with Kafka's classes
        #[arg(long)]
        fixtures: bool,
    },
    /// Run the test suites of other Kafka clients against Odeon or Apache Kafka
    Compat(compat::Arguments),
    /// Compare Connect's converters, transforms and predicates with Kafka's own classes on generated records
    ConnectData(connect_data::Arguments),
    /// Compare Avro schemas, compatibility and records with Apache Avro for Java
    Avro(avro::Arguments),
    /// Test the schema registry with Python, Node, Go and Java clients
    Registry,
    /// Compare ACL verdicts and filters with Kafka's StandardAuthorizer on generated cases
    Acls(acls::Arguments),
    /// Compare the output and exit status of the kafka-* scripts with those of Kafka's own
    Scripts(scripts::Arguments),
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
    /// Run short forms of crash, chaos and steady, and a rolling restart, with librdkafka, which it installs
    CrashQuick,
    /// Run the README's commands and the first steps of the manual's pages from their own text, in reading order
    Manual,
    /// Build, test and run the projects of `odeon new` outside the checkout, from its last commit
    NewProjects,
    /// Run the manual's procedures from its own text, on a secured cluster with clients and a connector
    Procedures(procedures::Arguments),
    /// Log in with Kerberos: the Java client and librdkafka, against a KDC on the loopback interface
    Kerberos(kerberos::Arguments),
    /// Import the log directories of a Kafka broker that was stopped cleanly, and of one that was killed
    Adopt,
    /// Compare the deliveries of share groups with those of Apache Kafka, on random sequences of requests
    ShareSequences(share_sequences::Arguments),
    /// Mirror three Apache Kafka brokers under load and faults, and run the manual's migration from its own text
    Mirror(mirror::Arguments),
    /// Compare ListOffsets and DeleteRecords on a tiered topic with Apache Kafka
    RemoteOffsets,
    /// Measure remote reads, memory and new replicas with 50 ms of store latency
    RemoteBench {
        /// The size of the larger history
        #[arg(long, default_value_t = 1500)]
        megabytes: u32,
    },
    /// Run the image, Compose files and the Helm chart's pods on a private Docker engine; needs root
    Containers(containers::Arguments),
    /// Kill a node repeatedly under load, and check with librdkafka that no acknowledged record is lost
    Crash {
        /// The number of kills
        #[arg(long, default_value_t = 300)]
        kills: u32,
        /// The seed that determines the time of each kill
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Inject kills, pauses, network partitions and full disks into a cluster, and check that no record is lost
    Chaos {
        /// The number of faults
        #[arg(long, default_value_t = 100)]
        rounds: u32,
        /// The seed that determines the kind, target and time of each fault
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Use TLS, SCRAM and ACLs, and replace the nodes' certificates in every round
        #[arg(long)]
        secure: bool,
    },
    /// Kill nodes with tiered storage and MinIO under load, then erase all disks and restore the topic
    Restore {
        /// The number of kills
        #[arg(long, default_value_t = 30)]
        kills: u32,
        /// The seed that determines their targets
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Damage, delete or roll back the files of one node at a time, and check with kcat that no record is lost
    Damage {
        /// The number of faults
        #[arg(long, default_value_t = 30)]
        rounds: u32,
        /// The seed that determines the kind and target of each fault
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Check that transactional transfers keep their total while coordinators and leaders fail
    Bank {
        /// The number of faults
        #[arg(long, default_value_t = 100)]
        rounds: u32,
    },
    /// Measure how fast a singleton actor moves after kill -9, and check that a paused one is fenced
    Singleton {
        /// The number of kills
        #[arg(long, default_value = "20")]
        kills: std::num::NonZeroU32,
    },
    /// Check that a topic is copied exactly once while nodes are killed, stopped and paused, and leadership moves
    Copy {
        /// The number of faults
        #[arg(long, default_value_t = 100)]
        rounds: u32,
        /// The seed that determines the target and time of each fault
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Check that five nodes under load replace a lost node, fill a new one and relieve a full disk; needs root
    Balancer,
    /// Check that full load causes no election, fencing or ISR change in a cluster
    Steady {
        /// The duration of the load
        #[arg(long, default_value_t = 10)]
        minutes: u64,
        /// Also block each node's disk in turn for two seconds; needs root
        #[arg(long)]
        blocked_disk: bool,
    },
    /// Measure how long writes wait when the leader of many partitions fails
    Failover(failover::Arguments),
    /// Simulate power loss under logs, the journal, checkpoints, the Raft log and a whole node
    Powercut {
        /// The number of seeds for each of them
        #[arg(long, default_value_t = 2000)]
        seeds: u64,
    },
    /// Cut the power of nodes under load on ext4 and XFS, and check that no acknowledged record is lost; needs root
    PowerLoss(power_loss::Arguments),
    /// Simulate clusters of three to five nodes under faults, each from a seed
    Sim(sim::Arguments),
    /// Fuzz the parsers, log recovery and a node's connections with libFuzzer
    Fuzz(fuzz::Arguments),
    /// Build the production binary with profile-guided optimization
    Dist,
    /// Benchmark Odeon beside Apache Kafka, with the same client
    Versus(versus::Arguments),
    /// Measure how fast a consumer group is assigned new partitions, on Odeon and on Apache Kafka
    Groups(groups::Arguments),
    /// Check and measure share groups and worker pools
    #[command(subcommand)]
    Queues(queues::Suite),
    /// Draw flame graphs of the CPU time of a row of `versus --peak`; needs perf
    Profile(versus::profile::Arguments),
    /// Count the instructions of a produce and of a fetch, and compare them with the stored counts
    Counts(counts::Arguments),
    /// Check the invariants of ARCHITECTURE.md
    Tidy,
    /// Check the licences and advisories of dependencies, and that the public API has no breaking change
    Release(release::Arguments),
    /// Check that the examples of the released commits compile unchanged against the current libraries
    ReleasedExamples,
    /// Check that no public signature of the last release has changed
    Signatures {
        /// If none has, replace the list with the current signatures; for the commit of a release
        #[arg(long)]
        write: bool,
    },
    /// Upgrade a cluster from each released commit to the current build, node by node under load
    Upgrade(upgrade::Arguments),
    /// Build a tarball and a Debian package in target/packages
    Package(package::Arguments),
    /// Type-check for macOS and test its fallbacks, or exchange data with a node for arm64
    Portable(portable::Arguments),
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Checks(arguments) => checks::run(&arguments),
        Command::Rustdoc => checks::rustdoc(),
        Command::SlowTests => crash::slow_tests(),
        Command::Limits => crash::limits(),
        Command::Codegen(arguments) => codegen::run(&arguments),
        Command::Wire => wire::run(),
        Command::Fuzz(arguments) => fuzz::run(&arguments),
        Command::Records { fixtures } => records::run(fixtures),
        Command::Compat(arguments) => compat::run(&arguments),
        Command::Avro(arguments) => avro::run(&arguments),
        Command::Registry => registry::run(),
        Command::ConnectData(arguments) => connect_data::run(&arguments),
        Command::Acls(arguments) => acls::run(&arguments),
        Command::Scripts(arguments) => scripts::run(&arguments),
        Command::Connect(arguments) => connect::run(&arguments),
        Command::Connectors(arguments) => connectors::run(&arguments),
        Command::Console(arguments) => console::run(&arguments),
        Command::Streams(suite) => streams::run(&suite),
        Command::StreamsTwin { crash } => streams::twin(crash),
        Command::Monitoring(arguments) => monitoring::run(&arguments),
        Command::NewProjects => new_projects::run(),
        Command::Manual => procedures::manual(),
        Command::Procedures(arguments) => procedures::run(&arguments),
        Command::Kerberos(arguments) => kerberos::run(&arguments),
        Command::Adopt => adopt::run(),
        Command::RemoteOffsets => remote_reads::offsets(),
        Command::RemoteBench { megabytes } => remote_reads::bench(megabytes),
        Command::Mirror(arguments) => mirror::run(&arguments),
        Command::Containers(arguments) => containers::run(&arguments),
        Command::CrashQuick => crash::quick(),
        Command::Crash { kills, seed } => crash::kills(kills, seed),
        Command::Chaos { rounds, seed, secure } => crash::chaos(rounds, seed, secure),
        Command::Damage { rounds, seed } => crash::damage(rounds, seed),
        Command::Restore { kills, seed } => crash::restore(kills, seed),
        Command::Bank { rounds } => crash::bank(rounds),
        Command::Singleton { kills } => crash::singleton(kills.get()),
        Command::Copy { rounds, seed } => crash::copy(rounds, seed),
        Command::Balancer => crash::balancer(),
        Command::Steady { minutes, blocked_disk } => crash::steady(minutes, blocked_disk),
        Command::Failover(arguments) => failover::run(&arguments),
        Command::Powercut { seeds } => crash::power(seeds),
        Command::PowerLoss(arguments) => power_loss::run(&arguments),
        Command::Sim(arguments) => sim::run(&arguments),
        Command::Dist => versus::dist::run(),
        Command::Versus(arguments) => versus::run(&arguments),
        Command::ShareSequences(arguments) => share_sequences::run(&arguments),
        Command::Queues(suite) => queues::run(&suite),
        Command::Groups(arguments) => groups::run(&arguments),
        Command::Profile(arguments) => versus::profile::run(&arguments),
        Command::Counts(arguments) => counts::run(&arguments),
        Command::Tidy => tidy::run().map_err(Into::into),
        Command::Release(arguments) => release::run(&arguments),
        Command::ReleasedExamples => released::check_examples(),
        Command::Signatures { write } => signatures::run(write),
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
