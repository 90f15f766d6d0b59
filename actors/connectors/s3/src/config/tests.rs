use odeon_connect::{Access, Properties, Sink};

use super::S3Config;
use crate::sink::S3Sink;

/// A valid configuration with these keys added.
pub(crate) fn config(keys: &[(&str, &str)]) -> S3Config {
    let required = [
        ("s3.bucket.name", "lake"),
        ("store.url", "http://127.0.0.1:1"),
        ("aws.access.key.id", "key"),
        ("aws.secret.access.key", "secret"),
        ("format.class", "io.confluent.connect.s3.format.json.JsonFormat"),
        ("flush.size", "3"),
    ];
    let properties: Properties =
        required.iter().chain(keys).map(|(key, value)| ((*key).into(), (*value).into())).collect();
    odeon_connect::data::config::parse(&properties).unwrap()
}

#[test]
fn keys_without_an_effect_are_accepted() {
    let config = config(&[
        ("storage.class", "io.confluent.connect.s3.storage.S3Storage"),
        (
            "schema.generator.class",
            "io.confluent.connect.storage.hive.schema.DefaultSchemaGenerator",
        ),
        ("schema.compatibility", "none"),
        ("partitioner.class", "io.confluent.connect.storage.partitioner.DailyPartitioner"),
        ("locale", "de-DE"),
        ("s3.proxy.url", ""),
        ("s3.object.behavior.on.tagging.error", "ignore"),
        ("report.null.values.to.dlq", "true"),
    ]);
    assert_eq!(S3Sink::validate(&config, &Access::default()), Ok(()));
}

#[test]
fn a_setting_that_cannot_be_honoured_is_rejected_by_name() {
    let by_time = ("partitioner.class", "TimeBasedPartitioner");
    let cases: &[(&[(&str, &str)], &str)] = &[
        (&[("s3.compression.type", "gzip"), ("format.class", "AvroFormat")], "avro.codec"),
        #[cfg(not(feature = "parquet"))]
        (&[("format.class", "ParquetFormat")], "feature `parquet`"),
        (
            &[("aws.access.key.id", ""), ("aws.secret.access.key", "")],
            "odeon.connect.machine.credentials",
        ),
        (&[("aws.secret.access.key", "")], "is required with aws.access.key.id"),
        (&[("aws.access.key.id", "a\nb")], "printable"),
        (&[("schema.compatibility", "BACKWARD")], "only the value NONE"),
        (&[("s3.sse.customer.key", "hunter2")], "not supported"),
        (&[("store.url", "http://me:hunter2@127.0.0.1:1")], "must have the form"),
        (&[("s3.proxy.url", "socks5://me:hunter2@127.0.0.1:1")], "must have the form"),
        (&[("s3.credentials.provider.class", "AwsAssumeRoleCredentialsProvider")], "sts.role.arn"),
        (&[("s3.credentials.provider.class", "com.example.Keys")], "aws.access.key.id"),
        (&[("s3.bucket.name", "lake/raw")], "topics.dir"),
        (&[("s3.region", "a.b/")], "expected a region"),
        (&[("topics.dir", "a/../b")], "must not be empty, . or .."),
        (&[("partitioner.class", "com.example.DailyPartitioner")], "expected DefaultPartitioner"),
        (&[("path.format", "year=YYYY"), by_time], "single quotes"),
        (&[("locale", "fr"), by_time, ("path.format", "MMM")], "only in English"),
        (&[("partition.duration.ms", "-1"), by_time, ("path.format", "MM")], "positive"),
        (&[("timezone", "Mars/Olympus")], "expected a time zone"),
        (&[("behavior.on.null.values", "write")], "store.kafka.keys=true"),
        (&[("keys.format.class", ""), ("store.kafka.keys", "true")], "expected JsonFormat"),
        (&[("s3.sse.kms.key.id", "alias/a")], "s3.ssea.name=aws:kms"),
        (&[("s3.ssl.truststore.location", "ca.pem")], "https://"),
        (
            &[("s3.ssl.truststore.location", "/ca.pem"), ("store.url", "127.0.0.1:1")],
            "odeon.connect.file.dirs",
        ),
    ];
    for (keys, expected) in cases {
        let error = S3Sink::validate(&config(keys), &Access::default()).unwrap_err();
        assert_eq!(error.key, keys[0].0, "{error}");
        assert!(error.message.contains(expected) && !error.message.contains("hunter2"), "{error}");
    }
}
