//! The command line of a worker's program. A parsing library would add several crates to every connector's build.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use odeon_connect_data::Properties;
use odeon_model::parse_properties;

use crate::process::text_file;

pub(super) const OPTIONS: &str = "\
Options:
  -b, --bootstrap <HOST:PORT,...>  The brokers to connect to (bootstrap.servers) [default: localhost:9092]
  -c, --config <FILE>              Read the settings, also for TLS and SASL, from connect-distributed.properties
      --set <KEY=VALUE>            Set a configuration property, overriding --config. Can be repeated
      --json                       When the worker is ready, print one line of JSON instead of text
  -h, --help                       Print help

While the worker runs, `odeon connector plugins` lists its plugins and `odeon connector create` starts a connector.
RUST_LOG sets the log levels.

Exit codes:
  0  stopped by SIGINT or SIGTERM
  1  the cluster rejected the worker, or the worker failed
  2  invalid command line or configuration";

#[derive(Default)]
pub(super) struct Arguments {
    pub(super) config: Option<PathBuf>,
    pub(super) bootstrap: Option<String>,
    pub(super) set: Vec<(String, String)>,
    pub(super) json: bool,
    pub(super) help: bool,
}

impl Arguments {
    /// An error never quotes what follows `=`, which may be a password.
    pub(super) fn parse(words: impl Iterator<Item = OsString>) -> Result<Self, String> {
        let words: Result<Vec<String>, _> = words.map(OsString::into_string).collect();
        let words = words.map_err(|_| "an argument is not UTF-8")?;
        let (mut words, mut parsed) = (words.iter().map(String::as_str), Self::default());
        while let Some(word) = words.next() {
            let (flag, attached) =
                word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
            let mut value = || {
                let value = attached
                    .or_else(|| words.next().filter(|next| *next == "-" || !next.starts_with('-')));
                value.ok_or_else(|| format!("{flag} needs a value"))
            };
            let mut is_repeated = false;
            match flag {
                "-b" | "--bootstrap" | "--bootstrap-server" => {
                    is_repeated = parsed.bootstrap.replace(value()?.to_owned()).is_some();
                }
                "-c" | "--config" => {
                    is_repeated = parsed.config.replace(PathBuf::from(value()?)).is_some()
                }
                "--set" => parsed
                    .set
                    .push(parse_pair(value()?).map_err(|error| format!("--set: {error}"))?),
                "--json" if attached.is_some() => return Err("--json takes no value".to_owned()),
                "--json" => parsed.json = true,
                "-h" | "--help" => return Ok(Self { help: true, ..parsed }),
                _ => return Err(format!("unexpected argument '{flag}'")),
            }
            if is_repeated {
                return Err(format!("{flag} cannot be repeated"));
            }
        }
        Ok(parsed)
    }
}

/// Parses `KEY=VALUE`.
pub fn parse_pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    if key.trim().is_empty() {
        return Err("expected KEY=VALUE".to_owned());
    }
    Ok((key.trim().to_owned(), value.to_owned()))
}

/// Merges `--config`, `--bootstrap` and `--set`. Each overrides those before it.
pub fn properties(
    file: Option<&Path>,
    bootstrap: Option<String>,
    set: Vec<(String, String)>,
) -> Result<Properties, String> {
    let mut properties = match file {
        Some(file) => parse_properties(&text_file::read(file)?)
            .map_err(|error| format!("{}, {error}", file.display()))?,
        None => Properties::new(),
    };
    properties.extend(bootstrap.map(|servers| ("bootstrap.servers".to_owned(), servers)));
    properties.extend(set);
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, String> {
        Arguments::parse(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn a_value_follows_a_space_or_an_equals_sign() {
        let parsed = parse("-b a:1 --config=f --set k=v=w --set=l= --json").unwrap();
        assert_eq!((parsed.config, parsed.json), (Some(PathBuf::from("f")), true));
        let merged = properties(None, parsed.bootstrap, parsed.set).unwrap();
        assert_eq!(
            ["bootstrap.servers", "k", "l"].map(|key| merged[key].clone()),
            ["a:1", "v=w", ""]
        );
        assert!(parse("--help x").unwrap().help);
    }

    #[test]
    fn an_invalid_command_line_is_rejected_with_its_flag() {
        for (line, expected) in [
            ("-b --json", "-b needs a value"),
            ("-c a -c b", "-c cannot be repeated"),
            ("--set k", "--set: expected KEY=VALUE"),
            ("--listen off", "unexpected argument '--listen'"),
        ] {
            assert_eq!(parse(line).err().unwrap(), expected);
        }
    }

    proptest::proptest! {
        #[test]
        fn no_error_quotes_a_value(line in "((-b|-c|--set|--json|-|é|k)(=|=secret)? ){0,6}") {
            proptest::prop_assert!(!parse(&line).err().unwrap_or_default().contains("secret"));
        }
    }
}
