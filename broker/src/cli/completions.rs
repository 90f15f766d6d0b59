//! `odeon completions`: shell completion scripts, generated from the command line's definition.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::output::Output;
use super::{Cli, Failure};

#[derive(Debug, Args)]
pub(super) struct CompletionsArgs {
    /// The shell to print the script for.
    shell: Shell,
    /// Print the name of the shell and the script as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &CompletionsArgs) -> Result<(), Failure> {
    // Buffered, because the generator panics when a write fails, as it does on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "odeon", &mut script);
    if args.json {
        let script = String::from_utf8_lossy(&script);
        return super::output::json(
            &serde_json::json!({"shell": args.shell.to_string(), "script": script}),
        );
    }
    let mut output = Output::new();
    output.write(&script)?;
    output.flush()
}
