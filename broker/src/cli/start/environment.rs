//! Broker settings from environment variables, named as in the `apache/kafka` or the Bitnami container image.

use std::collections::BTreeMap;
use std::path::Path;

use odeon_model::config::{BrokerConfig, ConfigMap, find_broker_or_listener, nearest_broker_key};
use odeon_model::parse_properties;

use super::companions::Companion;
use crate::cli::{Failure, text_file};

mod conventions;
mod leftovers;

/// Where the image looks for the stores and password files that variables name.
const SECRETS: &str = "/etc/kafka/secrets";
/// The image's variables that name a store in [`SECRETS`], and the setting that takes its path.
const STORES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
/// The image's variables that name a password file in [`SECRETS`], and the setting that takes its content.
const PASSWORDS: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];
/// The prefixes of settings that are not in the registry.
const OPEN_PREFIXES: [&str; 2] = ["config.providers.", "odeon.connect."];
/// Bitnami's image takes every variable with this prefix as a setting.
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";
const JAAS_FILE: &str = "odeon.sasl.jaas.file";
/// The variables without the prefix `KAFKA_` that an image reads.
const UNPREFIXED: [&str; 7] = [
    "ALLOW_PLAINTEXT_LISTENER",
    "BROKER_ID_COMMAND",
    "CLUSTER_ID",
    "CUSTOM_INIT_SCRIPT",
    "HOSTNAME_COMMAND",
    "ODEON_IMAGE",
    "RACK_COMMAND",
];

/// A node's settings from environment variables.
#[derive(Debug, Clone, Default)]
pub(super) struct Environment {
    pub(super) settings: ConfigMap,
    /// The variable that each setting came from.
    sources: BTreeMap<String, String>,
    /// The variables that name no broker setting, with their values.
    ignored: BTreeMap<String, String>,
    /// Whether the process runs in Odeon's container image.
    pub(super) is_image: bool,
    /// A service other than a broker that the variables configure.
    pub(super) companion: Option<Companion>,
}

