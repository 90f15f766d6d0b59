//! Config providers: `${file:PATH:KEY}`, `${directory:PATH:FILE}` and `${env:NAME}` in a connector's configuration.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};

use odeon_connect_data::{ConfigError, JavaRegex, Properties};

use crate::access::Access;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
/// The usual alias of each provider, and its class.
const CLASSES: [(&str, &str); 3] = [
    ("file", "FileConfigProvider"),
    ("directory", "DirectoryConfigProvider"),
    ("env", "EnvVarConfigProvider"),
];
const MAX_FILE_BYTES: usize = 1 << 20;
/// The limit for all substituted values of one configuration together.
const MAX_RESOLVED_BYTES: usize = 4 << 20;
const MAX_REFERENCES: usize = 256;

/// The providers that the worker's configuration defines, by alias. The default has none.
#[derive(Debug, Default)]
pub(crate) struct Providers {
    by_alias: BTreeMap<String, Provider>,
}

#[derive(Debug)]
enum Provider {
    File(Access),
    Directory(Access),
    Env(JavaRegex),
    /// A provider without an allow list, with the worker's key that would set one.
    Closed(String),
}

/// A configuration with its references replaced.
pub(crate) struct Resolved {
    pub properties: Properties,
    /// The substituted values, to be masked in logs and errors. None is empty, and the longest comes first.
    pub secrets: Vec<String>,
}

impl fmt::Debug for Resolved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolved").field("keys", &self.properties.keys()).finish_non_exhaustive()
    }
}

impl Providers {
    /// Reads `config.providers` and the keys below it. No provider reads below `forbidden_dirs`. This touches no file.
    ///
    /// # Errors
    /// A provider's class is missing or unknown, or its pattern is invalid.
    pub(crate) fn new(
        worker: &Properties,
        forbidden_dirs: &[PathBuf],
    ) -> Result<Self, ConfigError> {
        let mut by_alias = BTreeMap::new();
        for alias in items(worker.get(PROVIDERS)) {
            let provider = Provider::new(alias, worker, forbidden_dirs)?;
            by_alias.insert(alias.to_owned(), provider);
        }
        Ok(Self { by_alias })
    }

    /// Whether any value may have a reference to one of the providers.
    pub(crate) fn is_used_by(&self, properties: &Properties) -> bool {
        let mut starts = self.by_alias.keys().map(|alias| format!("${{{alias}:"));
        starts.any(|start| properties.values().any(|value| value.contains(&start)))
    }

    /// Replaces the references in all values. A substituted value is not searched again. This reads files.
    ///
    /// # Errors
    /// Every key with a reference that cannot be resolved. No message contains a resolved value.
    pub(crate) fn resolve(&self, properties: &Properties) -> Result<Resolved, Vec<ConfigError>> {
        let mut resolved = Properties::new();
        let mut secrets = Vec::new();
        let mut errors = Vec::new();
        for (key, value) in properties {
            match self.substitute(value, &mut secrets) {
                Ok(value) => drop(resolved.insert(key.clone(), value)),
                Err(reason) => errors.push(ConfigError::new(
                    key,
                    format!("Invalid reference in configuration {key}: {reason}"),
                )),
            }
        }
        if !errors.is_empty() {
            return Err(errors);
        }
        // Values are trimmed when they are parsed, so that is the form in which a secret can reach a message.
        let mut secrets: Vec<_> = secrets.iter().map(|it| it.trim().to_owned()).collect();
        secrets.retain(|secret| !secret.is_empty());
        secrets.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
        secrets.dedup();
        Ok(Resolved { properties: resolved, secrets })
    }

    /// Adds one entry to `secrets` for each reference, also for one that fails.
    fn substitute(&self, value: &str, secrets: &mut Vec<String>) -> Result<String, String> {
        let mut result = String::new();
        for piece in value.split_inclusive('}') {
            let parts = piece.strip_suffix('}').and_then(|it| it.rsplit_once("${"));
            let parts = parts.and_then(|(before, it)| Some((before, it.split_once(':')?)));
            let Some((before, (alias, reference))) = parts else {
                result.push_str(piece);
                continue;
            };
            let Some(provider) = self.by_alias.get(alias) else {
                if let Some((_, class)) = CLASSES.iter().find(|(usual, _)| *usual == alias) {
                    return Err(format!(
                        "the worker has no config provider \"{alias}\"; add it to {PROVIDERS} in the \
                         worker's configuration and set {PROVIDERS}.{alias}.class={PACKAGE}{class}"
                    ));
                }
                result.push_str(piece);
                continue;
            };
            if secrets.len() == MAX_REFERENCES {
                return Err(format!(
                    "a configuration may have at most {MAX_REFERENCES} references"
                ));
            }
            let secret = provider.get(reference);
            secrets.push(secret.clone().unwrap_or_default());
            if secrets.iter().map(String::len).sum::<usize>() > MAX_RESOLVED_BYTES {
                secrets.last_mut().map(std::mem::take);
                return Err(format!(
                    "the resolved values exceed the limit of {MAX_RESOLVED_BYTES} bytes"
                ));
            }
            result.push_str(before);
            result.push_str(&secret?);
        }
        Ok(result)
    }
}

