//! `--command-config`: the properties file of a Kafka client.

use std::path::{Path, PathBuf};

use odeon_client::ClientConfig;
use odeon_model::config::ConfigMap;
use odeon_model::parse_properties;

use super::{Failure, text_file};
use crate::providers;

/// Names the file when the option is not given.
const VARIABLE: &str = "ODEON_COMMAND_CONFIG";
/// The providers of a file that declares none.
const PROVIDERS: [(&str, &str); 4] = [
    ("config.providers", "file,directory,env"),
    ("config.providers.file.class", "FileConfigProvider"),
    (
        "config.providers.directory.class",
        "DirectoryConfigProvider",
    ),
    ("config.providers.env.class", "EnvVarConfigProvider"),
];

/// Reads the file that the option or the environment names. Without either, returns the default configuration, which
/// has no bootstrap servers.
pub(super) fn read(option: Option<&Path>) -> Result<ClientConfig, Failure> {
    load(option).map(|(config, _)| config)
}

/// Like [`read`], but returns the validated properties with their references resolved.
pub(super) fn properties(option: Option<&Path>) -> Result<ConfigMap, Failure> {
    load(option).map(|(_, properties)| properties)
}

fn load(option: Option<&Path>) -> Result<(ClientConfig, ConfigMap), Failure> {
    let from_environment = || {
        std::env::var_os(VARIABLE)
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    };
    let Some(path) = option.map(Path::to_owned).or_else(from_environment) else {
        let mut config = ClientConfig::new(Vec::new());
        config.client_id = "odeon-cli".to_owned();
        return Ok((config, ConfigMap::new()));
    };
    let invalid =
        |error: &dyn std::fmt::Display| Failure::usage(format!("{}: {error}", path.display()));
    let mut properties =
        parse_properties(&text_file::read(&path)?).map_err(|error| invalid(&error))?;
    properties
        .entry("client.id".to_owned())
        .or_insert_with(|| "odeon-cli".to_owned());
    if !properties.contains_key(PROVIDERS[0].0) {
        properties.extend(PROVIDERS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    let resolved = providers::resolve(&properties).map_err(|error| invalid(&error))?;
    let (config, ignored) = ClientConfig::from_properties(&resolved.properties)
        .map_err(|error| invalid(&resolved.mask(&error)))?;
    if !ignored.is_empty() {
        tracing::warn!(file = %path.display(), keys = ?ignored, "ignoring properties that have no effect");
    }
    Ok((config, resolved.properties))
}