impl Environment {
    /// Reads the variables of this process.
    pub(super) fn of_process() -> Result<Self, Failure> {
        let mut variables = BTreeMap::new();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            if name.starts_with("KAFKA_")
                || UNPREFIXED.contains(&name.as_str())
                || Companion::of(&name).is_some()
            {
                let value = text_file::decode(value.as_encoded_bytes());
                variables.insert(name, value);
            }
        }
        Self::new(variables)
    }

    pub(super) fn new(mut variables: BTreeMap<String, String>) -> Result<Self, Failure> {
        let mut environment = Self {
            is_image: variables.remove("ODEON_IMAGE").is_some_and(|value| value == "true"),
            ..Self::default()
        };
        if environment.is_image {
            // The image sets it, for scripts that look for Kafka's tools.
            variables.remove("KAFKA_HOME");
        }
        let derived = derived(&mut variables)?;
        for (variable, value) in variables {
            check_honoured(&variable, &value)?;
            if let Some(companion) = Companion::of(&variable) {
                if !value.trim().is_empty() {
                    environment.companion.get_or_insert(companion);
                }
                continue;
            }
            let bitnami = variable.strip_prefix(BITNAMI_PREFIX);
            let Some(key) = bitnami.or(variable.strip_prefix("KAFKA_")).map(key_of) else {
                environment.ignored.insert(variable, value);
                continue;
            };
            if bitnami.is_some()
                || find_broker_or_listener(&key).is_some()
                || OPEN_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
            {
                let mut value = unescaped(&variable, value)?;
                if matches!(key.as_str(), "listeners" | "advertised.listeners") {
                    // Testcontainers for .NET ends the list with a comma.
                    value.truncate(value.trim_end_matches(',').len());
                }
                if let Some(other) = environment.variable(&key)
                    && environment.settings.get(&key) != Some(&value)
                {
                    return Err(Failure::usage(format!(
                        "{other} and {variable} give {key} different values"
                    )));
                }
                environment.set(&variable, &key, value);
            } else {
                environment.ignored.insert(variable, value);
            }
        }
        for (variable, key, value) in derived {
            environment.set(variable, key, value);
        }
        Ok(environment)
    }

    fn set(&mut self, variable: &str, key: &str, value: String) {
        self.settings.insert(key.to_owned(), value);
        self.sources.insert(key.to_owned(), variable.to_owned());
    }

    /// Returns the variable that set a key.
    pub(super) fn variable(&self, key: &str) -> Option<&str> {
        self.sources.get(key).map(String::as_str)
    }

    /// Whether a variable sets a broker's id or listeners.
    pub(super) fn describes_broker(&self) -> bool {
        let keys = ["advertised.listeners", "broker.id", "listeners", "node.id"];
        keys.iter().any(|key| self.sources.contains_key(*key))
    }

    /// Rejects an open node that Bitnami's variables meant to have logins.
    pub(super) fn check_sasl(&self, config: &BrokerConfig) -> Result<(), Failure> {
        let uses_sasl = config.network.listeners.iter().any(|one| one.protocol.uses_sasl());
        for (key, value) in &self.settings {
            let asks = key.contains("sasl.") && !value.trim().is_empty()
                || key.ends_with("listeners") && value.contains("SASL_");
            let variable = self.variable(key).filter(|name| name.starts_with(BITNAMI_PREFIX));
            if let Some(variable) = variable
                && asks
                && !uses_sasl
            {
                let failure =
                    Failure::usage(format!("{variable} asks for SASL, but no listener uses it"));
                return Err(
                    failure.hint("Give a listener the protocol SASL_SSL, or remove the variable.")
                );
            }
        }
        Ok(())
    }

    /// Logs which variables are in force in `properties`, and which are not. Values may be secrets and are not
    /// logged.
    pub(super) fn report(&self, properties: &ConfigMap) {
        let (mut used, mut overridden) = (Vec::new(), Vec::new());
        for (key, variable) in &self.sources {
            // A standalone node adds its controller to the listeners and to the protocol map.
            let is_used =
                properties.get(key).zip(self.settings.get(key)).is_some_and(|(now, set)| {
                    now == set || now.starts_with(&format!("{set},CONTROLLER:"))
                });
            match is_used {
                true => used.push(variable.as_str()),
                false => overridden.push(variable.as_str()),
            }
        }
        if !used.is_empty() {
            tracing::info!("using settings from the environment: {}", used.join(", "));
        }
        if !overridden.is_empty() {
            let variables = overridden.join(", ");
            tracing::warn!("the command line overrides these environment variables: {variables}");
        }
        if !self.ignored.is_empty() {
            let variables = self.ignored_with_suggestions().join(", ");
            tracing::warn!(
                "ignoring environment variables that name no broker setting: {variables}"
            );
        }
    }

    fn ignored_with_suggestions(&self) -> Vec<String> {
        let describe = |variable: &String| {
            let key = key_of(variable.strip_prefix("KAFKA_").unwrap_or(variable));
            match nearest_broker_key(&key) {
                Some(nearest) => format!("{variable} (did you mean {}?)", variable_of(&nearest)),
                None => variable.clone(),
            }
        };
        self.ignored.keys().map(describe).collect()
    }
}

/// Rejects the variables from which the scripts of Bitnami's image derive security settings.
fn check_honoured(variable: &str, value: &str) -> Result<(), Failure> {
    let instead = match variable.strip_suffix("_FILE").unwrap_or(variable) {
        _ if value.trim().is_empty() => return Ok(()),
        "KAFKA_CLIENT_USERS" | "KAFKA_CLIENT_PASSWORDS" => {
            "KAFKA_ODEON_SASL_ADD_SCRAM='SCRAM-SHA-256=[name=NAME,password=PASSWORD]' or \
             KAFKA_LISTENER_NAME_<LISTENER>_PLAIN_SASL_JAAS_CONFIG if a listener uses SASL"
        }
        "KAFKA_INTER_BROKER_PASSWORD" | "KAFKA_CONTROLLER_PASSWORD" => "KAFKA_ODEON_CLUSTER_SECRET",
        name if name.starts_with("KAFKA_TLS_")
            && name.ends_with("_AUTH")
            && value.trim() != "none" =>
        {
            "KAFKA_LISTENER_NAME_<LISTENER>_SSL_CLIENT_AUTH"
        }
        _ => return Ok(()),
    };
    let message =
        format!("{variable} is a security setting of Bitnami's image that Odeon cannot honour");
    Err(Failure::usage(message).hint(format!("Remove it, and set {instead}.")))
}

