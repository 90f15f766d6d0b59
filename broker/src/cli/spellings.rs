//! Translates the spellings of Kafka's tools into Odeon's, where both mean the same.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};

/// The names of Kafka's scripts, without `kafka-` and `.sh`.
const COMMANDS: [(&str, &str); 7] = [
    ("topics", "topic"),
    ("groups", "group"),
    ("consumer-groups", "group"),
    ("acls", "acl"),
    ("transactions", "transaction"),
    ("console-producer", "produce"),
    ("console-consumer", "consume"),
];

/// The subcommands of `topic` and `group` that Kafka's tools take as options.
const ACTIONS: [&str; 6] =
    ["--create", "--list", "--describe", "--alter", "--delete", "--reset-offsets"];

/// A command, Kafka's option and its replacement. `*` stands for a value that does not start with `-`: negative
/// numbers have other meanings in Kafka's tools.
const OPTIONS: [(&str, &str, &str); 26] = [
    ("topic list", "--exclude-internal", ""),
    ("topic create", "--topic *", "*"),
    ("topic describe", "--topic *", "*"),
    ("topic alter", "--topic *", "*"),
    ("topic delete", "--topic *", "*"),
    ("produce", "--topic *", "*"),
    ("produce", "--broker-list *", "--bootstrap *"),
    ("produce", "--compression-codec *", "--compression *"),
    ("produce", "--producer.config *", "--command-config *"),
    ("consume", "--topic *", "*"),
    ("consume", "--from-beginning", "--from beginning"),
    ("consume", "--offset *", "--from *"),
    ("consume", "--partition *", "--partitions *"),
    ("consume", "--max-messages *", "--max *"),
    ("consume", "--isolation-level read_committed", "--committed"),
    ("consume", "--isolation-level read_uncommitted", ""),
    ("consume", "--consumer.config *", "--command-config *"),
    ("group describe", "--group *", "*"),
    ("group delete", "--group *", "*"),
    ("group reset-offsets", "--group *", "*"),
    ("group reset-offsets", "--all-topics", ""),
    ("group reset-offsets", "--dry-run", ""),
    ("group reset-offsets", "--to-earliest", "--to beginning"),
    ("group reset-offsets", "--to-latest", "--to end"),
    ("group reset-offsets", "--to-offset *", "--to *"),
    ("dump-log", "--deep-iteration", "--deep"),
];

/// Translates a command line, whose first word is the program. Anything unknown is left for the parser to reject.
pub(super) fn translate(mut words: Vec<OsString>) -> Vec<OsString> {
    let literals = words.iter().position(|word| word == "--");
    let literals = words.split_off(literals.unwrap_or(words.len()));
    let command = translate_command(&mut words);
    // With `--execute`, `--dry-run` is left for the parser to reject.
    let executes = words.iter().any(|word| word == "--execute");
    let applies = |of: &str, kafka: &str| of == command && !(executes && kafka == "--dry-run");
    let mut translated = Vec::new();
    let mut rest = &words[..];
    while let Some(word) = rest.first() {
        let mut options = OPTIONS.iter().filter(|(of, kafka, _)| applies(of, kafka));
        let found = options.find_map(|(_, kafka, own)| replace(rest, kafka, own));
        let (count, replacement) = found.unwrap_or_else(|| (1, vec![word.clone()]));
        translated.extend(replacement);
        rest = &rest[count..];
    }
    translated.extend(literals);
    translated
}

/// Puts Odeon's command and subcommand first, and returns them as [`OPTIONS`] names them.
fn translate_command(words: &mut Vec<OsString>) -> String {
    let text = |word: Option<&OsString>| word.map(|word| word.to_string_lossy().into_owned());
    let mut command = text(words.get(1)).unwrap_or_default();
    if let Some((_, own)) = COMMANDS.iter().find(|(kafka, _)| *kafka == command) {
        (command, words[1]) = ((*own).to_owned(), (*own).into());
    }
    if command != "topic" && command != "group" {
        return command;
    }
    let mut subcommand = text(words.get(2)).unwrap_or_default();
    let is_action = |word: &OsString| ACTIONS.iter().any(|action| word == action);
    if subcommand.starts_with('-')
        && let Some(at) = words.iter().position(is_action)
    {
        subcommand = words.remove(at).to_string_lossy().replacen("--", "", 1);
        words.insert(2, subcommand.clone().into());
    }
    format!("{command} {subcommand}")
}

