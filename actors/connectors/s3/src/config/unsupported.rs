//! The keys of Confluent's sink that this one does not implement.

use odeon_connect::{ConfigError, Properties};

use super::simple_name;

/// Each key, the values that change nothing, and what the sink does instead.
const KEYS: &[(&str, &[&str], &str)] = &[
    (
        "schema.compatibility",
        &["NONE"],
        "records are not projected; a new schema starts a new object",
    ),
    ("directory.delim", &["/"], "directories are separated by /"),
    ("enable.conditional.writes", &["true"], "the sink never overwrites an object"),
    ("s3.schema.partition.affix.type", &["NONE"], "paths do not contain schema names"),
    ("s3.wan.mode", &["false"], "the sink does not select an accelerated endpoint"),
    ("s3.sse.customer.key", &[], "the sink does not send encryption keys"),
    (
        "s3.credentials.provider.aws.access.key.id",
        &[],
        "set aws.access.key.id and aws.secret.access.key",
    ),
    ("s3.object.tagging.key.value.pairs", &[], "objects have only the tags of s3.object.tagging"),
    ("partitioner.max.open.files", &["-1"], "open objects are limited by s3.spool.max.bytes"),
    ("mode", &["GENERIC"], "the sink writes no backup metadata"),
    ("hive.integration", &["false"], "the sink does not update a Hive metastore"),
    ("csfle.enabled", &["false"], "the sink does not decrypt fields"),
];

/// The error does not quote the value, because some of them are secrets.
pub(super) fn check(properties: &Properties) -> Result<(), ConfigError> {
    for (key, neutral, instead) in KEYS {
        let value = properties.get(*key).map_or("", |value| simple_name(value.trim()));
        if value.is_empty() || neutral.iter().any(|it| it.eq_ignore_ascii_case(value)) {
            continue;
        }
        let message = match neutral.first() {
            Some(only) => format!("{key} supports only the value {only}: {instead}"),
            None => format!("{key} is not supported: {instead}"),
        };
        return Err(ConfigError::new(*key, message));
    }
    Ok(())
}
