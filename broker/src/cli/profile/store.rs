//! The files of profiles: `profiles/NAME.properties`, and `current-profile` with a name.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use odeon_model::config::ConfigMap;

use crate::cli::connection::{Environment, read_properties};
use crate::cli::{Failure, text_file};

const SUFFIX: &str = ".properties";

/// A user's configuration directory.
#[derive(Debug)]
pub(in crate::cli) struct Store {
    directory: PathBuf,
}

/// Whether a property holds a secret itself, rather than a reference to one.
pub(super) fn holds_secret(key: &str, value: &str) -> bool {
    let is_secret = ["password", "secret", ".key", "jaas.config"];
    is_secret.iter().any(|end| key.ends_with(end)) && !value.is_empty() && !value.contains("${")
}

#[expect(
    clippy::disallowed_methods,
    reason = "the files are the user's, and need Unix permissions"
)]
impl Store {
    pub(in crate::cli) fn of(environment: &Environment) -> Result<Self, Failure> {
        let under = |variable, rest| Some(Path::new(environment.get(variable)?).join(rest));
        let directory = (environment.get("ODEON_CONFIG_DIR").map(PathBuf::from))
            .or_else(|| under("XDG_CONFIG_HOME", "odeon"))
            .or_else(|| under("HOME", ".config/odeon"))
            .ok_or_else(|| Failure::usage("profiles need HOME or ODEON_CONFIG_DIR to be set"))?;
        Ok(Self { directory })
    }

    /// The file of a profile, which need not exist.
    pub(super) fn path(&self, name: &str) -> Result<PathBuf, Failure> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if !(1..=64).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(Failure::usage(format!(
                "invalid profile name '{name}': expected 1 to 64 letters, digits, '.', '_' or '-'"
            )));
        }
        Ok(self.directory.join(format!("profiles/{name}{SUFFIX}")))
    }

    pub(super) fn existing(&self, name: &str) -> Result<PathBuf, Failure> {
        let path = self.path(name)?;
        if !path.exists() {
            let message =
                format!("profile '{name}' does not exist in {}", self.directory.display());
            return Err(Failure::usage(message).hint("`odeon profile list` shows the profiles."));
        }
        Ok(path)
    }

    /// The file of a profile, if no other user can redirect it or read a secret in it.
    pub(in crate::cli) fn usable(&self, name: &str) -> Result<PathBuf, Failure> {
        let path = self.existing(name)?;
        let properties = read_properties(&path)?;
        let mode = path.metadata()?.permissions().mode();
        let has_secret = properties.iter().any(|(key, value)| holds_secret(key, value));
        let problem = match mode {
            _ if mode & 0o002 != 0 => "other users can change",
            _ if mode & 0o077 != 0 && has_secret => "other users can read the secrets in",
            _ => return Ok(path),
        };
        let failure = Failure::usage(format!("{problem} {}", path.display()));
        Err(failure.hint("Restrict the file to its owner with `chmod 600`."))
    }

    pub(super) fn names(&self) -> Result<Vec<String>, Failure> {
        let entries = match std::fs::read_dir(self.directory.join("profiles")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| failed("list", &self.directory, &error))?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let file = entry?.file_name();
            let name = file.to_str().and_then(|file| file.strip_suffix(SUFFIX));
            names.extend(name.filter(|name| self.path(name).is_ok()).map(str::to_owned));
        }
        names.sort();
        Ok(names)
    }

    pub(in crate::cli) fn current(&self) -> Result<Option<String>, Failure> {
        let path = self.directory.join("current-profile");
        if !path.exists() {
            return Ok(None);
        }
        Ok(Some(text_file::read(&path)?.trim().to_owned()).filter(|name| !name.is_empty()))
    }

    pub(in crate::cli) fn set_current(&self, name: Option<&str>) -> Result<(), Failure> {
        let path = self.directory.join("current-profile");
        Self::replace(&path, &format!("{}\n", name.unwrap_or_default()))
    }

    pub(in crate::cli) fn save(&self, name: &str, properties: &ConfigMap) -> Result<(), Failure> {
        Self::replace(&self.path(name)?, &to_text(properties))
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), Failure> {
        let path = self.existing(name)?;
        if self.current()?.as_deref() == Some(name) {
            self.set_current(None)?;
        }
        std::fs::remove_file(&path).map_err(|error| failed("remove", &path, &error))
    }

    /// Replaces a file atomically with one that only its owner can read.
    fn replace(path: &Path, text: &str) -> Result<(), Failure> {
        let temporary = path.with_extension(format!("{}.tmp", std::process::id()));
        let write = || {
            let directory = path.parent().unwrap_or(path);
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            let mut options = OpenOptions::new();
            let mut file = options.write(true).create_new(true).mode(0o600).open(&temporary)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            std::fs::rename(&temporary, path)
        };
        write().map_err(|error| {
            let _ = std::fs::remove_file(&temporary);
            failed("write", path, &error)
        })
    }
}

fn failed(action: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("cannot {action} {}: {error}", path.display()))
}

/// Writes properties in ASCII, which Java reads as well.
fn to_text(properties: &ConfigMap) -> String {
    let mut text = String::new();
    for (key, value) in properties {
        for (part, is_key) in [(key, true), (value, false)] {
            for (at, unit) in part.encode_utf16().enumerate() {
                match u8::try_from(unit).map(char::from) {
                    Ok('\n') => text.push_str("\\n"),
                    Ok(c @ ' '..='~') => {
                        let is_syntax = " =:#!".contains(c) && (is_key || at == 0);
                        text.extend((is_syntax || c == '\\').then_some('\\'));
                        text.push(c);
                    }
                    _ => text.push_str(&format!("\\u{unit:04x}")),
                }
            }
            text.push(if is_key { '=' } else { '\n' });
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_properties_are_read_back_unchanged() {
        let texts = ["a.b", " x ", "#a=b:c", "=", "\\", "a\r\nb\t", "é😀", "\\u0041"];
        for (key, value) in texts.iter().flat_map(|key| texts.map(|value| (key, value))) {
            let properties = ConfigMap::from([((*key).to_owned(), value.to_owned())]);
            let text = to_text(&properties);
            assert_eq!(odeon_model::parse_properties(&text), Ok(properties), "{text}");
        }
    }
}