/// One underscore is a dot, two are an underscore, and three are a hyphen.
fn key_of(name: &str) -> String {
    let dotted = name.to_lowercase().replace('_', ".");
    dotted.replace("...", "-").replace("..", "_")
}

fn variable_of(key: &str) -> String {
    let name = key.replace('_', "__").replace('-', "___").replace('.', "_");
    format!("KAFKA_{}", name.to_uppercase())
}

/// The image writes each value into a properties file, so its escapes are that format's. A value of several
/// lines, such as a PEM key, would not survive that and is taken as it is.
fn unescaped(variable: &str, value: String) -> Result<String, Failure> {
    if value.trim_end().contains('\n') {
        return Ok(value);
    }
    let entries = parse_properties(&format!("key={value}"))
        .map_err(|error| Failure::usage(format!("{variable}: {}", error.reason)))?;
    Ok(entries.get("key").cloned().unwrap_or_default())
}

/// Takes out the variables that are not named after their setting. Returns variable, setting and value.
fn derived(
    variables: &mut BTreeMap<String, String>,
) -> Result<Vec<(&'static str, &'static str, String)>, Failure> {
    let mut derived = Vec::new();
    let mut options =
        variables.get("KAFKA_OPTS").into_iter().flat_map(|text| text.split_whitespace());
    let jaas = options.find_map(|option| option.strip_prefix(JAAS_OPTION));
    if let Some(file) = jaas
        && !variables.contains_key(&variable_of(JAAS_FILE))
    {
        // With two equals signs, Java reads no other JAAS file.
        let file = file.trim_start_matches('=').trim_matches(['"', '\'']);
        derived.push(("KAFKA_OPTS", JAAS_FILE, file.to_owned()));
        variables.remove("KAFKA_OPTS");
    }
    let uses_tls = ["KAFKA_ADVERTISED_LISTENERS", "KAFKA_LISTENERS"].iter().any(|name| {
        let listeners = variables.get(*name);
        listeners.is_some_and(|listeners| listeners.to_uppercase().contains("SSL://"))
    });
    let mut take =
        |variable: &str| variables.remove(variable).filter(|value| !value.trim().is_empty());
    let ids = ["KAFKA_KRAFT_CLUSTER_ID", "CLUSTER_ID"]
        .map(|name| Some((name, take(name)?.trim().to_owned())));
    if let [Some((first, one)), Some((second, other))] = &ids
        && one != other
    {
        return Err(Failure::usage(format!("{first} and {second} differ")));
    }
    derived.extend(ids.into_iter().flatten().map(|(name, id)| (name, "odeon.cluster.id", id)));
    for (variable, key) in STORES {
        if let Some(name) = take(variable) {
            let path = Path::new(SECRETS).join(name.trim());
            derived.push((variable, key, path.to_string_lossy().into_owned()));
        }
    }
    for (variable, key) in PASSWORDS {
        let Some(name) = take(variable) else { continue };
        match text_file::read(&Path::new(SECRETS).join(name.trim())) {
            Ok(text) => {
                derived.push((variable, key, text.trim_end_matches(['\r', '\n']).to_owned()))
            }
            Err(failure) if uses_tls => return Err(failure.prefix(variable)),
            // If a listener of another name needs the password, it fails to open its store.
            Err(failure) => tracing::warn!("ignoring {variable}: {failure}"),
        }
    }
    Ok(derived)
}

#[cfg(test)]
pub(super) mod tests {
    use std::io::Write;

    use super::*;

