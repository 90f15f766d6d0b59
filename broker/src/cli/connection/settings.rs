//! Combines options, environment variables and a properties file into the settings of a client command.
//!
//! Options take precedence over variables, and variables over the current profile. A file has the rank of whatever
//! names it, and loses to a single setting of the same rank.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use odeon_client::{ClientConfig, parse_addresses};
use odeon_model::config::ConfigMap;
use odeon_model::parse_properties;

use super::ConfigFileArgs;
use crate::cli::profile::Store;
use crate::cli::{Failure, text_file};
use crate::internal::providers;

const PROTOCOL: &str = "security.protocol";
/// The providers of a file that declares none.
pub(in crate::cli) const PROVIDERS: [(&str, &str); 4] = [
    ("config.providers", "file,directory,env"),
    ("config.providers.file.class", "FileConfigProvider"),
    ("config.providers.directory.class", "DirectoryConfigProvider"),
    ("config.providers.env.class", "EnvVarConfigProvider"),
];
/// Each variable with the property that it sets, and the other properties with which a file says the same.
const VARIABLES: [(&str, &str, &[&str]); 6] = [
    (Service::Registry.variable(), Service::Registry.key(), &[]),
    ("ODEON_SECURITY_PROTOCOL", PROTOCOL, &[]),
    ("ODEON_SASL_MECHANISM", "sasl.mechanism", &["sasl.mechanisms"]),
    ("ODEON_USER", "sasl.username", &["sasl.jaas.config"]),
    ("ODEON_PASSWORD", "sasl.password", &["sasl.jaas.config"]),
    (
        "ODEON_CA_FILE",
        "ssl.truststore.location",
        &["ssl.truststore.certificates", "ssl.truststore.password"],
    ),
];

/// What a command connects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum Service {
    Kafka,
    Connect,
    Console,
    Registry,
}

impl Service {
    /// The property that holds the address.
    pub(in crate::cli) const fn key(self) -> &'static str {
        match self {
            Self::Kafka => "bootstrap.servers",
            Self::Connect => "odeon.connect.url",
            Self::Console => "odeon.console.url",
            Self::Registry => "odeon.registry.url",
        }
    }

    pub(in crate::cli) const fn variable(self) -> &'static str {
        match self {
            Self::Kafka => "ODEON_BOOTSTRAP",
            Self::Connect => "ODEON_CONNECT_URL",
            Self::Console => "ODEON_CONSOLE_URL",
            Self::Registry => "ODEON_REGISTRY_URL",
        }
    }
}

