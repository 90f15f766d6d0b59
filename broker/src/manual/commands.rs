//! The reference of commands in `docs/cli.md`: the `--help` output of each.

use clap::Command;

use super::page;

/// Appends the help of a command and of its subcommands.
fn describe(command: &Command, path: &str, text: &mut String) {
    // A fixed width, so that the page does not depend on the terminal.
    let help = command.clone().term_width(100).render_long_help();
    let level = "#".repeat(path.split(' ').count().max(2));
    text.push_str(&format!("{level} {path}\n\n```text\n"));
    for line in help.to_string().trim_end().lines() {
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text.push_str("```\n\n");
    for subcommand in command.get_subcommands() {
        let name = subcommand.get_name();
        if name != "help" && !subcommand.is_hide_set() {
            describe(subcommand, &format!("{path} {name}"), text);
        }
    }
}

/// Moves the connection options, which most commands share, to a section of their own.
fn share_connection_options(text: &str) -> String {
    let (_, rest) = text.split_once("\nConnection:").unwrap();
    let (options, _) = rest.split_once("\n```").unwrap();
    let commands = text.replace(options, " see \"Connection options\" above");
    format!("## Connection options\n\n```text{options}\n```\n\n{commands}")
}

#[test]
fn the_command_reference_is_current() {
    let mut odeon = crate::cli::definition();
    odeon.build();
    let mut text = String::new();
    describe(&odeon, "odeon", &mut text);
    let text = share_connection_options(&text);
    page::assert_current("docs/cli.md", &[("commands", text)]);
}
