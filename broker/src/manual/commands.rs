//! The reference of commands in `docs/cli.md`: the `--help` output of each.

use std::collections::BTreeMap;

use clap::Command;

use super::page;

/// The indentation of an option's description.
const INDENT: &str = "          ";
/// The options that the page's introduction describes.
const UNIVERSAL: [&str; 3] = [
    "  -h, --help\n          Print help",
    "  -h, --help\n          Print help (see a summary with '-h')",
    "      --json\n          Print the result as JSON",
];
/// A shorter option is repeated, because a link would not save much.
const MIN_SHARED_BYTES: usize = 80;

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

/// Describes each option under the first command that has it. Later commands link to that one.
fn share_repeated_options(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let mut described_under: BTreeMap<String, &str> = BTreeMap::new();
    let mut links: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut heading = "";
    let mut page = String::new();
    for item in lines.chunk_by(|_, next| next.is_empty() || next.starts_with(INDENT)) {
        let first = item[0];
        let whole = item.join("\n") + "\n";
        if first.starts_with("##") {
            heading = first.trim_start_matches('#').trim();
        }
        if first.trim_start().starts_with('-') && whole.contains(INDENT) {
            let option = whole.trim_end();
            if UNIVERSAL.contains(&option) {
                continue;
            }
            let origin = *described_under.entry(option.to_owned()).or_insert(heading);
            if origin != heading && option.len() >= MIN_SHARED_BYTES {
                let name = first.split(' ').find(|word| word.starts_with("--"));
                links.entry(origin).or_default().push(name.unwrap_or(first));
                continue;
            }
        } else if let Some(length) = page.strip_suffix("Options:\n").map(str::len) {
            // No option is left under this title.
            page.truncate(length);
        }
        page.push_str(&whole);
        if first == "```" {
            for (origin, names) in std::mem::take(&mut links) {
                let names = names.join("`, `");
                let anchor = origin.to_lowercase().replace(' ', "-");
                page.push_str(&format!("Also `{names}`: see [{origin}](#{anchor}).\n\n"));
            }
        }
    }
    page.replace("\n\n```\n", "\n```\n")
}

#[test]
fn only_an_identical_option_becomes_a_link() {
    let command = |name: &str, word: &str| {
        let description = word.repeat(MIN_SHARED_BYTES);
        format!("## {name}\n\n```text\nOptions:\n  -u, --url <URL>\n{INDENT}{description}\n```\n\n")
    };
    let different = command("odeon a", "x") + &command("odeon b", "y");
    let text = format!("{different}{}", command("odeon c", "x"));
    let link = "## odeon c\n\n```text\n```\n\nAlso `--url`: see [odeon a](#odeon-a).\n\n";
    assert_eq!(share_repeated_options(&text), different + link);
}

#[test]
fn the_command_reference_is_current() {
    let mut odeon = crate::cli::definition();
    odeon.build();
    let mut text = String::new();
    describe(&odeon, "odeon", &mut text);
    let text = share_repeated_options(&share_connection_options(&text));
    page::assert_current("docs/cli.md", &[("commands", text)]);
}
