//! Keeping passwords out of logs, task statuses and the CLI.

use odeon_connect_data::{ConfigKey, KeyType, Properties};

/// What stands in for a secret, as in Kafka.
pub(crate) const HIDDEN: &str = "[hidden]";

/// Words that mark a key as secret even if no plugin declares it so.
const SECRET_WORDS: [&str; 10] = [
    "password",
    "passphrase",
    "secret",
    "token",
    "credential",
    "jaas",
    "api.key",
    "private.key",
    "keystore.key",
    "auth.user.info",
];

/// Whether a value must not be shown. A reference to a config provider is not secret itself.
pub(crate) fn is_secret(key: &str, value: &str, keys: &[ConfigKey]) -> bool {
    let is_reference = value.starts_with("${") && value.find('}') == Some(value.len() - 1);
    let lower = key.to_lowercase().replace('_', ".");
    // A map of passwords has the key `NAME.*`.
    let declares =
        |known: &ConfigKey| known.is_named(key) || known.name.ends_with(".*") && known.covers(key);
    !is_reference
        && (keys
            .iter()
            .any(|known| known.kind == KeyType::Password && declares(known))
            || SECRET_WORDS.iter().any(|word| lower.contains(word))
            || lower.ends_with("registry.url") && value.contains('@')
            || embedded_password(value).is_some())
}

/// The password in a URL or connection string.
fn embedded_password(value: &str) -> Option<&str> {
    let in_url = || {
        let authority = value.split_once("://")?.1.split('/').next()?;
        Some(authority.rsplit_once('@')?.0.split_once(':')?.1)
    };
    let in_parameter = || {
        let start = value.to_ascii_lowercase().find("password=")? + "password=".len();
        let rest = value[start..].trim_start_matches(['"', '\'']);
        rest.split(['&', ';', ' ', '"', '\'']).next()
    };
    in_url().or_else(in_parameter)
}

/// The secret values of one connector.
#[derive(Clone, Default)]
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    /// The secret values among `properties`, and everything that config providers `resolved`.
    pub(crate) fn new(properties: &Properties, keys: &[ConfigKey], resolved: Vec<String>) -> Self {
        let mut secrets = resolved;
        for (key, value) in properties {
            if is_secret(key, value, keys) {
                secrets.push(value.clone());
                secrets.extend(embedded_password(value).map(str::to_owned));
            }
        }
        let mut secrets: Vec<_> = secrets.iter().map(|one| one.trim().to_owned()).collect();
        secrets.retain(|secret| !secret.is_empty());
        // The longest first, so that a secret that contains another is hidden whole.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self(secrets)
    }

    pub(crate) fn mask(&self, text: &str) -> String {
        let (mut masked, mut rest) = (String::with_capacity(text.len()), text);
        while let Some(next) = rest.chars().next() {
            let secret = self
                .0
                .iter()
                .find(|secret| rest.starts_with(secret.as_str()));
            match secret {
                Some(_) => masked.push_str(HIDDEN),
                None => masked.push(next),
            }
            rest = &rest[secret.map_or(next.len_utf8(), String::len)..];
        }
        masked
    }
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secrets")
    }
}

#[test]
fn the_logins_of_a_schema_registry_are_secret() {
    assert!(is_secret("key.converter.basic.auth.user.info", "u:p", &[]));
    assert!(is_secret(
        "key.converter.schema.registry.url",
        "http://a,http://u:p/q@b",
        &[]
    ));
}
