//! The HTTP client below `object_store`: the worker's TLS rules, and limits on time and on the size of a response.

use std::io;
use std::time::Duration;

use futures_util::TryStreamExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use odeon_connect::{Access, ConfigError, TaskContext};

use super::endpoint;
use crate::config::S3Config;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A request may take this long, and one more second for each [`MIN_BYTES_PER_SECOND`] of its body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const MIN_BYTES_PER_SECOND: usize = 128 << 10;
/// S3 may take minutes to join the parts of a large object.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(300);
/// Covers the backoff before a retry, so that a request's own error is reported rather than the call's timeout.
const CALL_MARGIN: Duration = Duration::from_secs(15);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: reqwest::Client,
    /// The task whose current call each request extends.
    task: Option<TaskContext>,
    max_response_bytes: usize,
}

impl Transport {
    /// A task's client for requests to the host of `url`.
    pub(super) fn new(
        config: &S3Config,
        url: &str,
        task: &TaskContext,
    ) -> Result<Self, ConfigError> {
        Ok(Self {
            task: Some(task.clone()),
            ..Self::without_task(config, url, task.access(), MAX_RESPONSE_BYTES)?
        })
    }

    pub(super) fn without_task(
        config: &S3Config,
        url: &str,
        access: &Access,
        max_response_bytes: usize,
    ) -> Result<Self, ConfigError> {
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(endpoint::tls(config, access, url)?)
            .http1_only()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            // S3 closes idle connections after about 20 seconds.
            .pool_idle_timeout(Duration::from_secs(15))
            .user_agent(concat!("odeon-connect-s3/", env!("CARGO_PKG_VERSION")));
        if let Some(proxy) = endpoint::proxy(config)? {
            builder = builder.proxy(proxy);
        }
        Ok(Self {
            client: builder.build().map_err(endpoint::unusable)?,
            task: None,
            max_response_bytes,
        })
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = HttpService::call(&self.client, request).await;
        let (head, body) = response.map_err(retriable)?.into_parts();
        let limit = self.max_response_bytes;
        let length = head.headers.get(reqwest::header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        let mut bytes = Vec::with_capacity(length.unwrap_or(0).min(limit));
        let mut chunks = body.bytes_stream();
        while let Some(chunk) = chunks.try_next().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > limit {
                let error = io::Error::other(format!("the response has more than {limit} bytes"));
                return Err(HttpError::new(HttpErrorKind::Decode, error));
            }
        }
        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}

/// Makes `object_store` retry after a lost connection, which it does not do for a conditional write. That is safe
/// because callers handle an object that exists. A replay needs it: MinIO resets connections after such conflicts.
fn retriable(error: HttpError) -> HttpError {
    match error.kind() {
        HttpErrorKind::Interrupted | HttpErrorKind::Unknown => {
            HttpError::new(HttpErrorKind::Request, error)
        }
        _ => error,
    }
}

fn timeout(request: &HttpRequest) -> Duration {
    let has_upload_id = request
        .uri()
        .query()
        .is_some_and(|query| query.contains("uploadId="));
    match has_upload_id && request.method() == reqwest::Method::POST {
        true => COMPLETION_TIMEOUT,
        false => {
            REQUEST_TIMEOUT
                + Duration::from_secs(
                    (request.body().content_length() / MIN_BYTES_PER_SECOND) as u64,
                )
        }
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limit = timeout(&request);
        if let Some(task) = &self.task {
            task.extend_call(limit + CALL_MARGIN);
        }
        tokio::time::timeout(limit, self.exchange(request))
            .await
            .unwrap_or_else(|_| {
                let error = io::Error::other(format!("no response within {} s", limit.as_secs()));
                Err(HttpError::new(HttpErrorKind::Timeout, error))
            })
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
