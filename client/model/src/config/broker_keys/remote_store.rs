//! Broker keys about the store of tiered storage. Those that Aiven's plugin for Kafka has too keep its names.

use crate::config::constructors::broker::*;
use crate::config::definition::{ConfigDef, DefaultValue};

const NULL: DefaultValue = DefaultValue::Null;

/// The keys, by name.
#[rustfmt::skip]
pub(in crate::config) static KEYS: &[ConfigDef] = &[
    long("odeon.remote.offsets.interval.ms", text("300000"),
        "How often the committed offsets of tiered topics are written to the store, if they have changed.").min(10),
    long("odeon.remote.roll.ms", text("3600000"),
        "The age at which a nonempty segment of a tiered topic is closed for upload, even if the topic is idle.")
        .min(1).cluster_wide(),
    boolean("rsm.config.encryption.enabled", text("false"), "Whether the broker encrypts segments before uploading."),
    long("rsm.config.fetch.chunk.cache.size", text("67108864"),
        "The memory for downloaded parts of remote segments and their indexes, in bytes.").min(1),
    string("rsm.config.key.prefix", text(""), "The directory within the store that holds all objects."),
    password("rsm.config.storage.aws.access.key.id", NULL, "The access key for the bucket."),
    string("rsm.config.storage.aws.credentials.provider.class", NULL,
        "`DefaultCredentialsProvider` uses the credentials of the machine or its environment instead of keys."),
    password("rsm.config.storage.aws.secret.access.key", NULL, "The secret of the access key."),
    password("rsm.config.storage.aws.session.token", NULL, "The session token of temporary keys."),
    string("rsm.config.storage.root", NULL, "A directory that all brokers share, as the store instead of a bucket."),
    string("rsm.config.storage.s3.bucket.name", NULL, "The S3 bucket for tiered storage, which must exist."),
    string("rsm.config.storage.s3.endpoint.url", NULL, "The URL of a store other than Amazon S3."),
    boolean("rsm.config.storage.s3.path.style.access.enabled", text("true"),
        "Whether the bucket is named in the path of a request. Otherwise it is named in the host."),
    string("rsm.config.storage.s3.region", text("us-east-1"), "The bucket's region."),
    boolean("rsm.config.storage.s3.send.digest", text("false"),
        "Whether each upload has a SHA-256 checksum header. A bucket with Object Lock requires one."),
    string("rsm.config.storage.s3.sse.kms.key.id", NULL, "The KMS key for server-side encryption with `aws:kms`."),
    string("rsm.config.storage.s3.ssea.name", NULL,
        "The server-side encryption of new objects: `AES256`, `aws:kms` or `aws:kms:dsse`. By default, the bucket's."),
    string("rsm.config.storage.s3.ssl.truststore.location", NULL,
        "A PEM, PKCS#12 or JKS file with the certificates to trust for the store, instead of the system's."),
    password("rsm.config.storage.s3.ssl.truststore.password", NULL, "The password of that trust store."),
];
