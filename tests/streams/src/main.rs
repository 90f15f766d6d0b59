//! The programs behind `cargo xtask streams` and `cargo xtask streams-twin`.
// A developer's tool: it works on real files, processes and clocks.
#![allow(clippy::disallowed_methods)]

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

mod actors;
mod bench;
mod host;
mod large_state;
mod twin;
mod wordcount;

type Result<T> = std::result::Result<T, odeon_streams::BoxError>;

#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the topologies that are compared with Kafka Streams, from standard input to standard output
    Twin(twin::Arguments),
    /// Measure applications beside Kafka Streams
    Bench(bench::Arguments),
    /// Run one application of the benchmark
    BenchApplication(bench::Application),
    /// Measure durable actors or a typed consumer
    Actors(actors::Arguments),
    /// Host the durable actors of the failover drill until SIGTERM
    Host { properties: PathBuf, state_dir: PathBuf },
    /// One process of the word count with kills
    Wordcount(wordcount::Arguments),
    /// One process of the test with large state
    LargeState(large_state::Arguments),
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Twin(arguments) => twin::run(&arguments),
        Command::Bench(arguments) => bench::run(&arguments),
        Command::BenchApplication(arguments) => bench::run_application(&arguments),
        Command::Actors(arguments) => actors::run(&arguments),
        Command::Host { properties, state_dir } => host::run(properties, state_dir),
        Command::Wordcount(arguments) => wordcount::run(&arguments),
        Command::LargeState(arguments) => large_state::run(&arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
