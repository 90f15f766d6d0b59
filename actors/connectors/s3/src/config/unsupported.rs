//! The keys of Confluent's sink that this one does not implement.

use odeon_connect::{ConfigError, Properties};

use super::simple_name;

const STATIC_KEYS: &str =
    "set aws.access.key.id and aws.secret.access.key, or use the worker's credentials";
const NO_PROXY: &str = "the sink connects to the store directly";

/// Each key, the values that change nothing, and what the sink does instead.
const KEYS: &[(&str, &[&str], &str)] = &[
    (
        "schema.compatibility",
        &["NONE"],
        "records are not projected; a new schema starts a new object",
    ),
    ("directory.delim", &["/"], "directories are separated by /"),
    (
        "enable.conditional.writes",
        &["true"],
        "the sink never overwrites an object",
    ),
    (
        "s3.schema.partition.affix.type",
        &["NONE"],
        "paths do not contain schema names",
    ),
    (
        "s3.wan.mode",
        &["false"],
        "set store.url to the accelerated endpoint",
    ),
    (
        "s3.sse.customer.key",
        &[],
        "use s3.ssea.name, or the bucket's default encryption",
    ),
    ("s3.proxy.url", &[], NO_PROXY),
    ("s3.proxy.user", &[], NO_PROXY),
    ("s3.proxy.password", &[], NO_PROXY),
    (
        "s3.credentials.provider.class",
        &[
            "com.amazonaws.auth.DefaultAWSCredentialsProviderChain",
            "software.amazon.awssdk.auth.credentials.DefaultCredentialsProvider",
        ],
        STATIC_KEYS,
    ),
    ("s3.credentials.provider.sts.role.arn", &[], STATIC_KEYS),
    (
        "s3.object.tagging.key.value.pairs",
        &[],
        "objects have only the tags of s3.object.tagging",
    ),
    (
        "s3.object.behavior.on.tagging.error",
        &["fail"],
        "an object is created with its tags or not at all",
    ),
    (
        "s3.send.digest",
        &["false"],
        "the signature of every request covers a SHA-256 digest of its body",
    ),
    (
        "report.null.values.to.dlq",
        &["false"],
        "ignored tombstones are counted, not sent to the dead letter queue",
    ),
    (
        "partitioner.max.open.files",
        &["-1"],
        "open objects are limited by s3.spool.max.bytes",
    ),
    ("mode", &["GENERIC"], "the sink writes no backup metadata"),
    (
        "hive.integration",
        &["false"],
        "the sink does not update a Hive metastore",
    ),
    (
        "csfle.enabled",
        &["false"],
        "the sink does not decrypt fields",
    ),
];

/// The error does not quote the value, because some of them are secrets.
pub(super) fn check(properties: &Properties) -> Result<(), ConfigError> {
    for (key, neutral, instead) in KEYS {
        let value = properties
            .get(*key)
            .map_or("", |value| simple_name(value.trim()));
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