    /// The environment with these `NAME=value` lines.
    pub(in crate::cli::start) fn environment(lines: &str) -> Environment {
        let pairs = lines.lines().filter_map(|line| line.trim().split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Environment::new(pairs.collect()).unwrap()
    }

    #[test]
    fn names_and_values_are_translated_as_in_kafkas_image() {
        let found = environment(
            r"KAFKA_LISTENER_NAME_A__B___C_SSL_KEYSTORE_KEY=one\ntwo
              KAFKA_SSL_KEYSTORE_FILENAME=node.jks
              KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM=
              KAFKA_CONFIG_PROVIDERS_ENV_CLASS=EnvVarConfigProvider
              KAFKA_OPTS=-Xmx1G -Djava.security.auth.login.config=/etc/jaas.conf
              CLUSTER_ID=4L6g3nShT-eMCtK--X86sw",
        );
        let expected = [
            ("config.providers.env.class", "EnvVarConfigProvider"),
            ("listener.name.a_b-c.ssl.keystore.key", "one\ntwo"),
            ("odeon.cluster.id", "4L6g3nShT-eMCtK--X86sw"),
            ("odeon.sasl.jaas.file", "/etc/jaas.conf"),
            ("ssl.endpoint.identification.algorithm", ""),
            ("ssl.keystore.location", "/etc/kafka/secrets/node.jks"),
        ];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(found.settings, ConfigMap::from(expected));
    }

    #[test]
    fn bitnamis_settings_apply_as_if_they_were_in_a_file() {
        let found = environment("KAFKA_CFG_LISTENERS=SASL_SSL://:9092\nKAFKA_CFG_SASL_MISSPELT=x");
        let expected = parse_properties("listeners=SASL_SSL://:9092\nsasl.misspelt=x");
        assert_eq!(found.settings, expected.unwrap());
    }

    #[test]
    fn bitnamis_sasl_settings_are_rejected_on_a_node_without_sasl() {
        let address = odeon_client::parse_address("127.0.0.1").unwrap();
        let properties = crate::default_properties(&address, "data");
        let (open, _) = BrokerConfig::from_properties(&properties).unwrap();
        for (line, is_allowed) in [
            ("KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN", false),
            ("KAFKA_CFG_LISTENERS=SASL_SSL://:9092", false),
            ("KAFKA_CFG_NUM_PARTITIONS=3", true),
        ] {
            assert_eq!(environment(line).check_sasl(&open).is_ok(), is_allowed, "{line}");
        }
    }

    #[test]
    fn a_conflict_or_a_security_variable_of_bitnamis_scripts_is_rejected_without_its_value() {
        for name in [
            "KAFKA_LISTENERS",
            "KAFKA_CLIENT_USERS",
            "KAFKA_CLIENT_PASSWORDS_FILE",
            "KAFKA_CONTROLLER_PASSWORD",
            "KAFKA_TLS_CLIENT_AUTH",
            "KAFKA_TLS_EXTERNAL_CLIENT_AUTH",
        ] {
            let variables = [("KAFKA_CFG_LISTENERS", "SSL://:9092"), (name, "hunter2")];
            let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let message = Environment::new(variables.into()).unwrap_err().to_string();
            assert!(message.contains(name) && !message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn a_password_is_read_from_its_file() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"se\\cret\r\n").unwrap();
        let found = environment(&format!("KAFKA_SSL_KEY_CREDENTIALS={}", file.path().display()));
        assert_eq!(found.settings["ssl.key.password"], "se\\cret");
    }

    #[test]
    fn variables_that_name_no_broker_setting_set_nothing() {
        let found = environment(
            r"KAFKA_HEAP_OPTS=-Xmx1G
              KAFKA_PORT=tcp://10.0.0.1:9092
              KAFKA_SSL_CA_LOCATION=C:\users\ca.pem
              KAFKA_NUM_PARTITION=3
              CLUSTER_ID=",
        );
        assert_eq!(found.settings, ConfigMap::new());
        let expected = [
            "KAFKA_HEAP_OPTS",
            "KAFKA_NUM_PARTITION (did you mean KAFKA_NUM_PARTITIONS?)",
            "KAFKA_PORT",
            "KAFKA_SSL_CA_LOCATION",
        ];
        assert_eq!(found.ignored_with_suggestions(), expected);
    }
}
