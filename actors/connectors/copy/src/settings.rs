//! The configurations of a copy's two connectors.

use std::collections::BTreeMap;

use odeon_connect::{ConfigError, Properties};
use odeon_connect_cdc::copy::passes::MAX_RECORD_BYTES;
use odeon_connect_sql::capture;

use crate::names;

/// The most tables in one request for a pass, which keeps it within the size of a signal.
pub const MAX_REQUESTED: usize = 50;

const CONVERTER: &str = "ByteArrayConverter";
const CONVERTER_KEYS: [&str; 2] = ["key.converter", "value.converter"];

/// A database, and how to log in.
#[derive(Clone)]
pub struct Login {
    /// A JDBC URL.
    pub url: String,
    /// The user, unless the URL has one.
    pub user: Option<String>,
    /// The password, or a reference to a provider.
    pub password: Option<String>,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// What an operator chooses of a copy.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The copy's name.
    pub name: String,
    /// 16 random hex digits.
    pub id: String,
    /// The database to read.
    pub source: Login,
    /// The database to write.
    pub target: Login,
    /// The patterns of the tables. An empty list means all.
    pub tables: Vec<String>,
    /// How often each table is verified. Default: daily.
    pub verify_interval_ms: Option<u64>,
}

/// The names and the configurations of the source and the sink.
pub fn connectors(plan: &Plan) -> [(String, BTreeMap<String, String>); 2] {
    let text = |value: &str| Some(value.to_owned());
    let configuration = |class: &str,
                         login: &Login,
                         own: Vec<(&'static str, Option<String>)>|
     -> Properties {
        let common = [
            ("connector.class", text(class)),
            ("copy.name", text(&plan.name)),
            ("copy.id", text(&plan.id)),
            ("connection.url", text(&login.url)),
            ("connection.user", login.user.clone()),
            ("connection.password", login.password.clone()),
            ("verify.interval.ms", plan.verify_interval_ms.map(|interval| interval.to_string())),
        ];
        let all =
            common.into_iter().chain(CONVERTER_KEYS.map(|key| (key, text(CONVERTER)))).chain(own);
        all.filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    };
    let is_postgres = plan.target.url.to_ascii_lowercase().starts_with("jdbc:postgresql:");
    let source = vec![
        ("tables", (!plan.tables.is_empty()).then(|| plan.tables.join(","))),
        ("target.dialect", text(if is_postgres { "postgres" } else { "mysql" })),
        ("topic.creation.default.partitions", text("1")),
        ("topic.creation.default.replication.factor", text("-1")),
        ("topic.creation.default.cleanup.policy", text("delete")),
        // With a broker's shorter retention, every load could expire before the sink has read it.
        ("topic.creation.default.retention.ms", text("604800000")),
        ("topic.creation.default.retention.bytes", text("-1")),
        ("topic.creation.default.max.message.bytes", Some(MAX_RECORD_BYTES.to_string())),
        ("producer.override.max.request.size", Some(MAX_RECORD_BYTES.to_string())),
        ("producer.override.buffer.memory", Some(MAX_RECORD_BYTES.to_string())),
    ];
    let prefix = names::topic_prefix(&plan.name, &plan.id).replace('.', r"\.");
    let sink = vec![
        // The source's validation reports an invalid URL.
        ("source.namespace", capture::home(&plan.source.url).ok().map(|(_, home)| home)),
        ("source.tables", (!plan.tables.is_empty()).then(|| plan.tables.join(","))),
        ("topics.regex", Some(format!(r"{prefix}\.t\..+"))),
        ("consumer.override.metadata.max.age.ms", text("1000")),
    ];
    [
        (names::source_connector(&plan.name), configuration("CopySource", &plan.source, source)),
        (names::sink_connector(&plan.name), configuration("CopySink", &plan.target, sink)),
    ]
}

/// The default of `verify.interval.ms`, on which both connectors must agree.
pub(crate) fn one_day() -> u64 {
    86_400_000
}

/// Rejects the settings with which the worker would change, skip or repeat messages.
pub(crate) fn check_fixed(properties: &Properties) -> Result<(), ConfigError> {
    let value = |key: &str| properties.get(key).map_or("", |value| value.trim());
    if let Some(key) =
        CONVERTER_KEYS.into_iter().find(|key| value(key).rsplit('.').next() != Some(CONVERTER))
    {
        return Err(ConfigError::new(key, format!("a copy needs {key}={CONVERTER}")));
    }
    let allowed = [
        ("transforms", ""),
        ("errors.tolerance", "none"),
        ("consumer.override.isolation.level", "read_committed"),
    ];
    match allowed
        .into_iter()
        .find(|(key, only)| !value(key).is_empty() && !value(key).eq_ignore_ascii_case(only))
    {
        Some((key, _)) => {
            Err(ConfigError::new(key, format!("a copy would not be exact with {key}; remove it")))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_connector_has_only_its_own_password_and_rejects_inexact_settings() {
        let login = |url: &str, password: &str| Login {
            url: url.into(),
            user: None,
            password: Some(password.into()),
        };
        let [(_, source), (_, sink)] = connectors(&Plan {
            name: "n".into(),
            id: "0123456789abcdef".into(),
            source: login("jdbc:mysql://a/shop", "first"),
            target: login("jdbc:postgresql://b/copy", "second"),
            tables: Vec::new(),
            verify_interval_ms: None,
        });
        assert_eq!([&source["target.dialect"], &sink["source.namespace"]], ["postgres", "shop"]);
        assert!(
            !format!("{source:?}").contains("second") && !format!("{sink:?}").contains("first")
        );
        assert!(check_fixed(&source).is_ok() && check_fixed(&sink).is_ok());
        for (key, value) in
            [("transforms", "t"), ("errors.tolerance", "ALL"), ("value.converter", "JsonConverter")]
        {
            let mut changed = sink.clone();
            changed.insert(key.into(), value.into());
            assert_eq!(check_fixed(&changed).unwrap_err().key, key);
        }
    }
}
