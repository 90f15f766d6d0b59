//! The requests to the bucket. No request overwrites an object.

mod bucket;
mod conditions;
mod endpoint;
mod errors;
mod machine;
#[cfg(test)]
mod mock;
mod role;
mod transport;

use std::time::Duration;

use object_store::aws::{
    AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider, Checksum,
};
use object_store::client::{HttpRequest, HttpRequestBody, HttpService};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, BackoffConfig, ClientOptions, GetOptions, HeaderMap, HeaderValue,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, RetryConfig, TagSet,
};
use odeon_connect::{ConfigError, ConnectError, Result, TaskContext};

use crate::config::S3Config;
use crate::ledger::Extent;
pub use bucket::Bucket;
pub(crate) use endpoint::validate;
use errors::{Explainer, elements};
use transport::Transport;

/// The limit of S3. With the largest spool and the smallest parts, an object has about 6,600.
const MAX_PARTS: usize = 10_000;
/// No retry of a request starts after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// The metadata of every object.
const LAST_OFFSET: &str = "odeon-last-offset";
const RECORDS: &str = "odeon-records";
const CHECKSUM: &str = "odeon-first-record-crc32";
const LAST_CHECKSUM: &str = "odeon-last-record-crc32";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Created,
    Exists,
}

pub(crate) struct Multipart {
    path: Path,
    id: String,
    parts: Vec<PartId>,
}

/// `object_store` sets headers for a whole client, and S3 rejects some of them in other requests, so there are three
/// clients on the same connections.
pub(crate) struct Store {
    plain: AmazonS3,
    /// Has the encryption and the ACL of new objects.
    creating: AmazonS3,
    /// Has `If-None-Match: *`.
    completing: AmazonS3,
    transport: Transport,
    url: String,
    region: String,
    has_tags: bool,
    is_amazon: bool,
    explainer: Explainer,
}

