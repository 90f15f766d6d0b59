//! Advice for command lines that are written as for another tool.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Replaces the parser's guess, which goes by spelling alone, if the rejected word is a well-known one.
pub(super) fn add(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let rejected = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
    if matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument)
        && let Some(ContextValue::String(word)) = rejected
        && let Some(first) = words.get(1).and_then(|first| first.to_str())
        && let Some(tip) =
            tip(if first == word || first.starts_with('-') { "" } else { first }, word)
    {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn tip(command: &str, word: &str) -> Option<&'static str> {
    Some(match (command, word) {
        ("", "version" | "-v") => "use `odeon --version`",
        ("" | "cluster", "status" | "health" | "info") => "use `odeon cluster health`",
        ("" | "group", "lag") => "use `odeon group list` or `odeon group describe GROUP`",
        ("group", "seek") => "use `odeon group reset-offsets GROUP --to beginning`",
        ("" | "topic", "consume" | "read" | "tail" | "-C") => "use `odeon consume TOPIC`",
        ("" | "topic", "produce" | "write" | "send" | "-P") => "use `odeon produce TOPIC`",
        (
            "" | "topic" | "group",
            "-b" | "--bootstrap" | "--bootstrap-server" | "--profile" | "--command-config",
        ) => "connection options follow the command, as in `odeon topic list -b HOST:9092`",
        (_, "--brokers") => "use -b, as in `odeon topic list -b HOST:9092`",
        ("" | "consume", "-t") => "the topic needs no option: `odeon consume TOPIC`",
        ("produce", "-t") => "the topic needs no option: `odeon produce TOPIC`",
        ("topic", "-t") => "the topic needs no option, as in `odeon topic describe TOPIC`",
        ("group", "-g") => "the group needs no option, as in `odeon group describe GROUP`",
        ("consume", "-k" | "-K") => {
            "`odeon consume TOPIC --json` shows the keys, and --key selects one"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tip_names_a_valid_command_line() {
        let parse = |line: &str| crate::cli::parse(line.split(' ').map(OsString::from).collect());
        for (line, expected) in [
            ("odeon version", "odeon --version"),
            ("odeon status", "odeon cluster health"),
            ("odeon lag", "odeon group list"),
            ("odeon group seek g", "odeon group reset-offsets GROUP --to beginning"),
            ("odeon topic consume t", "odeon consume TOPIC"),
            ("odeon -b a topic list", "odeon topic list -b HOST:9092"),
            ("odeon produce -t t", "odeon produce TOPIC"),
            ("odeon topic describe -t t", "odeon topic describe TOPIC"),
            ("odeon group describe -g g", "odeon group describe GROUP"),
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert_eq!(error.split('`').nth(1), Some(expected), "{error}");
            assert!(!error.contains("similar"), "{error}");
            assert!(parse(expected).err().is_none_or(|error| error.exit_code() == 0), "{expected}");
        }
    }
}
