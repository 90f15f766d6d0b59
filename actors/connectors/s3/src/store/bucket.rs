//! A bucket for the node's tiered storage, with the sink's endpoint, credentials, transport and error messages.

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
        })
    }

    /// Names the cause of a failed request, and the key that fixes it. `action` is the permission that it needs.
    pub fn explain(&self, action: &str, path: &Path, error: &object_store::Error) -> ConfigError {
        self.explainer.explain(action, path, error)
    }
}
