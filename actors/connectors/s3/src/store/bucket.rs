//! A bucket for the node's tiered storage, with the sink's endpoint, credentials, transport and error messages.

use std::sync::atomic::{AtomicBool, Ordering};

use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutResult};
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
    has_checked_versioning: AtomicBool,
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
            has_checked_versioning: AtomicBool::new(false),
        })
    }

    /// Returns a warning with the remedy for the first write which shows that the bucket keeps deleted objects.
    pub async fn versioning_warning(
        &self,
        path: &Path,
        written: &PutResult,
    ) -> Option<&'static str> {
        // While versioning is suspended, new objects have the version `null`, and a deletion removes them.
        let is_version = |id: Option<&str>| id.is_some_and(|id| !["", "null"].contains(&id));
        if !is_version(written.version.as_deref())
            || self.has_checked_versioning.load(Ordering::Relaxed)
        {
            return None;
        }
        // Cloudflare R2 has no versioning, and returns a version only for writes. The next write retries a failure.
        let options = GetOptions::new().with_range(Some(0..1_u64));
        let read = self.client.get_opts(path, options).await.ok()?;
        let is_first = !self.has_checked_versioning.swap(true, Ordering::Relaxed);
        (is_first && is_version(read.meta.version.as_deref())).then_some(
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
    async fn only_the_first_object_that_is_written_and_read_with_a_version_gives_a_warning() {
        let mock = Mock::start(|head| {
            let status = match head.split(" HTTP").next().unwrap() {
                "PUT /lake/versioned" | "PUT /lake/r2" => {
                    "200 OK\r\netag: 1\r\nx-amz-version-id: 3HL4kqtJ"
                }
                "PUT /lake/suspended" => "200 OK\r\netag: 1\r\nx-amz-version-id: null",
                "GET /lake/versioned" => {
                    "206 OK\r\ncontent-range: bytes 0-0/1\r\nx-amz-version-id: 3HL4kqtJ"
                }
                "GET /lake/r2" => "206 OK\r\ncontent-range: bytes 0-0/1",
                _ => "200 OK\r\netag: 1",
            };
            (status, "a".to_owned())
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
        for (key, warns, reads) in
            [("plain", false, 0), ("suspended", false, 0), ("r2", false, 1), ("versioned", true, 1)]
        {
            let bucket = Bucket::new(properties.iter().cloned().collect(), &access, 1_000).unwrap();
            let path = Path::from(key);
            for expected in [warns, false] {
                let written = bucket.client.put(&path, "a".into()).await.unwrap();
                let warning = bucket.versioning_warning(&path, &written).await;
                assert_eq!(warning.is_some(), expected, "{key}");
            }
            assert_eq!(mock.requests().len(), 2 + reads, "{key}");
        }
    }
}
