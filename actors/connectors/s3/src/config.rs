//! The sink's keys, and those of Confluent's sink that it does not implement.

#[cfg(test)]
pub(crate) mod tests;

use jiff::tz::TimeZone;
use odeon_connect::{ConfigError, Password, Properties};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Writes records to objects in Amazon S3 or a compatible store.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct S3Config {
    /// The bucket, which must exist.
    pub(crate) s3_bucket_name: String,
    /// The bucket's region.
    #[serde(default = "region")]
    pub(crate) s3_region: String,
    /// The `http://` or `https://` endpoint of a store other than Amazon S3.
    #[serde(default)]
    pub(crate) store_url: String,
    /// Whether the bucket is named in the path of a request. Otherwise it is named in the host.
    #[serde(default = "enabled")]
    pub(crate) s3_path_style_access_enabled: bool,
    /// The access key. Without it the sink uses the credentials of the worker's machine, if the worker allows that.
    #[serde(default)]
    pub(crate) aws_access_key_id: String,
    /// The secret of the access key.
    pub(crate) aws_secret_access_key: Option<Password>,
    /// The session token of temporary keys.
    pub(crate) aws_session_token: Option<Password>,
    /// A PEM, PKCS#12 or JKS file with the certificates to trust, instead of the system's.
    #[serde(default)]
    pub(crate) s3_ssl_truststore_location: String,
    /// The password of the trust store.
    pub(crate) s3_ssl_truststore_password: Option<Password>,
    /// An HTTP proxy for all requests to the store and to STS, as `http[s]://HOST[:PORT]`.
    #[serde(default)]
    pub(crate) s3_proxy_url: String,
    /// The user for Basic authentication at the proxy.
    #[serde(default)]
    pub(crate) s3_proxy_user: String,
    /// The password of the proxy's user.
    pub(crate) s3_proxy_password: Option<Password>,
    /// `AwsAssumeRoleCredentialsProvider`, which requires a role, or the default provider of an AWS SDK.
    #[serde(default)]
    pub(crate) s3_credentials_provider_class: String,
    /// A role to assume with the access key, or with the credentials of the worker's machine.
    #[serde(default)]
    pub(crate) s3_credentials_provider_sts_role_arn: String,
    /// The name of the role's session.
    #[serde(default = "session_name")]
    pub(crate) s3_credentials_provider_sts_role_session_name: String,
    /// The external id that the role's trust policy requires.
    #[serde(default)]
    pub(crate) s3_credentials_provider_sts_role_external_id: String,
    /// The region of STS. The default is `s3.region`.
    #[serde(default)]
    pub(crate) s3_credentials_provider_sts_region: String,
    /// The endpoint of STS. The default is Amazon's for the region, or `store.url` if that is not at Amazon.
    #[serde(default)]
    pub(crate) s3_credentials_provider_sts_endpoint: String,

    /// The format of values: `JsonFormat`, `AvroFormat`, `ByteArrayFormat` or `ParquetFormat`, with or without the Java
    /// package.
    pub(crate) format_class: String,
    /// The compression of JSON and byte objects.
    #[serde(default)]
    pub(crate) s3_compression_type: Compression,
    /// The gzip level. -1 is level 6.
    #[serde(default = "unset")]
    #[schemars(range(min = -1, max = 9))]
    pub(crate) s3_compression_level: i64,
    /// How `JsonFormat` writes decimals: the unscaled value in base64, or a JSON number.
    #[serde(default)]
    pub(crate) json_decimal_format: DecimalFormat,
    /// The ending of the objects of `ByteArrayFormat`.
    #[serde(default = "byte_extension")]
    pub(crate) format_bytearray_extension: String,
    /// What `ByteArrayFormat` writes after each record, with Java's escapes such as `\t` and `\u0000`.
    #[serde(default = "newline")]
    pub(crate) format_bytearray_separator: String,
    /// The compression within Avro objects.
    #[serde(default)]
    pub(crate) avro_codec: AvroCodec,
    /// Whether the schemas of Avro objects keep Connect's names, versions and parameters as properties.
    #[serde(default = "enabled")]
    pub(crate) connect_meta_data: bool,
    /// Whether enums stay enums in Avro objects. Otherwise they become strings.
    #[serde(default = "enabled")]
    pub(crate) enhanced_avro_schema_support: bool,
    /// Whether the characters of names that Avro does not allow are replaced in Avro objects.
    #[serde(default)]
    pub(crate) scrub_invalid_names: bool,
    /// The compression within Parquet objects.
    #[serde(default)]
    #[cfg_attr(not(feature = "parquet"), expect(dead_code))]
    pub(crate) parquet_codec: ParquetCodec,
    /// Whether each object has a second one with the keys of its records, in the same order.
    #[serde(default)]
    pub(crate) store_kafka_keys: bool,
    /// The format of keys, as in `format.class`. It is required with `store.kafka.keys`.
    #[serde(default)]
    pub(crate) keys_format_class: String,
    /// Whether each object has a second one with the headers of its records, in the same order.
    #[serde(default)]
    pub(crate) store_kafka_headers: bool,
    /// The format of headers, which must be `JsonFormat`. It is required with `store.kafka.headers`.
    #[serde(default)]
    pub(crate) headers_format_class: String,
    /// What a tombstone does: fail the task, nothing, or have its key written, which needs `store.kafka.keys`.
    #[serde(default)]
    pub(crate) behavior_on_null_values: OnNull,
    /// Whether ignored tombstones go to the dead letter queue, if there is one.
    #[serde(default)]
    pub(crate) report_null_values_to_dlq: bool,
    /// The directory of tombstones, in place of the partitioner's.
    #[serde(default = "tombstone")]
    pub(crate) tombstone_encoded_partition: String,

    /// The number of records of a Kafka partition after which its objects are written.
    #[schemars(range(min = 1))]
    pub(crate) flush_size: u32,
    /// Objects are written this long after their first record arrived, or when the timestamps of a time-based
    /// partitioner have advanced this far. -1 turns that off.
    #[serde(default = "unset")]
    #[schemars(range(min = -1))]
    pub(crate) rotate_interval_ms: i64,
    /// Objects are written at multiples of this interval after midnight in `timezone`. -1 turns that off.
    #[serde(default = "unset")]
    #[schemars(range(min = -1))]
    pub(crate) rotate_schedule_interval_ms: i64,
    /// The most bytes that a task keeps in its temporary file, before compression. At the limit, the partition with
    /// the most bytes is written early.
    #[serde(default = "spool_bytes")]
    #[schemars(range(min = 1_048_576, max = 34_359_738_368_u64))]
    pub(crate) s3_spool_max_bytes: u64,

    /// The prefix of all objects. It may be empty.
    #[serde(default = "topics")]
    pub(crate) topics_dir: String,
    /// The separator of topic, partition and offset in an object's name.
    #[serde(default = "plus")]
    pub(crate) file_delim: String,
    /// The least number of digits of the offset in an object's name.
    #[serde(default = "pad_width")]
    #[schemars(range(max = 20))]
    pub(crate) filename_offset_zero_pad_width: u8,
    /// What chooses a record's directory: `DefaultPartitioner`, `FieldPartitioner`, `TimeBasedPartitioner`,
    /// `HourlyPartitioner` or `DailyPartitioner`, with or without the Java package.
    #[serde(default = "partitioner")]
    pub(crate) partitioner_class: String,
    /// The fields of the value that `FieldPartitioner` uses. A dot leads into a nested field.
    #[serde(default)]
    pub(crate) partition_field_name: Vec<String>,
    /// The directory of `TimeBasedPartitioner` as a Joda-Time pattern, such as `'year'=YYYY/'month'=MM`.
    #[serde(default)]
    pub(crate) path_format: String,
    /// `TimeBasedPartitioner` rounds local times down to a multiple of this.
    #[serde(default = "unset")]
    pub(crate) partition_duration_ms: i64,
    /// The time zone of directories and of the rotation schedule, such as `Europe/Berlin` or `+05:30`. Empty is UTC.
    #[serde(default)]
    pub(crate) timezone: String,
    /// The language of month and day names in `path.format`. Only English names are supported.
    #[serde(default)]
    pub(crate) locale: String,
    /// The time that a time-based partitioner uses: `Record`, `RecordField`, or `Wallclock`, which makes delivery
    /// at-least-once.
    #[serde(default = "wallclock")]
    pub(crate) timestamp_extractor: String,
    /// The field for `RecordField`: a timestamp, a date, Unix milliseconds or ISO 8601 text. A dot leads into a nested
    /// field.
    #[serde(default = "timestamp")]
    pub(crate) timestamp_field: String,

    /// The size of each part of a multipart upload, in bytes. A task holds one part in memory.
    #[serde(default = "part_size")]
    #[schemars(range(min = 5_242_880, max = 2_147_483_647))]
    pub(crate) s3_part_size: u32,
    /// How often a request is retried, within 10 seconds, before the task restarts.
    #[serde(default = "retries")]
    pub(crate) s3_part_retries: u32,
    /// The backoff before the first retry of a request.
    #[serde(default = "backoff_ms")]
    #[schemars(range(max = 10_000))]
    pub(crate) s3_retry_backoff_ms: u32,
    /// The server-side encryption of new objects: `AES256` or `aws:kms`. Empty leaves it to the bucket.
    #[serde(default)]
    pub(crate) s3_ssea_name: String,
    /// The KMS key for `aws:kms`.
    #[serde(default)]
    pub(crate) s3_sse_kms_key_id: String,
    /// The canned ACL of new objects, such as `bucket-owner-full-control`.
    #[serde(default)]
    pub(crate) s3_acl_canned: String,
    /// Whether objects get the tags `startOffset`, `endOffset` and `recordCount`.
    #[serde(default)]
    pub(crate) s3_object_tagging: bool,
    /// Whether each upload has a SHA-256 checksum header. A bucket with Object Lock requires one.
    #[serde(default)]
    pub(crate) s3_send_digest: bool,

    #[serde(flatten)]
    others: Properties,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Compression {
    #[default]
    None,
    Gzip,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum DecimalFormat {
    #[default]
    Base64,
    Numeric,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AvroCodec {
    #[default]
    Null,
    Deflate,
    Snappy,
    Zstandard,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ParquetCodec {
    None,
    #[default]
    Snappy,
    Gzip,
    Zstd,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnNull {
    #[default]
    Fail,
    Ignore,
    Write,
}

impl S3Config {
    /// Rejects the keys of Confluent's sink whose effect is not implemented.
    pub(crate) fn check_supported(&self) -> Result<(), ConfigError> {
        check_unsupported(&self.others)
    }

    pub(crate) fn time_zone(&self) -> Result<TimeZone, ConfigError> {
        let name = match self.timezone.as_str() {
            "" => return Ok(TimeZone::UTC),
            name => name,
        };
        let is_offset = name.starts_with(['+', '-']);
        let zone = match is_offset {
            true => jiff::fmt::temporal::DateTimeParser::new().parse_time_zone(name),
            false => TimeZone::get(name),
        };
        let expected = "expected a time zone such as UTC, Europe/Berlin or +05:30";
        zone.map_err(|_| ConfigError::invalid("timezone", name, expected))
    }
}

/// The name of one of Confluent's classes without its package. Another class keeps its whole name.
pub(crate) fn simple_name(class: &str) -> &str {
    match class.strip_prefix("io.confluent.connect.") {
        Some(rest) => rest.rsplit(['.', '$']).next().unwrap_or(rest),
        None => class,
    }
}

macro_rules! defaults {
    ($($name:ident: $kind:ty = $value:expr;)*) => {$(
        fn $name() -> $kind {
            $value
        }
    )*};
}

defaults! {
    enabled: bool = true;
    session_name: String = "odeon-connect".into();
    unset: i64 = -1;
    region: String = "us-west-2".into();
    byte_extension: String = ".bin".into();
    newline: String = "\\n".into();
    tombstone: String = "tombstone".into();
    spool_bytes: u64 = 1 << 30;
    topics: String = "topics".into();
    plus: String = "+".into();
    pad_width: u8 = 10;
    partitioner: String = "DefaultPartitioner".into();
    wallclock: String = "Wallclock".into();
    timestamp: String = "timestamp".into();
    part_size: u32 = 25 << 20;
    retries: u32 = 3;
    backoff_ms: u32 = 200;
}

/// Each key, the values that change nothing, and what the sink does instead.
const UNSUPPORTED_KEYS: &[(&str, &[&str], &str)] = &[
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
fn check_unsupported(properties: &Properties) -> Result<(), ConfigError> {
    for (key, neutral, instead) in UNSUPPORTED_KEYS {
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
