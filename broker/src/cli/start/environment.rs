//! Broker settings from environment variables, named as in the `apache/kafka` container image.

use std::collections::BTreeMap;
use std::path::Path;

use odeon_model::config::{ConfigMap, find_broker_or_listener, nearest_broker_key};
use odeon_model::parse_properties;

use crate::cli::{Failure, text_file};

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
    (
        "KAFKA_SSL_TRUSTSTORE_CREDENTIALS",
        "ssl.truststore.password",
    ),
];
/// The prefixes of settings that are not in the registry.
const OPEN_PREFIXES: [&str; 2] = ["config.providers.", "odeon.connect."];
const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";
const JAAS_FILE: &str = "odeon.sasl.jaas.file";

/// What the environment says about a node.
#[derive(Debug, Default)]
pub(super) struct Environment {
    pub(super) settings: ConfigMap,
    /// The variable that each setting came from.
    sources: BTreeMap<String, String>,
    /// The `KAFKA_*` variables that name no broker setting.
    ignored: Vec<String>,
}

impl Environment {
    /// Reads the variables of this process.
    pub(super) fn of_process() -> Result<Self, Failure> {
        let mut variables = BTreeMap::new();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            if name.starts_with("KAFKA_") || name == "CLUSTER_ID" {
                let value = text_file::decode(value.as_encoded_bytes());
                variables.insert(name, value);
            }
        }
        Self::new(variables)
    }

    pub(super) fn new(mut variables: BTreeMap<String, String>) -> Result<Self, Failure> {
        let mut environment = Self::default();
        let derived = derived(&mut variables)?;
        for (variable, value) in variables {
            let Some(key) = variable.strip_prefix("KAFKA_").map(key_of) else {
                continue;
            };
            if find_broker_or_listener(&key).is_some()
                || OPEN_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
            {
                let value = unescaped(&variable, value)?;
                environment.set(&variable, &key, value);
            } else {
                environment.ignored.push(variable);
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

    /// Logs which variables are in force in `properties`, and which are not. Values may be secrets and are not
    /// logged.
    pub(super) fn report(&self, properties: &ConfigMap) {
        let (mut used, mut overridden) = (Vec::new(), Vec::new());
        for (key, variable) in &self.sources {
            // A standalone node adds its controller to the listeners and to the protocol map.
            let is_used =
                properties
                    .get(key)
                    .zip(self.settings.get(key))
                    .is_some_and(|(now, set)| {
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
        self.ignored.iter().map(describe).collect()
    }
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
    let mut options = variables
        .get("KAFKA_OPTS")
        .into_iter()
        .flat_map(|text| text.split_whitespace());
    let jaas = options.find_map(|option| option.strip_prefix(JAAS_OPTION));
    if let Some(file) = jaas
        && !variables.contains_key(&variable_of(JAAS_FILE))
    {
        // With two equals signs, Java reads no other JAAS file.
        let file = file.trim_start_matches('=').trim_matches(['"', '\'']);
        derived.push(("KAFKA_OPTS", JAAS_FILE, file.to_owned()));
        variables.remove("KAFKA_OPTS");
    }
    let uses_tls = ["KAFKA_ADVERTISED_LISTENERS", "KAFKA_LISTENERS"]
        .iter()
        .any(|name| {
            let listeners = variables.get(*name);
            listeners.is_some_and(|listeners| listeners.to_uppercase().contains("SSL://"))
        });
    let mut take = |variable: &str| {
        variables
            .remove(variable)
            .filter(|value| !value.trim().is_empty())
    };
    if let Some(id) = take("CLUSTER_ID") {
        derived.push(("CLUSTER_ID", "odeon.cluster.id", id.trim().to_owned()));
    }
    for (variable, key) in STORES {
        if let Some(name) = take(variable) {
            let path = Path::new(SECRETS).join(name.trim());
            derived.push((variable, key, path.to_string_lossy().into_owned()));
        }
    }
    for (variable, key) in PASSWORDS {
        let Some(name) = take(variable) else { continue };
        match text_file::read(&Path::new(SECRETS).join(name.trim())) {
            Ok(text) => derived.push((
                variable,
                key,
                text.trim_end_matches(['\r', '\n']).to_owned(),
            )),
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
    fn a_password_is_read_from_its_file() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"se\\cret\r\n").unwrap();
        let found = environment(&format!(
            "KAFKA_SSL_KEY_CREDENTIALS={}",
            file.path().display()
        ));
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