/// If `words` start with the option `kafka`, returns how many of them it takes and what replaces them.
fn replace(words: &[OsString], kafka: &str, own: &str) -> Option<(usize, Vec<OsString>)> {
    let (name, expected) = kafka.split_once(' ').unwrap_or((kafka, ""));
    let (count, value) = match words.first()?.to_str()?.strip_prefix(name)? {
        "" if expected.is_empty() => (1, ""),
        "" => (2, words.get(1)?.to_str()?),
        attached => (1, attached.strip_prefix('=')?),
    };
    let fill = |word| OsString::from(if word == "*" { value } else { word });
    let matches = value == expected || expected == "*" && !value.starts_with('-');
    matches.then(|| (count, own.split_whitespace().map(fill).collect()))
}

/// Removes clap's advice to pass an unknown `--option` as a value, which would make it the name of a topic.
pub(super) fn without_value_tip(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::StyledStrs(mut tips)) = error.remove(ContextKind::Suggested) {
        tips.retain(|tip| !tip.to_string().contains("'-- --"));
        if !tips.is_empty() {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
        }
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, definition, parse};

    fn words(line: &str) -> Vec<OsString> {
        let words = ["odeon"].into_iter().chain(line.split_whitespace());
        words.map(OsString::from).collect()
    }

    #[test]
    fn command_lines_of_kafkas_tools_mean_the_same_as_odeons() {
        for (kafka, own) in [
            ("topics list --bootstrap-server a:1", "topic list -b a:1"),
            (
                "topics --bootstrap-server a:1 --create --topic t --partitions 3 --replication-factor 2",
                "topic create t -b a:1 -p 3 -r 2",
            ),
            ("topics --delete --topic=a --topic b", "topic delete a b"),
            (
                "console-producer --topic t --compression-codec lz4 --producer.config f",
                "produce t -z lz4 --command-config f",
            ),
            (
                "consume --topic t --from-beginning --max-messages=5 --isolation-level read_committed",
                "consume t --from beginning -n 5 --committed",
            ),
            (
                "consume t --partition 1 --offset earliest --isolation-level=read_uncommitted",
                "consume t -p 1 --from beginning",
            ),
            ("groups --describe --group g", "group describe g"),
            (
                "groups --reset-offsets --group g --all-topics --to-earliest --dry-run",
                "group reset-offsets g --to beginning",
            ),
            (
                "consumer-groups --group g --topic t:0,1 --reset-offsets --to-offset 7 --execute",
                "group reset-offsets g -t t:0,1 --to 7 --execute",
            ),
            ("connect --bootstrap-server a:1", "connect -b a:1"),
            ("profile set p --bootstrap-server a:1", "profile set p --bootstrap a:1"),
        ] {
            let expected = <Cli as clap::Parser>::try_parse_from(words(own)).unwrap();
            let parsed = parse(words(kafka)).unwrap();
            assert_eq!(format!("{parsed:?}"), format!("{expected:?}"), "{kafka}");
        }
    }

    #[test]
    fn values_and_options_with_another_meaning_are_not_translated() {
        for line in [
            "",
            "topic",
            "consume topics -- --from-beginning",
            "consume t --format=--from-beginning --partitions 1",
            "consume t --from-beginning=false",
            "consume t --max-messages -1 --isolation-level other --topic",
            "topic list --delete",
            "group reset-offsets g --to end --dry-run --execute",
            "group reset-offsets g --topic t --to-offset -1",
        ] {
            assert_eq!(translate(words(line)), words(line));
        }
    }

    #[test]
    fn each_spelling_becomes_an_option_of_its_command_and_hides_none() {
        let odeon = definition();
        for (path, kafka, own) in OPTIONS {
            let names = path.split(' ');
            let command = names.fold(&odeon, |parent, name| parent.find_subcommand(name).unwrap());
            let exists = |text: &str| {
                let long = text.split(' ').next().unwrap().strip_prefix("--")?;
                let mut arguments = command.get_arguments();
                Some(arguments.any(|one| one.get_long() == Some(long)))
            };
            assert_eq!(exists(kafka), Some(false), "{path} {kafka}");
            assert_ne!(exists(own), Some(false), "{path} {own}");
        }
    }

    #[test]
    fn a_near_miss_is_suggested_and_an_option_is_never_offered_as_a_value() {
        for (line, expected) in [
            ("topik list", "'topic'"),
            ("topic lst", "'list'"),
            ("consume t --untill-end", "'--until-end'"),
            ("consume t --zookeeper z", "unexpected argument"),
            ("topics --list --delete", "unexpected argument"),
        ] {
            let error = parse(words(line)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("as a value"), "{error}");
        }
    }
}