/// Resolves the references in an operator's own file, such as a node's `server.properties`, and also returns the
/// substituted values. As in Kafka, a provider without an allow list may read everything.
///
/// # Errors
/// A provider is invalid, or a reference cannot be resolved. The error contains no resolved value.
pub fn resolve_own_references(
    properties: &Properties,
) -> Result<(Properties, Vec<String>), ConfigError> {
    let mut definitions = properties.clone();
    for alias in items(properties.get(PROVIDERS)) {
        for (parameter, everything) in [("allowed.paths", "/"), ("allowlist.pattern", ".*")] {
            let key = format!("{PROVIDERS}.{alias}.param.{parameter}");
            definitions.entry(key).or_insert_with(|| everything.to_owned());
        }
    }
    let resolved = Providers::new(&definitions, &[])?.resolve(properties);
    let resolved = resolved.map_err(|mut errors| errors.swap_remove(0))?;
    Ok((resolved.properties, resolved.secrets))
}

impl Provider {
    fn new(alias: &str, worker: &Properties, forbidden: &[PathBuf]) -> Result<Self, ConfigError> {
        let class_key = format!("{PROVIDERS}.{alias}.class");
        let class = worker.get(&class_key).map_or("", |class| class.trim());
        let with_paths = |provider: fn(Access) -> Self| {
            let key = format!("{PROVIDERS}.{alias}.param.allowed.paths");
            let paths: Vec<_> = items(worker.get(&key)).map(PathBuf::from).collect();
            if paths.is_empty() {
                return Self::Closed(key);
            }
            provider(Access::new(paths, forbidden.to_vec(), BTreeMap::new()).named(key))
        };
        match class.strip_prefix(PACKAGE).unwrap_or(class) {
            "FileConfigProvider" => Ok(with_paths(Self::File)),
            "DirectoryConfigProvider" => Ok(with_paths(Self::Directory)),
            "EnvVarConfigProvider" => {
                let key = format!("{PROVIDERS}.{alias}.param.allowlist.pattern");
                let Some(pattern) = worker.get(&key).map(|pattern| pattern.trim()) else {
                    return Ok(Self::Closed(key));
                };
                JavaRegex::new(&key, pattern).map(Self::Env)
            }
            _ => {
                let classes = CLASSES.map(|(_, class)| format!("{PACKAGE}{class}"));
                let reason = format!("expected one of {}", classes.join(", "));
                Err(ConfigError::invalid(&class_key, class, reason))
            }
        }
    }

    fn get(&self, reference: &str) -> Result<String, String> {
        match (self, reference.split_once(':')) {
            (Self::Closed(key), _) => Err(format!(
                "the config provider may read nothing until the worker's configuration sets {key}"
            )),
            (Self::File(access), Some((path, key))) => {
                let text = read(access, Path::new(path))?;
                let mut entries = odeon_model::parse_properties(&text)
                    .map_err(|error| format!("{path:?} is not a properties file: {error}"))?;
                let value = entries.remove(key);
                value.ok_or_else(|| format!("{path:?} has no key {key:?}"))
            }
            (Self::Directory(access), Some((path, name))) if !name.contains('/') => {
                read(access, &Path::new(path).join(name))
            }
            (Self::File(_), None) => Err("expected the form ${ALIAS:PATH:KEY}".into()),
            (Self::Directory(_), _) => Err("expected the form ${ALIAS:DIRECTORY:FILE}".into()),
            (Self::Env(allowed), _) => {
                let name = reference.strip_prefix(':').unwrap_or(reference);
                if !allowed.matches(name) {
                    return Err(format!(
                        "the variable {name:?} does not match the provider's param.allowlist.pattern \
                         in the worker's configuration"
                    ));
                }
                std::env::var(name)
                    .map_err(|_| format!("there is no variable {name:?}, or it is not UTF-8"))
            }
        }
    }
}

fn items(list: Option<&String>) -> impl Iterator<Item = &str> {
    let items = list.into_iter().flat_map(|list| list.split(','));
    items.map(str::trim).filter(|item| !item.is_empty())
}

fn read(access: &Access, path: &Path) -> Result<String, String> {
    // As in Kafka, a relative path is relative to the working directory.
    let path = std::path::absolute(path).map_err(|error| format!("{path:?}: {error}"))?;
    let file = access.open(&path).map_err(|error| error.to_string())?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("cannot read {path:?}: {error}"))?;
    if bytes.len() > MAX_FILE_BYTES {
        return Err(format!("{path:?} is larger than the limit of {MAX_FILE_BYTES} bytes"));
    }
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(&bytes);
    if has_errors {
        return Err(format!("{path:?} is not UTF-8"));
    }
    Ok(text.into_owned())
}
