//! Completes the names of topics and groups, from the cluster that the unfinished command line selects.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::CommandFactory;
use odeon_client::{Client, parse_addresses};
use odeon_kernel::SystemClock;
use odeon_kernel::clock::timeout;
use odeon_model::is_user_topic;

use crate::cli::connection::{ConfigFileArgs, DEFAULT_BOOTSTRAP, Service};
use crate::cli::printable::printable;
use crate::cli::suggestion::{Kind, LOOKUP_LIMIT};
use crate::cli::{Cli, Failure, output, spellings};

/// Stands for the unfinished word, so that the parser shows which argument it belongs to.
const MARK: &str = "__odeon_completes_this";

struct Lookup {
    kind: Kind,
    bootstrap: Option<String>,
    file: ConfigFileArgs,
}

impl Lookup {
    /// Returns `None` unless the next word is a topic or a group. `option` is its `--name=`, if it has one.
    fn of(before: &[String], option: &str) -> Option<Self> {
        let words = before.iter().map(|word| {
            let word = word.trim_matches(['"', '\'']);
            match word.strip_prefix("~/").zip(std::env::home_dir()) {
                Some((path, home)) => home.join(path).into(),
                None => OsString::from(word),
            }
        });
        let words = spellings::translate(words.chain([format!("{option}{MARK}").into()]).collect());
        let mut root = Cli::command().ignore_errors(true);
        let all = root.try_get_matches_from_mut(words).ok()?;
        let (mut command, mut matches) = (&root, &all);
        while let Some((name, inner)) = matches.subcommand() {
            (command, matches) = (command.find_subcommand(name)?, inner);
        }
        let raw = |id: &str| matches.try_get_raw(id).ok()??.next_back()?.to_str();
        let argument =
            command.get_arguments().find(|one| raw(one.get_id().as_str()) == Some(MARK))?;
        let kind = match argument.get_value_names()?.first()? {
            name if name.starts_with("TOPIC") || argument.get_long() == Some("topic") => {
                Kind::Topic
            }
            name if name.starts_with("GROUP") || argument.get_long() == Some("group") => {
                Kind::Group
            }
            _ => return None,
        };
        let file = ConfigFileArgs {
            profile: raw("profile").map(str::to_owned),
            command_config: raw("command_config").map(PathBuf::from),
        };
        let is_client = command.get_arguments().any(|one| one.get_id() == "bootstrap");
        is_client.then(|| Self { kind, bootstrap: raw("bootstrap").map(str::to_owned), file })
    }

    async fn names(&self) -> Result<Vec<String>, Failure> {
        let mut settings = self.file.settings(Service::Kafka, self.bootstrap.as_deref())?;
        settings.client.bootstrap =
            parse_addresses(settings.address().unwrap_or(DEFAULT_BOOTSTRAP))?;
        Ok(self.kind.names(&Client::with_config(settings.client).await?.admin()).await?)
    }
}

/// Prints one completion of `last` a line. A cluster that cannot be reached has none.
pub(super) async fn print(before: &[String], last: &str) -> Result<(), Failure> {
    let (option, start) = match last.starts_with('-') {
        true => last.split_at(last.find('=').ok_or_else(|| Failure::silent(1))? + 1),
        false => ("", last),
    };
    let lookup = Lookup::of(before, option).ok_or_else(|| Failure::silent(1))?;
    let Ok(Ok(mut names)) =
        timeout(&SystemClock::new(), LOOKUP_LIMIT, Box::pin(lookup.names())).await
    else {
        return Ok(());
    };
    // A name must not become an option or control the terminal. Within quotes, bash's escapes would be wrong.
    names.retain(|name| {
        name.starts_with(start) && !name.starts_with(['-', '"', '\'']) && printable(name) == **name
    });
    names.retain(|name| lookup.kind == Kind::Group || !start.is_empty() || is_user_topic(name));
    names.sort();
    names.iter().try_for_each(|name| output::line(&format!("{option}{name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_and_groups_are_looked_up() {
        for (line, kind) in [
            ("odeon consume", Some(Kind::Topic)),
            ("odeon topic delete a", Some(Kind::Topic)),
            ("odeon group reset-offsets g -t", Some(Kind::Topic)),
            ("odeon group describe -b a:1", Some(Kind::Group)),
            ("odeon consume t --group", Some(Kind::Group)),
            ("odeon consume --command-config", None),
            ("odeon group describe g", None),
            ("odeon topic", None),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(Lookup::of(&words, "").map(|lookup| lookup.kind), kind, "{line}");
        }
    }
}