/// The environment variables that are set and not empty. It has no `Debug`, because it holds a password.
pub(in crate::cli) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub(in crate::cli) fn of_process() -> Self {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        Self::new(std::env::vars_os().map(|(name, value)| (text(name), text(value))))
    }

    pub(in crate::cli) fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        // A file of variables with CRLF line ends leaves a CR in each value.
        let variables = variables.into_iter();
        let trimmed =
            variables.map(|(name, value)| (name, value.trim_end_matches('\r').to_owned()));
        Self(trimmed.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(in crate::cli) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

/// The file that a command uses.
struct File {
    path: PathBuf,
    profile: Option<String>,
    is_option: bool,
}

impl File {
    fn select(
        args: &ConfigFileArgs,
        has_address: bool,
        environment: &Environment,
    ) -> Result<Option<Self>, Failure> {
        let is_option = args.command_config.is_some() || args.profile.is_some();
        let (path, profile) = match is_option {
            true => (args.command_config.clone(), args.profile.clone()),
            false => (
                environment.get("ODEON_COMMAND_CONFIG").map(PathBuf::from),
                environment.get("ODEON_PROFILE").map(str::to_owned),
            ),
        };
        let profile = match (&path, profile) {
            (Some(_), Some(_)) => {
                let message = "ODEON_COMMAND_CONFIG and ODEON_PROFILE are both set; unset one";
                return Err(Failure::usage(message));
            }
            // The current profile's credentials must not go to another cluster by accident.
            (None, None) if !has_address => match Store::of(environment) {
                Ok(store) => store.current()?,
                Err(_) => None,
            },
            (_, profile) => profile,
        };
        let path = match &profile {
            Some(name) => Some(Store::of(environment)?.usable(name)?),
            None => path,
        };
        Ok(path.map(|path| Self { path, profile, is_option }))
    }
}

/// Reads a properties file without resolving its references.
pub(in crate::cli) fn read_properties(path: &Path) -> Result<ConfigMap, Failure> {
    parse_properties(&text_file::read(path)?)
        .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
}

/// The validated settings of a client command. It has no `Debug`, because it holds secrets.
#[derive(Clone)]
pub(in crate::cli) struct Settings {
    /// The properties, with their references resolved.
    pub(in crate::cli) properties: ConfigMap,
    /// The variable, option or file that each property comes from, unless it is a default.
    pub(in crate::cli) sources: BTreeMap<String, String>,
    pub(in crate::cli) profile: Option<String>,
    pub(in crate::cli) client: ClientConfig,
    service: Service,
}

impl Settings {
    /// The address of the service, unless the default applies.
    pub(in crate::cli) fn address(&self) -> Option<&str> {
        value(&self.properties, self.service.key())
    }

    /// The address of the cluster's schema registry, if it is set.
    pub(in crate::cli) fn registry_url(&self) -> Option<&str> {
        value(&self.properties, Service::Registry.key())
    }

    pub(in crate::cli) fn resolve(
        args: &ConfigFileArgs,
        service: Service,
        address: Option<&str>,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let address_variable = environment.get(service.variable());
        let file = File::select(args, address.or(address_variable).is_some(), environment)?;
        let origin = file.as_ref().map(|file| file.path.display().to_string());
        let origin = origin.unwrap_or_else(|| "the environment".to_owned());
        let invalid = |error: &dyn std::fmt::Display| Failure::usage(format!("{origin}: {error}"));
        let mut written = match &file {
            Some(file) => read_properties(&file.path)?,
            None => ConfigMap::new(),
        };
        let mut sources: BTreeMap<_, _> =
            written.keys().map(|key| (key.clone(), origin.clone())).collect();
        if !written.contains_key(PROVIDERS[0].0) {
            written.extend(PROVIDERS.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        let resolved = providers::resolve(&written).map_err(|error| invalid(&error))?;
        let mut properties = resolved.properties.clone();

        if environment.get("ODEON_USER").is_some() && environment.get("ODEON_PASSWORD").is_none() {
            return Err(Failure::usage("ODEON_USER is set, but ODEON_PASSWORD is not"));
        }
        let file_wins = file.as_ref().is_some_and(|file| file.is_option);
        let own_address = (service.variable(), service.key(), &[][..]);
        for (variable, key, synonyms) in VARIABLES.into_iter().chain([own_address]) {
            let mut keys = synonyms.iter().chain([&key]);
            let is_in_file = keys.any(|key| value(&properties, key).is_some());
            if let Some(text) = environment.get(variable).filter(|_| !(file_wins && is_in_file)) {
                properties.retain(|key, _| !synonyms.contains(&key.as_str()));
                properties.insert(key.to_owned(), text.to_owned());
                sources.insert(key.to_owned(), variable.to_owned());
                if variable == "ODEON_CA_FILE" {
                    properties.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
                }
            }
        }
        if let Some(address) = address {
            if address.trim().is_empty() {
                return Err(Failure::usage("the address is empty"));
            }
            properties.insert(service.key().to_owned(), address.to_owned());
            sources.insert(service.key().to_owned(), "the command line".to_owned());
        }
        let profile = file.and_then(|file| file.profile);
        let is_from = |key: &str, variable: &str| sources.get(key).is_some_and(|of| of == variable);
        // A file for Kafka's tools keeps Kafka's defaults.
        if profile.is_some()
            || is_from("sasl.password", "ODEON_PASSWORD")
            || is_from("ssl.truststore.location", "ODEON_CA_FILE")
        {
            complete_login(&mut properties);
        }
        let client_id = properties.entry("client.id".to_owned());
        client_id.or_insert_with(|| "odeon-cli".to_owned());
        if let Some(name) = &profile
            && value(&properties, service.key()).is_none()
        {
            let key = service.key();
            return Err(Failure::usage(format!("profile '{name}' has no {key}"))
                .hint(format!("Add it with `odeon profile set {name} --set {key}=ADDRESS`.")));
        }

        let key = Service::Kafka.key();
        remove_listener_names(&mut properties).map_err(|error| {
            Failure::usage(format!(
                "{}: {}",
                sources.get(key).unwrap_or(&origin),
                resolved.mask(&error)
            ))
        })?;
        let (client, mut ignored) = ClientConfig::from_properties(&properties)
            .map_err(|error| invalid(&resolved.mask(&error)))?;
        for used in [service, Service::Registry] {
            ignored.retain(|key| !is_used_for_http(key, value(&properties, used.key())));
        }
        if !ignored.is_empty() {
            tracing::warn!(file = %origin, keys = ?ignored, "ignoring properties that have no effect");
        }
        Ok(Self { properties, sources, profile, client, service })
    }
}

/// Removes prefixes such as `PLAINTEXT://` from the brokers' addresses, as Java's client does, and checks the rest.
/// A prefix that promises TLS or a login must agree with `security.protocol`.
fn remove_listener_names(properties: &mut ConfigMap) -> Result<(), String> {
    let key = Service::Kafka.key();
    let Some(servers) = value(properties, key) else { return Ok(()) };
    let protocol = value(properties, PROTOCOL).unwrap_or("PLAINTEXT");
    let mut addresses = Vec::new();
    for server in servers.split(',') {
        let (name, address) = server.trim().split_once("://").unwrap_or(("", server));
        match &*name.to_ascii_uppercase() {
            "HTTP" | "HTTPS" => {
                return Err("expected a Kafka listener's HOST:PORT, not an HTTP URL".into());
            }
            name @ ("SSL" | "SASL_SSL" | "SASL_PLAINTEXT")
                if !name.eq_ignore_ascii_case(protocol) =>
            {
                return Err(format!(
                    "the address starts with {name}://, but {PROTOCOL} is {protocol}; set it in a profile or with \
                     --command-config"
                ));
            }
            _ => addresses.push(address),
        }
    }
    let addresses = addresses.join(",");
    parse_addresses(&addresses).map_err(|error| error.to_string())?;
    properties.insert(key.to_owned(), addresses);
    Ok(())
}

fn value<'a>(properties: &'a ConfigMap, key: &str) -> Option<&'a str> {
    Some(properties.get(key)?.trim()).filter(|value| !value.is_empty())
}

/// Whether a key that the Kafka client ignores belongs to the HTTP clients. With an `https://` address they read the
/// `ssl.*` keys, whatever `security.protocol` says.
fn is_used_for_http(key: &str, address: Option<&str>) -> bool {
    let is_https = address.is_some_and(|address| address.starts_with("https://"));
    let is_address = [Service::Connect, Service::Console, Service::Registry]
        .iter()
        .any(|service| service.key() == key);
    is_address || (is_https && key.starts_with("ssl."))
}

/// Derives a missing protocol and mechanism. A password is sent without TLS only if the protocol says so.
fn complete_login(properties: &mut ConfigMap) {
    let has = |key| value(properties, key).is_some();
    let has_password = has("sasl.password");
    let protocol = match has_password || has("sasl.jaas.config") {
        true => Some("SASL_SSL"),
        false => has("ssl.truststore.location").then_some("SSL"),
    };
    let protocol = protocol.filter(|_| !has(PROTOCOL));
    let lacks_mechanism = has_password && !has("sasl.mechanism") && !has("sasl.mechanisms");
    if lacks_mechanism {
        properties.insert("sasl.mechanism".to_owned(), "SCRAM-SHA-512".to_owned());
    }
    properties.extend(protocol.map(|protocol| (PROTOCOL.to_owned(), protocol.to_owned())));
}

#[cfg(test)]
mod tests;