fn builder(
    config: &S3Config,
    url: &str,
    credentials: AwsCredentialProvider,
    transport: &Transport,
) -> AmazonS3Builder {
    let backoff = Duration::from_millis(config.s3_retry_backoff_ms.max(1).into());
    let retry = RetryConfig {
        backoff: BackoffConfig { init_backoff: backoff, max_backoff: RETRY_TIMEOUT, base: 2.0 },
        max_retries: config.s3_part_retries as usize,
        retry_timeout: RETRY_TIMEOUT,
    };
    // In this style the library takes the endpoint as the bucket's URL.
    let mut builder = AmazonS3Builder::new()
        .with_virtual_hosted_style_request(true)
        .with_endpoint(url)
        .with_bucket_name(&config.s3_bucket_name)
        .with_region(&config.s3_region)
        .with_credentials(credentials)
        .with_retry(retry)
        .with_http_connector(transport.clone());
    if config.s3_send_digest {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    builder
}

impl Store {
    pub(crate) fn new(config: &S3Config, task: &TaskContext) -> Result<Self, ConfigError> {
        let url = endpoint::bucket_url(config)?;
        let transport = Transport::new(config, &url, task)?;
        let builder = builder(config, &url, role::credentials(config, task)?, &transport);
        let client = |headers| {
            let options = ClientOptions::new().with_default_headers(headers);
            builder.clone().with_client_options(options).build().map_err(endpoint::unusable)
        };
        let if_absent = (reqwest::header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        Ok(Self {
            plain: client(HeaderMap::new())?,
            creating: client(endpoint::object_headers(config)?)?,
            completing: client(HeaderMap::from_iter([if_absent]))?,
            explainer: Explainer::new(config, &url),
            transport,
            url,
            region: config.s3_region.clone(),
            has_tags: config.s3_object_tagging,
            is_amazon: config.store_url.is_empty(),
        })
    }

    /// Shows that objects can be written below `prefix`, by starting an upload and aborting it.
    pub(crate) async fn probe(&self, prefix: &str) -> Result<(), ConfigError> {
        let path = Path::parse(format!("{prefix}odeon-write-check")).map_err(endpoint::unusable)?;
        let probing = async {
            let options = self.multipart_options(Extent {
                first: 0,
                last: 0,
                records: 0,
                checksum: 0,
                last_checksum: None,
            });
            let started = self.creating.create_multipart_opts(&path, options).await;
            let id =
                started.map_err(|error| self.explainer.explain("s3:PutObject", &path, &error))?;
            let aborted = self.plain.abort_multipart(&path, &id).await;
            aborted
                .map_err(|error| self.explainer.explain("s3:AbortMultipartUpload", &path, &error))
        };
        let timed_out = |_| Err(self.explainer.unreachable("it did not respond in time"));
        tokio::time::timeout(PROBE_TIMEOUT, Box::pin(probing)).await.unwrap_or_else(timed_out)
    }

    pub(crate) async fn put(&self, key: &str, extent: Extent, bytes: Vec<u8>) -> Result<Outcome> {
        let path = Path::parse(key)?;
        if self.is_taken(&path).await? {
            return Ok(Outcome::Exists);
        }
        let PutMultipartOptions { tags, attributes, .. } = self.multipart_options(extent);
        let options =
            PutOptions { mode: PutMode::Create, tags, attributes, ..PutOptions::default() };
        self.outcome(&path, self.creating.put_opts(&path, bytes.into(), options).await)
    }

    pub(crate) async fn start(&self, key: &str, extent: Extent) -> Result<Multipart> {
        let path = Path::parse(key)?;
        let started =
            self.creating.create_multipart_opts(&path, self.multipart_options(extent)).await;
        let id = started.map_err(|error| self.explainer.explain("s3:PutObject", &path, &error))?;
        Ok(Multipart { path, id, parts: Vec::new() })
    }

    pub(crate) async fn put_part(&self, upload: &mut Multipart, bytes: Vec<u8>) -> Result<()> {
        let Multipart { path, id, parts } = upload;
        if parts.len() == MAX_PARTS {
            let message =
                format!("the object {path} needs more than {MAX_PARTS} parts of s3.part.size");
            return Err(ConnectError::fatal(message));
        }
        let part = self.plain.put_part(path, id, parts.len(), bytes.into()).await;
        parts.push(part.map_err(|error| self.explainer.explain("s3:PutObject", path, &error))?);
        Ok(())
    }

    pub(crate) async fn complete(&self, upload: &Multipart) -> Result<Outcome> {
        let Multipart { path, id, parts } = upload;
        if self.ignores_conditions() {
            self.abort_others(path.as_ref(), Some(id.as_str())).await;
        }
        if self.is_taken(path).await? {
            return Ok(Outcome::Exists);
        }
        let client = if self.ignores_conditions() { &self.plain } else { &self.completing };
        self.outcome(path, client.complete_multipart(path, id, parts.clone()).await)
    }

    /// A failure is only logged, because the upload's own error matters more.
    pub(crate) async fn abort(&self, Multipart { path, id, .. }: Multipart) {
        if let Err(error) = self.plain.abort_multipart(&path, &id).await
            && !matches!(error, object_store::Error::NotFound { .. })
        {
            let error = self.explainer.explain("s3:AbortMultipartUpload", &path, &error).message;
            tracing::warn!(%error, "the S3 sink failed to abort a multipart upload; its parts stay in the bucket");
        }
    }

    /// Aborts the uploads of killed or replaced tasks: all of this name but `own`.
    pub(crate) async fn abort_others(&self, key: &str, own: Option<&str>) {
        let (Ok(path), Some(list)) = (Path::parse(key), self.list_uploads(key).await) else {
            tracing::debug!(
                key,
                "the S3 sink cannot list multipart uploads; those of killed tasks stay in the bucket"
            );
            return;
        };
        // The list may have uploads of longer keys. Their ids mean nothing under this key.
        let ids: Vec<_> =
            elements(&list, "UploadId").filter(|id| Some(*id) != own).map(str::to_owned).collect();
        for id in ids {
            self.abort(Multipart { path: path.clone(), id, parts: Vec::new() }).await;
        }
    }

    /// `object_store` has no method for this request.
    async fn list_uploads(&self, key: &str) -> Option<String> {
        let prefix = percent_encoding::utf8_percent_encode(key, percent_encoding::NON_ALPHANUMERIC);
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() =
            format!("{}/?uploads=&max-uploads=100&prefix={prefix}", self.url).parse().ok()?;
        let credential = self.plain.credentials().get_credential().await.ok()?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .try_authorize(&mut request, None)
            .ok()?;
        let response =
            self.transport.call(request).await.ok().filter(|it| it.status().is_success())?;
        String::from_utf8(response.into_body().bytes().await.ok()?.into()).ok()
    }

    /// Whether the object is known to exist. Without `s3:ListBucket`, S3 denies access to a missing one.
    pub(crate) async fn exists(&self, key: &str) -> bool {
        match Path::parse(key) {
            Ok(path) => self.head(&path).await.is_ok(),
            Err(_) => false,
        }
    }

    /// Reads which records an existing object has. Its name says that it starts at `first`.
    pub(crate) async fn extent(&self, key: &str, first: i64) -> Result<Extent> {
        let path = Path::parse(key)?;
        let attributes = self.head(&path).await;
        let attributes =
            attributes.map_err(|error| self.explainer.explain("s3:GetObject", &path, &error))?;
        let text =
            |name: &'static str| Some(attributes.get(&Attribute::Metadata(name.into()))?.as_ref());
        let parsed = || {
            Some(Extent {
                first,
                last: text(LAST_OFFSET)?.parse().ok()?,
                records: text(RECORDS)?.parse().ok()?,
                checksum: text(CHECKSUM)?.parse().ok()?,
                last_checksum: text(LAST_CHECKSUM).map(|text| text.parse()).transpose().ok()?,
            })
        };
        parsed().ok_or_else(|| {
            ConnectError::fatal(format!(
                "the object {key:?} exists, but has no metadata {LAST_OFFSET}, so another program wrote it. Nothing \
                 was overwritten. Set another topics.dir"
            ))
        })
    }

    async fn head(&self, path: &Path) -> object_store::Result<Attributes> {
        let options = GetOptions { head: true, ..GetOptions::default() };
        Ok(self.plain.get_opts(path, options).await?.attributes)
    }

    fn multipart_options(&self, extent: Extent) -> PutMultipartOptions {
        let (last, records) = (extent.last.to_string(), extent.records.to_string());
        let mut tags = TagSet::default();
        if self.has_tags {
            tags.push("startOffset", &extent.first.to_string());
            tags.push("endOffset", &last);
            tags.push("recordCount", &records);
        }
        let metadata =
            [(LAST_OFFSET, last), (RECORDS, records), (CHECKSUM, extent.checksum.to_string())];
        let attributes = metadata
            .into_iter()
            .chain(extent.last_checksum.map(|crc| (LAST_CHECKSUM, crc.to_string())))
            .map(|(name, value)| (Attribute::Metadata(name.into()), value));
        PutMultipartOptions {
            tags,
            attributes: attributes.collect(),
            ..PutMultipartOptions::default()
        }
    }

    fn outcome<T>(&self, path: &Path, result: object_store::Result<T>) -> Result<Outcome> {
        use object_store::Error::{AlreadyExists, Precondition};
        match result {
            Ok(_) => Ok(Outcome::Created),
            Err(Precondition { .. }) => Ok(Outcome::Exists),
            // Status 409 has this variant too, and only says that another request was in flight.
            Err(AlreadyExists { source, .. }) if source.is::<object_store::Error>() => {
                Ok(Outcome::Exists)
            }
            Err(error) => Err(self.explainer.explain("s3:PutObject", path, &error).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::mock::Mock;
    use super::*;
    use crate::config::tests::config;

    #[tokio::test]
    async fn an_objects_metadata_is_read_and_written_with_or_without_the_last_checksum() {
        const OLD: &str = "200 OK\r\netag: a\r\nx-amz-meta-odeon-last-offset: 9\r\nx-amz-meta-odeon-records: 3\r\n\
            x-amz-meta-odeon-first-record-crc32: 7";
        const NEW: &str = "200 OK\r\netag: a\r\nx-amz-meta-odeon-last-offset: 9\r\nx-amz-meta-odeon-records: 3\r\n\
            x-amz-meta-odeon-first-record-crc32: 7\r\nx-amz-meta-odeon-last-record-crc32: 4000000000";
        for (head, last_checksum) in [(OLD, None), (NEW, Some(4_000_000_000))] {
            let mock = Mock::start(move |_| (head, String::new())).await;
            let store =
                Store::new(&config(&[("store.url", &mock.url)]), &TaskContext::new("sink", 0, 1))
                    .unwrap();
            let extent = Extent { first: 5, last: 9, records: 3, checksum: 7, last_checksum };
            assert_eq!(store.extent("a", 5).await.unwrap(), extent);
            let stored = store.head(&Path::from("a")).await.unwrap();
            assert_eq!(store.multipart_options(extent).attributes, stored);
        }
    }
}
