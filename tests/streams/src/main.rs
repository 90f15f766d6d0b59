//! The programs behind `cargo xtask streams` and `cargo xtask streams-twin`.
// A developer's tool: it works on real files, processes and clocks.
#![allow(clippy::disallowed_methods)]

use std::process::ExitCode;

use clap::{Parser, Subcommand};

mod twin;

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
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Twin(arguments) => twin::run(&arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
