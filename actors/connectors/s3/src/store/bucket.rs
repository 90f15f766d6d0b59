//! A bucket for the node's tiered storage, with the sink's endpoint, credentials, transport and error messages.

use std::sync::atomic::{AtomicBool, Ordering};

use object_store::PutResult;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use odeon_connect::{Access, ConfigError, Properties};

use super::errors::Explainer;
use super::transport::Transport;
use super::{builder, endpoint};
use crate::config::S3Config;

/// A client of one bucket, outside a connector's task.
#[derive(Debug)]
pub struct Bucket {
    /// Makes the requests.
    pub client: AmazonS3,
    explainer: Explainer,
    has_reported_versioning: AtomicBool,
}

impl Bucket {
    /// Creates a client from the sink's keys for the connection and for encryption. It does not connect.
    ///
    /// # Errors
    /// A key is missing or invalid.
    pub fn new(
        mut properties: Properties,
        access: &Access,
        max_response_bytes: usize,
    ) -> Result<Self, ConfigError> {
        // The sink requires these, and no request depends on them.
        for (key, value) in [("format.class", "ByteArrayFormat"), ("flush.size", "1")] {
            properties.insert(key.to_owned(), value.to_owned());
        }
        let config = odeon_connect::data::config::parse::<S3Config>(&properties);
        let config = config.map_err(|mut errors| errors.swap_remove(0))?;
        endpoint::validate(&config, access)?;
        let url = endpoint::bucket_url(&config)?;
        let transport = Transport::without_task(&config, &url, access, max_response_bytes)?;
        let credentials = endpoint::credentials(&config, access)?;
        // Not every compatible store can delete several objects in one request.
        let mut builder =
            builder(&config, &url, credentials, &transport).with_disable_bulk_delete(true);
        for (key, value) in [
            ("aws_server_side_encryption", &config.s3_ssea_name),
            ("aws_sse_kms_key_id", &config.s3_sse_kms_key_id),
        ] {
            if !value.is_empty() {
                builder = builder.with_config(key.parse().map_err(endpoint::unusable)?, value);
            }
        }
        Ok(Self {
            client: builder.build().map_err(endpoint::unusable)?,
            explainer: Explainer::new(&config, &url),
            has_reported_versioning: AtomicBool::new(false),
        })
    }

    /// Returns a warning with the remedy for the first write which shows that the bucket keeps deleted objects.
    pub fn versioning_warning(&self, written: &PutResult) -> Option<&'static str> {
        // While versioning is suspended, new objects have the version `null`, and a deletion removes them.
        let is_versioned = written.version.as_deref().is_some_and(|id| !["", "null"].contains(&id));
        (is_versioned && !self.has_reported_versioning.swap(true, Ordering::Relaxed)).then_some(
            "the bucket of tiered storage has versioning, so deleted segments and replaced manifests stay readable \
             and take space, unless a lifecycle rule expires noncurrent versions (NoncurrentVersionExpiration) and \
             delete markers (ExpiredObjectDeleteMarker)",
        )
    }

    /// Names the cause of a failed request, and the key that fixes it. `action` is the permission that it needs.
    pub fn explain(&self, action: &str, path: &Path, error: &object_store::Error) -> ConfigError {
        self.explainer.explain(action, path, error)
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;

    use super::*;
    use crate::store::mock::Mock;

    #[tokio::test]
    async fn only_the_first_write_that_gets_a_version_gives_a_warning() {
        let mock = Mock::start(|head| {
            let status = match head.split(' ').nth(1).unwrap() {
                "/lake/versioned" => "200 OK\r\netag: 1\r\nx-amz-version-id: 3HL4kqtJ",
                "/lake/suspended" => "200 OK\r\netag: 1\r\nx-amz-version-id: null",
                _ => "200 OK\r\netag: 1",
            };
            (status, String::new())
        })
        .await;
        let properties = [
            ("s3.bucket.name", "lake"),
            ("store.url", &mock.url),
            ("aws.access.key.id", "key"),
            ("aws.secret.access.key", "secret"),
        ];
        let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let access = Access::new(Vec::new(), Vec::new(), Default::default());
        let bucket = Bucket::new(properties.into_iter().collect(), &access, 1_000).unwrap();
        for (key, warns) in
            [("plain", false), ("suspended", false), ("versioned", true), ("versioned", false)]
        {
            let written = bucket.client.put(&key.into(), "".into()).await.unwrap();
            assert_eq!(bucket.versioning_warning(&written).is_some(), warns, "{key}");
        }
    }
}
