//! Reads the `rsm.config.` settings. Those of a bucket are translated to the S3 sink's keys, and its messages back.

use std::path::PathBuf;

use object_store::path::Path;
use odeon_connect::{Access, ConfigError};
use odeon_connect_s3::Bucket;
use odeon_kernel::{Disk, RealDisk};
use odeon_model::config::{BrokerConfig, broker_configs, find_broker};

use super::backend::{Backend, Location};
use super::{ROOT, parse_root};

const PREFIX: &str = "rsm.config.key.prefix";
const BUCKET: &str = "rsm.config.storage.s3.bucket.name";
const KEY_ID: &str = "rsm.config.storage.aws.access.key.id";
const PROVIDER: &str = "rsm.config.storage.aws.credentials.provider.class";
/// The sink's key for the endpoint. An error about it means that the store did not respond as S3 does.
pub(super) const SINK_URL: &str = "store.url";
/// The largest `.meta` object or batch that can be downloaded.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// Each setting of a bucket, with the sink's key for it.
fn bucket_keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    broker_configs().iter().filter_map(|def| {
        match def.name.strip_prefix("rsm.config.storage.")? {
            "root" => None,
            "s3.endpoint.url" => Some((def.name, SINK_URL)),
            key => Some((def.name, key)),
        }
    })
}

/// Returns one of the sink's errors with the broker's names of the settings.
pub(super) fn describe(error: &ConfigError) -> String {
    let keys = bucket_keys().chain([(PREFIX, "topics.dir")]);
    keys.fold(error.to_string(), |text, (own, sinks)| text.replace(sinks, own))
}

fn text<'a>(config: &'a BrokerConfig, key: &str) -> Option<&'a str> {
    let set = config.properties.get(key).map(|text| text.trim());
    set.filter(|text| !text.is_empty())
}

/// Blocks. Only a new node creates a missing directory: for any other, its volume may not be mounted.
pub(super) fn backend(config: &BrokerConfig, is_new: bool) -> Result<Backend, String> {
    let prefix = Path::parse(text(config, PREFIX).unwrap_or_default());
    let prefix = prefix.map_err(|error| format!("{PREFIX} is invalid: {error}"))?;
    let location = match text(config, ROOT) {
        Some(root) => Location::Directory(directory(config, root, is_new)?),
        None => Location::Bucket(bucket(config)?),
    };
    Ok(Backend { location, prefix })
}

fn directory(config: &BrokerConfig, root: &str, is_new: bool) -> Result<PathBuf, String> {
    if let Some((key, _)) = bucket_keys().find(|(key, _)| text(config, key).is_some()) {
        return Err(format!(
            "{ROOT} and {key} are both set; the store is either a directory or a bucket"
        ));
    }
    parse_root(root).map_err(|reason| format!("{ROOT}: {reason}"))?;
    let failed = |error: std::io::Error| format!("{ROOT}: cannot use {root}: {error}");
    let path = std::path::absolute(root).map_err(failed)?;
    for dir in &config.log_dirs {
        if path.starts_with(std::path::absolute(dir).map_err(failed)?) {
            return Err(format!("{ROOT} must be outside the log directory {dir}"));
        }
    }
    if is_new {
        RealDisk.create_dir_all(&path).map_err(failed)?;
    }
    Ok(path)
}

fn bucket(config: &BrokerConfig) -> Result<Bucket, String> {
    if text(config, BUCKET).is_none() {
        return Err(format!("set {BUCKET} or {ROOT}"));
    }
    let provider = text(config, PROVIDER).and_then(|class| class.rsplit('.').next());
    if !matches!(
        (text(config, KEY_ID), provider),
        (Some(_), None) | (None, Some("DefaultCredentialsProvider"))
    ) {
        return Err(format!(
            "set either {KEY_ID} with its secret, or {PROVIDER}=DefaultCredentialsProvider for the machine's \
             credentials"
        ));
    }
    let properties = bucket_keys().filter_map(|(own, sinks)| {
        let value = text(config, own).or_else(|| find_broker(own)?.default_text())?;
        Some((sinks.to_owned(), value.to_owned()))
    });
    // Unlike a connector's settings, the node's own may name any file as the trust store.
    let access = Access::new(vec![".".into(), "/".into()], Vec::new(), Default::default());
    let access = access.with_machine_credentials(provider.is_some());
    Bucket::new(properties.collect(), &access, MAX_RESPONSE_BYTES).map_err(|error| describe(&error))
}
